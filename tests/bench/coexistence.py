"""Recovery from a stale ruleset and from a new home address, and `docker ps` with 1,000 tasks."""

import contextlib
import json
import os
import pathlib
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator

import access
import scale
from docker import INSTALLED, Rows
from image import busybox_image
from lab import NETWORK, Host, Lab
from network import BACKEND, Bench, Container, accepts, output

DOCKER = INSTALLED.parent / "docker-cli/docker"
SIZE = scale.Size(agents=100, tasks=1000, gateways=3)
ROUTER_RULES = """flush ruleset
table ip nat { chain out { type nat hook postrouting priority 100; oifname eth0 masquerade; }; }"""


def measure(binary: str, root: str, rows: Rows, quick: bool, generator: str) -> None:
    rounds = 2 if quick else 7
    for part in (stale_ruleset, home_address, restricted_vps):
        rows.append(part(binary, f"{root}/{part.__name__}", rounds))
    if DOCKER.exists():
        rows.append(docker_ps(binary, f"{root}/ps", 3 * rounds, generator))


def row(name: str, times: list[float], target: str) -> tuple[str, str, str]:
    return (
        f"{name}, median of {len(times)} (max {max(times):.2f} s)",
        f"{statistics.median(times):.2f} s",
        target,
    )


def seconds_until(lab: Lab, what: str, is_reached: Callable[[], object]) -> float:
    begin = time.monotonic()
    lab.wait(what, is_reached, 0.02)
    return time.monotonic() - begin


def stale_ruleset(binary: str, root: str, rounds: int) -> tuple[str, str, str]:
    lab = Lab(binary, root, masters=1, agents=1)
    bench, host, saved = Bench(lab, root, [], False), lab.agents[0], pathlib.Path(root, "saved.nft")
    try:
        lab.form()
        busybox_image(f"{root}/image.tar")
        bench.command("load", f"{root}/image.tar")
        client = Container(bench.master, bench.deploy("client", bench.master, BACKEND))
        bench.deploy("first", host, BACKEND)
        saved.write_text("flush ruleset\n" + output(*host.enter(), "nft", "list", "ruleset"))
        server = Container(host, bench.deploy("second", host, BACKEND))

        def connects() -> bool:
            return bool(client.start_thread(accepts, server.address).result())

        times = []
        for number in range(rounds):
            lab.wait("traffic", connects)
            # Up to 2 s, untimed: varies the phase of the node's periodic check.
            time.sleep(2 * number / rounds)
            host.inside("nft", "-f", str(saved))
            times.append(seconds_until(lab, "the repair", connects))
        return row("stale ruleset loaded, until traffic resumes", times, "<= 3 s")
    finally:
        lab.close()


def move_behind(router: Host, hosts: list[Host]) -> None:
    router.inside("ip", "link", "add", "lan", "type", "bridge")
    router.inside("ip", "address", "add", "192.168.7.254/24", "dev", "lan")
    router.inside("ip", "link", "set", "lan", "up")
    router.inside("sh", "-ec", f"echo 1 > /proc/sys/net/ipv4/ip_forward; echo '{ROUTER_RULES}' | nft -f -")
    for host in hosts:
        output("ip", "link", "set", f"p{host.number}", "netns", str(router.anchor.pid))
        router.inside("ip", "link", "set", f"p{host.number}", "master", "lan", "up")
        host.inside("ip", "address", "flush", "dev", "eth0")
        host.inside("ip", "address", "add", f"192.168.7.{host.number}/24", "brd", "+", "dev", "eth0")
        host.inside("ip", "route", "add", "default", "via", "192.168.7.254")


@contextlib.contextmanager
def home_router(lab: Lab, root: str, home: list[Host]) -> Iterator[Host]:
    """Moves hosts behind NAT, and closes the lab at the end."""
    router = None
    try:
        router = Host(None, root, 50, None, None)
        move_behind(router, home)
        yield router
    finally:
        # The lab can unplug only the hosts whose links are in this namespace.
        for host in home if router else []:
            subprocess.run(
                [*router.enter(), "ip", "link", "set", f"p{host.number}", "netns", str(os.getpid())],
                check=False,
            )
        if router:
            router.close()
        lab.close()


def change_address(router: Host, number: int) -> None:
    router.inside("ip", "address", "flush", "dev", "eth0")
    router.inside("ip", "address", "add", f"{NETWORK}.{51 + number}/24", "dev", "eth0")


def home_address(binary: str, root: str, rounds: int) -> tuple[str, str, str]:
    """The leader is at home. A write through the VPS and its status show that it has reconnected."""
    lab = Lab(binary, root, masters=3, agents=0)
    vps, *home = lab.hosts
    with home_router(lab, root, home) as router:
        lab.start(vps)
        token = lab.wait("a token", lambda: vps.verb_output("token"))
        for host in home:
            lab.start(host, "--token", token, "--join", f"{vps.address}:7443")
        lab.wait("three voters", lambda: lab.voters() == len(lab.hosts))

        def is_connected() -> bool:
            is_written = vps.try_call("PUT", "/v1/bramble/secrets/a", {"value": "a"}, timeout=1)[0] in (
                200,
                201,
            )
            status, usage = vps.try_call("GET", "/v1/bramble/usage", timeout=1)
            return is_written and status == 200 and len(usage) == len(lab.hosts)

        times = []
        for number in range(rounds):
            while lab.wait("a leader", lambda: lab.said_leader(vps)) in (vps.name, vps.address):
                vps.try_call("DELETE", "/v2/leader")
                # Untimed: allows one election before the next attempt.
                time.sleep(2)
            lab.wait("all agents", is_connected)
            change_address(router, number)
            times.append(seconds_until(lab, "the VPS", is_connected))
        return row("home address changed, until the VPS has reconnected", times, "<= 15 s")


def restricted_vps(binary: str, root: str, rounds: int) -> tuple[str, str, str]:
    """All masters are at home. A newly published port responds only over a new session and tunnel."""
    lab = Lab(binary, root, masters=3, agents=1)
    bench, (master, *others, vps) = Bench(lab, root, [], False), lab.hosts
    with home_router(lab, root, lab.masters) as router:
        lab.start(master)
        token = lab.wait("a token", lambda: master.verb_output("token"))
        for host in others:
            lab.start(host, "--token", token)
        lab.wait("three voters", lambda: lab.voters() == len(lab.masters))
        busybox_image(f"{root}/image.tar")
        bench.command("load", f"{root}/image.tar")
        pathlib.Path(root, "web.json").write_text(json.dumps(access.WEB))
        bench.command("secret", "create", "a", f"{root}/web.json")
        bench.command("deploy", f"{root}/web.json", "--wait")
        lab.start(vps, "--token", master.verb_output("token", "create", "--address", vps.address))
        lab.wait("the VPS", lambda: master.verb_output("node", "set", vps.name, "--publish", "1"))

        def publish() -> bool:
            bench.command("node", "set", vps.name, "--publish", str(access.PORT))
            return lab.wait("all tasks", lambda: all(access.is_serving(vps) for _ in range(10)))

        publish()
        times = []
        for number in range(rounds):
            bench.command("node", "set", vps.name, "--publish", "1")
            lab.wait("a closed port", lambda: not access.is_serving(vps))
            change_address(router, number)
            times.append(seconds_until(lab, "the VPS", publish))
        return row("home address changed, until a restricted VPS serves a new port", times, "<= 15 s")


def docker_ps(binary: str, root: str, rounds: int, generator: str) -> tuple[str, str, str]:
    lab, agents = Lab(binary, root, masters=1, agents=0), None
    master, size = lab.masters[0], SIZE
    try:
        master.verb = "master"
        master.start("--open-api")
        agents = scale.Agents(generator, lab, lab.wait("a token", lambda: master.verb_output("token")), size)
        agents.wait("all agents", lambda it: it["connected"] == size.agents)
        scale.fill(lab, agents, size)
        times = []
        for _ in range(rounds):
            begin = time.monotonic()
            listed = output(DOCKER, "-H", f"unix://{master.root}/run/docker-api.sock", "ps")
            times.append(time.monotonic() - begin)
            assert len(listed.splitlines()) == size.tasks + 1, listed[:1000]
        return row(f"docker ps with {size.tasks:,} simulated tasks", times, "<= 0.3 s")
    finally:
        if agents:
            agents.process.kill()
            agents.process.wait()
        lab.close()
