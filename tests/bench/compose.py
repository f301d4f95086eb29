"""`bramble compose up` beside Docker Compose, with images that the host has."""

import filecmp
import os
import pathlib
import shlex
import statistics
import subprocess
import time

import compose_remote
from compose_engines import COMPOSE, bramble_compose, docker_compose, host_network
from docker import INSTALLED, REGISTRY, Rows
from image import busybox_image, registry
from node_driver import Node
from sandbox import Bramble, wait
from volumes import anonymous_mb

SERVICES, FILES, REVISIONS = 10, 10_000, 10
SERVICE = f"image: {REGISTRY}/bench:1, stop_signal: KILL"
# The command line and the target of each measurement.
COMMANDS = {
    f"up -d --wait of {SERVICES} services": ("up -d --wait", "<= 0.1 x"),
    "up -d without changes": ("up -d", "<= 0.5 x"),
    "exec -T, 100 MB of input": ("exec -T s0 busybox dd of=/piped bs=64k < data", "<= 1.2 x"),
    "exec -T, 100 MB of output": ("exec -T s0 busybox cat /piped > copy", "<= 1.2 x"),
    "cp, 100 MB into a container": ("cp data s0:/copied", "<= 1.2 x"),
    "cp, 100 MB out of a container": ("cp s0:/copied copy", "<= 1.2 x"),
}


def timed(compose: list[str], directory: pathlib.Path, *words: str) -> float:
    start = time.monotonic()
    subprocess.run([*compose, *words], cwd=directory, check=True, capture_output=True)
    return time.monotonic() - start


def project(directory: pathlib.Path, services: list[str]) -> pathlib.Path:
    directory.mkdir(exist_ok=True)
    lines = "".join(f"  s{number}: {{{service}}}\n" for number, service in enumerate(services))
    (directory / "compose.yaml").write_text(f"services:\n{lines}")
    return directory


def everyday_commands(
    engines: list[list[str]], directory: pathlib.Path, rounds: int
) -> list[dict[str, float]]:
    """Returns each engine's median times of COMMANDS. They take turns, because the host's speed drifts."""
    times: list[dict[str, list[float]]] = [{name: [] for name in COMMANDS} for _ in engines]
    for _ in range(rounds + 1):
        for name, (line, _) in COMMANDS.items():
            for compose, own in zip(engines, times, strict=True):
                os.sync()
                own[name].append(timed(["sh", "-c", f"{shlex.join(compose)} {line}"], directory))
                if line.endswith(" copy"):
                    assert filecmp.cmp(directory / "data", directory / "copy", shallow=False), name
                    (directory / "copy").unlink()
        for compose in engines:
            timed(compose, directory, "down")
    # The first round pulls the image.
    return [{name: statistics.median(all_rounds[1:]) for name, all_rounds in own.items()} for own in times]


def records_mb(binary: str, root: pathlib.Path, count: int) -> float:
    """Returns the growth of a master's memory with `count` stopped projects of three services."""
    node = Node(os.path.abspath(binary), root)
    compose = [node.binary, "--run-dir", f"{root}/run", "compose"]

    def deploy(name: str) -> None:
        for _ in range(REVISIONS):
            services = [f"{SERVICE}, environment: [KEY={os.urandom(300).hex()}]" for _ in range(3)]
            timed(compose, project(root / name, services), "create")

    try:
        node.up()
        wait("the agent", lambda: any(agent["connected"] for agent in node.must("GET", "/v1/bramble/agents")))
        assert node.process
        deploy("first")
        before = anonymous_mb(node.process.pid)
        for number in range(count):
            deploy(f"p{number}")
        return anonymous_mb(node.process.pid) - before
    finally:
        node.down()


def unchanged_files(compose: list[str], root: pathlib.Path, rounds: int) -> tuple[float, bool]:
    """Returns the time of a repeated `up`, and whether the task is still the same."""
    directory = project(root / "files", [f"{SERVICE}, volumes: ['./site:/site']"])
    for number in range(FILES):
        path = directory / f"site/{number // 100}/{number}"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(str(number) * 200)
    timed(compose, directory, "up", "-d", "--wait", "--local-paths", "copy")
    before = subprocess.check_output([*compose, "ps", "-q"], cwd=directory)
    seconds = statistics.median(timed(compose, directory, "up", "-d") for _ in range(rounds))
    return seconds, subprocess.check_output([*compose, "ps", "-q"], cwd=directory) == before


def measure(binary: str, directory: str, rows: Rows, quick: bool) -> None:
    if not (INSTALLED.exists() and COMPOSE.exists()):
        rows.append(("Docker Compose", "not installed", "run `make bench` on Debian"))
        return
    root, rounds = pathlib.Path(directory), 1 if quick else 5
    ten = project(root / "ten", [SERVICE] * SERVICES)
    (ten / "data").write_bytes(os.urandom(100_000_000))
    busybox_image(f"{root}/image.tar")
    for name in ("docker", "bramble", "records"):
        (root / name).mkdir()
    with (
        host_network(),
        registry(REGISTRY, f"{root}/docker", f"{root}/image.tar", "bench:1"),
        docker_compose(root / "docker") as peer,
        host_network(),
        registry(REGISTRY, f"{root}/bramble", f"{root}/image.tar", "bench:1"),
    ):
        with bramble_compose(binary, root / "bramble") as compose:
            theirs, ours = everyday_commands([peer, compose], ten, rounds)
            seconds, is_same = unchanged_files(compose, root, rounds)
            site = project(root / "site", [f"{SERVICE}, volumes: ['./site:/site:ro']"])
            node = Bramble(os.path.abspath(binary), root / "bramble")
            compose_remote.measure(node, (ten, site), rows, rounds)
        count = 10 if quick else 100
        rows.append((f"{count} projects with {REVISIONS} revisions each: extra memory of a master",
                     f"{records_mb(binary, root / 'records', count):.1f} MB", "<= 15 MB"))
    for name, (_, target) in COMMANDS.items():
        ratio = ours[name] / theirs[name]
        rows.append((f"compose {name}, median of {rounds}",
                     f"{ours[name]:.2f} s, {ratio:.2f} x Docker's {theirs[name]:.2f} s", target))
    rows.append((f"compose up -d without changes, {FILES:,} copied files, median of {rounds}",
                 f"{seconds:.2f} s, {'no restart' if is_same else 'restarted'}", "<= 1 s, no restart"))
