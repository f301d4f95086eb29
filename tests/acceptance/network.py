"""The cluster network journey: two node images and a node on this host share a WireGuard network.

The images have the kernel's WireGuard. The third node runs the release binary with the userspace
implementation, in a network namespace on the same switch.
"""

import contextlib
import hashlib
import itertools
import json
import os
import pathlib
import shutil
import signal
import subprocess

import release
import workload
from lan import ROUTER, SWITCH, Lan
from nodes import Node, flash, x86
from steps import attempt, fetch, step, until
from steps import run as execute

IMAGE_ROLES = {"n1": "auto", "n2": "agent"}
HOST, HOST_ADDRESS = "n3", "10.73.0.50"
DEVICES = {"n1": "kernel", "n2": "kernel", HOST: "userspace"}
TUNNEL_INTERFACE = "bramble-wg"
# Many full-sized packets, so that a wrong MTU or checksum shows.
LARGE_FILE = "/bin/busybox"
SERVER = "httpd -p 80 -h /; trap exit QUIT; while :; do sleep 3600 & wait; done"


def run(work):
    lan = Lan(work)
    lan.start_registry()
    nodes = boot_images(lan)
    url = f"http://{nodes['n1'].address}:8080"
    client = workload.Client(release.bramble(), "--url", url)
    with host_node(lan, nodes["n1"].address):
        until("three agents", lambda: client.json("node", "resources") or [],
              lambda agents: sum(agent["connected"] for agent in agents) == len(DEVICES))
        step("two node images and a node on this host form a cluster")
        client.store_registry_login()
        for node in DEVICES:
            client.deploy(server(f"on-{node}", node, "backend"), wait=False)
        for node in ("n1", HOST):
            client.deploy(server(f"other-{node}", node, "frontend"), wait=False)
        check_downloads(client, [(HOST, "n1")])
        switch_to_userspace()
        check_downloads(client, itertools.permutations(DEVICES, 2))
        step("tasks on all nodes download from each other by short name")
        check_tunnels(url)
        check_isolation(client, url)
        assert "WireGuard in the kernel" in nodes["n1"].ssh("bramble check-kernel")
        # If the kernel rejects a change over netlink, nft replaces the table, and only the log says so.
        log = nodes["n1"].ssh("bramble os log n1")
        assert "task status changed" in log and "failed to update an nftables table" not in log, log
        workload.check_doctor(client)

        lan.ntp_enabled = False
        nodes["n2"].cut_power()
        nodes["n2"].command += ["-rtc", "base=2009-01-01T00:00:00"]
        nodes["n2"].power_on()
        check_downloads(client, [("n1", "n2"), (HOST, "n2"), ("n2", "n1"), ("n2", HOST)])
        step("a node that lost power and its clock is reachable again")
    for node in nodes.values():
        node.cut_power()


def boot_images(lan):
    execute(release.bramble(), "cluster", "new", "home", "--out", lan.work)
    nodes = {}
    for name, role in IMAGE_ROLES.items():
        disk = flash(lan, release.bramble_image(), release.artifact("x86.img.xz"), name, "--cluster", "home",
                     "--keys", lan.work, "--role", role, "--ca-cert", lan.ca, "--open-api")
        nodes[name] = Node(lan, disk, x86(256)).power_on()
    nodes["n1"].wait_for_open_api()
    return nodes


@contextlib.contextmanager
def host_node(lan, master):
    """Runs an agent on this host's kernel, and stops it because its cgroups would outlive the journey."""
    # The mount hides the host's own namespaces and a bramble that the host may run.
    execute("mount", "-t", "tmpfs", "tmpfs", "/run")
    execute("ip", "netns", "add", HOST)
    execute("ip", "link", "add", HOST, "type", "veth", "peer", "name", "eth0", "netns", HOST)
    execute("ip", "link", "set", HOST, "master", SWITCH, "up")
    for command in ("link set lo up", f"address add {HOST_ADDRESS}/24 dev eth0", "link set eth0 up",
                    f"route add default via {ROUTER}"):
        execute("ip", "-n", HOST, *command.split())
    bramble = ["nsenter", f"--net=/run/netns/{HOST}", release.bramble()]
    places = ["--data-dir", lan.work / HOST, "--run-dir", "/run/bramble",
              "--cgroup-parent", "/bramble-acceptance"]
    token = (lan.work / "home.token").read_text().strip()
    with open(lan.work / f"{HOST}.log", "w") as log:
        subprocess.Popen([*bramble, "agent", "--name", HOST, *places, "--token", token,
                          "--join", f"{master}:7443"],
                         stdout=log, stderr=log, env={**os.environ, "SSL_CERT_FILE": str(lan.ca)})
    try:
        yield
    finally:
        attempt(*bramble, "down", *places)


def switch_to_userspace():
    """Replaces the host node's tunnel with a TUN interface, which its next gateway adopts.

    The node would otherwise use the kernel's WireGuard if this host has it.
    """
    gateways = []
    # The journey's PID namespace contains no other gateway.
    for name in pathlib.Path("/proc").glob("[0-9]*/comm"):
        with contextlib.suppress(OSError):
            if name.read_text() == "bramble-gateway\n":
                gateways.append(int(name.parent.name))
    (gateway,) = gateways
    os.kill(gateway, signal.SIGSTOP)
    execute("ip", "-n", HOST, "link", "delete", TUNNEL_INTERFACE)
    execute("ip", "-n", HOST, "tuntap", "add", TUNNEL_INTERFACE, "mode", "tun")
    os.kill(gateway, signal.SIGKILL)


def server(name, node, network):
    return workload.app(f"/{name}", cmd=SERVER, networks=[{"mode": "container", "name": network}],
                        constraints=[["hostname", "CLUSTER", node]])


def download(client, source, target):
    """Whether a task of `source` receives the large file intact from the host `target`."""
    digest = hashlib.sha256(pathlib.Path(shutil.which("busybox")).read_bytes()).hexdigest()
    script = f"busybox timeout 30 wget -qO- http://{target}{LARGE_FILE} | busybox sha256sum"
    return digest in (client.inside(source, script) or "")


def check_downloads(client, pairs):
    for source, target in pairs:
        until(f"a download from {target} to {source}",
              lambda s=source, t=target: download(client, f"on-{s}", f"on-{t}"))


def check_tunnels(url):
    def tunnels():
        nodes = json.loads(fetch(f"{url}/v1/bramble/tunnels") or '{"nodes": []}')["nodes"]
        return {node["name"]: (node["device"], node["peers"]) for node in nodes}

    expected = {name: (device, {peer: "direct" for peer in DEVICES if peer != name})
                for name, device in DEVICES.items()}
    until("direct tunnels between all nodes", tunnels, lambda seen: seen == expected)
    step("the images use kernel WireGuard, the third node uses userspace WireGuard")


def check_isolation(client, url):
    until("a download within the other network", lambda: download(client, "other-n1", f"other-{HOST}"))
    for node in DEVICES:
        task = json.loads(fetch(f"{url}/v2/apps/on-{node}/tasks"))["tasks"][0]
        address = task["ipAddresses"][0]["ipAddress"]
        assert download(client, "on-n2", address), f"{address} is not the address of on-{node}"
        for target in (address, f"on-{node}"):
            script = f"busybox timeout 3 wget -qO- http://{target}/www/ || echo unreachable"
            printed = client.inside("other-n1", script)
            assert printed == "unreachable\n", f"another network reaches {target}: {printed}"
    step("a task on another network reaches none of them, by name or by address")
