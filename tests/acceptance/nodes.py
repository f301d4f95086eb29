"""Virtual machines on the test network, and the SD cards that they boot from."""

import os

from machine import MACHINE, PROCESSOR, STATUS, Emulator, connected
from steps import WAIT_SECONDS_MAX, attempt, output_of, run, until

DISK_BYTES = 2 << 30
SSH_OPTIONS = ("StrictHostKeyChecking=no", "UserKnownHostsFile=/dev/null", "IdentitiesOnly=yes",
               "BatchMode=yes", "ConnectTimeout=60", "LogLevel=ERROR")
SSH_ARGUMENTS = [word for option in SSH_OPTIONS for word in ("-o", option)]


def flash(lan, tool, image, name, *options):
    """Writes an image to a loop device with `bramble-image flash`, and returns the backing file."""
    disk = lan.work / f"{name}.disk"
    disk.touch()
    os.truncate(disk, DISK_BYTES)
    device = run("losetup", "--find", "--show", disk).strip()
    try:
        run(tool, "flash", image, device, "--hostname", name, "--ssh-key", f"{lan.key}.pub", *options)
    finally:
        run("losetup", "--detach", device)
    return disk


def x86(memory_mib):
    # One thread, because multi-threaded TCG before QEMU 8.1 can hang a kernel that patches itself.
    return ["qemu-system-x86_64", "-machine", MACHINE, "-accel", "tcg,thread=single", "-cpu", PROCESSOR,
            "-m", str(memory_mib)]


class Node:
    """A machine that boots from its disk and reboots by itself. It keeps its port across power cuts."""

    def __init__(self, lan, disk, qemu, drive_options=""):
        self.lan, self.name, self.port, self.vm = lan, disk.stem, lan.port(), None
        self.console = disk.with_suffix(".console")
        netdev, device = self.port.options()
        self.command = [
            *map(str, qemu), "-drive", f"file={disk},format=raw,if=virtio,cache=unsafe{drive_options}",
            "-netdev", netdev, "-device", device, "-serial", f"file:{self.console}",
        ]

    def power_on(self):
        self.vm = Emulator(self.command, self.port, self.console, again=True)
        return self

    def cut_power(self):
        self.vm.cut()

    @property
    def address(self):
        return until(f"the DHCP lease of {self.name}", self.port.address)

    def wait_for_open_api(self):
        """Returns the seconds from power-on until the API lists a connected agent."""
        return self.vm.wait(STATUS, connected)[1]

    def ssh_command(self, command: str) -> list[str]:
        return ["ssh", *SSH_ARGUMENTS, "-i", str(self.lan.key), f"root@{self.address}", command]

    def try_ssh(self, command, **options):
        return attempt(*self.ssh_command(command), **options)

    def upload(self, source, target):
        run("scp", *SSH_ARGUMENTS, "-i", self.lan.key, source, f"root@{self.address}:{target}")

    def ssh(self, command, stdin="", seconds=WAIT_SECONDS_MAX):
        return output_of(self.try_ssh(command, stdin=stdin, seconds=seconds))

    def boot_id(self):
        """None while the machine is down."""
        return self.try_ssh("cat /proc/sys/kernel/random/boot_id").stdout or None
