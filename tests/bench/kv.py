"""Benchmarks the key-value endpoint beside a three-member etcd on the same hosts."""

import ctypes
import http.client
import json
import os
import re
import statistics
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from jobs import deploys
from lab import Host, Lab, run
from network import node_memory_mb

Rows = list[tuple[str, str, str]]
PORT, ETCD_PORT, ETCD_PEER_PORT = 2379, 12379, 12380
CLIENTS = 64
FORM = {"Content-Type": "application/x-www-form-urlencoded"}
WRK_SCRIPT = """
wrk.method, wrk.body = "PUT", "value=" .. string.rep("v", 100)
wrk.headers["Content-Type"] = "application/x-www-form-urlencoded"
local count = 0
function request()
  count = count + 1
  return wrk.format(nil, "/v2/keys/bench/" .. count % 1000)
end
"""
# In its steady state, each of three Patroni members refreshes its own key every 10 s, and the primary also
# refreshes the leader key.
PATRONI_WRITES_PER_DAY = 4 * 8640
PATRONI_VALUE_BYTES = 200


def measure(binary: str, root: str, rows: Rows, quick: bool) -> None:
    rounds, seconds = (1, 2) if quick else (5, 5)
    rows.append(unused_memory(binary, f"{root}/unused", 1 if quick else 10))
    rows.append(daily_writes(binary, f"{root}/ext4", 200 if quick else 6_000))
    lab = Lab(binary, root, masters=3, agents=0)
    lab.resources += ["--host-kv", "--kv-write-rate=0"]
    with open(f"{root}/put.lua", "w") as script:
        script.write(WRK_SCRIPT)
    try:
        lab.form()
        leader = lab.leader()
        rows.append(deployment(lab, leader, root))
        with etcd(lab, root) as etcd_leader:
            leaders = ((leader, PORT), (etcd_leader, ETCD_PORT))
            for role, offset in (("leader", 0), ("follower", 1)):
                pair = [
                    (lab.masters[(lab.masters.index(host) + offset) % 3], port)
                    for host, port in leaders
                ]
                rates = [
                    [write_rate(host, port, root, seconds) for host, port in pair] for _ in range(rounds)
                ]
                own, peer = map(statistics.median, zip(*rates, strict=True))
                rows.append(
                    (
                        f"kv: writes/s of {CLIENTS} clients at the {role}, median of {rounds}",
                        f"{own:,.0f}, {own / peer:.1f} x etcd's {peer:,.0f}",
                        ">= 1.5 x",
                    )
                )
                times = [[watch_latency(host, port) for host, port in pair] for _ in range(rounds * 100)]
                own, peer = map(statistics.median, zip(*times, strict=True))
                rows.append(
                    (
                        f"  from a write's request to its watcher, median of {len(times)}",
                        f"{own:.2f} ms, etcd {peer:.2f} ms",
                        "<= etcd",
                    )
                )
    finally:
        lab.close()


def connect(host: Host, port: int) -> http.client.HTTPConnection:
    """Connects to a port on a host's loopback interface."""
    with open("/proc/self/ns/net") as own, open(f"/proc/{host.anchor.pid}/ns/net") as other:
        enter(other.fileno())
        try:
            connection = http.client.HTTPConnection("127.0.0.1", port, timeout=10)
            connection.connect()
            return connection
        finally:
            enter(own.fileno())


def enter(namespace: int) -> None:
    if ctypes.CDLL(None, use_errno=True).setns(namespace, 0) != 0:
        raise OSError(ctypes.get_errno(), "setns")


def put(connection: http.client.HTTPConnection, key: str, form: str) -> None:
    connection.request("PUT", f"/v2/keys/{key}", form, FORM)
    response = connection.getresponse()
    assert response.read() and response.status < 300, response.status


@contextmanager
def etcd(lab: Lab, root: str) -> Iterator[Host]:
    """Runs a member on each master, and yields the leader's host."""
    peers = {host: f"http://{host.address}:{ETCD_PEER_PORT}" for host in lab.masters}
    cluster, url = (
        ",".join(f"{host.name}={peer}" for host, peer in peers.items()),
        f"http://127.0.0.1:{ETCD_PORT}",
    )
    members = [
        subprocess.Popen(
            # bramble raises its own priority by as much.
            [
                *host.enter(),
                "nice",
                "-n",
                "-5",
                "etcd",
                "--enable-v2",
                "--name",
                host.name,
                "--initial-cluster",
                cluster,
                "--data-dir",
                f"{root}/etcd-{host.name}",
                "--listen-peer-urls",
                peer,
                "--initial-advertise-peer-urls",
                peer,
                "--listen-client-urls",
                url,
                "--advertise-client-urls",
                url,
            ],
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        for host, peer in peers.items()
    ]

    def is_leader(host: Host) -> bool:
        try:
            connection = connect(host, ETCD_PORT)
            connection.request("GET", "/v2/stats/self")
            return json.load(connection.getresponse())["state"] == "StateLeader"
        except OSError:
            return False

    try:
        yield lab.wait("etcd's leader", lambda: next(filter(is_leader, lab.masters), None))
    finally:
        for member in members:
            member.kill()
            member.wait()


def write_rate(host: Host, port: int, root: str, seconds: int) -> float:
    report = subprocess.check_output(
        [
            *host.enter(),
            "wrk",
            "-t1",
            f"-c{CLIENTS}",
            f"-d{seconds}s",
            "-s",
            f"{root}/put.lua",
            f"http://127.0.0.1:{port}",
        ],
        text=True,
    )
    assert "Non-2xx" not in report, report
    return float(re.findall(r"Requests/sec: *(\S+)", report)[0])


def watch_latency(host: Host, port: int) -> float:
    watcher, writer = connect(host, port), connect(host, port)
    watcher.request("GET", "/v2/keys/watched?wait=true")
    change, begin = watcher.getresponse(), time.monotonic()
    writer.request("PUT", "/v2/keys/watched", "value=v", FORM)
    assert b'"set"' in change.readline()
    took = time.monotonic() - begin
    writer.getresponse().read()
    watcher.close()
    writer.close()
    return took * 1000


def deployment(lab: Lab, leader: Host, root: str) -> tuple[str, str, str]:
    with open(f"{root}/form", "w") as form:
        form.write("value=" + "v" * 100)
    idle, busy = [], []
    for number in range(5):
        idle.append(deploys(lab, f"idle{number}"))
        load = subprocess.Popen(
            [
                *leader.enter(),
                "h2load",
                "--h1",
                "-c10",
                "--rps=50",
                "-D600",
                "-d",
                f"{root}/form",
                "-H:method: PUT",
                "-Hcontent-type: " + FORM["Content-Type"],
                f"http://127.0.0.1:{PORT}/v2/keys/load",
            ],
            stdout=subprocess.DEVNULL,
        )
        try:
            first = index(leader)
            lab.wait("the load", lambda first=first: index(leader) > first + 250)
            first, begin = index(leader), time.monotonic()
            busy.append(deploys(lab, f"busy{number}"))
            rate = (index(leader) - first) / (time.monotonic() - begin)
        finally:
            load.kill()
            load.wait()
    usual = statistics.median(idle)
    return (
        f"kv: a deployment during {rate:.0f} writes/s",
        f"{statistics.median(busy) / usual:.2f} x the usual {usual:.0f} ms",
        "<= 1.5 x",
    )


def index(host: Host) -> int:
    return sum(space["index"] for space in host.call("GET", "/v1/bramble/kv")[1])


def daily_writes(binary: str, root: str, count: int) -> tuple[str, str, str]:
    """Uses a new ext4, because the host's file system may have no journal, or other writers."""
    with ExitStack() as stack:
        os.mkdir(root)
        with open(f"{root}.image", "wb") as image:
            image.truncate(4 << 30)
        run("mke2fs", "-qt", "ext4", "-E", "lazy_itable_init=0,lazy_journal_init=0", f"{root}.image")
        run("mount", "-o", "loop", f"{root}.image", root)
        stack.callback(run, "umount", "--lazy", root)
        lab = Lab(binary, root, masters=3, agents=0)
        stack.callback(lab.close)
        lab.resources += ["--host-kv", "--kv-write-rate=0"]
        lab.form()
        own = disk_writes(lab.leader(), PORT, count)
        peer = disk_writes(stack.enter_context(etcd(lab, root)), ETCD_PORT, count)
    return ("kv: daily disk writes of each master for three Patroni members",
            f"{own:.0f} MB, {own / peer:.2f} x etcd's {peer:.0f} MB", "<= 1.2 x")


def disk_writes(leader: Host, port: int, count: int) -> float:
    """Returns the MB per day and member that Patroni's refreshes write, with the file system's journal.

    The refreshes are sent one at a time, so that each is synced on its own, as in real use.
    """

    def written() -> int:
        os.sync()
        with open(device_counters(leader.root)) as counters:
            return int(counters.read().split()[6]) * 512

    connection, before = connect(leader, port), written()
    for number in range(count):
        value = "pg1" if number % 4 == 0 else "v" * PATRONI_VALUE_BYTES
        put(connection, f"service/postgres/members/pg{number % 4}", f"ttl=30&value={value}")
    return (written() - before) / 3 / count * PATRONI_WRITES_PER_DAY / 1e6


def device_counters(path: str) -> str:
    device = os.stat(path).st_dev
    return f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat"


def unused_memory(binary: str, root: str, settle_seconds: int) -> tuple[str, str, str]:
    """Compares three agents whose task has an endpoint with three without, after `settle_seconds`."""
    lab = Lab(binary, root, masters=1, agents=6)
    try:
        lab.form()
        master = lab.masters[0]
        for number, host in enumerate(lab.agents):
            status, response = master.call("POST", "/v2/apps", {
                "id": host.name, "cmd": "exec sleep 100000", "cpus": 0.1, "mem": 16,
                "container": {"type": "MESOS"}, "networks": [{"mode": "container/bridge"}],
                "labels": {"BRAMBLE_KV": "true"} if number % 2 else {},
                "constraints": [["hostname", "CLUSTER", host.name]]})
            assert status == 201, response
        lab.wait("the tasks", lambda: master.call("GET", "/v2/deployments")[1] == [])
        # No event marks the return of freed memory to the OS, so the sample is taken after a fixed time.
        time.sleep(settle_seconds)
        memory = [node_memory_mb(host) for host in lab.agents]
        extra = statistics.median(memory[1::2]) - statistics.median(memory[::2])
        return "kv: extra memory of a node with an unused endpoint", f"{extra:.2f} MB", "<= 0.5 MB"
    finally:
        lab.close()
