#!/usr/bin/env python3
"""Measure bramble on this machine and print a report with medians. Run by `make bench`.

usage: run.py BINARY [--quick] [--idle SECONDS] [--generator PATH]
              [--only one|many|gateway|services|jobs|frameworks|scaling|network|volumes|backup|kv|slow|
                      node-loss|unattended|idle-writes|access|counts|long-link|instructions|nomad|
                      layers|docker|docker-compose|coexistence|scale|scale-10000]

First one node (`one`), then six (`many`: three masters, three agents), then the gateway beside
HAProxy (`gateway`), a change in a cluster with 5,000 tasks (`services`), many jobs (`jobs`),
Mesos frameworks (`frameworks`), autoscaling (`scaling`), the cluster network beside nebula and
wireguard-go (`network`), replicated volumes beside rsync (`volumes`), and the key-value store beside etcd
(`kv`). `backup` compares with restic, and needs 35 GB. `slow` puts three masters on emulated SD cards,
and `layers` restarts containers on one.
`scale` and `scale-10000`, with simulated agents, run only on request.
`unattended` measures growth, the journal and old logs. `idle-writes` takes two hours, and runs on request.
`access` rotates keys under load, and compares the API and the overlay with the previous release.
`counts` has the cost of one start, job run and check, beside crun. `long-link` moves a volume at 40 ms.
`instructions` counts the aarch64 instructions of a pull.
`nomad` compares one node with HashiCorp Nomad, if Nomad is installed, and `docker` a cold deploy with
Docker. `docker-compose` compares `compose up`, and measures service addresses.
`coexistence` measures self-repair, a VPS in front of home nodes, and `docker ps`.
`--quick` is a smoke test whose numbers are not meaningful. `--idle` sets how long the disk writes of six
idle nodes are measured.

Everything happens in a network namespace and temporary directories of its own, removed at the end.
Targets are printed beside what was measured. The exit status is 1 only if a benchmark could not finish.
"""

import argparse
import functools
import os
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Callable

# Keep bytecode out of the source tree.
sys.dont_write_bytecode = True
import access  # noqa: E402
import backup  # noqa: E402
import cluster  # noqa: E402
import coexistence  # noqa: E402
import compose  # noqa: E402
import counts  # noqa: E402
import docker  # noqa: E402
import frameworks  # noqa: E402
import gateway  # noqa: E402
import jobs  # noqa: E402
import kv  # noqa: E402
import layers  # noqa: E402
import long_link  # noqa: E402
import network  # noqa: E402
import node_loss  # noqa: E402
import nomad  # noqa: E402
import pull_instructions  # noqa: E402
import scale  # noqa: E402
import scaling  # noqa: E402
import service_addresses  # noqa: E402
import services  # noqa: E402
import slow  # noqa: E402
import unattended  # noqa: E402
import volumes  # noqa: E402
from image import busybox_image  # noqa: E402
from node_driver import Node  # noqa: E402

Rows = list[tuple[str, str, str]]
# The arguments are the binary, an empty directory, the rows to append to, and whether `--quick` is set.
Benchmark = Callable[[str, str, Rows, bool], None]
ON_REQUEST = ("idle-writes", "scale", "scale-10000")

parser = argparse.ArgumentParser(description="Measure bramble on this machine.")
parser.add_argument("binary")
parser.add_argument("--quick", action="store_true")
parser.add_argument("--only",
                    choices=["one", "many", "gateway", "services", "jobs", "scaling", "network", "volumes",
                             "node-loss", "unattended", "idle-writes", "access", "counts", "long-link",
                             "instructions", "layers",
                             "backup", "frameworks", "kv", "slow", "nomad", "docker", "docker-compose",
                             "coexistence", "scale", "scale-10000"])
parser.add_argument("--generator", default="target/release/bramble-load", type=os.path.abspath)
parser.add_argument("--idle", type=int, metavar="SECONDS")
OPTIONS = parser.parse_args()
QUICK = OPTIONS.quick
ROUNDS = 5 if QUICK else 20
IDLE_SECONDS = 10 if QUICK else 60
LOCAL_IMAGE = {"container": {"type": "DOCKER", "docker": {"image": "bench:1", "network": "HOST"}}}


def memory_kb(pid, *fields):
    total = 0
    for line in open(f"/proc/{pid}/smaps_rollup"):
        name, _, rest = line.partition(":")
        if name in fields:
            total += int(rest.split()[0])
    return total


def cpu_ticks(pid):
    fields = open(f"/proc/{pid}/stat").read().rsplit(") ", 1)[1].split()
    return int(fields[11]) + int(fields[12])


def written_bytes(pid):
    for line in open(f"/proc/{pid}/io"):
        if line.startswith("write_bytes"):
            return int(line.split()[1])
    return 0


def report(rows):
    width = max(len(row[0]) for row in rows)
    print(f"\n{'measure':{width}}  {'measured':>14}  target")
    for name, value, target in rows:
        print(f"{name:{width}}  {value:>14}  {target}")


def measure(node, rows):
    starts = []
    for _ in range(3 if QUICK else 5):
        starts.append(node.up())
        node.kill(signal.SIGTERM)
    rows.append(("start to answering API, median", f"{statistics.median(starts):.2f} s", "<= 2 s"))
    node.up()
    time.sleep(3)
    # Include the gateway. PSS counts each shared page half for each process.
    own = [node.process.pid, *node.processes("gateway")]
    pss = sum(memory_kb(pid, "Pss") for pid in own) / 1024
    rows.append(("idle memory of bramble up (PSS)", f"{pss:.1f} MB", ""))
    anonymous = sum(memory_kb(pid, "Anonymous") for pid in own) / 1024
    rows.append(("  anonymous memory", f"{anonymous:.1f} MB", "<= 4 MB"))

    archive = f"{node.root}/image.tar"
    busybox_image(archive)
    subprocess.run([node.binary, "load", archive, "--run-dir", f"{node.root}/run"], check=True,
                   stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    for name, extra in (("local image", LOCAL_IMAGE), ("command", {"cmd": "sleep 100000"})):
        times = []
        for round_number in range(ROUNDS):
            app = f"r{round_number}"
            body = {"id": app, "cpus": 0.1, "mem": 16, "instances": 1, **extra}
            times.append(node.start_app(body))
            node.must("DELETE", f"/v2/apps/{app}?force=true")
            node.wait_until_empty()
        rows.append((f"POST to running, {name}, median of {ROUNDS}",
                     f"{statistics.median(times) * 1000:.0f} ms", ""))

    rows.append(hundred_starts(node))
    executors = node.processes("executor")
    private = [memory_kb(pid, "Private_Clean", "Private_Dirty") for pid in executors]
    rows.append(("private memory of an executor, median", f"{statistics.median(private)} kB",
                 "<= 500 kB (containerd-shim 2400-5800)"))
    pss = memory_kb(node.process.pid, "Pss") / 1024
    rows.append(("memory of bramble up with 100 tasks (PSS)", f"{pss:.1f} MB", ""))
    start = time.monotonic()
    node.must("DELETE", "/v2/apps/many?force=true")
    node.wait_until_empty()
    rows.append(("remove 100", f"{time.monotonic() - start:.1f} s", "<= 2 s (Swarm 3.9)"))

    five_hundred_starts(node, rows)
    thousand_apps(node, rows)

    for number in range(10):
        node.start_app({"id": f"idle{number}", "cmd": "sleep 100000", "cpus": 0.1, "mem": 16, "instances": 1})
    # The service table is written at most once a minute, so wait for its last write.
    time.sleep(3 if QUICK else 63)
    pids = [node.process.pid, *node.processes("executor"), *node.processes("gateway")]
    ticks, written = sum(map(cpu_ticks, pids)), written_bytes(node.process.pid)
    time.sleep(IDLE_SECONDS)
    hertz = os.sysconf("SC_CLK_TCK")
    used = (sum(map(cpu_ticks, pids)) - ticks) / hertz / IDLE_SECONDS * 100
    rows.append((f"idle CPU, 10 sleeping apps, {IDLE_SECONDS} s", f"{used:.2f} %",
                 "<= 0.3 % of a core"))
    rows.append((f"idle writes, {IDLE_SECONDS} s",
                 f"{written_bytes(node.process.pid) - written} B", "none"))


def hundred_starts(node: Node) -> tuple[str, str, str]:
    """Leaves the app `many` running with 100 tasks."""
    own = []
    for number in range(1 if QUICK else 5):
        if number:
            node.must("DELETE", "/v2/apps/many?force=true")
            node.wait_until_empty()
        own.append(node.start_app({"id": "many", "cpus": 0.1, "mem": 16, "instances": 100, **LOCAL_IMAGE}))
    return f"100 starts, median of {len(own)}", f"{statistics.median(own):.2f} s", ""


def five_hundred_starts(node, rows):
    """One app, all its tasks at once."""
    count = 50 if QUICK else 500
    app = {"id": "crowd", "cmd": "sleep 100000", "cpus": 0.01, "mem": 16, "instances": count}
    rate = count / node.start_app(app)
    rows.append((f"{count} starts on one machine", f"{rate:.0f} tasks/s",
                 ">= 25 tasks/s (Marathon 0.15 on 189 nodes 35)"))
    node.must("DELETE", "/v2/apps/crowd?force=true")
    node.wait_until_empty()


def thousand_apps(node, rows):
    """Uses unschedulable apps, so that only the master's work is measured."""
    apps = [{"id": f"a{n}", "cmd": "sleep 1000", "cpus": 10000} for n in range(1000)]
    start = time.monotonic()
    node.must("PUT", "/v2/groups/thousand", {"apps": apps})
    rows.append(("PUT of a group with 1000 apps", f"{(time.monotonic() - start) * 1000:.0f} ms",
                 "<= 1000 ms"))
    while len(node.must("GET", "/v2/queue")["queue"]) < 1000:
        time.sleep(0.05)
    times = []
    for _ in range(ROUNDS):
        start = time.monotonic()
        node.must("GET", "/v2/apps")
        times.append(time.monotonic() - start)
    rows.append((f"GET /v2/apps with 1000 apps, median of {ROUNDS}",
                 f"{statistics.median(times) * 1000:.0f} ms", "<= 50 ms"))
    node.must("DELETE", "/v2/groups/thousand?force=true")
    node.wait_until_empty()


def main():
    binary = os.path.abspath(OPTIONS.binary)
    if os.environ.get("BRAMBLE_BENCH_INSIDE") != "1":
        os.environ["BRAMBLE_BENCH_INSIDE"] = "1"
        os.execvp("unshare", ["unshare", "--net", sys.executable, *sys.argv])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    # Stop the nodes and their tasks on SIGTERM, as on Ctrl-C.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    rows = [("binary", f"{os.path.getsize(binary) / 1e6:.1f} MB", "<= 38 MB (Docker 191)")]
    failed = False
    try:
        for name, benchmark in benchmarks():
            if name == OPTIONS.only or (OPTIONS.only is None and name not in ON_REQUEST):
                print(f"== {name}", flush=True)
                failed |= not run(name, benchmark, binary, rows)
    finally:
        report(rows)
    sys.exit(1 if failed else 0)


def benchmarks() -> list[tuple[str, Benchmark]]:
    return [
        ("one", on_one_node),
        ("many", on_many_nodes),
        ("gateway", gateway.measure),
        ("services", services.measure),
        ("jobs", jobs.measure),
        ("frameworks", frameworks.measure),
        ("scaling", scaling.measure),
        ("network", functools.partial(network.measure, image=busybox_image)),
        ("volumes", volumes.measure),
        ("backup", backup.measure),
        ("node-loss", node_loss.measure),
        ("unattended", unattended.measure),
        ("idle-writes", unattended.measure_idle),
        ("access", access.measure),
        ("counts", counts.measure),
        ("long-link", long_link.measure),
        ("instructions", pull_instructions.measure),
        ("kv", kv.measure),
        ("slow", slow.measure),
        ("layers", layers.measure),
        ("nomad", nomad.measure),
        ("docker", docker.measure),
        ("docker-compose", compose.measure),
        ("docker-compose", service_addresses.measure),
        ("coexistence", functools.partial(coexistence.measure, generator=OPTIONS.generator)),
        ("scale", functools.partial(scale.measure, generator=OPTIONS.generator, size=scale.LARGE)),
        ("scale-10000", functools.partial(scale.measure, generator=OPTIONS.generator, size=scale.HUGE)),
    ]


def run(name: str, benchmark: Benchmark, binary: str, rows: Rows) -> bool:
    """Returns whether the benchmark finished. A full run takes over an hour, so a failure does not end it."""
    root = tempfile.mkdtemp(prefix="bramble-bench-")
    try:
        benchmark(binary, root, rows, QUICK)
    except Exception:
        traceback.print_exc()
        rows.append((name, "FAILED", "see the traceback above"))
        return False
    finally:
        shutil.rmtree(root, ignore_errors=True)
    return True


def on_one_node(binary: str, root: str, rows: Rows, _quick: bool) -> None:
    node = Node(binary, root)
    try:
        measure(node, rows)
    finally:
        node.down()


def on_many_nodes(binary: str, root: str, rows: Rows, quick: bool) -> None:
    # Default to ten minutes, so that infrequent writes are not missed.
    cluster.measure(binary, root, rows, quick, OPTIONS.idle or (20 if quick else 600))


main()
