"""Benchmarks masters with many simulated agents, which speak the real protocol but run no containers."""

import json
import os
import statistics
import subprocess
import threading
import time
from collections.abc import Callable
from typing import NamedTuple

from jobs import idle
from lab import Host, Lab

Rows = list[tuple[str, str, str]]
INSTANCES = 10
APPS_PER_REQUEST = 100
# Longer than a new task takes to become ready, which causes its last service table.
SETTLE_S = 10
# Time for a deployment's service table to reach all gateways before the next deployment.
DEPLOYMENT_PAUSE_S = 0.5
TIMEOUT_S = 900


class Size(NamedTuple):
    agents: int
    tasks: int
    # The agents that receive the service table. All of it crosses one host's CPUs once per gateway.
    gateways: int
    # The number of deployments to time.
    deployments: int = 21


SMALL = Size(agents=3, tasks=30, gateways=3)
QUICK = Size(agents=100, tasks=1000, gateways=100)
LARGE = Size(agents=1000, tasks=10_000, gateways=1000)
# This size saturates the CPUs, so the time of a deployment would say little.
HUGE = Size(agents=10_000, tasks=50_000, gateways=10, deployments=0)


class Agents:
    """The load generator, and its latest counters."""

    def __init__(self, generator: str, lab: Lab, token: str, size: Size) -> None:
        masters = [f"--master={host.address}:7443" for host in lab.masters]
        self.process = subprocess.Popen(
            [generator, "agents", *masters, f"--count={size.agents}", f"--gateways={size.gateways}"],
            # A release build has no unwind tables, and aborts if it captures a backtrace for an error.
            env={**os.environ, "BRAMBLE_JOIN_TOKEN": token, "RUST_LIB_BACKTRACE": "0"},
            stdout=subprocess.PIPE)
        self.counters: dict[str, int] = {}
        self.changed = time.monotonic()
        threading.Thread(target=self.read, daemon=True).start()

    def read(self) -> None:
        for line in self.process.stdout or ():
            if (counters := json.loads(line)) != self.counters:
                self.changed, self.counters = time.monotonic(), counters

    def wait(self, what: str, is_reached: Callable[[dict[str, int]], bool]) -> None:
        deadline = time.monotonic() + TIMEOUT_S
        while not (self.counters and is_reached(self.counters)):
            if self.process.poll() is not None or time.monotonic() > deadline:
                raise RuntimeError(f"gave up waiting for {what}: {self.counters}")
            time.sleep(0.05)

    def wait_until_idle(self) -> None:
        """Waits until no session, task or service table has arrived for `SETTLE_S`."""
        self.wait("an idle cluster", lambda _: time.monotonic() > self.changed + SETTLE_S)


def measure(binary: str, root: str, rows: Rows, quick: bool, generator: str, size: Size = LARGE) -> None:
    size = QUICK if quick else size
    title = f"scale: {size.agents:,} simulated agents, {size.tasks:,} tasks, {size.gateways:,} gateways"
    rows.append((title, "", ""))
    if times := run(binary, f"{root}/large", generator, size, rows):
        took = statistics.median(times)
        baseline = statistics.median(run(binary, f"{root}/small", generator, SMALL, None))
        rows.append((f"  POST to running, median of {len(times)}",
                     f"{took:.1f} ms, {took / baseline:.1f} x the {baseline:.1f} ms with 3 agents",
                     "<= 2 x with 1,000 agents"))


def run(binary: str, root: str, generator: str, size: Size, rows: Rows | None) -> list[float]:
    """Returns each deployment's milliseconds. With `rows`, also measures idle load and a leader change."""
    lab, agents = Lab(binary, root, masters=3, agents=0), None
    try:
        for host in lab.masters:
            host.verb = "master"
        lab.masters[0].start("--open-api")
        token = lab.wait("a token", lambda: lab.masters[0].verb_output("token"))
        for host in lab.masters[1:]:
            host.start("--open-api", "--token", token)
        lab.wait("three voters", lambda: lab.leader() and lab.voters() == len(lab.masters))
        agents = Agents(generator, lab, token, size)
        agents.wait("all agents", lambda it: (it["connected"], it["synced"]) == (size.agents, size.gateways))
        fill(lab, agents, size)
        leader = lab.wait("a leader", lab.leader)
        if rows is not None:
            cpu = idle(lab, 20)[0]
            rows.append(("  idle CPU of the leader, 20 s", f"{cpu:.1f} %", "<= 5 % with 1,000 agents"))
            rows.append(("  memory of the leader (RSS)", memory(leader), "<= 150 MB with 1,000 agents"))
        times = [deploy(leader, number) for number in range(size.deployments)]
        if rows is not None:
            agents.wait("the last task", lambda it: it["started"] >= size.tasks + len(times))
            change_leader(lab, agents, size, rows)
        return times
    finally:
        if agents:
            agents.process.kill()
            agents.process.wait()
        lab.close()


def app(name: str, instances: int) -> dict[str, object]:
    # Tasks stay where they are, so that any replacement is due to the leader change.
    return {"id": name, "cmd": "serve", "cpus": 0.1, "mem": 64, "instances": instances,
            "portDefinitions": [{"port": 0}], "labels": {"BRAMBLE_REBALANCE": "never"}}


def fill(lab: Lab, agents: Agents, size: Size) -> None:
    count = size.tasks // INSTANCES
    for first in range(0, count, APPS_PER_REQUEST):
        numbers = range(first, min(first + APPS_PER_REQUEST, count))
        apps = [app(f"/a{number}", INSTANCES) for number in numbers]
        status, answer = lab.wait("a leader", lab.leader).call("PUT", "/v2/apps", apps, timeout=60)
        assert status == 200, answer
        agents.wait("the tasks", lambda it, tasks=numbers.stop * INSTANCES: it["started"] >= tasks)
    lab.wait("the deployments", lambda: lab.masters[0].try_call("GET", "/v2/deployments")[1] == [],
             pause=2, timeout=TIMEOUT_S)
    agents.wait_until_idle()


def deploy(leader: Host, number: int) -> float:
    time.sleep(DEPLOYMENT_PAUSE_S)
    begin = time.monotonic()
    status, answer = leader.call("POST", "/v2/apps", app(f"/new{number}", 1))
    assert status == 201, answer
    while not any(task["state"] == "TASK_RUNNING"
                  for task in leader.call("GET", f"/v2/apps/new{number}/tasks")[1]["tasks"]):
        assert time.monotonic() < begin + TIMEOUT_S, "the app does not start"
        time.sleep(0.001)
    return (time.monotonic() - begin) * 1000


def memory(host: Host) -> str:
    with open(f"/proc/{host.process.pid}/status") as status:
        sizes = {line.split(":")[0]: int(line.split()[1]) for line in status if line.startswith("Vm")}
    return f"{sizes['VmRSS'] / 1024:.0f} MB, at most {sizes['VmHWM'] / 1024:.0f} MB"


def change_leader(lab: Lab, agents: Agents, size: Size, rows: Rows) -> None:
    before, leader, begin = agents.counters, lab.wait("a leader", lab.leader), time.monotonic()
    leader.kill()
    agents.wait("all sessions", lambda it: it["sessions"] >= before["sessions"] + size.agents
                and it["connected"] == size.agents)
    rows.append(("  leader killed, until all agents reconnect", f"{time.monotonic() - begin:.1f} s",
                 "<= 7 s with 1,000 agents"))
    agents.wait("all service tables", lambda it: it["synced"] == size.gateways)
    rows.append(("  until all gateways have the new leader's table", f"{time.monotonic() - begin:.1f} s", ""))
    agents.wait_until_idle()
    rows.append(("  tasks replaced", str(agents.counters["started"] - before["started"]), "0"))
    rows.append(("  memory of the new leader (RSS)", memory(lab.wait("a leader", lab.leader)), ""))
