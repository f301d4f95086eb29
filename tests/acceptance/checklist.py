"""The commands of "Validate a board" in docs/reference/hardware.md, on the x86 image with 512 MB."""

import concurrent.futures
import pathlib
import re
import time

import containers
import release
from lan import IMAGE, Lan
from nodes import Node, flash, x86
from steps import fetch, step, until

HOSTNAME = "board"
# The test registry has one image, which serves /www.
REPLACEMENTS = {"HOSTNAME": HOSTNAME, "nginx:alpine": IMAGE, "busybox": f"{IMAGE} busybox",
                "/usr/share/nginx/html": "/www"}


def commands(number: int) -> list[str]:
    """Returns the commands in the second column of a step."""
    page = (release.TOP / "docs/reference/hardware.md").read_text()
    row = next(line for line in page.splitlines() if line.startswith(f"| {number}. "))
    for old, new in REPLACEMENTS.items():
        row = row.replace(old, new)
    return re.findall("`([^`]+)`", row.split(" | ")[1])


def run(work: pathlib.Path) -> None:
    lan = Lan(work)
    lan.start_registry(needs_login=False)
    disk = flash(lan, release.bramble_image(), release.artifact("x86.img.xz"), HOSTNAME, "--ca-cert", lan.ca)
    node = Node(lan, disk, x86(512)).power_on()
    until("the node", lambda: node.try_ssh("bramble node ls").stdout, lambda nodes: HOSTNAME in nodes)
    check_hardware(node)
    check_containers(node)
    check_power(node)


def check_hardware(node: Node) -> None:
    disks, log = map(node.ssh, commands(2))
    assert "vda" in disks, disks
    assert log and "failed to load" not in log, log
    [kernel] = map(node.ssh, commands(3))
    assert kernel and all(line.startswith("ok") for line in kernel.splitlines()), kernel
    status, resources = map(node.ssh, commands(4))
    assert time.strftime("%Y-%m-%d", time.gmtime()) in status, status
    assert HOSTNAME in resources, resources
    step("the node shows its disks, kernel, date and memory")


def page(node: Node) -> str | None:
    return fetch(f"http://{node.address}:8000/")


def check_containers(node: Node) -> None:
    node.ssh(*commands(5))
    until("the page", lambda: page(node), lambda text: text == containers.PAGE)
    leak = node.try_ssh(*commands(6))
    assert leak.returncode == 137, leak
    load, doctor = commands(7)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        loaded = pool.submit(node.ssh, load)
        while concurrent.futures.wait([loaded], timeout=1).not_done:
            assert page(node) == containers.PAGE
        loaded.result()
    findings = node.try_ssh(doctor).stdout
    assert findings and not re.search("undervoltage|throttl|slow", findings), findings
    step("the page keeps loading beside a memory leak and a full CPU")


def check_power(node: Node) -> None:
    node.ssh(*commands(8))
    node.cut_power()
    node.power_on()
    until("the page after the power cut", lambda: page(node), lambda text: text == "kept\n")
    node.ssh("bramble support-bundle")
    reboot, shutdown = commands(9)
    boot = node.boot_id()
    # The SSH connection may end before the command does.
    node.try_ssh(reboot)
    until("the reboot", node.boot_id, lambda now: now not in (None, boot))
    until("the page after the reboot", lambda: page(node), lambda text: text == "kept\n")
    print(node.try_ssh(shutdown).stderr)
    node.wait_until_off()
    step("the node survives a power cut, reboots and powers off")
