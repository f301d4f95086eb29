"""An ext4 file system that is as slow as the guaranteed minimum of an A1 SD card."""

import os
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from lab import run

SIZE_BYTES = 6 << 30
LIMITS = "x-bps-write=10000000,x-iops-write=500,x-bps-read=40000000,x-iops-read=1500"
START_SECONDS_MAX = 30


@contextmanager
def mounted(mount_point: str) -> Iterator[str]:
    """Mounts an empty card, and yields the sysfs directory of its block device."""
    image, export = f"{mount_point}.image", f"{mount_point}.export"
    os.makedirs(mount_point)
    with open(image, "wb") as file, open(export, "wb"):
        file.truncate(SIZE_BYTES)
    run("mke2fs", "-qt", "ext4", "-E", "lazy_itable_init=0,lazy_journal_init=0", image)
    daemon = subprocess.Popen([
        "qemu-storage-daemon", "--object", f"throttle-group,id=limits,{LIMITS}",
        # The host's own disk must not add to the card's delays.
        "--blockdev", f"driver=file,node-name=file,cache.no-flush=on,filename={image}",
        "--blockdev", "driver=throttle,node-name=card,throttle-group=limits,file=file",
        "--export", f"fuse,id=card,node-name=card,writable=on,mountpoint={export}",
    ])
    try:
        deadline = time.monotonic() + START_SECONDS_MAX
        while os.path.getsize(export) != SIZE_BYTES:
            assert time.monotonic() < deadline, "qemu-storage-daemon did not export the card"
            time.sleep(0.01)
        run("mount", "-o", "loop", export, mount_point)
        device = os.stat(mount_point).st_dev
        sysfs = f"/sys/dev/block/{os.major(device)}:{os.minor(device)}"
        # The default for a real card. A loop device has no scheduler.
        with setting(f"{sysfs}/queue/scheduler", "mq-deadline", "none"):
            yield sysfs
    finally:
        subprocess.run(["umount", "--lazy", mount_point, export], check=False)
        daemon.kill()
        daemon.wait()


def drop_cache(mount_point: str) -> None:
    """Makes the next reads as slow as the card, although the host has cached the file that emulates it."""
    with open(f"{mount_point}.export", "rb") as export:
        os.posix_fadvise(export.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


@contextmanager
def as_removable(cards: list[str], tree: str) -> Iterator[None]:
    """Gives new nodes a sysfs in which the cards are removable disks, as real ones would be."""
    with ExitStack() as stack:
        for card in cards:
            with open(f"{card}/dev") as file:
                device = f"{tree}/dev/block/{file.read().strip()}"
            os.makedirs(device)
            os.symlink(f"{card}/bdi", f"{device}/bdi")
            with open(f"{device}/removable", "w") as file:
                file.write("1")
            # A node that is killed leaves its limit.
            for name, default in (("strict_limit", "0"), ("max_ratio", "100")):
                if os.path.exists(f"{card}/bdi/{name}"):
                    stack.enter_context(setting(f"{card}/bdi/{name}", default, default))
        os.environ["BRAMBLE_SYSFS"] = tree
        stack.callback(os.environ.pop, "BRAMBLE_SYSFS")
        yield


@contextmanager
def setting(path: str, value: str, default: str) -> Iterator[None]:
    """Changes a file in sysfs, and resets it for the loop device's next user."""
    def write(text: str) -> None:
        with open(path, "w") as file:
            file.write(text)

    write(value)
    try:
        yield
    finally:
        write(default)
