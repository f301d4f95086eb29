"""The compose journey: the same projects under Docker and bramble, on this kernel and on cgroup v2."""

import os
import pathlib
import subprocess
import sys

import package
from lan import Lan
from release import TOP, bramble
from steps import step, until


def run(work: pathlib.Path) -> None:
    subprocess.run([TOP / "tests/acceptance/oracle/run.sh", bramble()], check=True)
    step("the scenarios differ only as documented")
    lan = Lan(work)
    lan.start_registry()
    host = package.boot_debian(lan, docker=True)
    host.ssh(package.INSTALL)
    until("the agent",
          lambda: '"connected": true' in host.try_ssh("bramble --json node resources").stdout)
    host.ssh("bramble settings allow-privileged=true")
    subprocess.run([sys.executable, "-u", TOP / "tests/acceptance/oracle/guest.py",
                    *host.ssh_command("")[:-1]],
                   env={**os.environ, "PYTHONPATH": str(TOP / "tests/bench")}, check=True)
    step("limits, swap and exec on cgroup v2 differ only as documented")
    host.cut_power()
