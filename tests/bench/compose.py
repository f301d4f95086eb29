"""`bramble compose up` beside Docker Compose, with images that the host has."""

import pathlib
import statistics
import subprocess
import time

from compose_engines import COMPOSE, bramble_compose, docker_compose, host_network
from docker import INSTALLED, REGISTRY, Rows
from image import busybox_image, registry

SERVICES, FILES = 10, 10_000
SERVICE = f"image: {REGISTRY}/bench:1, stop_signal: KILL"


def timed(compose: list[str], directory: pathlib.Path, *words: str) -> float:
    start = time.monotonic()
    subprocess.run([*compose, *words], cwd=directory, check=True, capture_output=True)
    return time.monotonic() - start


def project(directory: pathlib.Path, services: list[str]) -> pathlib.Path:
    directory.mkdir()
    lines = "".join(f"  s{number}: {{{service}}}\n" for number, service in enumerate(services))
    (directory / "compose.yaml").write_text(f"services:\n{lines}")
    return directory


def ten_services(compose: list[str], directory: pathlib.Path, rounds: int) -> float:
    times = []
    for _ in range(rounds + 1):
        times.append(timed(compose, directory, "up", "-d", "--wait"))
        timed(compose, directory, "down")
    # The first round pulls the image.
    return statistics.median(times[1:])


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
    busybox_image(f"{root}/image.tar")
    for name in ("docker", "bramble"):
        (root / name).mkdir()
    with host_network(), registry(REGISTRY, f"{root}/docker", f"{root}/image.tar", "bench:1"):
        with docker_compose(root / "docker") as compose:
            theirs = ten_services(compose, ten, rounds)
    with host_network(), registry(REGISTRY, f"{root}/bramble", f"{root}/image.tar", "bench:1"):
        with bramble_compose(binary, root / "bramble") as compose:
            ours = ten_services(compose, ten, rounds)
            seconds, is_same = unchanged_files(compose, root, rounds)
    rows.append((f"compose up -d --wait of {SERVICES} services, median of {rounds}",
                 f"{ours:.2f} s, {theirs / ours:.1f} x as fast as Docker's {theirs:.2f} s", ">= 2 x"))
    rows.append((f"compose up -d without changes, {FILES:,} copied files, median of {rounds}",
                 f"{seconds:.2f} s, {'no restart' if is_same else 'restarted'}", "<= 1 s, no restart"))
