#!/usr/bin/env python3
"""Test a node on a minimal PC: BIOS, one CPU without a random number instruction, and the image's own
boot loader.

    plain.py WORK        WORK holds node.img, key and key.pub

The API requires authentication, and the setup code on the console creates the first user. The node then
loses power while running an app, recovers, moves to another router, reboots and powers off.
"""

import json
import pathlib
import re
import socket
import subprocess
import sys

from machine import STATUS, Emulator, Forwarded, connected, fresh

DISK_BYTES = 1 << 30
# Covers several emulated boots on a busy host.
SECONDS_MAX = 300
OFF_SECONDS_MAX = 120
# Far below the twelve hours (half a lease) after which the DHCP client would renew anyway.
MOVED_SECONDS_MAX = 120
# Unless init makes the kernel gather entropy, the boot stalls for minutes and then continues normally. Only
# the kernel log shows this.
RANDOM_SECONDS_MAX = 90
SETTINGS = """hostname = "plain"
[ssh]
keys = ["{key}"]
"""
USER, PASSWORD = "ann", "ann-password"
APP = {"id": "/menu", "cmd": "exec sleep 1000", "cpus": 0.1, "mem": 16}


def say(text):
    print(f"plain: {text}", flush=True)


class Pc(Emulator):
    """A PC connected to a hub, so that the router can be swapped."""

    def __init__(self, disk, network):
        self.monitor = disk.with_suffix(".monitor")
        netdev, device = network.options()
        super().__init__([
            "qemu-system-x86_64", "-machine", "pc", "-accel", "tcg", "-m", "384",
            "-drive", f"file={disk},format=raw,if=virtio,cache=unsafe",
            "-netdev", netdev.replace("id=n", "id=home,net=10.0.2.0/24"),
            "-netdev", "hubport,hubid=0,id=home-port,netdev=home",
            "-netdev", "hubport,hubid=0,id=n", "-device", f"{device},id=card,romfile=",
            "-monitor", f"unix:{self.monitor},server=on,wait=off",
            "-serial", f"file:{disk.with_suffix('.log')}",
        ], network, disk.with_suffix(".log"), again=True)

    def move(self, key):
        """Moves the cable to a router with a different subnet."""
        ports = ((self.network.port, 8080), (self.network.ssh, 22))
        watch = "while grep -q 1 /sys/class/net/eth0/carrier; do sleep 1; done; echo unplugged > /dev/ttyS0"
        self.ssh(key, f"setsid sh -c '{watch}' < /dev/null > /dev/null 2>&1 &")
        with socket.socket(socket.AF_UNIX) as monitor:
            monitor.settimeout(10)
            monitor.connect(str(self.monitor))
            for command in (
                "", "set_link card off", "netdev_del home-port", "netdev_del home",
                "netdev_add user,id=away,net=10.7.7.0/24",
                *(f"hostfwd_add away tcp:127.0.0.1:{ours}-:{theirs}" for ours, theirs in ports),
                "netdev_add hubport,hubid=0,id=away-port,netdev=away", "set_link card on",
            ):
                monitor.sendall(command.encode() + b"\n" if command else b"")
                said = b""
                while not said.endswith(b"(qemu) "):
                    said += monitor.recv(4096)
                assert b"rror" not in said, f"{command}: {said.decode()}"
                # On a busy host, the guest would miss a link that comes back within milliseconds.
                if command == "set_link card off":
                    self.until(lambda console: "unplugged" in console, self.tail, SECONDS_MAX)

    def runs_app(self, key):
        """Waits until `exec` works in the app's container, because the cluster's status may be stale."""
        ask = "bramble exec menu -- echo here 2>&1 || true"
        self.until(lambda said: said.strip() == "here", lambda: self.ssh(key, ask), SECONDS_MAX)


def add_user(pc):
    """Creates the first user as a person with the console and a browser would."""
    screen = lambda: re.search(r"setup code ([A-Z0-9]{4}-[A-Z0-9]{4}) ", pc.tail())
    code = pc.until(lambda found: found, screen, SECONDS_MAX)[1]
    form = ["-d", f"code={code}", "-d", f"user={USER}", "-d", f"password={PASSWORD}"]
    pc.login = f"{USER}:{PASSWORD}"
    done = subprocess.run(
        ["curl", "-sSk", "-m", "60", "-w", "%{http_code}", *form, f"{pc.url}/ui/first-user"],
        capture_output=True, text=True)
    assert done.stdout == "303", f"{done.stdout} {done.stderr}"
    say("created the first user with the setup code")
    # Password hashing on this CPU exceeds the request timeout, so use a token.
    done = subprocess.run(
        ["curl", "-sSk", "-m", "100", "-X", "PUT", "-u", pc.login,
         "-H", "Content-Type: application/json", "-d", "{}", f"{pc.url}/v1/bramble/whoami/tokens/test"],
        capture_output=True, text=True)
    return f"{USER}:{json.loads(done.stdout)['token']}"


def main(work):
    key = work / "key"
    settings = SETTINGS.format(key=(work / "key.pub").read_text().strip())
    disk = fresh(work / "node.img", work / "plain.disk", DISK_BYTES, settings)
    network = Forwarded()
    with Pc(disk, network) as pc:
        assert pc.get(STATUS) is None, "the API is open"
        login = pc.login = add_user(pc)
        status, seconds = pc.wait(STATUS, connected, SECONDS_MAX)
        assert '"plain"' in json.dumps(status), status
        say(f"responds {seconds:.1f} s after power-on")
        pc.post("/v2/apps", APP)
        pc.runs_app(key)
    with Pc(disk, network) as pc:
        pc.login = login
        _, seconds = pc.wait(STATUS, connected, SECONDS_MAX)
        pc.runs_app(key)
        say(f"responds {seconds:.1f} s after its power was cut, and runs its app")
        ready = re.search(r"\[ *([\d.]+)\] random: crng init done", pc.ssh(key, "dmesg"))
        assert ready, "the kernel did not log the initialization of its RNG"
        say(f"the RNG was ready after {ready[1]} s")
        assert float(ready[1]) < RANDOM_SECONDS_MAX, "bramble waited for entropy"
        pc.move(key)
        # The previous address is not valid on this network.
        pc.until(connected, lambda: pc.get(STATUS, 1), MOVED_SECONDS_MAX)
        assert "10.7.7." in pc.ssh(key, "ip -4 addr"), "no lease from the new router"
        say("got a lease from the new router")
        boots = "cat /proc/sys/kernel/random/boot_id"
        before = pc.ssh(key, boots)
        pc.ssh(key, "reboot")

        def boot():
            # The node may go down during the command.
            try:
                return pc.ssh(key, boots)
            except (AssertionError, subprocess.TimeoutExpired):
                return before

        pc.until(lambda now: now != before, boot, SECONDS_MAX)
        say("rebooted on request")
        pc.ssh(key, "poweroff")
        pc.process.wait(OFF_SECONDS_MAX)
        assert pc.process.returncode == 0, f"QEMU exited with {pc.process.returncode}"
        say("powered off on request")


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]).resolve())
