"""Benchmarks the key-value endpoint beside a three-member etcd on the same hosts."""

import http.client
import json
import re
import statistics
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

from lab import Host, Lab, in_network
from results import Result, Run, ratio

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


def measure(run: Run) -> Iterator[Result]:
    rounds, seconds = (1, 2) if run.quick else (5, 5)
    lab, root = Lab(run.binary, run.root, masters=3, agents=0), str(run.root)
    lab.resources += ["--host-kv", "--kv-write-rate=0"]
    (run.root / "put.lua").write_text(WRK_SCRIPT)
    try:
        lab.form()
        with etcd(lab, root) as etcd_leader:
            leaders = ((lab.leader(), PORT), (etcd_leader, ETCD_PORT))
            rates = [[write_rate(host, port, root, seconds) for host, port in leaders] for _ in range(rounds)]
        own, peer = map(statistics.median, zip(*rates))
        yield ratio(f"Key-value writes of {CLIENTS} clients", own, peer, "per s", "etcd", at_least=1.5)
    finally:
        lab.close()


def connect(host: Host, port: int) -> http.client.HTTPConnection:
    """Connects to a port on a host's loopback interface."""
    with in_network(host.network):
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=10)
        connection.connect()
        return connection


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
