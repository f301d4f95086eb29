"""What one start, job run and command check cost: CPU time beside crun, flushes, requests and programs."""

import collections
import ctypes
import http.client
import itertools
import json
import os
import pathlib
import re
import shutil
import socket
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import sd_card
from docker import Rows
from image import busybox_image
from lab import cgroup_directories, run
from node_driver import PATIENCE_S, Node

ALLOWED_CALLS = pathlib.Path(__file__).parents[2] / "agent/runtime/src/runtime/seccomp_default.txt"
IMAGE = {"type": "MESOS", "docker": {"image": "bench:1"}}
ON_HOST: dict[str, object] = {"container": IMAGE, "portDefinitions": []}
ON_NETWORK: dict[str, object] = {
    "container": {**IMAGE, "portMappings": [{"containerPort": 80, "hostPort": 0}]},
    "networks": [{"mode": "container", "name": "backend"}],
}
# An operation's last effects follow its result within a few milliseconds, and no event marks their end.
AFTERMATH_S = 0.1
CHECKED_TASKS = 20
CLONE_NEWNS = 0x20000
UNIFIED = "/sys/fs/cgroup/unified"
NUMBERS = itertools.count()
Operation = Callable[[], None]


def measure(binary: str, root: str, rows: Rows, quick: bool) -> None:
    rounds, batch = (1, 5) if quick else (5, 20)
    # The mounts of this benchmark stay in its own namespace.
    assert ctypes.CDLL(None).unshare(CLONE_NEWNS) == 0
    run("mount", "--make-rslave", "/")
    with started(binary, f"{root}/fast") as node:
        cpu_times(node, rows, rounds, batch)
    with sd_card.mounted(f"{root}/card") as sysfs, started(binary, f"{root}/card/node") as node:
        for name, operation, target in (
            ("a start", lambda: start(node, ON_HOST), "<= 12 flushes"),
            ("a start on a network", lambda: start(node, ON_NETWORK), ""),
            ("a job run", lambda: run_job(node), "<= 160 kB"),
        ):
            operation()
            rows.append((f"{name}, mean of {batch}", counts(node, sysfs, root, operation, batch), target))


class SocketNode(Node):
    """Uses the Unix socket, as the CLI does. A client on loopback makes the node search all processes."""

    def connection(self, timeout: float) -> http.client.HTTPConnection:
        connection = super().connection(timeout)
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.settimeout(timeout)
        connection.sock.connect(f"{self.root}/run/bramble.sock")
        return connection


@contextmanager
def started(binary: str, root: str) -> Iterator[Node]:
    os.makedirs(f"{root}/run")
    run("mount", "-t", "tmpfs", "none", f"{root}/run")
    node = SocketNode(binary, root)
    try:
        node.up()
        busybox_image(f"{root}/image.tar")
        node.verb_output("load", f"{root}/image.tar")
        node.must("PUT", "/v1/bramble/jobs/job", {"command": "true", "cpus": 0.1, "mem": 16})
        yield node
    finally:
        node.down()
        run("umount", "--lazy", f"{root}/run")


def start(node: Node, definition: dict[str, object], instances: int = 1) -> None:
    node.start_app({"id": f"apps/a{next(NUMBERS)}", "cpus": 0.1, "mem": 16, "instances": instances,
                    **definition})


def remove_apps(node: Node) -> None:
    node.must("DELETE", "/v2/groups/apps?force=true")
    node.wait_until_empty()


def run_job(node: Node) -> None:
    subprocess.run([node.binary, "job", "run", "job", "--run-dir", f"{node.root}/run"], check=True,
                   capture_output=True)


def counts(node: Node, sysfs: str, root: str, operation: Operation, batch: int) -> str:
    def disk() -> tuple[int, int]:
        subprocess.run(["sync", "-f", node.root], check=True)
        fields = pathlib.Path(f"{sysfs}/stat").read_text().split()
        return int(fields[4]), int(fields[6]) * 512

    assert node.process
    pids = [f"-p{pid}" for pid in (node.process.pid, *node.processes("gateway"))]
    trace = pathlib.Path(f"{root}/trace")
    command = ["strace", "-f", "-o", str(trace), "-e", "trace=fsync,fdatasync,syncfs,execve", *pids]
    with subprocess.Popen(command, stderr=subprocess.PIPE) as tracer:
        assert tracer.stderr
        for _ in pids:
            assert b"attached" in tracer.stderr.readline()
        before = disk()
        for _ in range(batch):
            operation()
            time.sleep(AFTERMATH_S)
        requests, written = (now - then for now, then in zip(disk(), before, strict=True))
        tracer.terminate()
        tracer.communicate()
    calls = collections.Counter(re.findall(r"^\d+ +(\w+)\((?!.*ENOENT)", trace.read_text(), re.MULTILINE))
    programs = calls.pop("execve", 0)
    return (f"{sum(calls.values()) / batch:.1f} flushes, {requests / batch:.0f} requests, "
            f"{written / batch / 1000:.0f} kB, {programs / batch:.1f} programs")


def host_cpu_seconds() -> float:
    """The CPU time of the whole host without this script, up to a constant. Only idle time is exact."""
    ticks = [int(field) for field in pathlib.Path("/proc/stat").read_text().split()[1:9]]
    idle = (ticks[3] + ticks[4] + ticks[7]) / os.sysconf("SC_CLK_TCK")
    return time.monotonic() * (os.cpu_count() or 1) - idle - time.process_time()


def cpu_ms(operation: Operation, batch: int) -> float:
    before = host_cpu_seconds()
    for _ in range(batch):
        operation()
        time.sleep(AFTERMATH_S)
    return (host_cpu_seconds() - before) * 1000 / batch


class Crun:
    """Runs containers with the configuration and the allowed system calls of a running task."""

    def __init__(self, node: Node) -> None:
        self.bundle, self.cgroup = pathlib.Path(f"{node.root}/run/crun"), f"{node.cgroup}-crun"
        self.names: list[str] = []
        (self.bundle / "rootfs/bin").mkdir(parents=True, exist_ok=True)
        for name in ("sh", "sleep"):
            shutil.copy("/bin/busybox", self.bundle / "rootfs/bin" / name)
        task = next(pathlib.Path(f"{node.root}/run/tasks").glob("*/bundle/config.json"))
        self.config = json.loads(task.read_text())
        self.config["root"]["path"] = "rootfs"
        names = re.sub(r"#.*", "", ALLOWED_CALLS.read_text()).split()
        self.config["linux"]["seccomp"] = {
            "defaultAction": "SCMP_ACT_ERRNO",
            "architectures": ["SCMP_ARCH_X86_64", "SCMP_ARCH_X86", "SCMP_ARCH_X32"]
            if os.uname().machine == "x86_64" else [],
            "syscalls": [{"names": [*names, "clone"], "action": "SCMP_ACT_ALLOW"}],
        }

    def call(self, *words: str) -> None:
        # A detached container would keep a pipe open.
        subprocess.run(["crun", f"--root={self.bundle}/state", *words], check=True, cwd=self.bundle,
                       stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, timeout=PATIENCE_S)

    def run(self) -> None:
        self.names.append(f"c{next(NUMBERS)}")
        self.config["linux"]["cgroupsPath"] = f"{self.cgroup}/{self.names[-1]}"
        (self.bundle / "config.json").write_text(json.dumps(self.config))
        self.call("run", "--detach", self.names[-1])

    def check(self) -> None:
        self.call("exec", self.names[-1], "sh", "-c", "true")

    def remove(self) -> None:
        for name in self.names:
            self.call("delete", "--force", name)


@contextmanager
def without_hybrid_cgroups() -> Iterator[None]:
    """crun refuses a host with both cgroup versions, so this hides v2."""
    if not os.path.ismount(UNIFIED):
        yield
        return
    run("mount", "-t", "tmpfs", "none", UNIFIED)
    try:
        yield
    finally:
        run("umount", UNIFIED)


def check_ms(node: Node, seconds: int) -> float:
    check = {"protocol": "COMMAND", "command": {"value": "echo >> $MESOS_SANDBOX/checks"},
             "intervalSeconds": 1, "timeoutSeconds": 1, "delaySeconds": 0}
    start(node, {**ON_HOST, "healthChecks": [check]}, CHECKED_TASKS)

    def checks() -> int:
        return sum(it.stat().st_size for it in pathlib.Path(f"{node.root}/data/sandboxes").glob("*/checks"))

    while node.must("GET", "/v2/deployments"):
        time.sleep(AFTERMATH_S)
    count, before = checks(), host_cpu_seconds()
    time.sleep(seconds)
    return (host_cpu_seconds() - before) * 1000 / (checks() - count)


def cpu_round(node: Node, batch: int) -> dict[str, float]:
    times = {"start": cpu_ms(lambda: start(node, ON_HOST), batch)}
    crun = Crun(node)
    with without_hybrid_cgroups():
        try:
            times |= {"crun run": cpu_ms(crun.run, batch), "crun exec": cpu_ms(crun.check, batch)}
        finally:
            crun.remove()
    for directory in cgroup_directories(crun.cgroup):
        os.rmdir(directory)
    remove_apps(node)
    times["start on a network"] = cpu_ms(lambda: start(node, ON_NETWORK), batch)
    remove_apps(node)
    times["command check"] = check_ms(node, batch // 5)
    remove_apps(node)
    return times


def cpu_times(node: Node, rows: Rows, rounds: int, batch: int) -> None:
    results = [cpu_round(node, batch) for _ in range(rounds)]
    for name, peer, target in (("start", "crun run", 0.8), ("start on a network", "start", 1.6),
                               ("command check", "crun exec", 0.8)):
        own = statistics.median(it[name] for it in results)
        ratio = statistics.median(it[name] / it[peer] for it in results)
        rows.append((f"CPU time of a {name} ({own:.0f} ms) against a {peer}, median of {rounds}",
                     f"{ratio:.2f} x", f"<= {target} x"))
