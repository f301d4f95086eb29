"""`bramble compose up` beside Docker Compose, with images that the host has."""

import os
import pathlib
import statistics
import subprocess
import time
from collections.abc import Iterator

import remote
from compose_engines import bramble_compose, docker_compose, host_network
from docker import REGISTRY, debian_root
from image import busybox_image, registry
from results import Result, Run, ratio
from sandbox import Bramble

SERVICE = f"image: {REGISTRY}/bench:1, stop_signal: KILL"
ROUND_TRIP_S = 0.1


def timed(compose: list[str], directory: pathlib.Path, *words: str) -> float:
    start = time.monotonic()
    done = subprocess.run([*compose, *words], cwd=directory, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{words}: {done.stderr}"
    return time.monotonic() - start


def project(directory: pathlib.Path, services: list[str], rest: str = "") -> pathlib.Path:
    directory.mkdir(parents=True, exist_ok=True)
    lines = "".join(f"  s{number}: {{{service}}}\n" for number, service in enumerate(services))
    (directory / "compose.yaml").write_text(f"services:\n{lines}{rest}")
    return directory


def up_and_down(compose: list[str], directory: pathlib.Path) -> tuple[float, float]:
    """Returns the seconds of a first and of a repeated `up`."""
    os.sync()
    times = timed(compose, directory, "up", "-d", "--wait"), timed(compose, directory, "up", "-d")
    timed(compose, directory, "down")
    return times


def measure(run: Run) -> Iterator[Result]:
    debian_root()
    rounds, archive = 1 if run.quick else 5, f"{run.root}/image.tar"
    ten, node = project(run.root / "ten", [SERVICE] * 10), Bramble(run.binary, run.directory("bramble"))
    busybox_image(archive)
    with (
        host_network(),
        registry(REGISTRY, str(run.directory("docker")), archive, "bench:1"),
        docker_compose(run.root / "docker") as peer,
        host_network(),
        registry(REGISTRY, str(node.root), archive, "bench:1"),
        bramble_compose(run.binary, run.root / "bramble") as compose,
    ):
        # The engines take turns, because the host's speed drifts. The first round pulls the image.
        times = [up_and_down(compose, ten) + up_and_down(peer, ten) for _ in range(rounds + 1)][1:]
        first, repeated, peer_first, peer_repeated = map(statistics.median, zip(*times))
        yield ratio("`compose up -d --wait` of ten services", first, peer_first, "s", "Docker", at_most=0.1)
        yield ratio("`compose up -d` without changes", repeated, peer_repeated, "s", "Docker", at_most=0.5)
        with remote.client(node, ROUND_TRIP_S) as client:
            times = [timed(client.command, ten, "compose", "up", "-d") for _ in range(rounds + 1)][1:]
        yield Result("The same over round trips of 100 ms", statistics.median(times), "s", at_most=0.8)
