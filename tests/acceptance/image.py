"""The node image journey: three flashed nodes, from the first boot through a power cut and an update."""

import contextlib
import hashlib
import json
import re
import ssl
import subprocess
import time

import containers
import release
import stick
import storage
import timing
import workload
from lan import Lan
from nodes import Node, flash, get_file, put_file, x86
from steps import POLL_SECONDS, attempt, fetch, step, until
from steps import run as execute

# The clocks at power-on: before the kernel was built, correct, and beyond 32 bits of seconds.
CLOCKS = {"n1": "2009-01-01T00:00:00", "n2": "utc", "n3": "2040-06-01T12:00:00"}
# n3 has no agent, and must be updated all the same.
ROLES = {"n1": "auto", "n2": "auto", "n3": "master"}
MEMORY_USED_MIB_MAX = 64
UPDATE_SECONDS_MAX = 600
HOST_PORT = 31080


def run(work):
    lan = Lan(work)
    timing.measure(lan)
    lan.start_registry()
    update_without_ssh(lan)

    lan.ntp_enabled = False
    nodes, usb = boot_cluster(lan)
    create_first_user(nodes["n1"])
    lan.ntp_enabled = True
    # A login expires when the date is corrected.
    for name in ("n1", "n3"):
        nodes[name].wait_for_console("corrected by (NTP|the cluster)")
    client = log_in(nodes["n1"])
    wait_for_cluster(client)
    for node in nodes.values():
        check_idle_memory(node)
    client.store_registry_login()
    addresses = [nodes["n1"].address, nodes["n2"].address]
    deploy_behind_a_firewall(client, nodes["n2"])
    workload.check_serving(addresses)
    workload.check_container_network(client, addresses)
    client.deploy(workload.database())
    workload.write_note(client)
    workload.write_key(client)
    workload.check_job(client)
    workload.check_framework(client, nodes["n2"].address)
    assert timing.count_forced_pulls(lan, client, "n1") == 0
    for node in nodes.values():
        node.ssh("bramble check-kernel")
        # A store on a full disk is opened through this file system.
        node.ssh("grep -q ' /dev/shm tmpfs rw' /proc/mounts")
    workload.check_doctor(client)

    storage.truncate_stores(nodes["n2"])
    for node in nodes.values():
        node.cut_power()
    storage.check_reported_without_quorum(nodes["n2"].power_on())
    for name in ("n1", "n3"):
        nodes[name].power_on()
    wait_for_cluster(client)
    step("the cluster is back after a power cut")
    storage.check_repaired(nodes["n2"])
    workload.check_serving(addresses)
    workload.check_note(client)
    workload.check_key(client)

    update_cluster(client, nodes, addresses)
    workload.check_note(client)
    workload.check_key(client)
    workload.check_container_network(client, addresses)
    follow_usb_device(client, usb)
    check_erased_token(lan, nodes["n2"])
    for node in nodes.values():
        node.cut_power()


def update_without_ssh(lan: Lan) -> None:
    """The administrator of a card of the previous release updates it, and can log in afterwards."""
    disk = flash(lan, release.bramble_image(), release.previous("x86.img"), "old")
    node = Node(lan, disk, x86(256)).power_on()
    create_first_user(node, "http")
    url = f"https://{node.address}:8080"
    ca = until("the CA", lambda: fetch(f"{url}/v1/bramble/https-authority", "-k", "-u", workload.CREDENTIALS))
    fingerprint = hashlib.sha256(ssl.PEM_cert_to_DER_cert(json.loads(ca)["certificate"])).hexdigest()
    login = ("login", url, "--user", workload.USER, "--fingerprint", fingerprint)
    client = workload.Client(release.previous("bramble"))
    client(*login, stdin=workload.PASSWORD)
    update_previous_release(node, client, "x86")
    client("settings", "update-grace=1s")
    until("the refusal of a password over HTTP",
          lambda: attempt("curl", "-s", "-u", workload.CREDENTIALS, f"{node.vm.url}/v2/apps").stdout,
          lambda text: "allow-http-credentials" in text)
    client = workload.Client(release.bramble())
    client(*login, stdin=workload.PASSWORD)
    client("logout", url)
    node.cut_power()


def update_previous_release(node: Node, client: workload.Client, board: str) -> None:
    """A card that was flashed with the previous release takes the released update file."""
    volume = {"containerPath": "data", "mode": "RW", "persistent": {"size": 10}}
    command = f"echo {workload.NOTE} >> data/note; sync; cat data/note; exec sleep 10000"
    client.deploy({"id": "/kept", "cmd": command, "cpus": 0.1, "mem": 16,
                   "container": {"type": "MESOS", "volumes": [volume]}})
    until("the note", lambda: client.attempt("logs", "kept").stdout, lambda log: workload.NOTE in log)
    client("os", "update", release.artifact(f"{board}.update"), seconds=UPDATE_SECONDS_MAX)
    (status,) = client.json("os", "status")
    assert status["slots"]["version"].startswith(release.VERSION), status
    until("the notes from before and after the update", lambda: client.inside("kept", "cat data/note") or "",
          lambda notes: notes.count(workload.NOTE) >= 2)
    step(f"the previous release's {board} image is updated, and has kept its volume")


def boot_cluster(lan):
    execute(release.bramble(), "cluster", "new", "home", "--out", lan.work)
    nodes, usb = {}, {}
    for name, clock in CLOCKS.items():
        disk = flash(lan, release.bramble_image(), release.artifact("x86.img.xz"), name, "--cluster", "home",
                     "--keys", lan.work, "--role", ROLES[name], "--ca-cert", lan.ca)
        nodes[name] = Node(lan, disk, [*x86(256), "-rtc", f"base={clock}"])
        usb[name] = stick.Port(nodes[name])
    # The first card bootstraps the cluster, but power returns in any order.
    for node in reversed(nodes.values()):
        node.power_on()
    step("three cards are flashed and booting")
    return nodes, usb


def create_first_user(node: Node, scheme: str = "https") -> None:
    """Uses the one-time code on the node's screen."""
    code = until("the one-time code", lambda: re.search(r"setup code (\w{4}-\w{4}) ", node.vm.tail()))[1]
    assert fetch(f"{node.vm.url}/v2/apps") is None, "the API is open"
    form = f"code={code}&user={workload.USER}&password={workload.PASSWORD}"
    url = f"{scheme}://{node.address}:8080/ui/first-user"
    status = execute("curl", "-sSk", "-w", "%{http_code}", "-d", form, url)
    assert status == "303", status


def check_erased_token(lan: Lan, node: Node) -> None:
    """The token is nowhere on a card that has joined, and a reset does not create a second cluster."""
    secret = (lan.work / "home.token").read_text().strip().rsplit("-", 1)[1]
    node.cut_power()
    assert attempt("grep", "-qaF", secret, node.disk).returncode == 1, "the card still has the token"
    put_file(node.disk, "reset.txt", "x")
    node.power_on()
    until("status.txt", lambda: get_file(node.disk, "status.txt"),
          lambda text: "waiting for a new join token" in text)
    step("the token is erased, and a reset card waits for a new one")


def log_in(node):
    fingerprint = until("the CA", lambda: node.try_ssh("bramble ca --fingerprint").stdout.strip())
    client = workload.Client(release.bramble())
    for name in reversed(CLOCKS):
        login = ("login", f"https://{name}.local:8080", "--user", workload.USER, "--fingerprint", fingerprint)
        until(f"a login at {name}.local", lambda words=login: client.attempt(*words, stdin=workload.PASSWORD),
              lambda done: done.returncode == 0)
    step("the user has logged in at every node's mDNS name")
    return client


def wait_for_cluster(client):
    def count():
        masters, agents = client.json("node", "masters"), client.json("node", "resources")
        if masters is None or agents is None:
            return client.attempt("node", "masters").stderr
        return sum(m["standing"] == "voter" for m in masters), sum(a["connected"] for a in agents)
    until("three voters and two agents", count, lambda counts: counts == (3, 2))


def deploy_behind_a_firewall(client: workload.Client, node: Node) -> None:
    """Deploys the web app while one node responds to pings but drops connections to its task."""
    rule = f"iifname != lo tcp dport {HOST_PORT} drop"
    chain = f"chain pre {{ type filter hook prerouting priority -300; {rule}; }}"
    node.ssh(f"nft 'table inet closed {{ {chain}; }}'")
    client.deploy(workload.web(HOST_PORT, instances=2, constraints=[["hostname", "UNIQUE"]]))
    until("the alert", lambda: client.attempt("doctor"),
          lambda done: done.returncode == 1 and f"cannot reach the tasks at {node.address}" in done.stdout)
    node.ssh("nft delete table inet closed")
    step("doctor reports a node that drops connections to its tasks")


def check_idle_memory(node):
    kib = {line.split(":")[0]: int(line.split()[1]) for line in node.ssh("cat /proc/meminfo").splitlines()}
    used = (kib["MemTotal"] - kib["MemAvailable"]) / 1024
    step(f"{node.name} uses {used:.0f} MiB without apps")
    assert used <= MEMORY_USED_MIB_MAX, f"more than {MEMORY_USED_MIB_MAX} MiB"


def update_cluster(client, nodes, addresses):
    """Updates the nodes one by one, while at least one instance of the app must respond."""
    boots = {name: node.boot_id() for name, node in nodes.items()}
    deadline, polls = time.monotonic() + UPDATE_SECONDS_MAX, 0
    with subprocess.Popen([*client.command, "os", "update", release.next_update("x86")]) as update:
        try:
            while update.poll() is None:
                assert time.monotonic() < deadline, "the update hangs"
                urls = (f"http://{address}:{HOST_PORT}/" for address in addresses * 2)
                assert any(fetch(url, seconds=5) == containers.PAGE for url in urls), "the app is down"
                polls += 1
                # Returns when the update exits, or else when the next request is due.
                with contextlib.suppress(subprocess.TimeoutExpired):
                    update.wait(POLL_SECONDS)
        finally:
            update.kill()
    assert update.returncode == 0
    assert [view["slots"]["version"] for view in client.json("os", "status")] == ["next"] * 3
    assert all(node.boot_id() not in (boots[name], None) for name, node in nodes.items())
    step(f"all nodes are updated, and the app responded to all {polls} polls")


def follow_usb_device(client, usb):
    client.deploy({"id": "/meter", "cpus": 0.1, "mem": 16,
                   "cmd": "while sleep 1; do hostname >/dev/meter; done",
                   "labels": {"BRAMBLE_DEVICES": f"{stick.ID}=/dev/meter"}}, wait=False)
    for name in ("n2", "n1"):
        usb[name].plug()
        until(f"output from {name}", usb[name].written, lambda text, name=name: name in text)
        usb[name].pull()
    step("an app follows its USB device to another node")
