"""Benchmarks the writable layer that a container keeps, on an emulated SD card."""

import statistics
import subprocess
import time
from contextlib import ExitStack

import sd_card
from image import busybox_image
from lab import Host, Lab, run

Rows = list[tuple[str, str, str]]
FILES = 10_000
UNSYNCED_MEGABYTES = 20
CONTAINER = ["--network", "host", "--stop-signal", "KILL", "--label", "BRAMBLE_READY_AFTER=0s"]


def measure(binary: str, root: str, rows: Rows, quick: bool) -> None:
    rounds = 3 if quick else 9
    with ExitStack() as stack:
        lab = Lab(binary, root, masters=1, agents=0)
        node = lab.masters[0]
        stack.enter_context(sd_card.mounted(node.data))
        stack.callback(lab.close)
        lab.form()
        busybox_image(f"{root}/layers.tar")
        timed(node, "load", f"{root}/layers.tar")
        for name, lifecycle in (("empty", "docker"), ("full", "docker"), ("volatile", "marathon")):
            timed(node, "run", "-d", "--name", name, *CONTAINER, "--label", f"BRAMBLE_LIFECYCLE={lifecycle}",
                  "bench:1", "sleep", "100000")
        shell(node, "full", f"for i in $(busybox seq {FILES}); do echo $i > /file$i; done; busybox sync")
        empty, full = (statistics.median(timed(node, "restart", name, "--wait") for _ in range(rounds))
                       for name in ("empty", "full"))
        shell(node, "full", f"test -e /file{FILES}")
        rows.append((f"slow disk: restart with {FILES} files in the layer, and with none",
                     f"{full * 1000:.0f} ms, {empty * 1000:.0f} ms", "<= 1.2 x"))
        for megabytes in (0, UNSYNCED_MEGABYTES):
            kept, volatile = (statistics.median(stop(node, name, megabytes) for _ in range(rounds))
                              for name in ("empty", "volatile"))
            rows.append((f"slow disk: stop with {megabytes} MB unsynced, retained and discarded layer",
                         f"{kept * 1000:.0f} ms, {volatile * 1000:.0f} ms", ""))


def stop(node: Host, name: str, megabytes: int) -> float:
    run("sync", "--file-system", node.data)
    shell(node, name, f"busybox rm -f /new; busybox head -c {megabytes * 1_000_000} /dev/zero > /new")
    seconds = timed(node, "stop", name, "--wait")
    timed(node, "start", name, "--wait")
    return seconds


def shell(node: Host, name: str, script: str) -> None:
    timed(node, "exec", name, "--", "sh", "-c", script)


def timed(node: Host, *words: str) -> float:
    began = time.monotonic()
    command = [*node.enter(), node.binary, "--run-dir", f"{node.root}/run", *words]
    subprocess.run(command, stdout=subprocess.DEVNULL, check=True)
    return time.monotonic() - began
