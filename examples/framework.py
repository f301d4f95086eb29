#!/usr/bin/env python3
"""A Mesos framework that runs a shell command several times, and exits with 1 if any run fails.

    sudo examples/framework.py 'echo hello from $MESOS_SANDBOX' --count 3

It needs only Python. Once the cluster has an administrator, set BRAMBLE_TOKEN. From another host, also
pass --master with an HTTPS URL, and set SSL_CERT_FILE to a file with the output of `bramble ca`.
"""

import argparse
import json
import os
import sys
from collections.abc import Iterator
from http.client import HTTPConnection, HTTPException, HTTPResponse, HTTPSConnection
from typing import Any, Optional
from urllib.parse import urlsplit

Json = dict[str, Any]
TASK_SIZE = {"cpus": 0.1, "mem": 32}
ACTIVE = {"TASK_STAGING", "TASK_STARTING", "TASK_RUNNING", "TASK_KILLING"}


class Scheduler:
    def __init__(self, master: str) -> None:
        url = urlsplit(master if "://" in master else f"http://{master}")
        connection = HTTPSConnection if url.scheme == "https" else HTTPConnection
        # The event stream occupies one connection, and all other calls reuse a second one.
        self.stream, self.calls = connection(url.netloc), connection(url.netloc)
        self.headers = {"Content-Type": "application/json"}
        if token := os.environ.get("BRAMBLE_TOKEN"):
            self.headers["Authorization"] = f"Bearer {token}"
        self.identity: Json = {}

    def send(self, connection: HTTPConnection, kind: str, body: Json) -> HTTPResponse:
        data = json.dumps({"type": kind, kind.lower(): body, **self.identity}).encode()
        connection.request("POST", "/api/v1/scheduler", data, self.headers)
        response = connection.getresponse()
        if response.status >= 300:
            sys.exit(f"{kind} failed with status {response.status}: {response.read().decode()}")
        return response

    def call(self, kind: str, **body: Any) -> None:
        try:
            self.send(self.calls, kind, body).read()
        except OSError:
            # The master closes idle connections. The next request opens a new one.
            self.calls.close()
            self.send(self.calls, kind, body).read()

    def events(self, **info: Any) -> Iterator[Json]:
        """Subscribes, and yields the events. Each is preceded by a line with its length."""
        stream = self.send(self.stream, "SUBSCRIBE", {"framework_info": info})
        self.headers["Mesos-Stream-Id"] = stream.headers["Mesos-Stream-Id"]
        while length := stream.readline():
            event = json.loads(stream.read(int(length)))
            if event["type"] == "SUBSCRIBED":
                self.identity = {"framework_id": event["subscribed"]["framework_id"]}
            yield event

    def launch(self, offer: Json, task: Json, waiting: list[str]) -> None:
        """Starts as many of the waiting tasks as fit, and declines the rest of the offer."""
        free = {it["name"]: it["scalar"]["value"] for it in offer["resources"] if "scalar" in it}
        fitting = min(int(free.get(name, 0) / amount + 1e-9) for name, amount in TASK_SIZE.items())
        tasks = [{**task, "task_id": {"value": name}, "name": name, "agent_id": offer["agent_id"]}
                 for name in waiting[:fitting]]
        del waiting[:fitting]
        operation = {"type": "LAUNCH", "launch": {"task_infos": tasks}}
        # Without a filter, the unused resources would not be offered again for 5 seconds.
        self.call("ACCEPT", offer_ids=[offer["id"]], operations=[operation], filters={"refuse_seconds": 0})
        if not waiting:
            # This stops the offers, and leaves the framework's share to others.
            self.call("SUPPRESS")


def describe_task(command: str, image: Optional[str]) -> Json:
    resources = [{"name": name, "type": "SCALAR", "scalar": {"value": amount}}
                 for name, amount in TASK_SIZE.items()]
    container = {"container": {"type": "DOCKER", "docker": {"image": image}}} if image else {}
    return {"resources": resources, "command": {"value": command}, **container}


def run(scheduler: Scheduler, task: Json, count: int) -> bool:
    waiting = [f"example-{number}" for number in range(count)]
    # An update can arrive more than once.
    results: dict[str, str] = {}
    for event in scheduler.events(name="example", user="root"):
        for offer in event.get("offers", {}).get("offers", []):
            scheduler.launch(offer, task, waiting)
        if event["type"] == "ERROR":
            sys.exit(event["error"]["message"])
        if status := event.get("update", {}).get("status"):
            print(status["task_id"]["value"], status["state"], status.get("message", ""), flush=True)
            if "uuid" in status:
                fields = {name: status[name] for name in ("agent_id", "task_id", "uuid")}
                scheduler.call("ACKNOWLEDGE", **fields)
            if status["state"] not in ACTIVE:
                results[status["task_id"]["value"]] = status["state"]
        if scheduler.identity and len(results) >= count:
            scheduler.call("TEARDOWN")
            return set(results.values()) <= {"TASK_FINISHED"}
    sys.exit("the master closed the connection")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("command", help="a shell command")
    parser.add_argument("--count", type=int, default=1, help="the number of tasks")
    parser.add_argument("--image", help="a container image to run the command in")
    parser.add_argument("--master", default="http://localhost:8080", help="the URL of any node")
    options = parser.parse_args()
    template = describe_task(options.command, options.image)
    try:
        finished = run(Scheduler(options.master), template, options.count)
    except (OSError, HTTPException) as error:
        sys.exit(f"the connection to {options.master} failed: {error}")
    sys.exit(0 if finished else 1)
