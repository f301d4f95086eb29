"""Measures the x86 image for the report."""

import statistics

import release
import workload
from nodes import Node, flash, x86
from steps import measured, until

BOOTS = 3


def boot_seconds(lan, image, name):
    """The median of first boots through BIOS and GRUB, with nothing else running."""
    seconds = []
    for number in range(BOOTS):
        disk = flash(lan, release.bramble_image(), image, f"{name}{number}", "--open-api")
        node = Node(lan, disk, x86(256)).power_on()
        seconds.append(node.wait_for_open_api())
        node.cut_power()
        disk.unlink()
    return statistics.median(seconds)


def measure(lan):
    image = release.artifact("x86.img.xz")
    measured("x86 image, compressed", f"{image.stat().st_size / 1e6:.1f} MB", "at most 32 MB")
    measured("power-on to API without KVM", f"{boot_seconds(lan, image, 'new'):.1f} s", "at most 15 s")


def count_forced_pulls(lan, client, node_name):
    """Returns the manifest GETs for ten restarts of an unchanged forcePullImage app."""
    pinned = [["hostname", "CLUSTER", node_name]]
    client.deploy(workload.app("/forced", docker={"forcePullImage": True}, constraints=pinned))
    gets, heads = lan.manifest_requests("GET"), lan.manifest_requests("HEAD")
    for _ in range(10):
        client("restart", "forced", "--wait")
    until("ten digest checks", lambda: lan.manifest_requests("HEAD") >= heads + 10)
    gets = lan.manifest_requests("GET") - gets
    measured("manifest GETs for 10 restarts with forcePullImage", gets, "0")
    client("rm", "forced")
    return gets
