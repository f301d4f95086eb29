"""An arm64 Debian 13 host becomes a node through cloud-init, and a 32-bit host joins it."""

import pathlib

import cloud_init
import package
import release
from lan import Lan
from nodes import Node, debian_disk, debian_machine
from steps import step, until

ARMHF = release.RESULTS / "debian-armhf"
# 32-bit ARM has a second set of system calls for IDs of 16 bits, which would truncate these.
IDENTITY = """    user: "70000:70001"
    group_add: ["20", "70002"]
"""


def run(work: pathlib.Path) -> None:
    lan = Lan(work)
    vm = Node(lan, debian_disk(lan, "vm", ARMHF), debian_machine(ARMHF, "armhf")).power_on()
    pi = cloud_init.boot_pi(lan, "arm64")
    client = cloud_init.claim(pi)
    until("ssh", vm.boot_id)
    vm.ssh(f"{package.INSTALL} --token {pi.ssh('bramble token').strip()}", seconds=cloud_init.SECONDS_MAX)
    cloud_init.deploy_project(lan, client, {"pi": "arm64", "vm": "armhf"}, IDENTITY)
    cloud_init.check_traffic(client, "between the two CPUs")
    for host, machine in ((pi, "aarch64"), (vm, "armv7l")):
        assert client.inside(f"shop/{host.name}", "busybox uname -m") == f"{machine}\n"
        for process in ("1", "self"):
            status = client.inside(f"shop/{host.name}", f"cat /proc/{process}/status")
            fields = (line.split(":", 1) for line in status.splitlines())
            ids = {name: set(value.split()) for name, value in fields}
            assert ids["Uid"] == {"70000"} and ids["Gid"] == {"70001"}, status
            assert ids["Groups"] - ids["Gid"] == {"20", "70002"}, status
        step(f"on {machine}, the container and `exec` have the service's user and groups")
    for host in (pi, vm):
        host.cut_power()
