"""Runs Docker or bramble with container networking, and returns its `compose` command."""

import contextlib
import os
import pathlib
import subprocess
from collections.abc import Iterator

import lab
from docker import INSTALLED, LAN_REGISTRY, dockerd
from node_driver import RESOURCES
from sandbox import Bramble, loopback_only, sandbox, wait, wait_until_ready

COMPOSE = INSTALLED.parent / "compose/docker-compose"
ADDRESS = "10.78.0.1"


@contextlib.contextmanager
def host_network() -> Iterator[None]:
    """Like `loopback_only`, with a bridge that leads nowhere."""
    with loopback_only():
        for command in (
            "link add eth0 type veth peer name void",
            "link set void up",
            "link add br0 address 02:00:00:00:00:01 type bridge",
            "link set eth0 master br0 up",
            "link set br0 up",
            f"addr add {ADDRESS}/24 dev br0",
            "route add default via 10.78.0.254",
        ):
            lab.run("ip", *command.split())
        yield


@contextlib.contextmanager
def docker_compose(root: pathlib.Path) -> Iterator[list[str]]:
    # Debian's Docker has an older API than Compose negotiates.
    command = [
        "env",
        f"DOCKER_HOST=unix://{root}/docker.sock",
        f"DOCKER_CONFIG={root}",
        "DOCKER_API_VERSION=1.41",
        str(COMPOSE),
        "--progress=quiet",
    ]
    with sandbox(dockerd(root, bridge=True), root / "log") as (process, _):
        wait_until_ready(
            process,
            lambda: subprocess.run([*command, "ls"], capture_output=True, check=False).returncode == 0,
        )
        yield command


@contextlib.contextmanager
def bramble_compose(binary: str, root: pathlib.Path) -> Iterator[list[str]]:
    node = Bramble(os.path.abspath(binary), root)
    with node.running("--insecure-registries", LAN_REGISTRY):
        yield [node.binary, "--run-dir", f"{root}/run", "compose"]


class OtherHost(lab.Host):
    """A host that does not have the first one's `projects` directory."""

    def start_command(self, *extra: str) -> list[str]:
        hide = 'mkdir -p "$0"; mount -t tmpfs none "$0"; exec "$@"'
        return ["unshare", "--mount", "sh", "-ec", hide, f"{self.root}/../projects",
                *super().start_command(*extra)]


@contextlib.contextmanager
def joined_agents(binary: str, root: pathlib.Path, count: int) -> Iterator[None]:
    """Adds agents to the node of `bramble_compose`."""
    first = Bramble(binary, root)
    with contextlib.ExitStack() as stack:
        for number in range(2, count + 2):
            host = OtherHost(binary, root, number, "agent", f"{root}/n{number}.log")
            stack.callback(host.close)
            host.start(*RESOURCES, "--insecure-registries", LAN_REGISTRY, "--join", f"{ADDRESS}:7443",
                       "--token", first.verb_output("token"))
        wait("the agents",
             lambda: sum(agent["connected"] for agent in first.must("GET", "/v1/bramble/agents")) > count)
        yield
