"""Builds the container image of the journeys: a busybox web server."""

import hashlib
import io
import json
import pathlib
import shutil
import tarfile

from release import RESULTS

PAGE = "hello from a container\n"
APPLETS = ("sh", "cat", "date", "head", "hostname", "httpd", "mknod", "sleep", "sync", "wget")


def archive(members):
    """A tar archive of executable files (bytes) and symbolic links (str)."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as tar:
        for name, content in members.items():
            entry = tarfile.TarInfo(name)
            if isinstance(content, str):
                entry.type, entry.linkname, content = tarfile.SYMTYPE, content, b""
            entry.size, entry.mode = len(content), 0o755
            tar.addfile(entry, io.BytesIO(content))
    return packed.getvalue()


def save(path, name, architecture="amd64", files=None, volumes=()):
    """Writes the image, with additional `files`, in the format of `docker save`.

    `architecture` is Debian's name.
    """
    busybox = shutil.which("busybox") if architecture == "amd64" else RESULTS / architecture / "bin/busybox"
    layer = archive({
        "bin/busybox": pathlib.Path(busybox).read_bytes(),
        **{f"bin/{applet}": "busybox" for applet in APPLETS},
        "www/index.html": PAGE.encode(),
        **(files or {}),
    })
    command = "httpd -p 80 -h /www; trap exit QUIT; while :; do sleep 3600 & wait; done"
    config = {
        "architecture": architecture.replace("armhf", "arm"), "os": "linux",
        "config": {"Cmd": ["/bin/sh", "-c", command], "StopSignal": "SIGQUIT",
                   **({"Volumes": dict.fromkeys(volumes, {})} if volumes else {})},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [name], "Layers": ["layer.tar"]}]
    path.write_bytes(archive({
        "config.json": json.dumps(config).encode(), "layer.tar": layer,
        "manifest.json": json.dumps(manifest).encode(),
    }))
    return path
