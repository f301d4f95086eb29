#!/usr/bin/env python3
"""Test how a node handles a bramble.toml with mistakes and a preloaded container image.

    settings.py archive FILE     write the image of an app, as `docker save` does
    settings.py boot WORK        WORK holds node.img, flashed with that image, and key, key.pub
"""

import hashlib
import io
import json
import pathlib
import shutil
import sys
import tarfile

from machine import STATUS, Forwarded, Machine, connected, fresh, partition

DISK_BYTES = 1 << 30
# Differs from the address that DHCP would assign.
ADDRESS = "10.0.2.77"
IMAGE, WORDS = "kitchen/menu:7", "soup of the day"
APP = {
    "id": "/menu", "cpus": 0.1, "mem": 16, "cmd": "cat /menu && exec sleep 1000",
    "container": {"type": "DOCKER", "docker": {"image": IMAGE}},
    "constraints": [["rack", "LIKE", "7"]],
}
# Line 3 and the last are mistakes.
SETTINGS = """hostname = "pi-kitchen"
role = "auto"
hostnmae = "pi"
attributes = {{ rack = "7" }}
[network]
address = "{address}/24"
gateway = "10.0.2.2"
[ssh]
keys = ["{key}"]
[bramble]
open-api = true
dns-port = "many"
"""


def say(text):
    print(f"settings: {text}", flush=True)


def archive(path):
    """A userland, and a file that no other image has."""
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w") as tar:
        def add(name, content, mode):
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(content), mode
            tar.addfile(entry, io.BytesIO(content))
        add("bin/busybox", pathlib.Path(shutil.which("busybox")).read_bytes(), 0o755)
        for name in ("sh", "cat", "sleep"):
            link = tarfile.TarInfo(f"bin/{name}")
            link.type, link.linkname = tarfile.SYMTYPE, "busybox"
            tar.addfile(link)
        add("menu", f"{WORDS}\n".encode(), 0o644)
    layer = layer.getvalue()
    config = json.dumps({
        "architecture": "amd64", "os": "linux", "config": {},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
    }).encode()
    name = f"{hashlib.sha256(config).hexdigest()}.json"
    manifest = json.dumps([{"Config": name, "RepoTags": [IMAGE], "Layers": ["layer.tar"]}]).encode()
    with tarfile.open(path, "w") as tar:
        for member, content in ((name, config), ("layer.tar", layer), ("manifest.json", manifest)):
            entry = tarfile.TarInfo(member)
            entry.size = len(content)
            tar.addfile(entry, io.BytesIO(content))


def told(card):
    """Returns the status file that the node wrote to its SD card."""
    with open(card, "rb") as image:
        return partition(image, 1).get("status.txt").decode()


def boot(work):
    key = work / "key"
    settings = SETTINGS.format(address=ADDRESS, key=(work / "key.pub").read_text().strip())
    card = fresh(work / "node.img", work / "card.img", DISK_BYTES, settings)
    with Machine(card, work, network=Forwarded(ADDRESS)) as node:
        status, seconds = node.wait(STATUS, connected)
        assert status["agents"][0]["name"] == "pi-kitchen", status
        say(f"responds with its configured address and name after {seconds:.1f} s")
        node.post("/v2/apps", APP)
        runs = lambda app: app is not None and app["app"]["tasksRunning"] == 1
        node.until(runs, lambda: node.get("/v2/apps//menu"))
        # The task is running shortly before it prints anything.
        node.until(lambda said: said.strip() == WORDS, lambda: node.ssh(key, "bramble logs menu"))
        say("the preloaded image runs, and SSH login works")
        # Some drivers call modprobe, and i2c-dev exposes devices to apps.
        node.ssh(key, "test -x /sbin/modprobe && test -d /sys/class/i2c-dev")
        images = node.ssh(key, "bramble images")
        assert IMAGE in images, images
        # The status is written once it has been stable for a while.
        text = node.until(lambda text: ": running" in text, lambda: told(card))
    for words in ("pi-kitchen: running", ADDRESS, "line 3: ", "hostnmae", "dns-port"):
        assert words in text, f"{words!r} is not in status.txt:\n{text}"
    say("status.txt names both mistakes")


if __name__ == "__main__":
    if sys.argv[1] == "archive":
        archive(sys.argv[2])
    else:
        boot(pathlib.Path(sys.argv[2]).resolve())
