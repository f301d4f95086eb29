"""Failover with a spare image on SD cards, and the cost of what-if."""

import concurrent.futures
import pathlib
import re
import statistics
import time
from collections.abc import Callable
from contextlib import ExitStack

import cluster
import sd_card
import slow
from image import registry
from lab import Host, Lab
from volumes import running_on

Rows = list[tuple[str, str, str]]
NODES, APPS, SAMPLES, FAILURES = 10, 200, 15, 10
LOAD_S = 5


def measure(binary: str, root: str, rows: Rows, quick: bool) -> None:
    failover(binary, f"{root}/failover", rows, *((20, 1) if quick else (200, 3)))
    failing_app(binary, f"{root}/failing", rows)
    what_if(binary, f"{root}/what-if", rows)


def counted_pulls(log: str) -> int:
    """Docker Hub counts each GET of a manifest."""
    return len(re.findall(r'"GET \S+/manifests/', pathlib.Path(log).read_text()))


def failing_app(binary: str, root: str, rows: Rows) -> None:
    with ExitStack() as stack:
        lab = Lab(binary, root, masters=1, agents=2)
        stack.callback(lab.close)
        lab.resources += ["--insecure-registries", slow.REGISTRY]
        lab.form()
        master, failed = lab.masters[0], set()
        slow.large_image(f"{root}/image.tar", 1)
        log = stack.enter_context(registry(slow.REGISTRY, root, f"{root}/image.tar", "failing:1"))
        container = {"type": "MESOS", "docker": {"image": f"{slow.REGISTRY}/failing:1"}}
        master.call("POST", "/v2/apps", {**cluster.APP, "id": "failing", "cmd": "exit 1", "instances": 1,
                                         "container": container})

        def has_failed_enough() -> bool:
            if failure := master.call("GET", "/v2/apps/failing")[1]["app"].get("lastTaskFailure"):
                failed.add(failure["taskId"])
            return len(failed) >= FAILURES

        lab.wait("the failures", has_failed_enough, 0.2, slow.PATIENCE_S)
        rows.append((f"counted registry pulls for an app that has failed {FAILURES} times on 3 nodes",
                     str(counted_pulls(log)), "1"))


def failover(binary: str, root: str, rows: Rows, megabytes: int, rounds: int) -> None:
    with ExitStack() as stack:
        lab = Lab(binary, root, masters=3, agents=0)
        for host in lab.hosts:
            stack.enter_context(sd_card.mounted(f"{host.root}/data"))
        stack.callback(lab.close)
        lab.resources += ["--insecure-registries", slow.REGISTRY, "--no-rebalance"]
        lab.form()
        master = lab.masters[0]
        master.call("POST", "/v2/apps", slow.LEASED)
        task, term = lab.wait("the leased app", lambda: running_on(master, "leased")), slow.term(lab)
        slow.large_image(f"{root}/large.tar", megabytes)
        container = {"type": "MESOS", "docker": {"image": f"{slow.REGISTRY}/large:1"}}
        with registry(slow.REGISTRY, root, f"{root}/large.tar", "large:1") as log:
            start(lab, {"id": "pulled", "container": container})
            pulls = counted_pulls(log)
        rows.append(("counted registry pulls for an app and its spare copy", str(pulls), "1"))
        rows.append((f"a spare copy of {megabytes} MB on SD cards: elections, stopped tasks",
                     f"{slow.term(lab) - term}, {int(running_on(master, 'leased') != task)}", "0, 0"))
        master.call("DELETE", "/v2/apps/leased?force=true")
        pulled = statistics.median(lose_node_of(lab, "pulled") for _ in range(rounds))
        master.call("DELETE", "/v2/apps/pulled?force=true")
        start(lab, {"id": "plain"})
        plain = statistics.median(lose_node_of(lab, "plain") for _ in range(rounds))
        rows.append((f"node lost to its app with a {megabytes} MB image elsewhere, median of {rounds}",
                     f"{pulled:.2f} s", f"<= {1.2 * plain:.2f} s (cmd app {plain:.2f} s)"))


def start(lab: Lab, app: dict[str, object]) -> None:
    def is_safe() -> bool:
        losses = lab.masters[0].call("GET", "/v1/bramble/what-if")[1]
        return f"/{app['id']}" in (it["app"] for loss in losses for it in loss["apps"] if not it["remedy"])

    lab.masters[0].call("POST", "/v2/apps", {**cluster.APP, "instances": 1, **app})
    lab.wait("a safe failover", lambda: cluster.places(lab.masters[0], app["id"]) and is_safe(),
             1, slow.PATIENCE_S)


def lose_node_of(lab: Lab, app: str) -> float:
    """Returns the seconds until the app runs elsewhere. An election is not part of that."""
    (address,) = cluster.places(lab.masters[0], app)
    victim = next(host for host in lab.hosts if host.address == address)
    while (leader := lab.wait("a leader", lab.leader)) is victim:
        term = slow.term(lab)
        victim.try_call("DELETE", "/v2/leader")
        lab.wait("an election", lambda term=term: slow.term(lab) > term and lab.is_formed())
    began = time.monotonic()
    victim.power_off()
    lab.wait("the new task", lambda: set(cluster.places(leader, app)) - {address}, timeout=slow.PATIENCE_S)
    seconds = time.monotonic() - began
    victim.boot()
    lab.start(victim)
    lab.wait("the node's return", lambda: lab.is_formed() and len(cluster.places(leader, app)) == 1)
    return seconds


def median_seconds(work: Callable[[], object], samples: int = SAMPLES) -> float:
    def timed() -> float:
        began = time.monotonic()
        work()
        return time.monotonic() - began
    return statistics.median(timed() for _ in range(samples))


def repeat(work: Callable[[], object], seconds: float) -> None:
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        work()


def what_if(binary: str, root: str, rows: Rows) -> None:
    with ExitStack() as stack:
        lab = Lab(binary, root, masters=3, agents=NODES - 3)
        stack.callback(lab.close)
        lab.form()
        leader: Host = lab.wait("a leader", lab.leader)
        apps = [{**cluster.APP, "id": f"app{number}", "instances": 1} for number in range(APPS)]
        leader.call("POST", "/v2/groups", {"id": "many", "apps": apps})
        lab.wait("the apps", lambda: not leader.call("GET", "/v2/deployments")[1], 1, slow.PATIENCE_S)

        def ask() -> None:
            assert leader.verb_output("node", "what-if").count(" moves to ") == APPS

        def write() -> None:
            leader.call("PUT", "/v1/bramble/secrets/bench", {"value": str(time.time())})

        def write_during(command: Callable[[], object]) -> str:
            times = []
            with concurrent.futures.ThreadPoolExecutor() as pool:
                repeating = pool.submit(repeat, command, LOAD_S)
                while not repeating.done():
                    times.append(median_seconds(write))
                repeating.result()
            return f"{statistics.median(times) * 1000:.1f} ms"

        alone, idle = median_seconds(ask), median_seconds(write)
        rows.append((f"what-if for {NODES} nodes with {APPS} apps", f"{alone:.3f} s", "<= 0.5 s"))
        rows.append(("  a write meanwhile", write_during(ask), f"otherwise {idle * 1000:.1f} ms"))
        beside_listing = write_during(lambda: leader.verb_output("node", "ls"))
        rows.append(("  a write while `nodes` runs instead", beside_listing, ""))
