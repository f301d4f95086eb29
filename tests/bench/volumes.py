"""Replicated volumes on three nodes: snapshots, moves, incremental transfers and failover."""

import contextlib
import itertools
import os
import pathlib
import random
import re
import sqlite3
import statistics
import subprocess
import threading
import time
from collections.abc import Callable, Iterator

import lab
from jobs import used

Rows = list[tuple[str, str, str]]
PAGE_BYTES, FAILOVER_AFTER_S = 4096, 15
# From linux/sched.h: the process has forked, but has not called exec.
PF_FORKNOEXEC = 0x40
INTERVAL_MINUTES = itertools.count(61)


def bramble(host: lab.Host, *words: str) -> None:
    subprocess.run([*host.enter(), host.binary, *words, "--run-dir", f"{host.root}/run"], check=True,
                   capture_output=True)


def view(host: lab.Host, volume: str) -> dict:
    status, answer = host.try_call("GET", f"/v1/bramble/volumes/{volume}?usage=false", timeout=1)
    return answer if status == 200 else {}


def running_on(host: lab.Host, app: str) -> str | None:
    _, answer = host.try_call("GET", f"/v2/apps/{app}/tasks", timeout=1)
    tasks = (answer or {}).get("tasks", [])
    return next((task["id"] for task in tasks if task["state"] == "TASK_RUNNING"), None)


def mount(cluster: lab.Lab, name: str) -> pathlib.Path:
    """Starts an app with the volume, and returns the volume's path in its task."""
    volume = {"containerPath": "data", "mode": "RW", "external": {"name": name}}
    cluster.hosts[0].call("POST", "/v2/apps", {"id": name, "cmd": "exec sleep 100000", "cpus": 0.1, "mem": 64,
                                               "container": {"type": "MESOS", "volumes": [volume]}})
    return data_of(cluster, name)


def data_of(cluster: lab.Lab, app: str) -> pathlib.Path:
    def find() -> pathlib.Path | None:
        for process in pathlib.Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                if f"MARATHON_APP_ID=/{app}\0".encode() in (process / "environ").read_bytes():
                    return process / "cwd/data"
        return None

    return cluster.wait(f"the task of {app}", find)


def replicate(cluster: lab.Lab, volume: str, known: set[str] | None = None) -> dict:
    """Starts a replication round, waits until the copy has a new snapshot, and returns the volume's view."""
    host = cluster.hosts[0]
    before = view(host, volume)
    known = {snapshot["id"] for snapshot in before["snapshots"]} if known is None else known
    # A change of the interval starts a round.
    bramble(host, "volume", "update", volume, "--interval", f"{next(INTERVAL_MINUTES)}m")

    def copied() -> dict | None:
        seen = view(host, volume)
        new = (snapshot for snapshot in seen.get("snapshots", []) if snapshot["id"] not in known)
        is_copied = any(len(snapshot["hosts"]) > 1 for snapshot in new)
        return seen if is_copied and any(copy["current"] for copy in seen["replicas"]) else None

    return cluster.wait("a current copy", copied, pause=0.1)


@contextlib.contextmanager
def sampled(sample: Callable[[], float], pause: float) -> Iterator[list[float]]:
    """Collects samples in a thread."""
    samples: list[float] = []
    stop = threading.Event()

    def collect() -> None:
        while not stop.wait(pause):
            samples.append(sample())

    thread = threading.Thread(target=collect)
    thread.start()
    try:
        yield samples
    finally:
        stop.set()
        thread.join()


def anonymous_mb(pid: int) -> float:
    """The anonymous memory of a process and its descendants.

    A process counts only after `exec`, because until then it reports its parent's pages.
    """
    try:
        flags = int(pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[6])
        found = re.search(r"RssAnon:\s+(\d+)", pathlib.Path(f"/proc/{pid}/status").read_text())
        children = [int(child) for file in pathlib.Path(f"/proc/{pid}/task").glob("*/children")
                    for child in file.read_text().split()]
    except OSError:
        return 0
    own = int(found[1]) / 1024 if found and not flags & PF_FORKNOEXEC else 0
    return own + sum(map(anonymous_mb, children))


def transfers(cluster: lab.Lab, root: str, rows: Rows, megabytes: int) -> None:
    database, copy = data_of(cluster, "big") / "db", f"{root}/rsync.db"
    count = megabytes * 2**20 // PAGE_BYTES
    # SQLite resolves links, which would leave the task's mount namespace.
    with contextlib.closing(sqlite3.connect(copy, isolation_level=None)) as connection:
        connection.executescript(f"""pragma page_size = {PAGE_BYTES}; pragma journal_mode = off;
            create table t (id integer primary key, value);
            with recursive n(i) as (select 1 union all select i + 1 from n where i < {count})
            insert into t select i, randomblob(4000) from n""")
    lab.run("cp", copy, str(database))
    idle = [anonymous_mb(host.process.pid) for host in cluster.hosts]
    with sampled(lambda: max(anonymous_mb(host.process.pid) - before
                             for host, before in zip(cluster.hosts, idle, strict=True)), 0.05) as extra:
        sent = replicate(cluster, "big")["replicas"][0]["sentBytes"]
    rows.append((f"extra memory of a node while {megabytes} MB are copied, peak", f"{max(extra):.1f} MB",
                 "<= 30 MB"))

    pages = random.Random(1).sample(range(2, count), count // 100)
    with open(database, "r+b", buffering=0) as file:
        for page in pages:
            os.pwrite(file.fileno(), os.urandom(PAGE_BYTES), page * PAGE_BYTES)
        os.fsync(file.fileno())
    sent = replicate(cluster, "big")["replicas"][0]["sentBytes"] - sent
    report = subprocess.run(["rsync", "--no-whole-file", "--ignore-times", "--stats", "--no-human-readable",
                             str(database), copy], check=True, capture_output=True, text=True).stdout
    rsync = sum(map(int, re.findall(r"Total bytes (?:sent|received): (\d+)", report)))
    changed = len(pages) * PAGE_BYTES
    rows.append((f"bytes sent after 1 % of {megabytes} MB changed, per changed byte",
                 f"{sent / changed:.2f} x", f"<= 2 x (rsync {rsync / changed:.2f} x)"))


def snapshot_pause(cluster: lab.Lab, rows: Rows, rounds: int) -> None:
    """An app writes and syncs a page every 5 ms. The pause is its slowest write during a snapshot."""
    with open(data_of(cluster, "big") / "journal", "wb", buffering=0) as file:
        def write() -> float:
            began = time.monotonic()
            file.write(bytes(PAGE_BYTES))
            os.fdatasync(file.fileno())
            return time.monotonic() - began

        pauses = []
        for _ in range(rounds):
            write()
            with sampled(write, 0.005) as latencies:
                replicate(cluster, "big")
            pauses.append(max(latencies))
    rows.append((f"slowest synced write during a snapshot, median of {rounds}",
                 f"{statistics.median(pauses) * 1000:.0f} ms", "<= 50 ms"))


def moves(cluster: lab.Lab, rows: Rows, megabytes: int, rounds: int) -> None:
    host, downtimes = cluster.hosts[0], []
    for _ in range(rounds):
        cluster.wait("the app", lambda: running_on(host, "big"))
        (data_of(cluster, "big") / "journal").write_bytes(os.urandom(2**20))
        old = running_on(host, "big")
        with sampled(lambda old=old: time.monotonic() * (running_on(host, "big") == old), 0.005) as seen:
            bramble(host, "volume", "move", "big")
            cluster.wait("the next task", lambda old=old: running_on(host, "big") not in (None, old))
            downtimes.append(time.monotonic() - max(seen))
        replicate(cluster, "big", known=set())
    rows.append((f"downtime of a move of {megabytes} MB with the task's start, median of {rounds}",
                 f"{statistics.median(downtimes):.2f} s", "<= 3 s + start"))


def plain(cluster: lab.Lab, root: str, rows: Rows, rounds: int) -> None:
    def seconds(directory: pathlib.Path) -> float:
        began = time.monotonic()
        with open(directory / "file", "wb", buffering=0) as file:
            for _ in range(200):
                file.write(bytes(PAGE_BYTES))
                os.fdatasync(file.fileno())
        return time.monotonic() - began

    directory, replicated = mount(cluster, "plain"), data_of(cluster, "big")
    for name, path, target in (("plain", directory, "1 x"), ("replicated", replicated, "")):
        ratios = [seconds(path) / seconds(pathlib.Path(root)) for _ in range(rounds)]
        rows.append((f"time of synced writes, {name} volume to host directory, median of {rounds}",
                     f"{statistics.median(ratios):.2f} x", target))


def failover(cluster: lab.Lab) -> float:
    """Returns the seconds from the owner's power loss until the app runs elsewhere."""
    (data_of(cluster, "big") / "journal").write_bytes(os.urandom(PAGE_BYTES))
    owner_name = replicate(cluster, "big")["host"]
    owner = next(host for host in cluster.hosts if host.name == owner_name)
    other = next(host for host in cluster.hosts if host is not owner)
    old = running_on(other, "big")
    began = time.monotonic()
    owner.power_off()
    try:
        cluster.wait("the failover", lambda: running_on(other, "big") not in (None, old))
        return time.monotonic() - began
    finally:
        owner.boot()
        cluster.start(owner)
        cluster.wait("the node's return", cluster.is_formed)


def creation(binary: str, root: str, rows: Rows, count: int) -> None:
    """Compares the CPU time of a master and an agent for the first and the last tenth of many volumes."""
    cluster, batch = lab.Lab(binary, root, 1, 1), count // 10
    master, agent = cluster.hosts

    def create(first: int) -> list[float]:
        before = [used(host.process.pid)[0] for host in cluster.hosts]
        for number in range(first, first + batch):
            bramble(master, "volume", "create", f"v{number}", "--node", agent.name)
        return [used(host.process.pid)[0] - start for host, start in zip(cluster.hosts, before)]

    try:
        cluster.form()
        batches = [create(first) for first in range(0, count, batch)]
        for name, first, last in zip(("master", "agent"), batches[0], batches[-1]):
            rows.append((f"CPU time of the {name} for a new volume, first and last {batch} of {count}",
                         f"{first / batch * 1000:.1f} and {last / batch * 1000:.1f} ms", "the same"))
    finally:
        cluster.close()


def measure(binary: str, root: str, rows: Rows, quick: bool) -> None:
    megabytes, rounds = (64, 3) if quick else (1024, 9)
    creation(binary, f"{root}/many", rows, 50 if quick else 500)
    cluster = lab.Lab(binary, root, 3, 0, with_disks=True)
    try:
        cluster.form()
        bramble(cluster.hosts[0], "volume", "create", "big", "--size", f"{megabytes * 5 // 4}M",
                "--copies", "2", "--interval", "1h", "--failover", "auto",
                "--failover-after", f"{FAILOVER_AFTER_S}s")
        mount(cluster, "big")
        replicate(cluster, "big", known=set())
        transfers(cluster, root, rows, megabytes)
        snapshot_pause(cluster, rows, rounds)
        plain(cluster, root, rows, rounds)
        moves(cluster, rows, megabytes, rounds)
        seconds = [failover(cluster) for _ in range(1 if quick else 3)]
        rows.append((f"failover after {FAILOVER_AFTER_S} s to a running task, median of {len(seconds)}",
                     f"{statistics.median(seconds):.1f} s", f"<= {FAILOVER_AFTER_S + 10} s"))
    finally:
        cluster.close()
