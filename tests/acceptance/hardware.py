"""The boot matrix: the x86 image on the disk controllers and network cards of hypervisors."""

import concurrent.futures
import pathlib
from typing import NamedTuple

import release
import screen
from lan import Lan
from machine import PROCESSOR, choose, partition
from nodes import Node, drive, flash
from steps import fetch, step, until
from steps import run as execute


class Hardware(NamedTuple):
    firmware: str
    machine: str
    controller: tuple[str, ...]
    card: str


# OVMF has no drivers for the SCSI controllers of LSI and VMware.
MATRIX = [Hardware(*row) for row in (
    ("bios", "pc", ("ide-hd",), "pcnet"),
    ("bios", "q35", ("ide-hd",), "e1000"),
    ("bios", "pc", ("virtio-blk-pci",), "i82559er"),
    ("bios", "pc", ("virtio-scsi-pci", "scsi-hd"), "virtio-net-pci"),
    ("bios", "pc", ("pvscsi", "scsi-hd"), "vmxnet3"),
    ("bios", "pc", ("lsi53c895a", "scsi-hd"), "rtl8139"),
    ("bios", "pc", ("mptsas1068", "scsi-hd,wwn=0x5000c50015ea71ac"), "e1000"),
    ("bios", "pc", ("megasas", "scsi-hd"), "e1000"),
    ("bios", "q35", ("nvme,serial=1",), "e1000e"),
    ("bios", "q35", ("qemu-xhci", "usb-storage"), "virtio-net-pci"),
    ("uefi", "pc", ("ide-hd",), "e1000"),
    ("uefi", "q35", ("ide-hd",), "e1000e"),
    ("uefi", "q35", ("virtio-blk-pci",), "vmxnet3"),
    ("uefi", "q35", ("virtio-scsi-pci", "scsi-hd"), "rtl8139"),
    ("uefi", "q35", ("nvme,serial=1",), "virtio-net-pci"),
    ("uefi", "q35", ("qemu-xhci", "usb-storage"), "pcnet"),
)]
FIRST_PARTITION_TYPE_AT = 446 + 4


def run(work: pathlib.Path) -> None:
    lan = Lan(work)
    image = flash(lan, release.bramble_image(), release.artifact("x86.img.xz"), "node")
    nodes = [machine(lan, image, f"{it.firmware}-{number}", it) for number, it in enumerate(MATRIX)]
    with concurrent.futures.ThreadPoolExecutor(2) as pool:
        list(pool.map(check_boot, nodes, MATRIX))
    boot_beside_another_image(lan, image)
    roll_back_a_broken_kernel(lan, image)


def copy(image: pathlib.Path, name: str) -> pathlib.Path:
    disk = image.with_name(f"{name}.disk")
    execute("cp", "--sparse=always", image, disk)
    return disk


def machine(lan: Lan, image: pathlib.Path, name: str, hardware: Hardware) -> Node:
    qemu = ["qemu-system-x86_64", "-machine", hardware.machine, "-accel", "tcg,thread=single",
            "-cpu", PROCESSOR, "-m", "384"]
    if hardware.firmware == "uefi":
        qemu += ["-bios", "/usr/share/ovmf/OVMF.fd"]
    card = f"{hardware.card},romfile="
    return Node(lan, copy(image, name), qemu, controller=hardware.controller, card=card)


def check_boot(node: Node, hardware: Hardware) -> None:
    node.power_on()
    code = node.wait_for_console(r"setup code (\w{4}-\w{4}) ")[1]
    until(f"the code on the screen of {node.name}", lambda: screen.text(node), lambda text: code in text)
    until("the web UI", lambda: fetch(f"http://{node.address}:8080/ui/login"))
    node.order("system_powerdown")
    node.wait_until_off()
    assert "bramble: powering off" in node.vm.tail(), node.vm.tail()
    node.disk.unlink()
    step(f"{hardware}: the code is on the screen, and the power button works")


def boot_beside_another_image(lan: Lan, image: pathlib.Path) -> None:
    """The stick's first partition is an EFI system partition, and the internal disk appears earlier."""
    node = machine(lan, image, "stick", MATRIX[-1])
    with open(node.disk, "r+b") as disk:
        disk.seek(FIRST_PARTITION_TYPE_AT)
        disk.write(b"\xef")
    node.command += [*drive(copy(image, "internal"), "internal"), "-device", "nvme,serial=1,drive=internal"]
    node.power_on().wait_for_console("nvme0n1 also holds a bramble image. It is not used, because sda was")
    node.cut_power()
    step("a node uses the stick that was booted, and names the other disk")


def roll_back_a_broken_kernel(lan: Lan, image: pathlib.Path) -> None:
    """The slot on trial has a kernel that GRUB starts, but that panics before it reaches init."""
    node = machine(lan, image, "broken", MATRIX[2])
    with open(node.disk, "r+b") as disk:
        good, broken = partition(disk, 2), partition(disk, 3)
        content = good.read(0, broken.start - good.start)
        disk.seek(broken.start)
        disk.write(content)
        broken = partition(disk, 3)
        initramfs = broken.get("initramfs")
        broken.put("initramfs", bytes(len(initramfs)))
        choose(partition(disk, 1), {"slot": "a", "try": "b"})
    node.power_on().wait_for_console(r"(?s)Kernel panic.*booting slot a.*setup code")
    node.cut_power()
    step("a slot whose kernel panics is rolled back")
