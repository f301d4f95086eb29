"""The container image of the benchmarks."""

import hashlib
import io
import json
import os
import tarfile


def busybox_image(path, names=("bench:1",), files=()):
    """A docker-save archive around /bin/busybox, with `files` as pairs of path and content."""
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w") as tar:
        tar.add("/bin/busybox", "bin/busybox")
        for name in ("sh", "sleep"):
            link = tarfile.TarInfo(f"bin/{name}")
            link.type, link.linkname = tarfile.SYMTYPE, "busybox"
            tar.addfile(link)
        for name, content in files:
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            tar.addfile(entry, io.BytesIO(content))
    layer = layer.getvalue()
    digest = hashlib.sha256(layer).hexdigest()
    arch = {"x86_64": "amd64", "aarch64": "arm64", "armv7l": "arm"}[os.uname().machine]
    config = json.dumps({
        "architecture": arch, "os": "linux",
        "config": {"Cmd": ["sleep", "100000"], "Env": ["PATH=/bin"]},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}"]},
    }).encode()
    name = hashlib.sha256(config).hexdigest()
    manifest = json.dumps([{
        "Config": f"{name}.json", "RepoTags": list(names), "Layers": [f"{digest}/layer.tar"],
    }]).encode()
    with tarfile.open(path, "w") as tar:
        for member, content in ((f"{name}.json", config), (f"{digest}/layer.tar", layer),
                                ("manifest.json", manifest)):
            entry = tarfile.TarInfo(member)
            entry.size = len(content)
            tar.addfile(entry, io.BytesIO(content))
