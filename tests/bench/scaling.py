"""Benchmarks autoscaling: from zero instances, under a load step, and under a slow wave."""

import http.client
import itertools
import math
import statistics
import time
from concurrent.futures import ThreadPoolExecutor

from gateway import HOST, SERVER
from lab import Lab

PEAK, OF_ONE = 500, 100
STEP_S = 8
WAVE_S = 180
CLIENTS = 200


def measure(binary, root, rows, quick):
    """Add rows: name, value, target."""
    lab = Lab(binary, root, masters=3, agents=0)
    try:
        lab.form()
        for name, checks in (("without checks", []), ("with a health check", [{"path": "/"}])):
            deploy(lab, checks)
            took = statistics.median(first_answer(lab) for _ in range(3 if quick else 11))
            rows.append((f"scaling: first response from zero, {name}", f"{took * 1000:.0f} ms", "<= 300 ms"))
        answers, followed = [], []
        for _ in range(1 if quick else 5):
            # Use a new app, without the load history of the previous step.
            deploy(lab, checks)
            counts = load(lab, STEP_S, lambda _: PEAK, answers)
            followed.append(next((at for at, healthy in counts if healthy >= PEAK / OF_ONE), math.inf))
        rows.append((f"  0 to {PEAK} requests/s: until {PEAK // OF_ONE} instances are healthy",
                     f"{statistics.median(followed):.1f} s", "<= 5 s"))
        if not quick:
            deploy(lab, checks)
            wave = lambda at: PEAK * (0.55 - 0.45 * math.cos(at / WAVE_S * math.tau))
            counts = load(lab, 2 * WAVE_S, wave, answers)
            steps = (str(healthy) for healthy, _ in itertools.groupby(healthy for _, healthy in counts))
            rows.append((f"  instances on two waves of {WAVE_S} s", " ".join(steps), "one rise for each"))
        rows.append(("  failed requests", f"{answers.count(False)} of {len(answers):,}", "0"))
    finally:
        lab.close()


def deploy(lab, checks):
    leader = lab.leader()
    leader.call("DELETE", "/v2/apps/web?force=true")
    lab.wait("no deployment", lambda: leader.call("GET", "/v2/deployments")[1] == [])
    labels = {"HAPROXY_0_VHOST": HOST, "BRAMBLE_AUTOSCALE_IDLE": "2s", "BRAMBLE_AUTOSCALE_MAX": "10",
              "BRAMBLE_AUTOSCALE_RPS": str(OF_ONE)}
    command = f"cat > /tmp/web.cfg <<END\n{SERVER}END\nexec haproxy -n 1000 -f /tmp/web.cfg"
    status, answer = leader.call("POST", "/v2/apps", {
        "id": "web", "cmd": command, "cpus": 1, "mem": 64, "portDefinitions": [{"port": 0}],
        "labels": labels, "healthChecks": checks})
    assert status == 201, answer


def app(lab):
    return lab.masters[0].call("GET", "/v2/apps/web")[1]["app"]


def until_zero(lab):
    lab.wait("no instance", lambda: (seen := app(lab))["instances"] == 0 and not seen["tasks"], pause=0.2)


def ask(host):
    link = http.client.HTTPConnection(host.address, 80, timeout=10)
    try:
        link.request("GET", "/", headers={"Host": HOST, "Connection": "close"})
        return link.getresponse().read() == b"hello"
    except (OSError, http.client.HTTPException):
        return False
    finally:
        link.close()


def first_answer(lab):
    """Seconds until the first response from a follower node."""
    until_zero(lab)
    host = next(host for host in lab.hosts if host is not lab.leader())
    begin = time.monotonic()
    assert ask(host)
    return time.monotonic() - begin


def load(lab, seconds, rate, answers):
    """Sends open-loop requests to all gateways. Returns the healthy task count over time."""
    until_zero(lab)
    begin, due, asked = time.monotonic(), 0, []

    def watch():
        while (at := time.monotonic() - begin) < seconds:
            yield at, app(lab)["tasksHealthy"]
            time.sleep(0.1)

    with ThreadPoolExecutor(CLIENTS) as pool:
        counts = pool.submit(list, watch())
        hosts = itertools.cycle(lab.hosts)
        while due < seconds:
            time.sleep(max(0, begin + due - time.monotonic()))
            asked.append(pool.submit(ask, next(hosts)))
            due += 1 / rate(due)
    answers.extend(one.result() for one in asked)
    return counts.result()
