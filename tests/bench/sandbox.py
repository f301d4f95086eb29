"""Runs bramble or one of its peers as a single node, in namespaces and cgroups of its own."""

import contextlib
import ctypes
import http.client
import itertools
import os
import pathlib
import shlex
import subprocess
import time
from collections.abc import Callable, Iterator
from typing import Any

import lab
from image import busybox_image
from node_driver import RESOURCES, Api, Node

CGROUPS = pathlib.Path("/sys/fs/cgroup")
CLONE_NEWNET = 0x40000000
SANDBOX_NUMBERS = itertools.count()
TASK_MB = 64
TIMEOUT_S = 300


def wait(what: str, done: Callable[[], object]) -> None:
    """Polls for at most TIMEOUT_S. The pause between polls adds up to 2 ms to a measured time."""
    deadline = time.monotonic() + TIMEOUT_S
    while not done():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out after {TIMEOUT_S} s waiting for {what}")
        time.sleep(0.002)


@contextlib.contextmanager
def loopback_only() -> Iterator[None]:
    """Moves this thread to a new network namespace, without the links of earlier benchmarks."""
    with lab.in_network("/proc/thread-self/ns/net"):
        if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET):
            raise OSError(ctypes.get_errno(), "cannot create a network namespace")
        lab.run("ip", "link", "set", "lo", "up")
        yield


def cgroup_layout(name: str) -> tuple[list[pathlib.Path], list[str]]:
    """Returns the cgroups of a sandbox, and the commands that mount them inside its cgroup namespace."""
    if (CGROUPS / "cgroup.controllers").exists():
        # On cgroup v2, a cgroup with processes cannot delegate controllers. The sandbox therefore cannot
        # be a child of this process's cgroup, and its own processes must move to a leaf.
        return [CGROUPS / name], [
            f"umount --lazy {CGROUPS}", f"mount -t cgroup2 cgroup2 {CGROUPS}", f"mkdir {CGROUPS}/agent",
            f"echo $$ > {CGROUPS}/agent/cgroup.procs"]
    mounts = [line.split() for line in pathlib.Path("/proc/self/mounts").read_text().splitlines()]
    cgroups, commands = [], []
    for line in pathlib.Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, own = line.split(":", 2)
        for _, point, kind, options, *_ in mounts:
            matches = kind == "cgroup" and set(controllers.split(",")) <= set(options.split(","))
            if matches or (kind == "cgroup2" and not controllers):
                cgroups.append(pathlib.Path(point + own, name))
                commands += [f"umount {point}", f"mount -t {kind} -o rw,{controllers} {kind} {point}"]
                break
    return cgroups, commands


def members(cgroups: list[pathlib.Path]) -> set[int]:
    found: set[int] = set()
    for cgroup in cgroups:
        for directory, _, _ in os.walk(cgroup):
            with contextlib.suppress(OSError):
                found.update(map(int, pathlib.Path(directory, "cgroup.procs").read_text().split()))
    return found


def cpu_seconds(cgroups: list[pathlib.Path]) -> float:
    """Returns the CPU time of everything that has run in a sandbox."""
    unified = next(cgroup for cgroup in cgroups if (cgroup / "cgroup.controllers").exists())
    return int((unified / "cpu.stat").read_text().split()[1]) / 1e6


def remove_cgroup(cgroup: pathlib.Path) -> bool:
    """Returns False while the cgroup is still busy with exiting processes."""
    for directory, _, _ in os.walk(cgroup, topdown=False):
        with contextlib.suppress(OSError):
            os.rmdir(directory)
    return not cgroup.exists()


@contextlib.contextmanager
def sandbox(command: list[str], log: pathlib.Path) -> Iterator[tuple[subprocess.Popen, list[pathlib.Path]]]:
    """Runs a command in its own cgroup, mount and PID namespaces, and removes all that it leaves behind.

    Nomad ignores `cgroup_parent` and always creates its cgroups at the root of each hierarchy, so only a
    cgroup namespace keeps it apart from the host and from another Nomad.
    """
    cgroups, mounts = cgroup_layout(f"bramble-bench-{os.getpid()}-sandbox-{next(SANDBOX_NUMBERS)}")
    with contextlib.ExitStack() as cleanup:
        for cgroup in cgroups:
            cgroup.mkdir()
            cleanup.callback(wait, f"the removal of {cgroup}", lambda path=cgroup: remove_cgroup(path))
            # A new cgroup v1 cpuset accepts no processes until it has CPUs and memory nodes.
            if (cgroup / "cpuset.mem_exclusive").exists():
                for setting in ("cpuset.cpus", "cpuset.mems"):
                    (cgroup / setting).write_text((cgroup.parent / setting).read_text())
        # The last shell is PID 1. It reaps orphans, and the kernel kills all other processes when it exits.
        init = ["setpriv", "--pdeathsig", "KILL", "unshare", "--pid", "--kill-child", "--mount-proc",
                "sh", "-c", '"$@"; exit', "sh", *command]
        inside = "\n".join([*mounts, f"exec {shlex.join(init)}"])
        join = [f"echo $$ > {shlex.quote(str(cgroup))}/cgroup.procs" for cgroup in cgroups]
        script = "\n".join([*join, f"exec unshare --cgroup --mount sh -ec {shlex.quote(inside)}"])
        # The environment is dropped because it may name a real Nomad, Consul or Vault.
        process = subprocess.Popen(["sh", "-ec", script], env={"PATH": os.environ["PATH"]},
                                   stdin=subprocess.DEVNULL, stdout=cleanup.enter_context(log.open("wb")),
                                   stderr=subprocess.STDOUT, start_new_session=True)
        cleanup.callback(process.wait)
        cleanup.callback(process.kill)
        try:
            yield process, cgroups
        except Exception as error:
            tail = "\n".join(log.read_text(errors="replace").splitlines()[-20:])
            raise RuntimeError(f"{command[0]}: {error}\nIts log ends with:\n{tail}") from error


def wait_until_ready(process: subprocess.Popen, is_ready: Callable[[], bool]) -> None:
    def responds() -> bool:
        if process.poll() is not None:
            raise RuntimeError(f"exited with status {process.returncode}")
        try:
            return is_ready()
        except (OSError, http.client.HTTPException):
            return False

    wait("the node to become ready", responds)


def request(port: int, method: str, path: str, body: object = None) -> Any:
    return Api("127.0.0.1", port, TIMEOUT_S).must(method, path, body)


class Bramble(Node):
    """One `bramble up`, with a local image that contains only busybox."""

    def __init__(self, binary: str, root: pathlib.Path) -> None:
        super().__init__(binary, root, timeout=TIMEOUT_S)
        root.mkdir(exist_ok=True)
        self.command = self.start_command(*RESOURCES)

    @contextlib.contextmanager
    def running(self, *options: str) -> Iterator[list[pathlib.Path]]:
        """Yields the cgroups of the node's sandbox."""
        with sandbox([*self.command, *options], pathlib.Path(self.log)) as (process, cgroups):
            wait_until_ready(process, self.is_ready)
            yield cgroups

    def is_ready(self) -> bool:
        return any(agent["connected"] for agent in self.must("GET", "/v1/bramble/agents"))

    def prepare(self) -> None:
        busybox_image(f"{self.root}/image.tar")
        self.cli("load", f"{self.root}/image.tar")

    def submit(self, name: str, image: str = "bench:1") -> None:
        container = {"type": "DOCKER", "docker": {"image": image, "network": "HOST"}}
        self.must("POST", "/v2/apps",
                  {"id": name, "cpus": 0.1, "mem": TASK_MB, "instances": 1, "container": container})

    def scale(self, name: str, count: int) -> None:
        self.must("PUT", f"/v2/apps/{name}", {"instances": count})

    def wait_running(self, name: str, count: int) -> None:
        def running() -> int:
            tasks = self.must("GET", f"/v2/apps/{name}/tasks")["tasks"]
            return sum(task["state"] == "TASK_RUNNING" for task in tasks)

        wait(f"{count} running tasks of {name}", lambda: running() == count)

    def wait_deployed(self, name: str) -> None:
        wait(f"the deployment of {name}", lambda: not self.must("GET", "/v2/deployments"))

    def remove(self, name: str) -> None:
        self.must("DELETE", f"/v2/apps/{name}")
        wait(f"the removal of {name}", lambda: not self.must("GET", "/v2/tasks")["tasks"])
