"""Common DC/OS CLI commands: `dcos marathon`, `node`, `task`, `service`."""

import json
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

# Longest wait for anything expected, in seconds.
PATIENCE = 60
URL = sys.argv[1]
APP = {"id": "/prod/web", "cmd": "sleep 10000", "cpus": 0.1, "mem": 16, "instances": 1}


def dcos(*words: str, given: str | None = None) -> str:
    """Run one command and return its output."""
    command = [sys.executable, str(Path(__file__).with_name("dcos.py")), *words]
    done = subprocess.run(command, input=given, capture_output=True, text=True, timeout=60)
    assert done.returncode == 0, f"{words}: {done.stdout}{done.stderr}"
    return done.stdout


def main() -> None:
    """Run the commands of an app's life cycle."""
    dcos("marathon", "app", "add", given=json.dumps(APP))
    end = time.monotonic() + PATIENCE
    while not (tasks := json.loads(dcos("task", "--json"))):
        assert time.monotonic() < end, "no task"
        time.sleep(0.2)
    assert [task["name"] for task in tasks] == ["web.prod"], tasks
    assert tasks[0]["id"] in dcos("task"), "the table of tasks"

    nodes = json.loads(dcos("node", "--json"))
    assert sorted(node["type"] for node in nodes) == ["agent", "master (leader)"], nodes
    assert "master (leader)" in dcos("node")
    services = json.loads(dcos("service", "--json"))
    assert [(one["name"], one["active"]) for one in services] == [("marathon", True)], services
    assert "marathon" in dcos("service")
    assert json.loads(dcos("marathon", "leader", "show", "--json"))["ip"] == "127.0.0.1"
    assert "pong" in dcos("marathon", "ping")

    shown = json.loads(dcos("marathon", "app", "show", "/prod/web"))
    assert shown["tasksRunning"] == 1, shown
    assert "/prod/web" in dcos("marathon", "app", "list")
    dcos("marathon", "app", "update", "/prod/web", "instances=2", "--force")
    dcos("marathon", "app", "stop", "/prod/web", "--force")
    assert "/prod" in dcos("marathon", "group", "list")
    dcos("marathon", "app", "remove", "/prod/web", "--force")


with tempfile.TemporaryDirectory() as place:
    os.environ.update(DCOS_DIR=place, DCOS_URL=URL, DCOS_MARATHON_URL=URL)
    main()
