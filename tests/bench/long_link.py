"""A volume move over a link with a round trip of 40 ms, beside TLS over TCP. netem may be missing."""

import collections
import multiprocessing
import os
import select
import socket
import ssl
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager

from docker import Rows
from lab import Host, Lab, run
from volumes import bramble, mount, running_on

DELAY_S = 0.02
ETH_P_ALL = 3
SO_RCVBUFFORCE = 33
FRAME_BYTES_MAX = 2048
PORT = 9100
SINK = f"""import socket, ssl, sys
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain(sys.argv[1])
with socket.create_server(("", {PORT})) as server:
    print(flush=True)
    with tls.wrap_socket(server.accept()[0], server_side=True) as connection:
        left = int(sys.argv[2])
        while left: left -= len(connection.recv(1 << 20))
        connection.sendall(b".")
"""


def relay(first: str, second: str) -> None:
    """Passes frames between two interfaces, each after `DELAY_S`."""
    ends = [socket.socket(socket.AF_PACKET, socket.SOCK_RAW | socket.SOCK_NONBLOCK) for _ in range(2)]
    for end, name in zip(ends, (first, second), strict=True):
        end.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 32 << 20)
        end.bind((name, ETH_P_ALL))
    queue: collections.deque[tuple[float, socket.socket, bytes]] = collections.deque()
    while True:
        pause = max(0, queue[0][0] - time.monotonic()) if queue else None
        for end in select.select(ends, [], [], pause)[0]:
            other = ends[1 - ends.index(end)]
            try:
                while True:
                    queue.append((time.monotonic() + DELAY_S, other, end.recv(FRAME_BYTES_MAX)))
            except BlockingIOError:
                pass
        while queue and queue[0][0] <= time.monotonic():
            _, end, frame = queue.popleft()
            end.send(frame)


@contextmanager
def far_away(lab: Lab, host: Host) -> Iterator[None]:
    port = f"p{host.number}"
    run("ip", "link", "add", "far", "up", "type", "veth", "peer", "name", "near")
    run("ip", "link", "set", "near", "master", "br0", "up")
    run("ip", "link", "set", port, "nomaster")
    # The relay needs whole frames with their checksums.
    for enter, name in [([], "near"), *((it.enter(), "eth0") for it in lab.hosts)]:
        subprocess.run([*enter, "ethtool", "-K", name, "tx", "off"], check=True, capture_output=True)
    process = multiprocessing.Process(target=relay, args=(port, "far"))
    process.start()
    try:
        yield
    finally:
        process.kill()
        process.join()
        run("ip", "link", "del", "far")


def tls_seconds(host: Host, data: bytes) -> float:
    pem = f"{host.root}/sink.pem"
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=sink",
                    "-keyout", pem, "-out", pem], check=True, capture_output=True)
    tls = ssl.create_default_context(cafile=pem)
    command = [*host.enter(), sys.executable, "-c", SINK, pem, str(len(data))]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as sink:
        assert sink.stdout and sink.stdout.readline()
        began = time.monotonic()
        with tls.wrap_socket(socket.create_connection((host.address, PORT)), server_hostname="sink") as link:
            link.sendall(data)
            assert link.recv(1)
        return time.monotonic() - began


def move_seconds(lab: Lab, name: str, data: bytes) -> float:
    near, far = lab.hosts
    bramble(near, "volume", "create", name, "--node", near.name)
    (mount(lab, name) / "file").write_bytes(data)
    lab.wait("the task", lambda: running_on(near, name))
    near.must("DELETE", f"/v2/apps/{name}?force=true")
    near.wait_until_empty()
    began = time.monotonic()
    bramble(near, "volume", "move", name, far.name)
    return time.monotonic() - began


def measure(binary: str, root: str, rows: Rows, quick: bool) -> None:
    megabytes, rounds = (10, 1) if quick else (100, 3)
    data = os.urandom(megabytes * 10**6)
    lab = Lab(binary, root, masters=1, agents=1)
    try:
        with far_away(lab, lab.agents[0]):
            lab.form()
            times = [(move_seconds(lab, f"v{number}", data), tls_seconds(lab.agents[0], data))
                     for number in range(rounds)]
    finally:
        lab.close()
    own, tcp = (megabytes / statistics.median(seconds) for seconds in zip(*times, strict=True))
    rows.append((f"volume move of {megabytes} MB at 40 ms ({own:.1f} MB/s) against TLS, median of {rounds}",
                 f"{own / tcp:.2f} x", ">= 0.8 x"))
