"""Benchmarks three masters on emulated SD cards, beside a three-member etcd on the same cards."""

import http.client
import os
import re
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager

import cluster
import kv
import sd_card
from image import busybox_image, registry
from lab import NETWORK, Host, Lab, run

Rows = list[tuple[str, str, str]]
REGISTRY = f"{NETWORK}.254:5000"
FILE_BYTES = 100_000
WRITE_INTERVAL_S = 0.5
WRITE_TIMEOUT_S = 60
PATIENCE_S = 1200
LARGEST_WRITE_BYTES = 4_000_000
LEASED = {**cluster.APP, "id": "leased", "instances": 1, "labels": {"MARATHON_SINGLE_INSTANCE_APP": "true"},
          "upgradeStrategy": {"minimumHealthCapacity": 0, "maximumOverCapacity": 0}}
ON_EVERY_NODE = {"cpus": 0.1, "mem": 64, "instances": 3, "constraints": [["hostname", "UNIQUE"]]}


def measure(binary: str, root: str, rows: Rows, quick: bool) -> None:
    megabytes = 100 if quick else 1000
    with ExitStack() as stack:
        lab = Lab(binary, root, masters=3, agents=0)
        cards = [stack.enter_context(sd_card.mounted(f"{host.root}/data")) for host in lab.hosts]
        for host in lab.hosts:
            os.symlink(f"{host.root}/data", f"{root}/etcd-{host.name}")
        stack.enter_context(sd_card.as_removable(cards, f"{root}/sysfs"))
        stack.callback(lab.close)
        lab.resources += ["--insecure-registries", REGISTRY]
        lab.form()
        lab.masters[0].call("POST", "/v2/apps", LEASED)
        lab.wait("the single-instance app", lambda: cluster.places(lab.masters[0], "leased"))
        first_term = term(lab)
        with kv.etcd(lab, root) as etcd:
            pull(lab, etcd, root, megabytes, rows)
            copy(lab, etcd, megabytes, rows)
        largest_write(lab, rows)
        if term(lab) > first_term:
            print_election_logs(lab)
        failovers: Rows = []
        cluster.leader_power_offs(lab, failovers, 1 if quick else 5, targets=(1.5, 5))
        rows += [(f"slow disks: {name}", value, target) for name, value, target in failovers]


def pull(lab: Lab, etcd: Host, root: str, megabytes: int, rows: Rows) -> None:
    large_image(f"{root}/large.tar", megabytes)
    with registry(REGISTRY, root, f"{root}/large.tar", "large:1") as log:
        app = {**ON_EVERY_NODE, "id": "pulled",
               "container": {"type": "MESOS", "docker": {"image": f"{REGISTRY}/large:1"}}}
        with observed(lab, etcd, f"a {megabytes} MB pull on all nodes", rows):
            lab.masters[0].call("POST", "/v2/apps", app)
            lab.wait("three tasks", lambda: len(cluster.places(lab.masters[0], "pulled")) == 3, 1, PATIENCE_S)
        with open(log) as file:
            sizes = [int(size) for size in re.findall(r'"GET \S+/blobs/\S+ \S+ 20. (\d+)', file.read())]
        rows.append(("  copies that the registry sent", f"{sum(sizes) / max(sizes):.1f}", "<= 1.1"))
    lab.masters[0].call("DELETE", "/v2/apps/pulled?force=true")


def copy(lab: Lab, etcd: Host, megabytes: int, rows: Rows) -> None:
    name = "copy"
    command = f"dd if=/dev/zero of=copy bs=1M count={megabytes} conv=fsync && echo done && sleep 100000"
    app = {**ON_EVERY_NODE, "id": name, "cmd": command, "mem": 256}
    with observed(lab, etcd, f"a {megabytes} MB copy on all nodes", rows):
        lab.masters[0].call("POST", "/v2/apps", app)
        lab.wait("three copies", lambda: lab.masters[0].verb_output("logs", name).count("done") == 3,
                 1, PATIENCE_S)
    lab.masters[0].call("DELETE", f"/v2/apps/{name}?force=true")


def largest_write(lab: Lab, rows: Rows) -> None:
    def shape(action: str, *options: str) -> None:
        for host in lab.hosts:
            host.inside("tc", "qdisc", action, "dev", "eth0", "root", *options)
            run("tc", "qdisc", action, "dev", f"p{host.number}", "root", *options)

    value = "x" * (LARGEST_WRITE_BYTES // 50)
    apps = [{**cluster.APP, "id": f"app{number}", "env": {"A": value}} for number in range(50)]
    shape("add", "tbf", "rate", "10mbit", "burst", "4kb", "latency", "300ms")
    leader, before, began = lab.wait("a leader", lab.leader), term(lab), time.monotonic()
    status, _ = leader.try_call("POST", "/v2/groups", {"id": "large", "apps": apps}, timeout=WRITE_TIMEOUT_S)
    seconds = time.monotonic() - began
    shape("del")
    rows.append(("a 4 MB write at 10 Mbit/s: elections, status, time",
                 f"{term(lab) - before}, {status}, {seconds:.1f} s", "0, 201"))


@contextmanager
def observed(lab: Lab, etcd: Host, load: str, rows: Rows) -> Iterator[None]:
    """Writes to bramble and to etcd during a load, and adds rows for what a user would notice."""
    master, done = lab.masters[0], threading.Event()

    def write_to_bramble() -> bool:
        body = {"value": str(time.time())}
        status, _ = master.try_call("PUT", "/v1/bramble/secrets/bench", body, timeout=WRITE_TIMEOUT_S)
        return status in (200, 201, 204)

    def write_to_etcd() -> bool:
        try:
            kv.put(kv.connect(etcd, kv.ETCD_PORT), "bench", f"value={time.time()}")
        except (AssertionError, OSError, http.client.HTTPException):
            return False
        return True

    def keep_writing(write: Callable[[], bool], results: list[tuple[float, bool]]) -> None:
        while not done.wait(WRITE_INTERVAL_S):
            sent = time.monotonic()
            succeeded = write()
            results.append((time.monotonic() - sent, succeeded))

    def leased_tasks() -> set[str]:
        return {task["id"] for task in master.call("GET", "/v2/apps/leased/tasks")[1]["tasks"]}

    own: list[tuple[float, bool]] = []
    peer: list[tuple[float, bool]] = []
    writers = [threading.Thread(target=keep_writing, args=arguments)
               for arguments in ((write_to_bramble, own), (write_to_etcd, peer))]
    before, tasks, began = term(lab), leased_tasks(), time.monotonic()
    for writer in writers:
        writer.start()
    try:
        yield
    finally:
        done.set()
        for writer in writers:
            writer.join()
    own_failed, peer_failed = (sum(not succeeded for _, succeeded in it) for it in (own, peer))
    rows.append((f"slow disks, {load}: elections, failed writes, stopped tasks",
                 f"{term(lab) - before}, {own_failed}, {len(tasks - leased_tasks())}", "0, 0, 0"))
    rows.append((f"  slowest of {len(own)} writes in {time.monotonic() - began:.0f} s",
                 f"{max(own)[0]:.1f} s",
                 f"<= 2 s (etcd {max(peer)[0]:.1f} s; {peer_failed} of {len(peer)} failed)"))


def large_image(archive: str, megabytes: int) -> None:
    """An image that compresses to a third, as Debian's do."""
    count = megabytes * 1_000_000 // FILE_BYTES
    files = ((f"data/{n // 100}/{n}", os.urandom(FILE_BYTES // 3).ljust(FILE_BYTES, b"0"))
             for n in range(count))
    busybox_image(archive, files=files)


def term(lab: Lab) -> int:
    """The highest Raft term in the masters' logs."""
    terms: list[str] = []
    for host in lab.masters:
        with open(host.log, errors="replace") as file:
            terms += re.findall(r"leadership changed term=(\d+)", file.read())
    return max(map(int, terms))


def print_election_logs(lab: Lab) -> None:
    """An unexpected election is hard to reproduce, and the logs are deleted with the cluster."""
    for host in lab.masters:
        with open(host.log, errors="replace") as file:
            for line in file:
                if "leadership" in line:
                    print(f"{host.name}: {line}", end="")
