"""Bytes on a metered link: loading an image from another host, and an idle restricted agent."""

import io
import pathlib
import subprocess
import tarfile
import time
from collections.abc import Iterator

import remote
from docker import debian_root
from image import busybox_image, save_image
from lab import Host, Lab
from results import Result, Run
from sandbox import Bramble, loopback_only

BASE_BYTES, TOP_BYTES = 28_000_000, 53_000_000
MONTH_S = 30 * 86_400
# Tunnels are probed more often after their start.
SETTLE_S = 30


def layer(files: Iterator[tuple[str, bytes]], size: int) -> bytes:
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w") as tar:
        for name, data in files:
            entry = tarfile.TarInfo(name)
            entry.size = len(data)
            tar.addfile(entry, io.BytesIO(data))
            if content.tell() >= size:
                break
    return content.getvalue()


def write_image(path: str, debian: bytes, revision: int) -> None:
    """The top layer has Python's and Perl's libraries, and the one file that changes."""
    with tarfile.open(fileobj=io.BytesIO(debian)) as tar:
        files = [(it.name, debian[it.offset_data:it.offset_data + it.size]) for it in tar if it.isfile()]
    libraries = [file for file in files if "python3" in file[0] or "perl" in file[0]]
    top = layer(iter([("app.py", b"%4d" % revision * 250), *libraries]), TOP_BYTES)
    save_image(path, [layer(iter(files), BASE_BYTES), top], ["shop:1"])


def loads(run: Run) -> Iterator[Result]:
    node, archive, debian = Bramble(run.binary, run.directory("node")), f"{run.root}/shop.tar", debian_root()
    with loopback_only(), node.running(), remote.client(node) as client:
        def load(revision: int) -> int:
            write_image(archive, debian, revision)
            before = client.bytes
            subprocess.run([*client.command, "image", "load", archive], check=True, capture_output=True)
            return client.bytes - before

        _, changed, unchanged = load(1), load(2), load(2)
    name = f"`image load` of {pathlib.Path(archive).stat().st_size / 1e6:.0f} MB with a changed top layer"
    yield Result(name, changed / 1e6, "MB", at_most=17)
    yield Result("The same without a change", unchanged / 1e3, "kB", at_most=100)


def traffic(host: Host) -> int:
    lines = pathlib.Path(f"/proc/{host.anchor.pid}/net/dev").read_text().splitlines()
    counters = next(line for line in lines if "eth0:" in line).split(":")[1].split()
    return int(counters[0]) + int(counters[8])


def idle_agent(run: Run) -> Result:
    lab, seconds = Lab(run.binary, run.root, masters=3, agents=1), 2 if run.quick else 60
    master, vps = lab.masters[0], lab.hosts.pop()
    try:
        lab.form()
        busybox_image(f"{run.root}/image.tar")
        master.cli("load", f"{run.root}/image.tar")
        master.must("POST", "/v2/apps", {
            "id": "web", "cpus": 0.1, "mem": 16, "networks": [{"mode": "container", "name": "web"}],
            "labels": {"BRAMBLE_SERVICE": "network"},
            "container": {"docker": {"image": "bench:1"},
                          "portMappings": [{"containerPort": 80, "servicePort": 9001}]}})
        lab.start(vps, "--token", master.cli("token", "create", "--address", vps.address))
        lab.wait("the VPS", lambda: master.verb_output("node", "set", vps.name, "--publish", "9001"))
        # These pauses are the idle period that the figure refers to.
        time.sleep(0 if run.quick else SETTLE_S)
        before = traffic(vps)
        time.sleep(seconds)
        gigabytes = (traffic(vps) - before) * MONTH_S / seconds / 1e9
        assert lab.connected() == len(lab.masters) + 1
    finally:
        vps.close()
        lab.close()
    return Result("Traffic of an idle restricted agent per month", gigabytes, "GB", at_most=1)


def measure(run: Run) -> Iterator[Result]:
    yield idle_agent(run)
    yield from loads(run)
