"""The ARM journey: the released arm64 images, as far as QEMU can take each of them."""

import concurrent.futures

import image
import release
import replication
import wifi
import workload
from lan import Lan
from machine import STATUS, Pi, connected, partition, updated
from nodes import Node, arm64, flash
from steps import step

UEFI_MACHINE = [*arm64(512), "-bios", "/usr/share/qemu-efi-aarch64/QEMU_EFI.fd"]
PI_SECONDS_MAX = 1000


def run(work):
    lan = Lan(work)
    lan.start_registry("arm64")
    boards = {"arm64-uefi": (), "pi5": wifi.FLASH_OPTIONS, "pi": ()}
    cards = {board: flash(lan, release.bramble_image(), release.artifact(f"{board}.img.xz"), board,
                          "--open-api", "--ca-cert", lan.ca, *options) for board, options in boards.items()}
    # The Pi 3's emulated USB network is slow, so it runs beside the others.
    with concurrent.futures.ThreadPoolExecutor() as pool:
        pi = pool.submit(update_pi_3, cards["pi"])
        smoke_test(lan, cards["arm64-uefi"], UEFI_MACHINE)
        smoke_test(lan, cards["pi5"], [*arm64(512, "cortex-a76"), *pi_5_kernel(cards["pi5"])])
        update_previous_release(lan)
        pi.result()
    restart_pi_3_without_card(cards["pi"])


def update_previous_release(lan: Lan) -> None:
    disk = flash(lan, release.bramble_image(), release.previous("arm64-uefi.img"), "old", "--open-api")
    node = Node(lan, disk, UEFI_MACHINE).power_on()
    node.wait_for_open_api()
    client = workload.Client(release.bramble(), "--url", node.vm.url)
    image.update_previous_release(node, client, "arm64-uefi")
    node.cut_power()


def smoke_test(lan, disk, qemu):
    node = Node(lan, disk, qemu).power_on()
    client = workload.Client(release.bramble(), "--url", f"http://{node.address}:8080")
    workload.smoke_test(node, client)
    assert client.json("node", "resources")[0]["hardware"]["pageSize"] == 4096
    replication.check_rollback(client)
    if disk.stem == "pi5":
        wifi.check(node, client)
    node.cut_power()


def pi_5_kernel(disk):
    """QEMU has no Pi 5, so its generic machine boots the image's kernel and initramfs directly."""
    with open(disk, "rb") as card:
        slot = partition(card, 2)
        assert slot.get("bcm2712-rpi-5-b.dtb") and b"kernel=vmlinuz" in slot.get("config.txt")
        for name in ("vmlinuz", "initramfs"):
            disk.with_suffix(f".{name}").write_bytes(slot.get(name))
        arguments = slot.get("cmdline.txt").decode().strip()
    return ["-kernel", disk.with_suffix(".vmlinuz"), "-initrd", disk.with_suffix(".initramfs"),
            "-append", f"{arguments} console=ttyAMA0"]


def update_pi_3(card):
    with Pi(card) as pi:
        status, seconds = pi.wait(STATUS, connected, PI_SECONDS_MAX)
        assert status["node"] == "pi", status
    step(f"the Pi 3 responds {seconds:.0f} s after power-on")
    updated(lambda network: Pi(card, network), release.bramble(), release.next_update("pi"), PI_SECONDS_MAX)
    step("the Pi 3 is updated")


def restart_pi_3_without_card(card):
    """A Pi whose init exits must reboot by itself, as it does after a bad update."""
    with Pi(card, inserted=False) as pi:
        pi.process.wait(PI_SECONDS_MAX)
        assert "no disk with bramble partitions found" in pi.tail() and pi.process.returncode == 0, pi.tail()
    step("the Pi 3 reboots when its card is missing")
