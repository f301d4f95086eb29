"""Checks that two greedy frameworks converge to their DRF shares.

usage: fair_sharing.py URL

The node must be idle, and have `--resources=cpus:9;mem:18000`.
"""

import json
import pathlib
import queue
import sys
import threading
import time
from collections.abc import Callable
from http.client import HTTPConnection
from urllib.parse import urlsplit

EXAMPLES = pathlib.Path(__file__).resolve().parents[4] / "examples"
sys.path.append(str(EXAMPLES))
from framework import ACTIVE, Json, Scheduler  # noqa: E402

Resources = dict[str, float]
# The example of the DRF paper (Ghodsi et al., NSDI 2011), with tasks of a tenth of the size.
NODE: Resources = {"cpus": 9, "mem": 18000}
SHAPES: dict[str, Resources] = {"memory-heavy": {"cpus": 0.1, "mem": 400},
                                "cpu-heavy": {"cpus": 0.3, "mem": 100}}
DEVIATION_PERCENT_MAX = 5
# This limit detects a hang. It is not a performance target.
WAIT_S = 120


def fitting(shape: Resources, free: Resources) -> int:
    return min(int(free.get(name, 0) / amount + 1e-6) for name, amount in shape.items())


class Greedy:
    """A framework that launches as many tasks as fit. `command` maps a task's number to its command."""

    def __init__(self, url: str, role: str, shape: Resources, command: Callable[[int], str]) -> None:
        self.scheduler, self.role, self.shape, self.command = Scheduler(url), role, shape, command
        # The times are those of each task's offer and of its terminal update.
        self.offered: dict[str, float] = {}
        self.ended: dict[str, float] = {}
        self.running: set[str] = set()

    def handle(self, event: Json, at: float) -> None:
        assert event["type"] != "ERROR", f"{self.role}: {event}"
        for offer in event.get("offers", {}).get("offers", []):
            self.accept(offer, at)
        if status := event.get("update", {}).get("status"):
            task, state = status["task_id"]["value"], status["state"]
            assert state in {*ACTIVE, "TASK_FINISHED"}, status
            fields = {name: status[name] for name in ("agent_id", "task_id", "uuid")}
            self.scheduler.call("ACKNOWLEDGE", **fields)
            if state == "TASK_RUNNING":
                self.running.add(task)
            elif state == "TASK_FINISHED":
                self.running.discard(task)
                self.ended.setdefault(task, at)

    def accept(self, offer: Json, at: float) -> None:
        free = {it["name"]: it["scalar"]["value"] for it in offer["resources"] if "scalar" in it}
        resources = [{"name": name, "type": "SCALAR", "scalar": {"value": amount}}
                     for name, amount in self.shape.items()]
        tasks = []
        for _ in range(fitting(self.shape, free)):
            number = len(self.offered)
            name = f"{self.role}-{number:04}"
            self.offered[name] = at
            tasks.append({"task_id": {"value": name}, "name": name, "agent_id": offer["agent_id"],
                          "resources": resources, "command": {"value": self.command(number)}})
        self.scheduler.call("ACCEPT", offer_ids=[offer["id"]], filters={"refuse_seconds": 0},
                            operations=[{"type": "LAUNCH", "launch": {"task_infos": tasks}}])


class Driver:
    """Handles the events of several frameworks on the calling thread."""

    def __init__(self) -> None:
        self.frameworks: list[Greedy] = []
        self.events: queue.SimpleQueue[tuple[Greedy, Json, float]] = queue.SimpleQueue()

    def subscribe(self, framework: Greedy) -> None:
        def read(role: str) -> None:
            try:
                for event in framework.scheduler.events(name=role, role=role, user="root"):
                    # Tasks report the wall clock, so events use it too.
                    self.events.put((framework, event, time.time()))
            except (Exception, SystemExit) as error:
                self.events.put((framework, {"type": "ERROR", "error": repr(error)}, time.time()))

        self.frameworks.append(framework)
        threading.Thread(target=read, args=[framework.role], daemon=True).start()

    def run_until(self, what: str, is_done: Callable[[], bool]) -> None:
        deadline = time.monotonic() + WAIT_S
        while not is_done():
            try:
                framework, event, at = self.events.get(timeout=max(0, deadline - time.monotonic()))
            except queue.Empty:
                break
            framework.handle(event, at)
            if time.monotonic() > deadline:
                break
        running = {it.role: len(it.running) for it in self.frameworks}
        assert is_done(), f"timed out after {WAIT_S} s waiting for {what}; running tasks: {running}"

    def tear_down(self) -> None:
        for framework in self.frameworks:
            framework.scheduler.call("TEARDOWN")


def drf_tasks() -> dict[str, float]:
    """Returns the task counts at which the dominant shares are equal and one resource is exhausted."""
    per_share = {role: min(NODE[name] / shape[name] for name in NODE) for role, shape in SHAPES.items()}
    share = min(NODE[name] / sum(per_share[role] * SHAPES[role][name] for role in SHAPES) for name in NODE)
    return {role: share * tasks for role, tasks in per_share.items()}


def deviation(counts: dict[str, float]) -> float:
    """Returns the largest deviation of a framework from its DRF share, in percent of that share."""
    return max(round(abs(counts[role] / fair - 1) * 100, 6) for role, fair in drf_tasks().items())


def describe(counts: dict[str, float]) -> str:
    return ", ".join(f"{counts[role]:.3g} of {fair:.3g}" for role, fair in drf_tasks().items()) + " tasks"


def compete(url: str) -> dict[str, float]:
    """Lets a second framework compete with one that has filled the node. Returns task counts by role.

    In the end, the frameworks switch to tasks that never exit, so the host's speed does not matter.
    """
    def short(number: int) -> str:
        # The durations differ, so that resources become free in small pieces.
        return f"exec sleep {1 + number * 7 % 20 / 10:.1f}"

    first, second = both = [Greedy(url, role, shape, short) for role, shape in SHAPES.items()]
    driver, whole_node = Driver(), fitting(first.shape, NODE)
    driver.subscribe(first)
    driver.run_until("the first tasks", lambda: len(first.offered) - len(first.ended) >= whole_node)
    driver.subscribe(second)

    def wait_for_exits(total: float) -> None:
        driver.run_until("tasks to finish", lambda: sum(len(it.ended) for it in both) >= total)

    # Running tasks are never preempted, so the shares can converge only when the first tasks have exited.
    for _ in range(3):
        wait_for_exits(sum(len(it.ended) for it in both) + sum(drf_tasks().values()))

    short_tasks = {it: set(it.offered) for it in both}
    for framework in both:
        framework.command = lambda _: "exec sleep 100000"

    def is_settled() -> bool:
        free = {name: NODE[name] - sum(len(it.running) * it.shape[name] for it in both) for name in NODE}
        return all(short_tasks[it] <= it.ended.keys() and not fitting(it.shape, free) for it in both)

    driver.run_until("a full node", is_settled)
    settled = count_running_tasks(url)
    driver.tear_down()
    return settled


def count_running_tasks(url: str) -> dict[str, float]:
    """Returns the master's own count for each framework."""
    connection = HTTPConnection(urlsplit(url).netloc, timeout=WAIT_S)
    try:
        connection.request("GET", "/frameworks")
        listed = json.load(connection.getresponse())["frameworks"]
    finally:
        connection.close()
    return {it["name"]: sum(task["state"] == "TASK_RUNNING" for task in it["tasks"]) for it in listed}


if __name__ == "__main__":
    result = compete(sys.argv[1])
    print(f"{describe(result)}, deviation {deviation(result):.1f} %")
    sys.exit(0 if deviation(result) <= DEVIATION_PERCENT_MAX else 1)
