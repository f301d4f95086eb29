"""Virtual machines on the test network, and the SD cards that they boot from."""

import json
import os
import pathlib
import re
import socket

from lan import Lan
from machine import MACHINE, PROCESSOR, STATUS, Emulator, connected
from steps import WAIT_SECONDS_MAX, attempt, output_of, run, until

DISK_BYTES = 2 << 30
# The limits of an A1 card, for `drive_options`.
SD_CARD = (",throttling.bps-write=10000000,throttling.iops-write=500"
           ",throttling.bps-read=20000000,throttling.iops-read=1500")
SSH_OPTIONS = ("StrictHostKeyChecking=no", "UserKnownHostsFile=/dev/null", "IdentitiesOnly=yes",
               "BatchMode=yes", "ConnectTimeout=60", "LogLevel=ERROR")
SSH_ARGUMENTS = [word for option in SSH_OPTIONS for word in ("-o", option)]


def blank_disk(lan, name, size=DISK_BYTES):
    disk = lan.work / f"{name}.disk"
    disk.touch()
    os.truncate(disk, size)
    return disk


def flash(lan, tool, image, name, *options):
    """Writes an image to a loop device with `bramble-image flash`, and returns the backing file."""
    disk = blank_disk(lan, name)
    device = run("losetup", "--find", "--show", disk).strip()
    try:
        run(tool, "flash", image, device, "--hostname", name, "--ssh-key", f"{lan.key}.pub", *options)
    finally:
        run("losetup", "--detach", device)
    return disk


def put_file(disk, name, text):
    """Saves a file on the first partition, as a user does on a PC."""
    run("mcopy", "-o", "-i", f"{disk}@@4M", "-", f"::{name}", stdin=text)


def get_file(disk, name):
    return attempt("mcopy", "-i", f"{disk}@@4M", f"::{name}", "-").stdout


def drive(disk, name, options=""):
    """QEMU's options for a disk, which a device then names in `drive=`."""
    return ["-drive", f"file={disk},format=raw,if=none,id={name},cache=unsafe{options}"]


def x86(memory_mib):
    # One thread, because multi-threaded TCG before QEMU 8.1 can hang a kernel that patches itself.
    return ["qemu-system-x86_64", "-machine", MACHINE, "-accel", "tcg,thread=single", "-cpu", PROCESSOR,
            "-m", str(memory_mib)]


def arm64(memory_mib: int, cpu: str = "cortex-a53") -> list[str]:
    return ["qemu-system-aarch64", "-machine", "virt,accel=tcg", "-cpu", cpu, "-m", str(memory_mib)]


def armhf(memory_mib: int) -> list[str]:
    return ["qemu-system-arm", "-machine", "virt,accel=tcg", "-cpu", "cortex-a7", "-m", str(memory_mib)]


def debian_disk(lan: Lan, name: str, host: pathlib.Path) -> pathlib.Path:
    """Copies the disk of a host from debian.sh, and authorizes the test's SSH key."""
    disk = lan.work / f"{name}.disk"
    run("cp", "--sparse=always", host / "root.img", disk)
    run("debugfs", "-w", "-R", f"write {lan.key}.pub /root/.ssh/authorized_keys", disk)
    return disk


def debian_machine(host: pathlib.Path, architecture: str, arguments: str = "") -> list[str]:
    """QEMU's command for a host from debian.sh, with additional kernel `arguments`."""
    qemu = {"amd64": x86, "arm64": arm64, "armhf": armhf}[architecture](1024)
    console = "ttyS0" if architecture == "amd64" else "ttyAMA0"
    return [*qemu, "-kernel", str(host / "vmlinuz"), "-initrd", str(host / "initrd"),
            "-append", f"root=/dev/vda rw console={console} quiet cryptomgr.notests {arguments}"]


class Node:
    """A machine that boots from its disk and reboots by itself. It keeps its port across power cuts."""

    def __init__(self, lan, disk, qemu, drive_options="", controller=("virtio-blk-pci",), card=None):
        """The last device of `controller` gets the disk. `card` replaces the VirtIO network card."""
        self.lan, self.name, self.port, self.vm = lan, disk.stem, lan.port(), None
        self.disk, self.console = disk, disk.with_suffix(".console")
        self.monitor = lan.work / f"{self.port.name}.qmp"
        netdev, network = self.port.options()
        devices = [*controller[:-1], f"{controller[-1]},drive=system,bootindex=1",
                   f"{card},netdev=n,mac={self.port.mac}" if card else network]
        self.command = [
            *map(str, qemu), *drive(disk, "system", drive_options), "-netdev", netdev,
            *(word for device in devices for word in ("-device", device)),
            "-serial", f"file:{self.console}", "-qmp", f"unix:{self.monitor},server=on,wait=off",
        ]

    def order(self, command, **arguments):
        """Sends a QMP command. QEMU may emit events before the response."""
        with socket.socket(socket.AF_UNIX) as monitor:
            monitor.settimeout(WAIT_SECONDS_MAX)
            monitor.connect(str(self.monitor))
            with monitor.makefile("rw") as lines:
                for order in ({"execute": "qmp_capabilities"}, {"execute": command, "arguments": arguments}):
                    print(json.dumps(order), file=lines, flush=True)
                    answers = (json.loads(line) for line in lines)
                    answer = next(a for a in answers if "return" in a or "error" in a)
                    assert "return" in answer, f"{command}: {answer}"

    def wait_for_console(self, pattern, seconds=WAIT_SECONDS_MAX):
        """Returns the first match since power-on."""
        def search():
            assert self.vm.process.poll() is None, f"{self.name} is off:\n{self.vm.tail()}"
            return self.console.exists() and re.search(pattern, self.console.read_text(errors="replace"))
        return until(f"{pattern!r} in {self.console}", search, seconds=seconds)

    def wait_until_off(self):
        assert self.vm.process.wait(WAIT_SECONDS_MAX) == 0, self.vm.tail()

    def power_on(self):
        self.console.unlink(missing_ok=True)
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
