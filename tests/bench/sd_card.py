"""An ext4 file system that is as slow as the guaranteed minimum of an A1 SD card."""

import os
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager

from lab import run

SIZE_BYTES = 6 << 30
LIMITS = "x-bps-write=10000000,x-iops-write=500,x-bps-read=40000000,x-iops-read=1500"
START_SECONDS_MAX = 30
DIRTY_BYTES = 8 << 20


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


@contextmanager
def dirty_limit(sysfs: str) -> Iterator[None]:
    """Limits the unwritten data of one card, as `vm.dirty_bytes` does for a whole host."""
    with setting(f"{sysfs}/bdi/strict_limit", "1", "0"), setting(f"{sysfs}/bdi/max_ratio", "100", "100"):
        with open(f"{sysfs}/bdi/max_bytes", "w") as file:
            file.write(str(DIRTY_BYTES))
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
