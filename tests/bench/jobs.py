"""Benchmarks the idle cost of jobs, and many jobs that are due at once."""

import os
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime

from lab import Lab

CLIENTS = 32
DEPLOYS = 5
# A gateway persists its state at most once a minute.
SETTLE_S = 75
# Lead time for creating all jobs before they are due.
AHEAD_S = 15
ROOM = ["--resources", "cpus:640;mem:160000;disk:160000;ports:[20000-32000]"]
TICKS = os.sysconf("SC_CLK_TCK")


def measure(binary, root, rows, quick):
    """Add rows: name, value, target."""
    waiting, due, idle_s = (500, 50, 10) if quick else (10_000, 1000, 60)
    lab = Lab(binary, root, masters=3, agents=3)
    lab.resources = ROOM
    try:
        lab.form()
        before = idle(lab, idle_s)
        add(lab, [f"waits{number}" for number in range(waiting)], "0 0 1 1 *")
        time.sleep(SETTLE_S)
        after = idle(lab, idle_s)
        rows.append((f"jobs: CPU time of a leader with {waiting:,} jobs that wait",
                     f"{after[0] - before[0]:.2f} % more of a core", "<= 0.5 %"))
        rows.append((f"  written by it in {idle_s} s", f"{after[1]:,} bytes", "0"))
        rows.extend(burst(lab, due, "six nodes"))
    finally:
        lab.close()
    # In a real cluster each node has its own CPUs, but here they share them.
    lab = Lab(binary, f"{root}/alone", masters=1, agents=0)
    lab.resources = ROOM
    try:
        lab.form()
        rows.extend(burst(lab, due // 2, "one node"))
    finally:
        lab.close()


def burst(lab, due, where):
    """Rows about jobs that are due at the same time."""
    usual = deploys(lab, "before")
    at = time.time() + max(AHEAD_S, due / 40)
    start = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(at))
    add(lab, [f"due{number}" for number in range(due)], f"R1/{start}/P1D")
    assert time.time() < at - 1, "the jobs became due before all were created"
    time.sleep(max(0, int(at) - time.time()))
    # Send no other requests meanwhile, because listing all jobs also uses CPU.
    meanwhile = deploys(lab, "meanwhile")
    lab.wait("the end of all runs", lambda: len(ends(lab)) >= due, pause=2)
    took = max(ends(lab)) - int(at)
    name = f"{due:,} jobs due at once, {where}: until all have ended"
    yield name, f"{took:.1f} s, {due / took:.0f} runs/s", ""
    yield "  a deployment meanwhile", f"{meanwhile / usual:.1f} x the usual {usual:.0f} ms", "<= 2 x"


def add(lab, names, schedule):
    leader = lab.leader()

    def put(name):
        job = {"command": "true", "schedule": schedule, "cpus": 0.1, "mem": 8, "disk": 1, "retries": 0}
        status, answer = leader.call("PUT", f"/v1/bramble/jobs/{name}", job, timeout=60)
        assert status == 200, answer

    with ThreadPoolExecutor(CLIENTS) as pool:
        list(pool.map(put, names))


def idle(lab, seconds):
    """Percent of a core that the leader uses, and the bytes that it writes."""
    pid = lab.leader().process.pid
    (busy, written), begin = used(pid), time.monotonic()
    time.sleep(seconds)
    now, passed = used(pid), time.monotonic() - begin
    return (now[0] - busy) * 100 / passed, now[1] - written


def used(pid):
    fields = open(f"/proc/{pid}/stat").read().rsplit(")", 1)[1].split()
    written = next(line for line in open(f"/proc/{pid}/io") if line.startswith("write_bytes"))
    return (int(fields[11]) + int(fields[12])) / TICKS, int(written.split()[1])


def deploys(lab, name):
    """Median time from the request for an app until it runs."""
    leader, took = lab.leader(), []
    for number in range(DEPLOYS):
        begin = time.monotonic()
        app = {"id": f"/{name}{number}", "cmd": "exec sleep 100000", "cpus": 0.1, "mem": 8}
        status, answer = leader.call("POST", "/v2/apps", app, timeout=60)
        assert status == 201, answer
        path = f"/v2/apps/{name}{number}"
        lab.wait("the app", lambda path=path: runs(leader, path))
        took.append((time.monotonic() - begin) * 1000)
    return statistics.median(took)


def runs(leader, path):
    return leader.call("GET", path, timeout=60)[1]["app"]["tasksRunning"] == 1


def ends(lab):
    """When the jobs that were due have ended."""
    jobs = lab.leader().call("GET", "/v1/bramble/jobs", timeout=60)[1]
    last = (job["lastAt"] for job in jobs if job["name"].startswith("due") and "lastAt" in job)
    return [datetime.fromisoformat(at.replace("Z", "+00:00")).timestamp() for at in last]
