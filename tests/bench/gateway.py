"""Compares a node's gateway with HAProxy on the same host.

The app responds from memory on a second host, and the client runs on a third.
"""

import re
import socket
import statistics
import subprocess
from collections.abc import Iterator

from lab import Lab
from results import Result, Run, ratio

APP_PORT, TCP_PORT, HTTP_PORT = 9000, 8081, 8082
HOST = "web.lan"
CONNECTIONS = 32
SERVER = """\
defaults
  mode http
  timeout connect 5s
  timeout client 60s
  timeout server 60s
listen web
  bind *:$PORT0
  http-request return status 200 content-type text/plain string hello
"""
# One thread, like the gateway.
PROXY = """\
global
  nbthread 1
defaults
  timeout connect 5s
  timeout client 60s
  timeout server 60s
listen tcp
  bind *:{tcp}
  mode tcp
  server web {server}
listen http
  bind *:{http}
  mode http
  http-reuse always
  option forwardfor
  server web {server}
"""


def measure(run: Run) -> Iterator[Result]:
    seconds, rounds = (1, 1) if run.quick else (5, 5)
    lab, proxy = Lab(run.binary, run.root, masters=1, agents=1), None
    try:
        lab.form()
        node, config = lab.masters[0], run.root / "haproxy.cfg"
        config.write_text(PROXY.format(tcp=TCP_PORT, http=HTTP_PORT, server=start_app(lab)))
        proxy = subprocess.Popen([*node.enter(), "haproxy", "-f", config],
                                 stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        for port in (APP_PORT, TCP_PORT, HTTP_PORT, 80):
            lab.wait(f"port {port}", lambda port=port: answers(node.address, port))
        for name, ports in (("a service port", (APP_PORT, TCP_PORT)), ("an HTTP route", (80, HTTP_PORT))):
            # The runs alternate, because other load on the host varies.
            rates = [[per_second(f"http://{node.address}:{port}/", seconds) for port in ports]
                     for _ in range(rounds)]
            own, peer = map(statistics.median, zip(*rates))
            yield ratio(f"Requests through {name}", own, peer, "per s", "HAProxy", at_least=1)
    finally:
        if proxy:
            proxy.kill()
            proxy.wait()
        lab.close()


def start_app(lab):
    """Start the app; returns the address of its task."""
    command = f"cat > /tmp/web.cfg <<END\n{SERVER}END\nexec haproxy -f /tmp/web.cfg"
    agent = lab.agents[0]
    status, _ = lab.masters[0].call("POST", "/v2/apps", {
        "id": "web", "cmd": command, "cpus": 2, "mem": 256,
        "constraints": [["hostname", "CLUSTER", agent.name]],
        "portDefinitions": [{"port": APP_PORT}], "labels": {"HAPROXY_0_VHOST": HOST}})
    assert status == 201, status

    def running():
        _, answer = lab.masters[0].call("GET", "/v2/apps/web/tasks")
        tasks = [task for task in answer["tasks"] if task["state"] == "TASK_RUNNING"]
        return tasks and f"{agent.address}:{tasks[0]['ports'][0]}"
    return lab.wait("the app", running)


def answers(address, port):
    request = f"GET / HTTP/1.1\r\nHost: {HOST}\r\nConnection: close\r\n\r\n".encode()
    try:
        with socket.create_connection((address, port), 1) as client:
            client.sendall(request)
            return client.recv(100).startswith(b"HTTP/1.1 200")
    except OSError:
        return False


def per_second(url, seconds):
    """Requests per second of a client with some connections, each with one request at a time."""
    words = ["wrk", "-t1", f"-c{CONNECTIONS}", f"-d{seconds}", "-H", f"Host: {HOST}"]
    said = subprocess.run([*words, url], check=True, capture_output=True, text=True).stdout
    assert "Non-2xx" not in said, said
    return float(re.search(r"Requests/sec:\s+([\d.]+)", said).group(1))
