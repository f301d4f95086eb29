"""Benchmarks how quickly a change reaches all gateways, in a cluster with many tasks."""

import itertools
import socket
import statistics
import struct
import time

import page
from lab import Lab

TASKS_OF_ONE = 5
CHANGES = 15
# Time for new tasks to become stable.
SETTLE_S = 8
# Starting this many tasks on one host is slow.
PATIENCE_S = 600
SRV = 33


def measure(binary, root, rows, quick):
    """Add a row: name, value, target."""
    apps = 50 if quick else 1000
    lab = Lab(binary, root, masters=3, agents=3)
    lab.resources = ["--resources", "cpus:640;mem:160000;disk:160000;ports:[20000-32000]"]
    try:
        lab.form()
        start(lab, apps)
        answered, followed = [], []
        for number in range(CHANGES):
            begin = time.monotonic()
            status, _ = lab.leader().call("PUT", f"/v2/apps/a{number}", {"instances": TASKS_OF_ONE - 1})
            assert status == 200, status
            answered.append((time.monotonic() - begin) * 1000)
            waiting = lab.hosts
            while waiting:
                waiting = [host for host in waiting if tasks(host, number) != TASKS_OF_ONE - 1]
            followed.append((time.monotonic() - begin) * 1000 - answered[-1])
            lab.wait("the end of the change", lambda: lab.leader().call("GET", "/v2/deployments")[1] == [])
        rows.append((f"services: request for one of {apps:,} apps x {TASKS_OF_ONE}, until its response",
                     f"{statistics.median(answered):.0f} ms", ""))
        rows.append(("  from there until all 6 gateways follow",
                     f"{statistics.median(followed):.0f} ms", "<= 100 ms"))
        instances = itertools.cycle((TASKS_OF_ONE, TASKS_OF_ONE - 1))

        def change():
            lab.leader().call("PUT", "/v2/apps/a0", {"instances": next(instances)})
            lab.wait("the end of the change", lambda: lab.leader().call("GET", "/v2/deployments")[1] == [])

        page.measure(lab, rows, change)
    finally:
        lab.close()


def start(lab, apps):
    group = {"id": "/", "apps": [
        {"id": f"/a{number}", "cmd": "exec sleep 100000", "cpus": 0.01, "mem": 1,
         "instances": TASKS_OF_ONE, "portDefinitions": [{"port": 0}]} for number in range(apps)]}
    status, _ = lab.leader().call("PUT", "/v2/groups//", group, timeout=60)
    assert status == 200, status
    deadline = time.monotonic() + PATIENCE_S
    while lab.masters[0].try_call("GET", "/v2/deployments")[1] != []:
        assert time.monotonic() < deadline, "the apps do not start"
        time.sleep(0.5)
    time.sleep(SETTLE_S)


def tasks(host, number):
    """The number of an app's tasks in the DNS response of a node's gateway."""
    labels = (f"_a{number}", "_tcp", "marathon", "mesos")
    name = b"".join(bytes([len(label)]) + label.encode() for label in labels) + b"\0"
    question = struct.pack(">6H", 1, 0x0100, 1, 0, 0, 0) + name + struct.pack(">2H", SRV, 1)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        client.settimeout(5)
        client.sendto(question, (host.address, 53))
        return struct.unpack(">H", client.recv(4096)[6:8])[0]
