"""The images that the scenarios run, and the registry that serves them."""

from __future__ import annotations

import contextlib
import io
import pathlib
import subprocess
import tarfile
from collections.abc import Iterator

from docker import LAN_REGISTRY
from image import registry, save_image

REGISTRY = LAN_REGISTRY
IDLE = ["sh", "-c", "trap exit TERM; while :; do sleep 1 & wait; done"]
SECOND_NS = 10**9
CONFIGS: dict[str, dict[str, object]] = {
    "base": {},
    "user": {"User": "1000:1000"},
    "volume": {"Volumes": {"/data": {}}},
    "checked": {
        "Healthcheck": {"Test": ["CMD", "test", "-e", "/tmp/ready"], "Interval": SECOND_NS, "Retries": 30}
    },
    "failing": {"Healthcheck": {"Test": ["CMD", "false"], "Interval": SECOND_NS, "Retries": 1}},
}


def busybox_layer(version: str) -> bytes:
    layer = io.BytesIO()
    applets = subprocess.run(
        ["/bin/busybox", "--list"], capture_output=True, text=True, check=True
    ).stdout.split()
    with tarfile.open(fileobj=layer, mode="w") as tar:
        for name, mode, owner in (
            ("bin", 0o755, 0),
            ("etc", 0o755, 0),
            ("tmp", 0o1777, 0),
            ("data", 0o750, 7),
        ):
            entry = tarfile.TarInfo(name)
            entry.type, entry.mode, entry.uid = tarfile.DIRTYPE, mode, owner
            tar.addfile(entry)
        tar.add("/bin/busybox", "bin/busybox")
        for applet in set(applets) - {"busybox"}:
            entry = tarfile.TarInfo(f"bin/{applet}")
            entry.type, entry.linkname = tarfile.SYMTYPE, "busybox"
            tar.addfile(entry)
        for name, text in (
            ("version", version),
            ("data/from-image", "image"),
            ("etc/passwd", "root:x:0:0::/root:/bin/sh\nann:x:1000:1000::/home/ann:/bin/sh\n"),
            ("etc/group", "root:x:0:\nann:x:1000:\nmedia:x:44:ann\n"),
        ):
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(text), 0o644
            tar.addfile(entry, io.BytesIO(text.encode()))
    return layer.getvalue()


class Images:
    def __init__(self, root: pathlib.Path) -> None:
        self.archive = root / "image.tar"

    def save(self, name: str, layer: bytes) -> None:
        self.archive.unlink(missing_ok=True)
        path = "PATH=/usr/sbin:/usr/bin:/sbin:/bin"
        settings = {"Cmd": IDLE, "Env": [path], **CONFIGS.get(name, {})}
        save_image(str(self.archive), [layer], [name], settings)

    def push(self, name: str, layer: bytes) -> None:
        self.save(name, layer)
        subprocess.run(
            [
                "skopeo",
                "copy",
                "--quiet",
                "--dest-tls-verify=false",
                f"docker-archive:{self.archive}",
                f"docker://{REGISTRY}/{name}",
            ],
            check=True,
        )


@contextlib.contextmanager
def serve(root: pathlib.Path, servers: pathlib.Path | None) -> Iterator[Images]:
    """`servers` is a Debian root file system with nginx, PostgreSQL, Mosquitto and s6."""
    images, layer = Images(root), busybox_layer("1")
    images.save("base", layer)
    with registry(REGISTRY, str(root), str(images.archive), "base"):
        for name in CONFIGS:
            images.push(name, layer)
        if servers:
            images.push("servers", servers.read_bytes())
        yield images
