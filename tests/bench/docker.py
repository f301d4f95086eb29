"""bramble beside Docker: the first deployment of a Debian image from a local registry, and of
small files onto an SD card.

Each round starts with an empty data directory. `make bench` installs Docker and builds the image.
"""

import io
import json
import os
import pathlib
import shutil
import statistics
import subprocess
import tarfile
import time
from collections.abc import Callable

import sd_card
from image import busybox_image, registry, save_image
from sandbox import Bramble, loopback_only, sandbox, wait_until_ready

Rows = list[tuple[str, str, str]]
INSTALLED = pathlib.Path(__file__).resolve().parents[2] / "target/conformance/docker"
REGISTRY, NAME = "127.0.0.1:5000", "debian:1"
LAN_REGISTRY = "10.78.0.1:5000"
IMAGE = f"{REGISTRY}/{NAME}"
SMALL_FILE_BYTES = 64 << 10


def deploy_with_bramble(binary: str, root: pathlib.Path) -> float:
    node = Bramble(binary, root)
    with sandbox([*node.command, "--insecure-registries", REGISTRY], root / "log") as (process, _):
        wait_until_ready(process, node.is_ready)
        os.sync()
        start = time.monotonic()
        node.submit("debian", IMAGE)
        node.wait_running("debian", 1)
        return time.monotonic() - start


def dockerd(root: pathlib.Path, bridge: bool) -> list[str]:
    """Returns the command for a sandbox in which Docker listens at `root`/docker.sock."""
    settings = {"data-root": f"{root}/data", "deprecated-key-path": f"{root}/key.json",
                "hosts": [f"unix://{root}/docker.sock"], "storage-driver": "overlay2",
                "exec-opts": ["native.cgroupdriver=cgroupfs"],
                "insecure-registries": [REGISTRY, LAN_REGISTRY],
                **({} if bridge else {"bridge": "none", "iptables": False})}
    (root / "daemon.json").write_text(json.dumps(settings))
    # containerd writes to /run and /opt.
    script = ('mount -t tmpfs none /run; mount -t tmpfs none /opt; '
              'PATH="$0/usr/sbin:$0/usr/bin:$PATH" exec dockerd --config-file "$1/daemon.json"')
    return ["sh", "-ec", script, str(INSTALLED), str(root)]


def deploy_with_docker(root: pathlib.Path, sync: bool = False) -> float:
    host = f"unix://{root}/docker.sock"

    def docker(*words: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run([INSTALLED / "usr/bin/docker", "--config", root, "--host", host, *words],
                              capture_output=True, text=True, check=False)

    with sandbox(dockerd(root, bridge=False), root / "log") as (process, _):
        wait_until_ready(process, lambda: docker("version").returncode == 0)
        os.sync()
        start = time.monotonic()
        if (started := docker("run", "--detach", "--network=host", IMAGE)).returncode:
            raise RuntimeError(started.stderr)
        # Unlike bramble, Docker starts a container before its image is on the disk.
        if sync:
            os.sync()
        return time.monotonic() - start


def measure(binary: str, root: str, rows: Rows, quick: bool) -> None:
    if not (INSTALLED / "debian.tar").exists():
        rows.append(("Docker", "not installed", "run `make bench` on Debian"))
        return
    layer = (INSTALLED / "debian.tar").read_bytes()
    save_image(f"{root}/image.tar", layer, [NAME])
    own: list[float] = []
    peer: list[float] = []
    with loopback_only(), registry(REGISTRY, root, f"{root}/image.tar", NAME):
        directory = pathlib.Path(root, "node")
        for _ in range(1 if quick else 5):
            for times in (own, peer):
                directory.mkdir()
                times.append(deploy_with_bramble(binary, directory) if times is own
                             else deploy_with_docker(directory))
                shutil.rmtree(directory)
    ours, theirs = statistics.median(own), statistics.median(peer)
    rows.append((f"cold deploy of a {len(layer) / 1e6:.0f} MB Debian image, median of {len(own)}",
                 f"{ours:.1f} s, {theirs / ours:.1f} x as fast as Docker's {theirs:.1f} s", ">= 2 x"))
    small_files(binary, f"{root}/small", layer, rows, 1 if quick else 3)


def on_new_card(mount_point: str, deploy: Callable[[pathlib.Path], float]) -> tuple[float, int, float]:
    """Returns a deployment's seconds, and the write requests and megabytes with the engine's own start."""
    with sd_card.mounted(mount_point) as sysfs:
        def counters() -> list[int]:
            return list(map(int, pathlib.Path(sysfs, "stat").read_text().split()))

        before, seconds, after = counters(), deploy(pathlib.Path(mount_point)), counters()
        return seconds, after[4] - before[4], (after[6] - before[6]) * 512 / 1e6


def small_files(binary: str, root: str, debian: bytes, rows: Rows, rounds: int) -> None:
    with tarfile.open(fileobj=io.BytesIO(debian)) as tar:
        small = [it for it in tar if it.isfile() and it.size < SMALL_FILE_BYTES]
        files = [(f"data/{it.name}", debian[it.offset_data:it.offset_data + it.size]) for it in small]
    os.mkdir(root)
    busybox_image(f"{root}/image.tar", [NAME], files)
    engines: list[Callable[[pathlib.Path], float]] = [
        lambda card: deploy_with_bramble(binary, card), lambda card: deploy_with_docker(card, sync=True)]
    with loopback_only(), registry(REGISTRY, root, f"{root}/image.tar", NAME):
        results = [[on_new_card(f"{root}/{number}-{index}", engine) for index, engine in enumerate(engines)]
                   for number in range(rounds)]
    (ours, our_requests, our_mb), (theirs, their_requests, their_mb) = (
        map(statistics.median, zip(*engine)) for engine in zip(*results))
    megabytes = sum(len(content) for _, content in files) / 1e6
    rows.append((f"{len(files)} files with {megabytes:.0f} MB deployed to an SD card, median of {rounds}",
                 f"{ours:.1f} s, {ours / theirs:.2f} x Docker's {theirs:.1f} s with a sync", "<= 0.8 x"))
    rows.append(("  write requests", f"{our_requests} (Docker: {their_requests})", ""))
    rows.append(("  MB written", f"{our_mb:.0f} (Docker: {their_mb:.0f})", ""))
