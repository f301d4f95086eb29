"""An arm64 Debian 13 host becomes a node through cloud-init, and a 32-bit host joins it."""

import pathlib

import cloud_init
import containers
import package
import release
import workload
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


def run_after_2038(work: pathlib.Path) -> None:
    """The 32-bit binary on a host whose time no longer fits into 32 bits."""
    lan = Lan(work)
    lan.ntp_enabled = False
    machine = [*debian_machine(ARMHF, "armhf"), "-rtc", "base=2040-06-01T12:00:00"]
    vm = Node(lan, debian_disk(lan, "vm", ARMHF), machine).power_on()
    until("ssh", vm.boot_id)
    vm.ssh("date -s 2040-06-01")
    vm.upload(release.artifact("armv7"), "/usr/bin/bramble")
    vm.ssh("systemd-run --unit bramble --property Delegate=yes bramble up --open-api")
    vm.wait_for_open_api()
    client = workload.Client(release.bramble(), "--url", vm.vm.url)
    client("load", containers.save(work / "web.tar", "web:1", "armhf"))
    volume = {"containerPath": "/data", "mode": "RW", "persistent": {"size": 10}}
    client.deploy({"id": "web", "cmd": "echo started; exec sleep 10000", "cpus": 0.1, "mem": 32,
                   "networks": [{"mode": "container/bridge"}],
                   "container": {"type": "MESOS", "docker": {"image": "web:1"}, "volumes": [volume]}})
    assert client.inside("web", "echo note > /data/note; cat /data/note") == "note\n"
    assert client.json("status")["date"].startswith("2040-06-01")
    for command in ("logs web --timestamps --since 1h", "--json events web --since 1h"):
        assert "2040-06-01" in vm.ssh(f"bramble {command}"), command
    vm.ssh("bramble backup create --all /root/saved --unencrypted --live")
    workload.check_doctor(client)
    vm.ssh(f"bramble user create {workload.USER} admin", stdin=workload.PASSWORD)
    https = "bramble ca > ca.pem && curl -fsS --cacert ca.pem https://127.0.0.1:8080/ping"
    until("HTTPS", lambda: vm.try_ssh(https), lambda done: done.returncode == 0)
    step("in 2040, a container runs, and logs, events, a backup and HTTPS work")
    vm.cut_power()
