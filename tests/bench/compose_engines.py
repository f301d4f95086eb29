"""Runs Docker or bramble as a single node with container networking, and returns its `compose` command."""

import contextlib
import os
import pathlib
import subprocess
from collections.abc import Iterator

import lab
from docker import INSTALLED, REGISTRY, dockerd
from sandbox import Bramble, loopback_only, sandbox, wait_until_ready

COMPOSE = INSTALLED.parent / "compose/docker-compose"
ADDRESS = "10.78.0.1"


@contextlib.contextmanager
def host_network() -> Iterator[None]:
    """Like `loopback_only`, with an interface that leads nowhere."""
    with loopback_only():
        for command in (
            "link add eth0 type veth peer name void",
            "link set void up",
            "link set eth0 up",
            f"addr add {ADDRESS}/24 dev eth0",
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
    with sandbox([*node.command, "--insecure-registries", REGISTRY], root / "log") as (process, _):
        wait_until_ready(process, node.is_ready)
        yield [node.binary, "--run-dir", f"{root}/run", "compose"]
