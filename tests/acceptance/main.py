"""Runs one journey inside the namespaces that run.sh has created."""

import functools
import importlib
import os
import shutil
import sys

import arm
import arm_hosts
import backup
import boot
import checklist
import clock
import cloud_init
import compose
import hardware
import host_data
import image
import in_docker
import lab
import network
import package
import slow
import stored_data
import system
import volumes
import windows
from release import RESULTS

JOURNEYS = {
    "compose": compose.run,
    "image": image.run,
    "clock": clock.run,
    "hardware": hardware.run,
    "host-data": host_data.run,
    "system": system.run,
    "checklist": checklist.run,
    # Playwright is installed only for these two journeys.
    "browser": lambda work: importlib.import_module("web_ui").run(work),
    "lost-node": lambda work: importlib.import_module("lost_node").run(work),
    "cloud-init": cloud_init.run,
    "network": network.run,
    "volumes": volumes.run,
    "backup": backup.run,
    "package": functools.partial(package.run, docker=False),
    "package-docker": functools.partial(package.run, docker=True),
    "in-docker": in_docker.run,
    "lab": lab.run,
    "arm": arm.run,
    "arm-hosts": arm_hosts.run,
    "arm-2038": arm_hosts.run_after_2038,
    "slow": slow.run,
    "windows": windows.run,
    "boot": boot.run,
    "record-data": stored_data.record,
}


def main(name):
    assert os.getppid() == 1, "start journeys with tests/acceptance/run.sh"
    work = RESULTS / name
    shutil.rmtree(work, ignore_errors=True)
    work.mkdir(parents=True)
    # Logins and Vagrant's state stay out of the user's home, and no request goes to a proxy.
    os.environ["HOME"] = str(work)
    for variable in list(os.environ):
        if variable.lower().endswith("_proxy") or variable.startswith(("BRAMBLE_", "XDG_", "SSL_CERT_")):
            del os.environ[variable]
    JOURNEYS[name](work)
    # Consoles are kept, but disks are large.
    for disk in work.glob("*.disk"):
        disk.unlink()


if __name__ == "__main__":
    main(sys.argv[1])
