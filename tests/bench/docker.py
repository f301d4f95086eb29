"""bramble beside Docker: the first deployment of a Debian image from a local registry.

Each round starts with an empty data directory. `make bench` installs Docker and builds the image.
"""

import json
import os
import pathlib
import shutil
import statistics
import subprocess
import time
from collections.abc import Iterator

from image import registry, save_image
from results import Result, Run, Skipped, ratio
from sandbox import Bramble, loopback_only, sandbox, wait_until_ready

INSTALLED = pathlib.Path(__file__).resolve().parents[2] / "target/conformance/docker"
REGISTRY, NAME = "127.0.0.1:5000", "debian:1"
LAN_REGISTRY = "10.78.0.1:5000"
IMAGE = f"{REGISTRY}/{NAME}"


def deploy_with_bramble(binary: str, root: pathlib.Path) -> float:
    node = Bramble(binary, root)
    with node.running("--insecure-registries", REGISTRY):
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
                "default-address-pools": [{"base": "172.20.0.0/16", "size": 24}],
                **({} if bridge else {"bridge": "none", "iptables": False})}
    (root / "daemon.json").write_text(json.dumps(settings))
    # containerd writes to /run and /opt.
    script = ('mount -t tmpfs none /run; mount -t tmpfs none /opt; '
              'PATH="$0/usr/sbin:$0/usr/bin:$PATH" exec dockerd --config-file "$1/daemon.json"')
    return ["sh", "-ec", script, str(INSTALLED), str(root)]


def deploy_with_docker(root: pathlib.Path) -> float:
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
        return time.monotonic() - start


def debian_root() -> bytes:
    """Returns the archive of a Debian system. It exists only if Docker is installed too."""
    if not (INSTALLED / "debian.tar").exists():
        raise Skipped("run `make bench` on Debian, which installs Docker")
    return (INSTALLED / "debian.tar").read_bytes()


def measure(run: Run) -> Iterator[Result]:
    layer, archive = debian_root(), f"{run.root}/image.tar"
    save_image(archive, [layer], [NAME])
    own, peer = [], []
    with loopback_only(), registry(REGISTRY, str(run.root), archive, NAME):
        for _ in range(1 if run.quick else 5):
            own.append(deploy_with_bramble(run.binary, run.directory("node")))
            shutil.rmtree(run.root / "node")
            peer.append(deploy_with_docker(run.directory("node")))
            shutil.rmtree(run.root / "node")
    yield ratio(f"First deployment of a {len(layer) / 1e6:.0f} MB Debian image",
                statistics.median(own), statistics.median(peer), "s", "Docker", at_most=0.5)
