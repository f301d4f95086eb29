"""Power cuts of a host's disk, which lose the writes that were not synced."""

import fcntl
import os
import struct
import subprocess
import time

SIZE_BYTES = 32 << 30
EXT4_IOC_SHUTDOWN = 0x8004587D
WITHOUT_FLUSH = 2
RELEASE_SECONDS_MAX = 60


def create_disk(mount_point: str) -> None:
    """Mounts an empty ext4 file system. Direct I/O keeps its data from being cached twice."""
    image = f"{mount_point}.image"
    os.makedirs(mount_point)
    with open(image, "wb") as file:
        file.truncate(SIZE_BYTES)
    lazily = "lazy_itable_init=1,lazy_journal_init=1"
    subprocess.run(["mke2fs", "-qt", "ext4", "-E", lazily, image], check=True)
    subprocess.run(["mount", "-o", "loop,noinit_itable", image, mount_point], check=True)
    subprocess.run(["losetup", "--direct-io=on", device_of(mount_point)], check=True)


def device_of(mount_point: str) -> str:
    return subprocess.check_output(["findmnt", "-no", "SOURCE", mount_point], text=True).strip()


def cut(mount_point: str) -> None:
    """Drops the cache of a disk, and fails all further I/O."""
    root = os.open(mount_point, os.O_RDONLY)
    try:
        fcntl.ioctl(root, EXT4_IOC_SHUTDOWN, struct.pack("I", WITHOUT_FLUSH))
    finally:
        os.close(root)


def restore(mount_point: str) -> None:
    """Mounts the disk again, once its users have exited."""
    device = device_of(mount_point)
    # The open device keeps its file and its settings.
    with open(device, "rb"):
        subprocess.run(["umount", "--lazy", mount_point], check=True)
        # This detaches the copies of the mount in other namespaces.
        os.rmdir(mount_point)
        os.mkdir(mount_point)
        deadline = time.monotonic() + RELEASE_SECONDS_MAX
        while is_busy(device):
            assert time.monotonic() < deadline, f"{device} is still in use"
            time.sleep(0.01)
        subprocess.run(["mount", "-o", "noinit_itable", device, mount_point], check=True)


def is_busy(device: str) -> bool:
    try:
        os.close(os.open(device, os.O_RDONLY | os.O_EXCL))
    except OSError:
        return True
    return False
