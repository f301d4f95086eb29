"""bramble beside HashiCorp Nomad on one node: task start times and memory.

Both run the same busybox `sleep` in a container, one after the other and in identical sandboxes. Nomad
is optional. `make bench` installs it if micromamba is available; otherwise a `nomad` on PATH is used.

Nomad's memory depends on its build. conda-forge's is position-independent, so each process relocates about
16 MB of data into private pages, and each task has two such processes (the executor and logmon).
"""

import contextlib
import json
import os
import pathlib
import shutil
import statistics
import subprocess
import time
from collections.abc import Iterator
from typing import NamedTuple

from results import Result, Run, Skipped, ratio
from sandbox import TASK_MB, Bramble, loopback_only, members, request, sandbox, wait, wait_until_ready

INSTALLED = pathlib.Path(__file__).resolve().parents[2] / "target/conformance/nomad/nomad"


class Nomad:
    """One agent that is both server and client, with its Raft log on disk."""

    PORT = 4646

    def __init__(self, binary: str, root: pathlib.Path) -> None:
        self.binary = binary
        # Nomad hard-links this copy into each chroot, because both are on the same file system.
        sleep = shutil.copy("/bin/busybox", root / "sleep")
        config = {
            "data_dir": f"{root}/data",
            "bind_addr": "127.0.0.1",
            "advertise": dict.fromkeys(("http", "rpc", "serf"), "127.0.0.1"),
            "disable_update_check": True,
            "consul": dict.fromkeys(("auto_advertise", "server_auto_join", "client_auto_join"), False),
            "vault": {"enabled": False},
            "server": {"enabled": True, "bootstrap_expect": 1},
            "client": {
                "enabled": True,
                "network_interface": "lo",
                "cpu_total_compute": 64000,
                "memory_total_mb": 16000,
                # The default copies /usr, /lib and more for each task, which would dominate its start time.
                "chroot_env": {str(sleep): "/bin/sleep", "/etc/passwd": "/etc/passwd"},
                "options": {
                    "driver.allowlist": "exec",
                    # The allowlist also excludes any cloud fingerprinter that another version adds.
                    "fingerprint.allowlist": "arch,cgroup,cpu,host,memory,network,nomad,signal,storage",
                    "fingerprint.denylist": "env_aws,env_gce,env_azure,env_digitalocean,consul,vault",
                },
            },
        }
        (root / "agent.json").write_text(json.dumps(config))
        self.command = [binary, "agent", "-config", f"{root}/agent.json"]

    def is_ready(self) -> bool:
        return any(node["Status"] == "ready" and node["Drivers"].get("exec", {}).get("Healthy")
                   for node in request(self.PORT, "GET", "/v1/nodes"))

    def prepare(self) -> None:
        """The `exec` driver needs no image."""

    def submit(self, name: str) -> None:
        task = {"Name": "sleep", "Driver": "exec", "Config": {"command": "/bin/sleep", "args": ["100000"]},
                "Resources": {"CPU": 100, "MemoryMB": TASK_MB},
                "LogConfig": {"MaxFiles": 1, "MaxFileSizeMB": 1},
                # As PID 1, `sleep` ignores SIGTERM. Removal is not timed, so it need not wait for 5 s.
                "KillSignal": "SIGKILL"}
        # The default of 300 MB per task would need 30 GB of free disk space.
        group = {"Name": "main", "Count": 1, "Tasks": [task], "EphemeralDisk": {"SizeMB": 10},
                 # Without deployments, there is no wait for the minimum healthy time before scaling.
                 "Update": {"MaxParallel": 0}}
        request(self.PORT, "POST", "/v1/jobs", {"Job": {"ID": name, "TaskGroups": [group]}})

    def scale(self, name: str, count: int) -> None:
        request(self.PORT, "POST", f"/v1/job/{name}/scale", {"Count": count, "Target": {"Group": "main"}})

    def wait_running(self, name: str, count: int) -> None:
        index = 0

        def running() -> int:
            nonlocal index
            # A blocking query returns as soon as the summary changes, so polling does not slow Nomad down.
            summary = request(self.PORT, "GET", f"/v1/job/{name}/summary?index={index}&wait=5s")
            index = summary["ModifyIndex"]
            if summary["Summary"]["main"]["Failed"]:
                raise RuntimeError(f"a task of {name} failed")
            return summary["Summary"]["main"]["Running"]

        wait(f"{count} running tasks of {name}", lambda: running() == count)

    def wait_deployed(self, name: str) -> None:
        """The jobs have no deployments."""

    def remove(self, name: str) -> None:
        request(self.PORT, "DELETE", f"/v1/job/{name}")
        self.wait_running(name, 0)


def memory_mb(pids: list[int], *fields: str) -> float:
    lines = [line.split() for pid in pids
             for line in pathlib.Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()]
    return sum(int(words[1]) for words in lines if words[0].rstrip(":") in fields) / 1024


def processes(binary: str, cgroups: list[pathlib.Path], *subcommands: str) -> list[int]:
    """The processes in a sandbox that run the binary; if subcommands are given, only those."""
    found = []
    for pid in members(cgroups):
        with contextlib.suppress(OSError):
            arguments = pathlib.Path(f"/proc/{pid}/cmdline").read_text().split("\0")
            selected = not subcommands or set(arguments[1:2]) & set(subcommands)
            if selected and os.path.samefile(f"/proc/{pid}/exe", binary):
                found.append(pid)
    return found


class Figures(NamedTuple):
    idle_mb: float
    idle_anonymous_mb: float
    start_ms: float
    scale_s: float
    helper_mb: float


def measure_system(system: "Bramble | Nomad", log: pathlib.Path, quick: bool) -> Figures:
    rounds, count, idle_s = (3, 10, 1) if quick else (20, 100, 30)
    with loopback_only(), sandbox(system.command, log) as (process, cgroups):
        def helpers() -> list[int]:
            return processes(system.binary, cgroups, "executor", "logmon")

        wait_until_ready(process, system.is_ready)
        # This pause is the idle period that the figure refers to.
        time.sleep(idle_s)
        idle = [memory_mb(processes(system.binary, cgroups), field) for field in ("Pss", "Anonymous")]

        system.prepare()
        times = []
        for name in (f"round{number}" for number in range(rounds)):
            start = time.monotonic()
            system.submit(name)
            system.wait_running(name, 1)
            times.append(time.monotonic() - start)
            system.wait_deployed(name)
            system.remove(name)
            wait("the task's helper processes to exit", lambda: not helpers())

        system.submit("many")
        system.wait_running("many", 1)
        system.wait_deployed("many")
        start = time.monotonic()
        system.scale("many", count)
        system.wait_running("many", count)
        scale_s = time.monotonic() - start

        if len(pids := helpers()) < count:
            raise RuntimeError(f"found only {len(pids)} helper processes for {count} tasks")
        helper_mb = memory_mb(pids, "Private_Clean", "Private_Dirty") / count
    return Figures(idle[0], idle[1], statistics.median(times) * 1000, scale_s, helper_mb)


def measure(run: Run) -> Iterator[Result]:
    nomad = str(INSTALLED) if INSTALLED.exists() else shutil.which("nomad")
    if not nomad:
        raise Skipped("install micromamba and run `make bench` again, or put `nomad` on PATH")
    peer = subprocess.check_output([nomad, "version"], text=True).splitlines()[0]
    own = measure_system(Bramble(run.binary, run.directory("bramble")), run.root / "bramble.log", run.quick)
    other = measure_system(Nomad(nomad, run.directory("nomad")), run.root / "nomad.log", run.quick)
    yield ratio("Submission, until the task runs", own.start_ms, other.start_ms, "ms", peer, at_most=0.5)
    yield ratio("Scaling from 1 to 100 instances", own.scale_s, other.scale_s, "s", peer, at_most=0.5)
    yield Result("Memory of a node without apps (PSS)", own.idle_mb, "MB", at_most=32,
                 detail=f"{peer}: {other.idle_mb:.0f} MB")
    yield Result("Anonymous memory of that node", own.idle_anonymous_mb, "MB", at_most=4)
    yield Result("Private memory per container", own.helper_mb, "MB", at_most=0.5)
