"""The x86 image on the reference machine: 512 MB of memory, and a disk as slow as an A1 SD card."""

import concurrent.futures
import pathlib
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

import release
import workload
from lan import Lan
from nodes import SD_CARD, Node, flash, x86
from steps import fetch, step, until

PROBE_INTERVAL_S = 0.2
UNLIMITED = {"mem": "unlimited", "cpus": "unlimited"}
# `tail` keeps the endless line in memory.
LEAK = "while head -c 1000000 /dev/zero; do sleep 0.2; done | tail"
COPY = "dd if=/dev/zero of=/copy bs=1M count=300 conv=fsync && echo done; exec sleep 3600"


def run(work: pathlib.Path) -> None:
    lan = Lan(work)
    lan.start_registry()
    disk = flash(lan, release.bramble_image(), release.artifact("x86.img.xz"), "slow",
                 "--open-api", "--ca-cert", lan.ca)
    node = Node(lan, disk, x86(512), SD_CARD).power_on()
    node.wait_for_open_api()
    client = workload.Client(release.bramble(), "--url", f"http://{node.address}:8080")
    client.store_registry_login()
    client.deploy(workload.web())
    client.deploy(workload.database())
    workload.check_serving([node.address])
    survivors = processes(node)

    assert node.ssh("cat /proc/sys/vm/dirty_bytes").strip() == str(8 << 20)
    with observed(node, client, "a task copied 300 MB"):
        client.deploy(workload.app("/copy", cmd=COPY, resourceLimits=UNLIMITED))
        until("the copy", lambda: client("logs", "copy"), lambda output: "done" in output)
    client("rm", "copy", "--wait")

    with observed(node, client, "a task leaked memory until it was killed"):
        client.deploy(workload.app("/leak", cmd=LEAK, resourceLimits=UNLIMITED, backoffSeconds=300))
        until("the kill", lambda: client("why", "leak"), lambda why: "out of memory" in why, seconds=600)
    client("rm", "leak", "--wait")

    assert survivors <= processes(node), "bramble, its gateway or an executor was restarted"
    assert client.json("node", "resources")[0]["hardware"]["pressure"]["memoryStallPercent"] is not None
    workload.check_doctor(client)
    node.cut_power()


def processes(node: Node) -> set[str]:
    found = set(node.ssh("grep -l '^bramble' /proc/[0-9]*/comm; true").split())
    assert len(found) >= 4, found
    return found


@contextmanager
def observed(node: Node, client: workload.Client, what: str) -> Iterator[None]:
    """Checks that reads, writes and the web app keep working, and reports their slowest responses."""
    api, done = f"http://{node.address}:8080", threading.Event()
    probes = {
        "read": lambda: fetch(f"{api}/v2/apps/web") is not None,
        "write": lambda: client.attempt("secret", "create", "probe", stdin=str(time.time())).returncode == 0,
        "app": lambda: fetch(f"http://{node.address}:{workload.SERVICE_PORT}/") is not None,
    }

    def slowest(name: str) -> float:
        seconds = 0.0
        while not done.wait(PROBE_INTERVAL_S):
            began = time.monotonic()
            assert probes[name](), f"a {name} request failed while {what}"
            seconds = max(seconds, time.monotonic() - began)
        return seconds

    with concurrent.futures.ThreadPoolExecutor() as pool:
        results = {name: pool.submit(slowest, name) for name in probes}
        try:
            yield
        finally:
            done.set()
    step(f"{what}; slowest " + ", ".join(f"{name} {it.result():.1f} s" for name, it in results.items()))
