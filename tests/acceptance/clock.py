"""Nodes without a clock take the date from NTP, from another node's battery clock, and from a user."""

import datetime
import json
import pathlib
import time

import release
import workload
from lan import ROUTER, SERVERS, Lan
from nodes import Node, flash, x86
from steps import attempt, fetch, measured, step, until
from steps import run as execute

UNSET, FUTURE = "1970-01-02T00:00:00", "2040-06-01T12:00:00"
TOLERANCE_SECONDS = 60
# The command's own start takes a moment too.
ERROR_SECONDS_MAX = 3
DAY_SECONDS = 86_400


def run(work: pathlib.Path) -> None:
    lan = Lan(work, ntp_address=SERVERS, dhcp_options=["3", f"121,{SERVERS}/32,{ROUTER}"])
    lan.ntp_enabled = False
    disk = flash(lan, release.bramble_image(), release.artifact("x86.img.xz"), "n1", "--open-api",
                 "--ntp", "files.test")
    node = Node(lan, disk, [*x86(256), "-rtc", f"base={UNSET}"]).power_on()
    node.wait_for_open_api()
    client = workload.Client(release.bramble(), "--url", node.vm.url)
    job = {"command": "date +%Y", "schedule": "* * * * *", "mem": 16}
    assert fetch(f"{node.vm.url}/v1/bramble/jobs/tick", "-X", "PUT", "--json", json.dumps(job))
    client.deploy({"id": "web", "cmd": "exec sleep 100000", "cpus": 0.1, "mem": 16,
                   "labels": {"HAPROXY_0_VHOST": workload.HOST_NAME}})
    until("the alert", lambda: client.attempt("doctor").stdout, lambda text: "clock is not set" in text)
    step("without a clock, an app runs and doctor reports the clock")
    synchronize(lan, node, client)

    cut_at = int(time.time())
    node.cut_power()
    lan.ntp_enabled = False
    node.command += ["-rtc", f"base={FUTURE}"]
    node.power_on().wait_for_open_api()
    assert node.ssh("date +%Y").strip() == FUTURE[:4]
    step("the node has booted with a clock in the future")
    synchronize(lan, node, client)
    assert "power cut" in client("events", "--since", str(cut_at), "--until", str(int(time.time())))
    node.cut_power()
    lan.ntp_enabled = False
    keep_time_offline(lan)


def keep_time_offline(lan: Lan) -> None:
    """Only the agent has a battery clock. The master has two network cards."""
    execute(release.bramble(), "cluster", "new", "site", "--out", lan.work)
    nodes = {}
    for name, role, clock in (("n1", "auto", UNSET), ("n2", "agent", "utc")):
        disk = flash(lan, release.bramble_image(), release.artifact("x86.img.xz"), name, "--cluster", "site",
                     "--keys", lan.work, "--role", role, "--open-api")
        nodes[name] = Node(lan, disk, [*x86(256), "-rtc", f"base={clock}"])
    master, spare = nodes["n1"], lan.port()
    master.command += ["-netdev", spare.options()[0].replace("id=n", "id=spare"),
                       "-device", spare.options()[1].replace("netdev=n", "netdev=spare")]
    for node in nodes.values():
        node.power_on()
    master.wait_for_open_api()
    master.wait_for_console("corrected by the cluster")
    uptime = master.ssh("cat /proc/uptime").split()[0]
    error = check_clock(master, "date +%s", 0)
    measured("a cold boot without NTP, until the date is set; its error",
             f"{uptime} s; {error:.1f} s", "30 s; 2 s")
    step("the master has taken the date of the agent's battery clock")

    client = workload.Client(release.bramble(), "--url", master.vm.url)
    tomorrow = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=1)
    client("os", "time", "set", tomorrow.isoformat(timespec="milliseconds"))
    for node in nodes.values():
        check_clock(node, "date +%s", DAY_SECONDS)
        check_clock(node, "cat /sys/class/rtc/rtc0/since_epoch", DAY_SECONDS)
    step("a user has set all clocks, with the battery clocks")

    # Each run of QEMU starts with the real-time clock of its options.
    for node in nodes.values():
        node.cut_power()
        node.power_on()
    master.wait_for_console("corrected by the cluster")
    for node in nodes.values():
        check_clock(node, "date +%s", 0)
    step("after a power cut, the battery clock outranks the saved times")

    address = until("the second lease", spare.address)
    routes = f"ip route get {ROUTER}"
    assert " eth0 " in master.ssh(routes)
    master.order("set_link", name="n", up=False)
    command = [word.replace(master.address, address) for word in master.ssh_command(routes)]
    until("the second card's route", lambda: attempt(*command).stdout, lambda text: " eth1 " in text)
    step("the second network card takes over from a pulled cable")
    for node in nodes.values():
        node.cut_power()


def check_clock(node: Node, command: str, offset_seconds: int) -> float:
    """Returns by how many seconds the clock, which shows whole seconds, is wrong at least."""
    earliest = time.time()
    shown = int(node.ssh(command)) - offset_seconds
    assert earliest - ERROR_SECONDS_MAX <= shown <= time.time() + ERROR_SECONDS_MAX, (shown, earliest)
    return max(0, earliest - shown - 1, shown - time.time())


def is_current(timestamp: str) -> bool:
    return abs(datetime.datetime.fromisoformat(timestamp).timestamp() - time.time()) < TOLERANCE_SECONDS


def synchronize(lan: Lan, node: Node, client: workload.Client) -> None:
    lan.ntp_enabled = True
    until("the date", lambda: client.json("status")["date"], is_current)
    workload.check_doctor(client)
    before = client.json("job", "inspect", "tick")["successes"]
    until("a scheduled run", lambda: client.json("job", "inspect", "tick")["successes"] > before)
    ca = lan.work / "cluster.pem"
    ca.write_text(client("ca"))
    curl = ("curl", "--cacert", ca, "--connect-to", f"::{node.address}:", f"https://{workload.HOST_NAME}/")
    until("HTTPS", lambda: attempt(*curl), lambda done: done.returncode == 0)
    step("after NTP, the date is right, the job runs and the app's certificate is valid")
