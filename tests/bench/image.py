"""The container images of the benchmarks, and a registry for them."""

import contextlib
import hashlib
import io
import json
import os
import subprocess
import tarfile
import time
from collections.abc import Iterable, Iterator
from typing import Optional

PUSH_TIMEOUT_S = 60


def busybox_image(path, names=("bench:1",), files=()):
    """A docker-save archive around /bin/busybox, with `files` as pairs of path and content."""
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w") as tar:
        tar.add("/bin/busybox", "bin/busybox")
        for name in ("sh", "sleep", "cat", "wc"):
            link = tarfile.TarInfo(f"bin/{name}")
            link.type, link.linkname = tarfile.SYMTYPE, "busybox"
            tar.addfile(link)
        for name, content in files:
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(content), 0o755
            tar.addfile(entry, io.BytesIO(content))
    save_image(path, [layer.getvalue()], names)


def save_image(path: str, layers: list[bytes], names: Iterable[str],
               settings: Optional[dict[str, object]] = None) -> None:
    """Writes a docker-save archive of an image, which sleeps unless `settings` has a command."""
    digests = [hashlib.sha256(layer).hexdigest() for layer in layers]
    paths = [f"{digest}/layer.tar" for digest in digests]
    arch = {"x86_64": "amd64", "aarch64": "arm64", "armv7l": "arm"}[os.uname().machine]
    config = json.dumps({
        "architecture": arch, "os": "linux",
        "config": {"Cmd": ["sleep", "100000"], "Env": ["PATH=/bin"], **(settings or {})},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}" for digest in digests]},
    }).encode()
    name = hashlib.sha256(config).hexdigest()
    manifest = json.dumps([{
        "Config": f"{name}.json", "RepoTags": list(names), "Layers": paths,
    }]).encode()
    with tarfile.open(path, "w") as tar:
        for member, content in ((f"{name}.json", config), *zip(paths, layers), ("manifest.json", manifest)):
            entry = tarfile.TarInfo(member)
            entry.size = len(content)
            tar.addfile(entry, io.BytesIO(content))


@contextlib.contextmanager
def registry(address: str, root: str, archive: str, name: str) -> Iterator[str]:
    """Serves the image in `archive` as `name`. Yields the path of the access log."""
    config, log = f"{root}/registry.yml", f"{root}/registry.log"
    with open(config, "w") as file:
        file.write(f"version: 0.1\nstorage: {{filesystem: {{rootdirectory: {root}/registry}}}}\n"
                   f"http: {{addr: '{address}'}}\n")
    with open(log, "w") as file:
        server = subprocess.Popen(["docker-registry", "serve", config], stdout=file,
                                  stderr=subprocess.DEVNULL)
    try:
        push = ["skopeo", "copy", "--dest-tls-verify=false", f"docker-archive:{archive}",
                f"docker://{address}/{name}"]
        deadline = time.monotonic() + PUSH_TIMEOUT_S
        # The push fails until the registry listens.
        while (pushed := subprocess.run(push, capture_output=True, text=True, check=False)).returncode:
            if time.monotonic() > deadline:
                raise RuntimeError(f"cannot push {name}: {pushed.stderr}")
        yield log
    finally:
        server.kill()
        server.wait()
