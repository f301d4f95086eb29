"""Boot the x86 image with BIOS and with UEFI, and wait until the API reports the node's name.

    images.py DIRECTORY

The image itself is not modified.
"""

import concurrent.futures
import json
import pathlib
import sys

from machine import STATUS, Emulator, Forwarded, choose, connected, fresh, partition, slots

# Emulated machines on two busy cores.
SECONDS_MAX = 600
DISK_BYTES = 1 << 30


def bios(directory, netdev):
    return [
        "qemu-system-x86_64", "-machine", "pc,accel=tcg", "-m", "384",
        "-drive", f"file={directory}/x86.img,format=raw,if=virtio,snapshot=on",
        "-netdev", netdev, "-device", "virtio-net-pci,netdev=n,romfile=",
    ]


def uefi(directory, netdev):
    """Also uses different hardware (AHCI and an e1000e). The default slot is not bootable."""
    disk = fresh(directory / "x86.img", directory / "uefi.disk", DISK_BYTES)
    with open(disk, "r+b") as image:
        choose(partition(image, 1), {"slot": "b"})
    return [
        "qemu-system-x86_64", "-machine", "q35,accel=tcg", "-m", "384",
        "-bios", "/usr/share/ovmf/OVMF.fd",
        "-drive", f"file={disk},format=raw,if=none,id=d",
        "-device", "ide-hd,drive=d", "-netdev", netdev,
        "-device", "e1000e,netdev=n,romfile=",
    ]


class Boot(Emulator):
    def __init__(self, name, make, directory):
        self.name = name
        network, console = Forwarded(), directory / f"{name}.log"
        command = make(directory, network.options()[0])
        super().__init__([*command, "-serial", f"file:{console}"], network, console)


def check(node):
    status, seconds = node.wait(STATUS, connected, SECONDS_MAX)
    name = "node-x86"
    assert name in json.dumps(status), f"{node.name} is not called {name}: {status}"
    # Slot a must run even if the unbootable slot b was the default.
    now = slots(node, SECONDS_MAX)
    assert (now["slot"], now["lasting"], now["trialSecondsLeft"]) == ("a", "a", None), now
    node.cut()
    print(f"images: {node.name}: single-node cluster ready after {seconds:.1f} s", flush=True)


def main(directory):
    with Boot("bios", bios, directory) as one, Boot("uefi", uefi, directory) as other:
        with concurrent.futures.ThreadPoolExecutor() as together:
            list(together.map(check, [one, other]))


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]).resolve())
