#!/usr/bin/env python3
"""A Mesos framework that runs a shell command several times, and exits with 1 if any run fails.

    sudo examples/framework.py 'echo hello from $MESOS_SANDBOX' --count 3

It needs only Python. From another host, pass --master and set BRAMBLE_TOKEN.
"""

import argparse
import json
import os
import sys
import urllib.error
import urllib.request
from collections.abc import Iterator
from typing import Any

Json = dict[str, Any]
TASK_SIZE = {"cpus": 0.1, "mem": 32}
ACTIVE = {"TASK_STAGING", "TASK_STARTING", "TASK_RUNNING", "TASK_KILLING"}


class Scheduler:
    def __init__(self, master: str) -> None:
        self.url = f"{master}/api/v1/scheduler"
        self.headers = {"Content-Type": "application/json"}
        if token := os.environ.get("BRAMBLE_TOKEN"):
            self.headers["Authorization"] = f"Bearer {token}"
        self.identity: Json = {}

    def call(self, kind: str, **body: Any) -> Any:
        data = json.dumps({"type": kind, kind.lower(): body, **self.identity}).encode()
        return urllib.request.urlopen(urllib.request.Request(self.url, data, self.headers))

    def events(self) -> Iterator[Json]:
        """Subscribes, and yields the events. Each is preceded by a line with its length."""
        stream = self.call("SUBSCRIBE", framework_info={"name": "example", "user": "root"})
        self.headers["Mesos-Stream-Id"] = stream.headers["Mesos-Stream-Id"]
        while length := stream.readline():
            event = json.loads(stream.read(int(length)))
            if event["type"] == "SUBSCRIBED":
                self.identity = {"framework_id": event["subscribed"]["framework_id"]}
            yield event

    def launch(self, offer: Json, command: str, waiting: list[str]) -> None:
        """Starts as many of the waiting tasks as fit, and declines the rest of the offer."""
        free = {it["name"]: it["scalar"]["value"] for it in offer["resources"] if "scalar" in it}
        fitting = min(int(free.get(name, 0) / amount + 1e-9) for name, amount in TASK_SIZE.items())
        resources = [{"name": name, "type": "SCALAR", "scalar": {"value": amount}}
                     for name, amount in TASK_SIZE.items()]
        tasks = [{"task_id": {"value": name}, "name": name, "agent_id": offer["agent_id"],
                  "resources": resources, "command": {"value": command}} for name in waiting[:fitting]]
        del waiting[:fitting]
        operation = {"type": "LAUNCH", "launch": {"task_infos": tasks}}
        self.call("ACCEPT", offer_ids=[offer["id"]], operations=[operation]).close()


def run(scheduler: Scheduler, command: str, count: int) -> bool:
    waiting = [f"example-{number}" for number in range(count)]
    # An update can arrive more than once.
    results: dict[str, str] = {}
    for event in scheduler.events():
        for offer in event.get("offers", {}).get("offers", []):
            scheduler.launch(offer, command, waiting)
        if event["type"] == "ERROR":
            sys.exit(event["error"]["message"])
        if status := event.get("update", {}).get("status"):
            print(status["task_id"]["value"], status["state"], status.get("message", ""), flush=True)
            if "uuid" in status:
                fields = {name: status[name] for name in ("agent_id", "task_id", "uuid")}
                scheduler.call("ACKNOWLEDGE", **fields).close()
            if status["state"] not in ACTIVE:
                results[status["task_id"]["value"]] = status["state"]
        if scheduler.identity and len(results) >= count:
            scheduler.call("TEARDOWN").close()
            return set(results.values()) <= {"TASK_FINISHED"}
    sys.exit("the master closed the connection")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("command", help="a shell command")
    parser.add_argument("--count", type=int, default=1, help="the number of tasks")
    parser.add_argument("--master", default="http://localhost:8080", help="the URL of any node")
    options = parser.parse_args()
    try:
        sys.exit(0 if run(Scheduler(options.master), options.command, options.count) else 1)
    except urllib.error.HTTPError as error:
        sys.exit(f"{error}: {error.read().decode()}")
    except urllib.error.URLError as error:
        sys.exit(f"cannot reach {options.master}: {error.reason}")
