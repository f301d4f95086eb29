"""Compares a node's gateway with HAProxy on the same host.

The app responds from memory on a second host, and the client runs on a third.
"""

import os
import re
import socket
import ssl
import statistics
import subprocess
import tempfile
import time

from jobs import used
from lab import NETWORK, Host, Lab

APP_PORT, TCP_PORT, HTTP_PORT, HTTPS_PORT = 9000, 8081, 8082, 8083
HOST = "web.lan"
CONNECTIONS = 32
IDLE_CONNECTIONS = 1000
# Long enough for socket buffers to fill, and for pooled connections to expire, which takes 2 s.
IDLE_SECONDS = 5
STALLED_DOWNLOADS = 100
PACE = 1000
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
  bind *:{https} ssl crt {pem} alpn h2
  mode http
  http-reuse always
  option forwardfor
  server web {server}
"""


def measure(binary, root, rows, quick):
    """Add a row for each measure: name, value, target."""
    lab = Lab(binary, root, masters=1, agents=1)
    proxy = None
    try:
        lab.form()
        node, server = lab.masters[0], start_app(lab)
        # Without port reuse, HAProxy would run out of ephemeral ports.
        node.inside("sysctl", "-qw", "net.ipv4.tcp_tw_reuse=1")
        config, pem = f"{root}/haproxy.cfg", f"{root}/haproxy.pem"
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256",
                        "-nodes", "-subj", f"/CN={HOST}", "-out", pem, "-keyout", f"{pem}.key"],
                       check=True, capture_output=True)
        with open(config, "w", encoding="utf-8") as file:
            file.write(PROXY.format(tcp=TCP_PORT, http=HTTP_PORT, https=HTTPS_PORT, pem=pem, server=server))
        proxy = subprocess.Popen([*node.enter(), "haproxy", "-f", config],
                                 stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        at = f"{NETWORK}.{node.number}"
        for port in (APP_PORT, TCP_PORT, HTTP_PORT, 80):
            lab.wait(f"port {port}", lambda port=port: answers(at, port))
        rates(at, server, rows, quick)
        cpu_per_request(at, (node.processes("gateway")[0], proxy.pid), rows, quick)
        latencies(at, server, rows, quick)
        memory(node, at, rows)
        stalled_downloads(lab, at, rows)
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


def answers(address, port, host=HOST):
    request = f"GET / HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n".encode()
    try:
        with socket.create_connection((address, port), 1) as client:
            client.sendall(request)
            return client.recv(100).startswith(b"HTTP/1.1 200")
    except OSError:
        return False


def per_second(url, seconds, *headers):
    """Requests per second of a client with some connections, each with one request at a time."""
    words = ["wrk", "-t1", f"-c{CONNECTIONS}", f"-d{seconds}", "-H", f"Host: {HOST}"]
    for header in headers:
        words += ["-H", header]
    said = subprocess.run([*words, url], check=True, capture_output=True, text=True).stdout
    assert "Non-2xx" not in said, said
    return float(re.search(r"Requests/sec:\s+([\d.]+)", said).group(1))


def rates(at, server, rows, quick):
    ways = {
        "L4, requests/s": (APP_PORT, TCP_PORT, ()),
        "L4, connections/s": (APP_PORT, TCP_PORT, ("Connection: close",)),
        "L7, requests/s": (80, HTTP_PORT, ()),
        "L7, connections/s": (80, HTTP_PORT, ("Connection: close",)),
    }
    seconds, rounds = (1, 1) if quick else (5, 5)
    for name, (own, other, headers) in ways.items():
        found = [[], [], []]
        # Interleave the runs, because other load on the host varies.
        for _ in range(rounds):
            for place, port in enumerate((own, other)):
                found[place].append(per_second(f"http://{at}:{port}/", seconds, *headers))
            found[2].append(per_second(f"http://{server}/", seconds, *headers))
        bramble, haproxy, direct = (statistics.median(some) for some in found)
        rows.append((f"gateway: {name}", f"{bramble:,.0f} ({bramble / haproxy:.2f} x HAProxy)",
                     f"(HAProxy {haproxy:,.0f}; without either {direct:,.0f})"))


def cpu_per_request(at: str, pids: tuple[int, int], rows: list[tuple[str, str, str]], quick: bool) -> None:
    """`pids` are those of the gateway and of HAProxy."""
    requests, rounds = (5000, 1) if quick else (100_000, 5)

    def microseconds(pid: int, port: int, url: str, options: list[str]) -> float:
        before = used(pid)[0]
        said = subprocess.check_output(["h2load", *options, f"-c{CONNECTIONS}", f"-n{requests}",
                                        f"--connect-to={at}:{port}", url], text=True)
        assert f"{requests} 2xx" in said, said
        return (used(pid)[0] - before) * 1e6 / requests

    for name, ports, url, options, target in (
        ("HTTP/1", (80, HTTP_PORT), f"http://{HOST}/", ["--h1"], "<= 1 x"),
        ("HTTP/2 with TLS", (443, HTTPS_PORT), f"https://{HOST}/", [], "<= 1.3 x"),
    ):
        found = [[microseconds(pid, port, url, options) for pid, port in zip(pids, ports, strict=True)]
                 for _ in range(rounds)]
        own, ratio = (statistics.median(it) for it in zip(*((a, a / b) for a, b in found), strict=True))
        rows.append((f"gateway: CPU time per request, {name} ({own:.0f} µs), against HAProxy",
                     f"{ratio:.2f} x", target))


def paced(place, port, seconds):
    """Median and 99th percentile in ms of a client that sends a fixed number of requests per second.

    It has one connection: several would send at the same moment and queue behind each other.
    """
    with tempfile.NamedTemporaryFile() as log:
        subprocess.run(
            ["h2load", "--h1", "-c1", f"--rps={PACE}", f"-D{seconds}", f"--log-file={log.name}",
             f"--connect-to={place}:{port}", f"http://{HOST}/"],
            check=True, stdout=subprocess.DEVNULL)
        lines = [line.split() for line in open(log.name, encoding="utf-8")]
    times = sorted(int(time) / 1000 for _, status, time in lines if status == "200")
    assert times and len(times) == len(lines), lines[:3]
    return statistics.median(times), times[len(times) * 99 // 100]


def latencies(at, server, rows, quick):
    seconds = 2 if quick else 20
    place, port = server.split(":")
    direct = paced(place, port, seconds)
    for name, own, other in (("L4", APP_PORT, TCP_PORT), ("L7", 80, HTTP_PORT)):
        bramble, haproxy = (
            [max(0, there - here) for there, here in zip(paced(at, port, seconds), direct)]
            for port in (own, other))
        rows.append((f"gateway: {name}, added at {PACE:,} requests/s, median and 99 %",
                     f"{bramble[0]:.2f} and {bramble[1]:.2f} ms",
                     f"<= 0.1 and 0.5 ms (HAProxy {haproxy[0]:.2f} and {haproxy[1]:.2f})"))


def gateway_kb(node: Host, field: str) -> int:
    """Returns a field of the gateway's smaps_rollup."""
    run_dir = f"{node.root}/run".encode()
    for pid in filter(str.isdigit, os.listdir("/proc")):
        try:
            words = open(f"/proc/{pid}/cmdline", "rb").read().split(b"\0")
            if words[1:3] == [b"gateway", run_dir]:
                lines = open(f"/proc/{pid}/smaps_rollup", encoding="utf-8")
                return next(int(line.split()[1]) for line in lines if line.startswith(f"{field}:"))
        except OSError:
            continue
    raise RuntimeError("no gateway runs")


def stalled_downloads(lab: Lab, at: str, rows: list[tuple[str, str, str]]) -> None:
    """Measures the gateway's growth while clients request a large file and do not read it."""
    node = lab.masters[0]
    command = "busybox dd if=/dev/zero of=index.html bs=1M count=50; exec busybox httpd -f -p $PORT0"
    node.must("POST", "/v2/apps", {"id": "files", "cmd": command, "cpus": 0.1, "mem": 256, "ports": [0],
                                   "labels": {"HAPROXY_0_VHOST": "files.lan"}})
    lab.wait("the file server", lambda: answers(at, 80, "files.lan"))
    # The cluster's CA signs the certificate, and only the gateway's memory matters here.
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE

    def connect(port: int) -> socket.socket:
        client = socket.create_connection((at, port))
        return client if port == 80 else tls.wrap_socket(client, server_hostname="files.lan")

    for name, port in (("HTTP", 80), ("HTTPS", 443)):
        time.sleep(IDLE_SECONDS)
        before = gateway_kb(node, "Anonymous")
        clients = [connect(port) for _ in range(STALLED_DOWNLOADS)]
        for client in clients:
            client.sendall(b"GET / HTTP/1.1\r\nHost: files.lan\r\n\r\n")
            assert client.recv(100).startswith(b"HTTP/1.1 200")
        time.sleep(IDLE_SECONDS)
        growth = (gateway_kb(node, "Anonymous") - before) / 1000 / STALLED_DOWNLOADS
        rows.append((f"  for each of {STALLED_DOWNLOADS} stalled {name} downloads", f"{growth:.2f} MB",
                     "<= 0.2 MB"))
        for client in clients:
            client.close()


def memory(node, at, rows):
    """Measures the gateway's proportional set size (PSS)."""
    def own():
        return gateway_kb(node, "Pss")

    rows.append(("gateway: memory", f"{own() / 1000:.1f} MB", "<= 5 MB"))
    clients = [socket.create_connection((at, 80)) for _ in range(IDLE_CONNECTIONS)]
    for client in clients:
        client.sendall(f"GET / HTTP/1.1\r\nHost: {HOST}\r\n\r\n".encode())
    for client in clients:
        client.recv(1000)
    time.sleep(IDLE_SECONDS)
    rows.append((f"  with {IDLE_CONNECTIONS:,} idle connections", f"{own() / 1000:.1f} MB", "<= 10 MB"))
    for client in clients:
        client.close()
