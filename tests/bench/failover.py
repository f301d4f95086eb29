"""Three masters: their writes to disk while idle, and the loss of their leader."""

import pathlib
import random
import re
import statistics
import threading
import time
from collections.abc import Iterator

from lab import Host, Lab
from results import Result, Run

APP = {"cmd": "sleep 100000", "cpus": 0.01, "mem": 16, "instances": 0}
# The service table is saved within a minute of the last change.
SETTLE_S = 65


def measure(run: Run) -> Iterator[Result]:
    lab = Lab(run.binary, run.root, masters=3, agents=0, with_disks=True)
    try:
        lab.form()
        yield idle_writes(lab, *((1, 1) if run.quick else (SETTLE_S, 60)))
        yield from leader_power_offs(lab, 1 if run.quick else 7)
    finally:
        lab.close()


def kill_and_write(kill, others, round_number):
    """Seconds from `kill()` to the first write that any other master accepted."""
    accepted = threading.Event()
    first = []

    def write(host):
        attempt = 0
        while not accepted.is_set():
            attempt += 1
            body = {"env": {"ROUND": f"{round_number}-{host.name}-{attempt}"}}
            status, _ = host.try_call("PUT", "/v2/apps/written?force=true", body)
            if status == 200:
                first.append(time.monotonic())
                accepted.set()
            time.sleep(0.005)

    begin = time.monotonic()
    kill()
    writers = [threading.Thread(target=write, args=(host,)) for host in others]
    for writer in writers:
        writer.start()
    if not accepted.wait(60):
        raise TimeoutError("no write accepted within 60 s of the leader's death")
    for writer in writers:
        writer.join()
    return min(first) - begin


def places(master, app):
    """The address of the host of each running task."""
    status, answer = master.try_call("GET", f"/v2/apps/{app}/tasks")
    tasks = answer["tasks"] if status == 200 else []
    return [task["host"] for task in tasks if task["state"] == "TASK_RUNNING"]


def spread(lab, app):
    """Start two tasks on each host; returns their number."""
    count = 2 * len(lab.hosts)
    definition = {**APP, "id": app, "instances": count, "constraints": [["hostname", "GROUP_BY"]]}
    lab.masters[0].call("POST", "/v2/apps", definition)
    lab.wait(f"{count} tasks", lambda: len(places(lab.masters[0], app)) == count)
    return count


def until_moved(lab, master, app, count, gone):
    lab.wait("the tasks elsewhere",
             lambda: sum(host != gone.address for host in places(master, app)) == count, 0.02)


def leader_power_offs(lab: Lab, rounds: int) -> Iterator[Result]:
    lab.masters[0].call("POST", "/v2/apps", {"id": "written", **APP})
    writes, moves = [], []
    for round_number in range(rounds):
        app = f"moved{round_number}"
        count = spread(lab, app)
        # Waits 1 to 2 s, so that the power fails at a random phase of heartbeats and keep-alives.
        time.sleep(1 + random.random())
        leader = lab.wait("a leader", lab.leader)
        others = [host for host in lab.masters if host is not leader]
        begin = time.monotonic()
        writes.append(kill_and_write(leader.unplug, others, round_number))
        leader.power_off()
        until_moved(lab, others[0], app, count, leader)
        moves.append(time.monotonic() - begin)
        others[0].call("DELETE", f"/v2/apps/{app}?force=true")
        leader.boot()
        lab.start(leader)
        lab.wait("all in one cluster again", lab.is_formed)
    for name, times, limit in (("a write is accepted", writes, 0.7), ("its tasks run elsewhere", moves, 3.5)):
        yield Result(f"Leader loses power, until {name}", statistics.median(times), "s", at_most=limit,
                     detail=f"slowest: {max(times):.2f} s")


def written_bytes(host: Host) -> int:
    counters = pathlib.Path(f"/proc/{host.process.pid}/io").read_text()
    return int(re.findall(r"\nwrite_bytes: (\d+)", counters)[0])


def idle_writes(lab: Lab, settle_s: int, seconds: int) -> Result:
    spread(lab, "idle")
    # These pauses are the idle period that the figure refers to.
    time.sleep(settle_s)
    before = list(map(written_bytes, lab.hosts))
    time.sleep(seconds)
    most = max(written_bytes(host) - start for host, start in zip(lab.hosts, before))
    lab.masters[0].must("DELETE", "/v2/apps/idle?force=true")
    return Result("Disk writes of an idle node per day", most * 86_400 / seconds / 1e6, "MB", at_most=1)
