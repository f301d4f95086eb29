"""Runs a node image in QEMU, with this module acting as the boot loader.

The kernel is decompressed and started directly, so that a boot takes seconds. Like GRUB, this module reads
the slot from the image and clears a one-shot choice before the boot.
"""

import base64
import contextlib
import hashlib
import http.client
import json
import lzma
import os
import pathlib
import re
import signal
import socket
import ssl
import struct
import subprocess
import time

ANY_CERTIFICATE = ssl.create_default_context()
ANY_CERTIFICATE.check_hostname, ANY_CERTIFICATE.verify_mode = False, ssl.CERT_NONE
SECTOR = 512
GRUB_BLOCK = 1024
GRUB_HEADER = b"# GRUB Environment Block\n"
# Timeouts detect a hang without KVM on two busy cores. Boot time is measured separately on an idle host.
BOOT_SECONDS_MAX = 300
SSH_SECONDS_MAX = 180
# A request sent before the VM's network is up is lost even though it connects, so retry quickly.
ASK_SECONDS = 1
# Disable fast string instructions, which QEMU emulates byte by byte.
PROCESSOR = "max,-erms,-fsrm"
# Omit the unused SATA and SMBus controllers.
MACHINE = "q35,sata=off,smbus=off"
# The kernel arguments of images (image-tools/disk/src/board.rs), but with a single console.
ARGUMENTS = "console=ttyS0 quiet panic=10 cryptomgr.notests noreplace-smp"
# Command prefix that kills the child when this process exits for any reason.
WITH_US = ("setpriv", "--pdeathsig", "KILL")
STATUS = "/v1/bramble/status"
OS = "/v1/bramble/os"


def connected(status):
    """Whether a node's status lists a connected agent."""
    return status is not None and any(agent["connected"] for agent in status["agents"])


class Fat:
    """Reads files of a FAT32 file system inside an image, and overwrites one in place."""

    def __init__(self, file, start):
        self.file, self.start = file, start
        boot = self.read(0, SECTOR)
        self.cluster_bytes = struct.unpack_from("<H", boot, 11)[0] * boot[13]
        reserved, tables = struct.unpack_from("<HB", boot, 14)
        table_sectors = struct.unpack_from("<I", boot, 36)[0]
        self.root = struct.unpack_from("<I", boot, 44)[0]
        self.table = reserved * SECTOR
        self.data = self.table + tables * table_sectors * SECTOR

    def read(self, at, count):
        self.file.seek(self.start + at)
        return self.file.read(count)

    def chain(self, cluster):
        while 2 <= cluster < 0x0FFFFFF8:
            yield cluster
            cluster = struct.unpack("<I", self.read(self.table + 4 * cluster, 4))[0] & 0x0FFFFFFF

    def place(self, cluster):
        return self.data + (cluster - 2) * self.cluster_bytes

    def content(self, cluster):
        return b"".join(self.read(self.place(c), self.cluster_bytes) for c in self.chain(cluster))

    def entries(self, cluster):
        """Yields the name, first cluster and size of each directory entry."""
        raw, long_name = self.content(cluster), {}
        for at in range(0, len(raw), 32):
            entry = raw[at:at + 32]
            if entry[0] == 0:
                return
            if entry[0] == 0xE5:
                long_name = {}
            elif entry[11] == 0x0F:
                long_name[entry[0] & 0x3F] = entry[1:11] + entry[14:26] + entry[28:32]
            else:
                name = b"".join(long_name[n] for n in sorted(long_name)).decode("utf-16-le")
                name = name.split("\0")[0]
                if not name:
                    stem, suffix = entry[:8].decode().strip(), entry[8:11].decode().strip()
                    name = f"{stem}.{suffix}" if suffix else stem
                long_name = {}
                high, low = struct.unpack_from("<H", entry, 20)[0], struct.unpack_from("<H", entry, 26)[0]
                yield name, high << 16 | low, struct.unpack_from("<I", entry, 28)[0]

    def find(self, path):
        cluster, size = self.root, 0
        for part in path.split("/"):
            found = [e for e in self.entries(cluster) if e[0].lower() == part.lower()]
            if not found:
                raise FileNotFoundError(path)
            _, cluster, size = found[0]
        return cluster, size

    def get(self, path):
        cluster, size = self.find(path)
        return self.content(cluster)[:size]

    def put(self, path, content):
        """Overwrites a file with content of the same size."""
        cluster, size = self.find(path)
        assert len(content) == size, (path, size, len(content))
        for n, place in enumerate(map(self.place, self.chain(cluster))):
            part = content[n * self.cluster_bytes:(n + 1) * self.cluster_bytes]
            self.file.seek(self.start + place)
            self.file.write(part)
        self.file.flush()


def lies(image, number):
    """Returns the first sector and the sector count of a partition."""
    image.seek(446 + 16 * (number - 1) + 8)
    return struct.unpack("<II", image.read(8))


def partition(image, number):
    """A FAT partition of an open image."""
    return Fat(image, lies(image, number)[0] * SECTOR)


def environment(block):
    assert len(block) == GRUB_BLOCK and block.startswith(GRUB_HEADER), block[:40]
    lines = block[len(GRUB_HEADER):].decode().splitlines()
    return dict(line.split("=", 1) for line in lines if "=" in line)


def choose(config, values):
    """Write GRUB's environment into the first partition."""
    block = GRUB_HEADER + "".join(f"{k}={v}\n" for k, v in values.items()).encode()
    config.put("boot/grub/grubenv", block.ljust(GRUB_BLOCK, b"#"))


def unpacked(kernel):
    """Extracts the kernel from a bzImage, which would take an emulated CPU seconds. QEMU starts the result
    at its PVH entry point."""
    setup_sectors = kernel[0x1F1] or 4
    offset, length = struct.unpack_from("<II", kernel, 0x248)
    start = (setup_sectors + 1) * SECTOR + offset
    packed = kernel[start:start + length]
    # The kernel's build appends the unpacked size, which is no part of the stream.
    return lzma.LZMADecompressor().decompress(packed)


def load(path, into):
    """Acts as the boot loader: returns the slot, its kernel and its initramfs."""
    with open(path, "r+b") as image:
        config = partition(image, 1)
        values = environment(config.get("boot/grub/grubenv"))
        slot = values.get("slot") or "a"
        if values.get("try"):
            slot, values["try"] = values["try"], ""
            choose(config, values)
        files = partition(image, {"a": 2, "b": 3}[slot])
        packed = files.get("vmlinuz")
        kernel = into / f"vmlinux-{hashlib.sha256(packed).hexdigest()[:16]}"
        if not kernel.exists():
            for old in into.glob("vmlinux-*"):
                old.unlink()
            unfinished = into / "vmlinux"
            unfinished.write_bytes(unpacked(packed))
            unfinished.rename(kernel)
        (into / "initramfs").write_bytes(files.get("initramfs"))
    return slot, kernel, into / "initramfs"


def lasting(path):
    with open(path, "rb") as image:
        return environment(partition(image, 1).get("boot/grub/grubenv")).get("slot") or "a"


def free_port():
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


class Forwarded:
    """A private VM network with host ports forwarded to the API and SSH, at the DHCP address or at a static
    one."""

    def __init__(self, address=""):
        self.address, self.port, self.ssh = address, free_port(), free_port()

    def options(self):
        ports = ((self.port, 8080), (self.ssh, 22))
        forwards = [f"hostfwd=tcp:127.0.0.1:{ours}-{self.address}:{theirs}" for ours, theirs in ports]
        return f"user,id=n,{','.join(forwards)}", "virtio-net-pci,netdev=n"

    def api(self):
        return "127.0.0.1", self.port


class Emulator:
    """A QEMU process whose API is reachable through `network` (see `Forwarded`). It exits on `cut`, on
    power-off, with this process, and on reboot unless `again` is set."""

    def __init__(self, command, network, console, again=False):
        self.network, self.console = network, console
        # user:password, if the API requires authentication.
        self.login = ""
        # QEMU's stderr goes to a file because it can be very repetitive.
        self.said = console.with_suffix(".qemu")
        self.started = time.monotonic()
        with open(self.said, "wb") as said:
            self.process = subprocess.Popen(
                [*WITH_US, *command, "-display", "none", *([] if again else ["-no-reboot"])],
                stdin=subprocess.DEVNULL, stderr=said)

    @property
    def url(self):
        host, port = self.network.api()
        return f"{'https' if self.login else 'http'}://{host}:{port}"

    def get(self, path, seconds=5):
        """Returns the JSON response, or None."""
        connection = None
        try:
            if self.login:
                connection = http.client.HTTPSConnection(*self.network.api(), timeout=seconds,
                                                         context=ANY_CERTIFICATE)
            else:
                connection = http.client.HTTPConnection(*self.network.api(), timeout=seconds)
            told = {"Authorization": f"Basic {base64.b64encode(self.login.encode()).decode()}"}
            connection.request("GET", path, headers=told if self.login else {})
            answer = connection.getresponse()
            body = answer.read()
            return json.loads(body) if answer.status == 200 else None
        except (OSError, http.client.HTTPException, ValueError):
            return None
        finally:
            if connection is not None:
                connection.close()

    def post(self, path, body):
        """Posts with curl, as a user would."""
        command = ["curl", "-sSk", "--fail-with-body", "-m", "60",
                   *(["-u", self.login] if self.login else []),
                   "-H", "Content-Type: application/json", "-d", json.dumps(body), self.url + path]
        done = subprocess.run(command, capture_output=True, text=True)
        assert done.returncode == 0, f"{path}: {done.stdout} {done.stderr}"

    def wait(self, path, good=lambda answer: answer is not None, seconds=BOOT_SECONDS_MAX):
        """Waits for a good response, and returns it with the seconds since power-on."""
        while time.monotonic() - self.started < seconds:
            if self.process.poll() is not None:
                raise AssertionError(f"the VM exited unexpectedly:\n{self.tail()}")
            answer = self.get(path, ASK_SECONDS)
            if good(answer):
                return answer, time.monotonic() - self.started
            time.sleep(0.1)
        raise AssertionError(f"no response from {path} after {seconds} s:\n{self.tail()}")

    def ssh(self, key, command):
        """Runs a command on the node as root and returns its output."""
        options = ["StrictHostKeyChecking=no", "UserKnownHostsFile=/dev/null", "IdentitiesOnly=yes",
                   "BatchMode=yes", f"ConnectTimeout={SSH_SECONDS_MAX}", "LogLevel=ERROR"]
        words = [word for option in options for word in ("-o", option)]
        done = subprocess.run(
            ["ssh", *words, "-i", str(key), "-p", str(self.network.ssh), "root@127.0.0.1", command],
            capture_output=True, text=True, timeout=SSH_SECONDS_MAX)
        assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}\n{self.tail()}"
        return done.stdout

    def until(self, good, look, seconds=BOOT_SECONDS_MAX):
        """Polls `look` until its result is good, and returns that result."""
        begun = time.monotonic()
        while not good(seen := look()):
            assert time.monotonic() - begun < seconds, f"{seen}\n{self.tail()}"
            time.sleep(0.5)
        return seen

    def tail(self):
        texts = [path.read_text(errors="replace") for path in (self.console, self.said) if path.exists()]
        return "\n".join(line for text in texts for line in text.splitlines()[-40:])

    def cut(self):
        """Cuts the power."""
        self.process.kill()
        self.process.wait()

    @contextlib.contextmanager
    def frozen(self):
        """Pauses the VM, which leaves its disk in the state that a power cut would."""
        self.process.send_signal(signal.SIGSTOP)
        # The disk is also quiescent if the process has exited.
        with contextlib.suppress(ChildProcessError):
            os.waitid(os.P_PID, self.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        try:
            yield
        finally:
            self.process.send_signal(signal.SIGCONT)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.cut()


class Machine(Emulator):
    """One boot of an x86 image. `clock` is the RTC at power-on, `network` can be reused across boots, and
    `more` holds extra QEMU options."""

    def __init__(self, image, work, memory=192, arguments="", network=None, clock="utc", more=()):
        self.work, network = pathlib.Path(work), network or Forwarded()
        self.slot, kernel, initramfs = load(image, self.work)
        netdev, device = network.options()
        console = self.work / "console.log"
        words = f"{ARGUMENTS} bramble.slot={self.slot} {arguments}"
        # Use one thread: QEMU before 8.1 races with a kernel that patches its own code, so that another CPU
        # traps on the patch's int3 forever and both hang. With one thread, a second CPU adds no speed.
        command = [
            "qemu-system-x86_64",
            "-machine", MACHINE, "-accel", "tcg,thread=single", "-cpu", PROCESSOR, "-m", str(memory),
            "-serial", f"file:{console}",
            "-kernel", str(kernel), "-initrd", str(initramfs), "-append", words,
            "-drive", f"file={image},format=raw,if=virtio,cache=unsafe",
            "-netdev", netdev, "-device", device, "-device", "i6300esb", "-rtc", f"base={clock}",
            *more,
        ]
        super().__init__(command, network, console)


class Pi(Emulator):
    """One boot of a Raspberry Pi 3 from its SD card. QEMU lacks the firmware, so this class selects the
    slot and loads its kernel, device tree and initramfs. `inserted` attaches the card for Linux."""

    MAC = "b8:27:eb:12:34:56"
    KERNEL, INITRAMFS, TREE = "vmlinuz", "initramfs", "bcm2837-rpi-3-b.dtb"

    def __init__(self, card, network=None, inserted=True):
        network, console = network or Forwarded(), card.with_suffix(".log")
        with open(card, "rb") as image:
            first = partition(image, 1).get("autoboot.txt").decode()
            number = int(re.search(r"^boot_partition=(\d)$", first, re.MULTILINE)[1])
            slot = partition(image, number)
            files = {name: card.with_suffix(f".{name}") for name in (self.KERNEL, self.INITRAMFS, self.TREE)}
            for name, path in files.items():
                path.write_bytes(slot.get(name))
            assert f"kernel={self.KERNEL}" in slot.get("config.txt").decode()
            words = slot.get("cmdline.txt").decode().strip()
        self.slot = {2: "a", 3: "b"}[number]
        super().__init__([
            "qemu-system-aarch64", "-machine", "raspi3b", "-m", "1024",
            "-kernel", str(files[self.KERNEL]), "-initrd", str(files[self.INITRAMFS]),
            "-dtb", str(files[self.TREE]),
            "-append",
            f"{words} bramble.slot={self.slot} dwc_otg.fiq_fsm_enable=0 bramble.watchdog=off",
            *(["-drive", f"file={card},format=raw,if=sd,cache=unsafe"] if inserted else []),
            "-netdev", network.options()[0], "-device", f"usb-net,netdev=n,mac={self.MAC}",
            # With the firmware's naming, the Linux console is the second serial port.
            "-serial", "null", "-serial", f"file:{console}",
        ], network, console)


def slots(node, seconds=BOOT_SECONDS_MAX):
    """Returns the node's slot status, waiting until `seconds` after power-on."""
    views, _ = node.wait(OS, lambda views: bool(views) and views[0]["slots"] is not None, seconds)
    return views[0]["slots"]


def updated(boot, bramble, update, seconds_max):
    """Updates the node that `boot(network)` starts, booting it again when it reboots. Returns the elapsed
    seconds."""
    node, client = boot(None), None
    try:
        node.wait(STATUS, connected, seconds_max)
        old = slots(node, seconds_max)
        command = [*WITH_US, bramble, "--url", node.url, "os", "update", update]
        client = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        begun = time.monotonic()
        while client.poll() is None:
            assert time.monotonic() - begun < seconds_max, f"the update takes too long:\n{node.tail()}"
            if node.process.poll() is not None:
                # The node reboots into the new slot at the same address.
                node = boot(node.network)
            time.sleep(0.05)
        output = client.communicate()[0]
        assert client.returncode == 0, f"{output}\n{node.tail()}"
        now = slots(node, seconds_max)
        assert now["slot"] != old["slot"] == old["lasting"], (old, now)
        assert now["lasting"] == now["slot"] and now["version"] != old["version"], (old, now)
        return time.monotonic() - begun
    finally:
        node.cut()
        if client is not None and client.poll() is None:
            client.kill()
            client.communicate()


def fresh(image, path, size, settings=""):
    """Copies an image to a disk of `size` bytes, optionally replacing its `bramble.toml`."""
    subprocess.run(["cp", "--sparse=always", str(image), str(path)], check=True)
    os.truncate(path, max(size, os.path.getsize(path)))
    if settings:
        with open(path, "r+b") as disk:
            config = partition(disk, 1)
            room = len(config.get("bramble.toml"))
            config.put("bramble.toml", settings.encode().ljust(room, b"\n"))
    return path
