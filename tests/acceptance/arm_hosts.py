"""An arm64 and a 32-bit Debian 13 host become one cluster through cloud-init."""

import pathlib

import cloud_init
from lan import Lan
from steps import step

# 32-bit ARM has a second set of system calls for IDs of 16 bits, which would truncate these.
IDENTITY = """    user: "70000:70001"
    group_add: ["20", "70002"]
    sysctls: {net.ipv4.ip_unprivileged_port_start: 0}
"""


def run(work: pathlib.Path) -> None:
    pi, vm, client = cloud_init.boot_cluster(Lan(work), "arm64", "armhf", service=IDENTITY)
    cloud_init.check_traffic(client, "between the two CPUs")
    for host, machine in ((pi, "aarch64"), (vm, "armv7l")):
        assert client.inside(f"shop/{host.name}", "busybox uname -m") == f"{machine}\n"
        for process in ("1", "self"):
            status = client.inside(f"shop/{host.name}", f"cat /proc/{process}/status")
            ids = {name: set(value.split()) for name, value in (it.split(":", 1) for it in status.splitlines())}
            assert ids["Uid"] == {"70000"} and ids["Gid"] == {"70001"}, status
            assert ids["Groups"] - ids["Gid"] == {"20", "70002"}, status
        step(f"on {machine}, the container and `exec` have the service's user and groups")
    for host in (pi, vm):
        host.cut_power()
