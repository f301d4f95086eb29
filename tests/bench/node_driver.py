"""Starts a bramble node and talks to it. The benchmarks and the comparison with Docker share this."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import pathlib
import signal
import subprocess
from typing import Any

API_PORT = 8080
PATIENCE_S = 60
RESOURCES = ("--resources", "cpus:64;mem:16000;disk:16000;ports:[31000-32000]")


class Api:
    """A client of a JSON API."""

    def __init__(self, address: str, port: int, timeout: float = PATIENCE_S) -> None:
        self.address = address
        self.port = port
        self.timeout = timeout

    def connection(self, timeout: float) -> http.client.HTTPConnection:
        return http.client.HTTPConnection(self.address, self.port, timeout=timeout)

    def send(self, method: str, path: str, body: object, timeout: float | None) -> tuple[int, bytes]:
        connection = self.connection(timeout or self.timeout)
        with contextlib.closing(connection):
            text = None if body is None else json.dumps(body)
            connection.request(method, path, text, {"Content-Type": "application/json"})
            response = connection.getresponse()
            return response.status, response.read()

    def call(self, method: str, path: str, body: object = None,
             timeout: float | None = None) -> tuple[int, Any]:
        status, content = self.send(method, path, body, timeout)
        return status, json.loads(content) if content else None

    def try_call(self, *arguments: Any, **options: Any) -> tuple[int, Any]:
        """Like `call`, with status 0 if there is no response."""
        try:
            return self.call(*arguments, **options)
        except (OSError, http.client.HTTPException, ValueError):
            return 0, None

    def must(self, method: str, path: str, body: object = None) -> Any:
        status, content = self.send(method, path, body, None)
        if status >= 300:
            raise http.client.HTTPException(f"{method} {path}: {status} {content.decode()}")
        return json.loads(content) if content else None


class Node(Api):
    """One node, with its files in `root`. `verb` is the command that starts it."""

    def __init__(self, binary: str, root: str | pathlib.Path, name: str = "bench", verb: str = "up",
                 address: str = "127.0.0.1", timeout: float = PATIENCE_S) -> None:
        super().__init__(address, API_PORT, timeout)
        self.binary = binary
        self.root = root
        self.name = name
        self.verb = verb
        self.log = f"{root}/log"
        self.cgroup = f"/bramble-bench-{os.getpid()}-{name}"
        self.dirs = ["--data-dir", f"{root}/data", "--run-dir", f"{root}/run"]
        self.process: subprocess.Popen | None = None

    def enter(self) -> list[str]:
        """Returns the prefix that runs a command on the node's host."""
        return []

    def start_command(self, *extra: str) -> list[str]:
        return [*self.enter(), self.binary, self.verb, "--name", self.name, *self.dirs, *extra]

    def start(self, *extra: str) -> None:
        with open(self.log, "ab") as log:
            # A session of its own, as a service has.
            self.process = subprocess.Popen(
                self.start_command("--cgroup-parent", self.cgroup, *extra),
                stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=log, start_new_session=True)

    def kill(self, number: int = signal.SIGKILL) -> None:
        """Ends only the bramble process."""
        if self.process:
            self.process.send_signal(number)
            self.process.wait()

    def cli(self, *words: str, **options: Any) -> str:
        """Runs a client command on this node, which must succeed."""
        done = subprocess.run([self.binary, "--run-dir", f"{self.root}/run", *words],
                              capture_output=True, text=True, check=False, **options)
        assert done.returncode == 0, f"{words}: {done.stderr}"
        return done.stdout.strip()

    def verb_output(self, *words: str) -> str:
        """Returns what a client command prints on this node, or nothing if it fails."""
        done = subprocess.run([*self.enter(), self.binary, *words, "--run-dir", f"{self.root}/run"],
                              stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, check=False)
        return done.stdout.decode().strip() if done.returncode == 0 else ""

    def processes(self, *verbs: str) -> list[int]:
        """Returns the PIDs of the node's processes that run one of these subcommands."""
        found = []
        for pid in filter(str.isdigit, os.listdir("/proc")):
            with contextlib.suppress(OSError):
                words = pathlib.Path(f"/proc/{pid}/cmdline").read_text(errors="replace").split("\0")
                if len(words) > 2 and words[1] in verbs and words[2].startswith(f"{self.root}/"):
                    found.append(int(pid))
        return found

    def running_task(self, app: str) -> str | None:
        _, response = self.try_call("GET", f"/v2/apps/{app}/tasks", timeout=1)
        tasks = (response or {}).get("tasks", [])
        return next((task["id"] for task in tasks if task["state"] == "TASK_RUNNING"), None)
