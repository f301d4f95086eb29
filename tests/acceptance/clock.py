"""A node without a clock boots, and later reaches its own NTP server through a route from DHCP."""

import datetime
import json
import pathlib
import time

import release
import workload
from lan import ROUTER, SERVERS, Lan
from nodes import Node, flash, x86
from steps import attempt, fetch, step, until

UNSET, FUTURE = "1970-01-02T00:00:00", "2040-06-01T12:00:00"
TOLERANCE_SECONDS = 60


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
