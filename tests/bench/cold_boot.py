"""A node with many containers on an emulated SD card boots after a power cut, beside Docker."""

import contextlib
import os
import pathlib
import shutil
import time
from collections.abc import Iterator
from typing import NamedTuple

import power
import sd_card
from compose import SERVICE, project, timed
from compose_engines import docker_compose, host_network
from docker import REGISTRY, debian_root, dockerd
from image import busybox_image, registry
from results import Result, Run, ratio
from sandbox import TIMEOUT_S, Bramble, sandbox, wait

NAME = "bench:1"
SERVICES = 3
# Only the containers have this command line.
SLEEP = b"sleep\x00100000\x00"
FLUSHES_FIELD = 15
# A search of all processes takes a few milliseconds of CPU time, which the boot needs.
POLL_S = 0.05


class Boot(NamedTuple):
    flushes_before_first: int
    seconds: float


def running_containers() -> int:
    count = 0
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError), open(f"/proc/{pid}/cmdline", "rb") as file:
            count += file.read() == SLEEP
    return count


def watch_boot(sysfs: str, containers: int) -> Boot:
    def flushes() -> int:
        return int(pathlib.Path(sysfs, "stat").read_text().split()[FLUSHES_FIELD])

    start, initial, first = time.monotonic(), flushes(), None
    while True:
        flushed, running = flushes() - initial, running_containers()
        if running and first is None:
            first = flushed
        if running == containers and first is not None:
            return Boot(first, time.monotonic() - start)
        assert time.monotonic() < start + TIMEOUT_S, f"only {running} containers run"
        time.sleep(POLL_S)


def deploy_and_cut_power(compose: list[str], projects: list[pathlib.Path], card: pathlib.Path) -> None:
    for directory in projects:
        timed(compose, directory, "up", "-d")
    wait("all containers", lambda: running_containers() == SERVICES * len(projects))
    os.sync()
    power.cut(str(card))


def restore_power(card: pathlib.Path) -> None:
    power.restore(str(card))
    sd_card.drop_cache(str(card))


def boot_docker(root: pathlib.Path, projects: list[pathlib.Path], archive: str) -> Boot:
    with sd_card.mounted(f"{root}/data") as sysfs:
        with host_network(), registry(REGISTRY, str(root), archive, NAME), docker_compose(root) as compose:
            deploy_and_cut_power(compose, projects, root / "data")
        restore_power(root / "data")
        with host_network(), sandbox(dockerd(root, bridge=True), root / "log"):
            return watch_boot(sysfs, SERVICES * len(projects))


def boot_bramble(node: Bramble, projects: list[pathlib.Path], archive: str, files: int) -> tuple[Boot, float]:
    """Also returns the seconds of `volume inspect` for an empty volume, beside one with many directories."""
    root = pathlib.Path(node.root)
    with sd_card.mounted(f"{root}/data") as sysfs:
        with host_network(), registry(REGISTRY, str(root), archive, NAME), node.running():
            for name in ("empty", "photos"):
                node.cli("volume", "create", name, "--node", node.name)
            fill = f"cd /photos && busybox seq {files} | busybox xargs busybox mkdir"
            node.cli("run", "--rm", "-v", "photos:/photos", f"{REGISTRY}/{NAME}", "sh", "-c", fill)
            compose = [node.binary, "--run-dir", f"{root}/run", "compose"]
            deploy_and_cut_power(compose, projects, root / "data")
        restore_power(root / "data")
        shutil.rmtree(root / "run")
        with host_network(), sandbox(node.command, root / "log"):
            boot = watch_boot(sysfs, SERVICES * len(projects))
            start = time.monotonic()
            details = node.cli("volume", "inspect", "empty")
            assert "?" not in details, details
            return boot, time.monotonic() - start


def measure(run: Run) -> Iterator[Result]:
    debian_root()
    count, files = (2, 100) if run.quick else (40, 25_000)
    services, archive = [f"{SERVICE}, restart: always"] * SERVICES, f"{run.root}/image.tar"
    projects = [project(run.root / f"p{number}", services) for number in range(count)]
    busybox_image(archive)
    own, inspect_s = boot_bramble(Bramble(run.binary, run.directory("bramble")), projects, archive, files)
    yield Result(f"Cold boot with {SERVICES * count} containers: flushes before the first runs",
                 own.flushes_before_first, "", at_most=80)
    yield Result(f"`volume inspect` after that boot, beside {files:,} directories", inspect_s, "s",
                 at_most=0.1)
    peer = boot_docker(run.directory("docker"), projects, archive)
    yield ratio("That boot, until all containers run", own.seconds, peer.seconds, "s", "Docker", at_most=0.5)
