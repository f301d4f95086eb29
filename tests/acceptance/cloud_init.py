"""Two Debian 13 hosts become nodes through cloud-init, and run a Compose project and the package journey.

`pi` is set up like Raspberry Pi OS: NetworkManager with netplan, and Imager's files on a boot partition.
`vm` is set up like an Ubuntu cloud VM: systemd-networkd and ufw, and the script as user data.
"""

import pathlib
import re
import shutil

import containers
import lan as network
import package
import release
import workload
from nodes import Node, blank_disk, debian_disk, debian_machine, drive
from steps import run as execute
from steps import step, until

SETUP_CODE = 'a "quoted" secret'
SECONDS_MAX = 900
NO_MEMORY_CGROUP = "cgroup_disable=memory"
IMAGER = """#cloud-config
hostname: pi
runcmd:
  - [touch, /root/imager]
"""
# Raspberry Pi OS has this profile, which matches every Ethernet device.
NETWORK_MANAGER = """network:
  version: 2
  renderer: NetworkManager
  ethernets:
    eth0: {match: {}, dhcp4: true, dhcp-identifier: mac}
"""
NETWORKD = """network:
  version: 2
  renderer: networkd
  ethernets:
    eth0: {dhcp4: true, dhcp-identifier: mac}
"""
# From the install guide.
BRIDGE_RULES = (f"ufw allow proto tcp to any port 80,{workload.SERVICE_PORT},31000:32000"
                " && ufw allow in on bramble0 && ufw route allow in on bramble0")
SERVICE = """  {name}:
    image: {image}
    deploy: {{placement: {{constraints: [node.hostname == {name}]}}}}
"""


def run(work: pathlib.Path) -> None:
    lan = network.Lan(work)
    lan.start_registry()
    pi = boot_pi(lan, "amd64")
    client = claim(pi)
    token = pi.ssh("bramble token").strip()
    vm = boot_vm(lan, token)
    deploy_project(lan, client, {"pi": "amd64", "vm": "amd64"})
    # The data source itself belongs to the provider.
    search = f"grep -rlsF {token.rsplit('-', 1)[1]} /etc /var/lib /var/log /run/cloud-init"
    until("a host without the token", lambda: vm.try_ssh(search), lambda done: done.returncode == 1)
    for host in (pi, vm):
        package.trust_registry(host)
    open_firewall(vm, client)
    check_traffic(client, "on both hosts")
    devices = pi.ssh("nmcli --terse --fields DEVICE,STATE device").split()
    assert {line.split(":")[1] for line in devices if line.startswith("bramble")} == {"unmanaged"}, devices

    pi.ssh("systemctl restart NetworkManager")
    vm.ssh("systemctl restart systemd-networkd")
    check_traffic(client, "after a restart of the network managers")
    assert "restored the route" not in pi.ssh("journalctl -u bramble")
    restart_hung_bramble(vm)

    # Jobs run on either host.
    vm.ssh(BRIDGE_RULES)
    enable_memory_cgroup(pi, client)
    check_package(pi, client)
    for name in ("web", "db"):
        client("rm", name, "--volumes", "--wait")
    check_package(vm, client)
    package.remove_and_purge(vm)
    for host in (pi, vm):
        host.cut_power()


def deploy_project(lan: network.Lan, client: workload.Client, hosts: dict[str, str], keys: str = "") -> None:
    """Deploys a service with additional `keys` on each of `hosts`, which maps names to architectures."""
    until("two nodes", lambda: client.json("node", "resources") or [],
          lambda agents: len(agents) == 2, SECONDS_MAX)
    step("the second host has joined")
    project, text = lan.work / "compose.yaml", "services:\n"
    for name, architecture in hosts.items():
        image = f"web-{architecture}"
        client("load", containers.save(lan.work / f"{image}.tar", image, architecture))
        text += SERVICE.format(name=name, image=image) + keys
    project.write_text(text)
    client("deploy", project, "--project-name", "shop", "--wait")


def enable_memory_cgroup(pi: Node, client: workload.Client) -> None:
    """QEMU does not read cmdline.txt, so the host has run without the memory cgroup so far."""
    pi.ssh("! grep -w memory /sys/fs/cgroup/cgroup.controllers && sync")
    pi.cut_power()
    pi.command = [str(word).replace(NO_MEMORY_CGROUP, "") for word in pi.command]
    pi.power_on()
    check_traffic(client, "after a power cut")


def check_package(host: Node, client: workload.Client) -> None:
    package.deploy(client, constraints=[["hostname", "CLUSTER", host.name]])
    package.check_workload(host, client, firewall=False)
    package.check_restart(host, client)
    package.reboot(host, client)
    check_traffic(client, f"after a reboot of {host.name}")


def script(**values: str) -> str:
    text = (release.DIST / "vendor-data").read_text()
    for name, value in values.items():
        text = re.sub(f"(?m)^{name}='.*'$", f"{name}='{value}'", text)
    return text


def boot(lan: network.Lan, name: str, architecture: str, files: dict[str, str], arguments: str) -> Node:
    """The FAT disk with `files` is cloud-init's data source, and is mounted at /boot/firmware."""
    host = release.RESULTS / f"debian-13-{architecture}"
    disk, seed = debian_disk(lan, name, host), blank_disk(lan, f"{name}-seed", 64 << 20)
    directory = lan.work / name
    directory.mkdir(exist_ok=True)
    for file, text in {"meta-data": f"instance-id: {name}\nlocal-hostname: {name}\n", **files}.items():
        (directory / file).write_text(text)
    execute("mkfs.vfat", "-n", "CIDATA", seed)
    execute("mcopy", "-s", "-i", seed, *directory.iterdir(), "::")
    # Under emulation, udev may need more than the default 90 s to find the FAT disk.
    arguments += f" net.ifnames=0 ds=nocloud systemd.default_device_timeout_sec={SECONDS_MAX}"
    node = Node(lan, disk, debian_machine(host, architecture, arguments))
    node.command += [*drive(seed, "seed"), "-device", "virtio-blk-pci,drive=seed"]
    return node.power_on()


def boot_pi(lan: network.Lan, architecture: str) -> Node:
    files = lan.work / "pi/bramble"
    files.mkdir(parents=True)
    for name in ("install.sh", "SHA256SUMS", f"bramble_{release.VERSION}-1_{architecture}.deb"):
        shutil.copy(release.DIST / name, files)
    # Saved by an editor on Windows.
    vendor_data = script(setup_code=SETUP_CODE).replace("\n", "\r\n")
    seed = {"user-data": IMAGER, "network-config": NETWORK_MANAGER, "vendor-data": vendor_data,
            "cmdline.txt": "console=tty1 rootwait\r\n"}
    pi = boot(lan, "pi", architecture, seed, f"{NO_MEMORY_CGROUP} systemd.mask=systemd-networkd.service")
    pi.wait_for_console("rebooting to enable the memory cgroup", SECONDS_MAX)
    pi.wait_for_console("Installed bramble", SECONDS_MAX)
    assert pi.ssh("cat /boot/firmware/cmdline.txt; ls /root/imager").split() == [
        "console=tty1", "rootwait", "cgroup_enable=memory", "/root/imager"]
    until("the cleanup", lambda: pi.ssh("ls /var/lib /etc/systemd/system"),
          lambda it: "bramble-setup" not in it)
    assert "vendor-data" not in pi.ssh("ls /boot/firmware")
    step("vendor-data has installed the package from the boot partition, and Imager's settings apply")
    return pi


def claim(host: Node) -> workload.Client:
    fields = (f"code={SETUP_CODE}", f"user={workload.USER}", f"password={workload.PASSWORD}")
    form = [word for field in fields for word in ("--data-urlencode", field)]
    status = execute("curl", "-sSk", "-w", "%{http_code}", *form, f"https://{host.address}:8080/ui/first-user")
    assert status == "303", status
    client, fingerprint = workload.Client(release.bramble()), host.ssh("bramble ca --fingerprint").strip()
    login = ("login", f"https://{host.address}:8080", "--user", workload.USER, "--fingerprint", fingerprint)
    until("the login", lambda: client.attempt(*login, stdin=workload.PASSWORD), lambda it: it.returncode == 0)
    return client


def boot_vm(lan: network.Lan, token: str) -> Node:
    seed = {"user-data": script(token=token, **{"from": network.WEB}), "network-config": NETWORKD}
    return boot(lan, "vm", "amd64", seed, "systemd.mask=NetworkManager.service")


def open_firewall(host: Node, client: workload.Client) -> None:
    host.ssh("ufw allow 22/tcp && ufw --force enable && systemctl enable --now ufw")
    # The agent's alerts about its bridge can appear before the gateway's.
    report = until("the alerts about the networks", lambda: client.attempt("doctor").stdout,
                   lambda it: all(f"ufw {rule} in on bramble-+" in it for rule in ("allow", "route allow")))
    for command in set(re.findall(r"run on that node: (.*)", report)):
        host.ssh(command)
    step("ufw is enabled, with the rules that doctor has named")


def check_traffic(client: workload.Client, when: str) -> None:
    for source, target in (("pi", "vm"), ("vm", "pi")):
        request = f"busybox timeout 5 wget -qO- http://{target}/"
        until(f"a request from {source}", lambda s=source, r=request: client.inside(f"shop/{s}", r),
              lambda page: page == containers.PAGE, SECONDS_MAX)
    step(f"the services reach each other {when}")


def restart_hung_bramble(host: Node) -> None:
    def main_process() -> str:
        return host.ssh("systemctl show --value --property MainPID bramble").strip()

    assert "Watchdog timeout" not in host.ssh("journalctl -u bramble")
    stopped = main_process()
    host.ssh(f"kill -STOP {stopped}")
    until("the restart", main_process, lambda now: now not in (stopped, "0"))
    step("systemd has restarted a hung bramble")
