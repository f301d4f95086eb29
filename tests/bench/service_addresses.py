"""Requests through an nginx that is never reloaded, and the throughput of a service address."""

import concurrent.futures
import contextlib
import http.client
import pathlib
import threading
from collections import Counter
from collections.abc import Callable, Iterator

from compose_engines import ADDRESS, docker_compose, host_network
from docker import INSTALLED, REGISTRY, Rows
from image import registry, save_image
from lab import Lab
from network import Bench, Container, output, resolve
from sandbox import wait

SERVERS = INSTALLED.parent / "servers.tar"
IMAGE = f"{REGISTRY}/servers:1"
CLIENTS, PORT, REQUEST_TIMEOUT_S = 4, 8000, 5
NGINX = "daemon off; events {} http { access_log off; server { location / { proxy_pass http://app; } } }"
PROJECT = """services:
  proxy:
    image: %(image)s
    command: sh -c 'echo "$$CONF" > /nginx.conf; exec nginx -c /nginx.conf'
    environment: {CONF: '%(nginx)s'}
    ports: ['%(port)d:80']
    depends_on: [app]
    deploy: {placement: {constraints: [node.hostname==n1]}}
  app:
    image: %(image)s
    command: sh -c 'echo %(version)d > /tmp/index.html; exec busybox httpd -f -h /tmp'
    stop_signal: KILL
    healthcheck: {test: busybox wget -qO- 127.0.0.1, interval: 1s}
    deploy: {replicas: 2, placement: {constraints: [node.hostname!=n1]}}
"""


def succeeds(address: str) -> bool:
    try:
        with contextlib.closing(http.client.HTTPConnection(address, PORT, timeout=REQUEST_TIMEOUT_S)) as link:
            link.request("GET", "/")
            response = link.getresponse()
            return response.status == 200 and bool(response.read())
    except (OSError, http.client.HTTPException):
        return False


def failures_during(address: str, change: Callable[[], object]) -> str:
    wait("the first response", lambda: succeeds(address))
    stop = threading.Event()

    def client() -> Iterator[bool]:
        while not stop.is_set():
            yield succeeds(address)

    with concurrent.futures.ThreadPoolExecutor(CLIENTS) as pool:
        counts = [pool.submit(lambda: Counter(client())) for _ in range(CLIENTS)]
        try:
            change()
        finally:
            stop.set()
    total = sum((count.result() for count in counts), Counter[bool]())
    return f"{total[False]} of {total[False] + total[True]}"


def deploy(compose: list[str], directory: pathlib.Path, versions: range) -> None:
    for version in versions:
        values = {"image": IMAGE, "nginx": NGINX, "port": PORT, "version": version}
        (directory / "compose.yaml").write_text(PROJECT % values)
        output(*compose, "up", "-d", "--wait", cwd=directory)


def under_docker(root: pathlib.Path, directory: pathlib.Path, rounds: int) -> str:
    (root / "docker").mkdir()
    with (
        host_network(),
        registry(REGISTRY, f"{root}/docker", f"{root}/image.tar", "servers:1"),
        docker_compose(root / "docker") as compose,
    ):
        deploy(compose, directory, range(1))
        return failures_during(ADDRESS, lambda: deploy(compose, directory, range(1, rounds + 1)))


def move_backend(bench: Bench, rounds: int) -> None:
    for host in bench.lab.agents * rounds:
        bench.command("node", "drain", host.name, "--wait")
        bench.command("node", "undrain", host.name)


def throughput(bench: Bench, compose: list[str], directory: pathlib.Path) -> None:
    """The client is nginx's container, and the server one on the same or on another node."""
    tasks = lambda app: bench.master.call("GET", f"/v2/apps/shop/{app}/tasks")[1]["tasks"]  # noqa: E731
    client = Container(bench.master, tasks("proxy")[0])
    for place, host in (("on one node", bench.master), ("between nodes", bench.lab.agents[0])):
        (directory / "compose.yaml").write_text(
            f"services: {{{host.name}: {{image: '{IMAGE}', command: sleep infinity, stop_signal: KILL, "
            f"deploy: {{placement: {{constraints: [node.hostname=={host.name}]}}}}}}}}"
        )
        output(*compose, "up", "-d", "--wait", cwd=directory)
        server = Container(host, tasks(host.name)[0])
        bench.spawn(server, "iperf3", "-s")
        address = bench.lab.wait(
            "the name",
            lambda name=host.name: client.start_thread(resolve, client.dns_server(), name).result(),
        )
        assert address != server.address
        (own, _), (direct, ratio) = bench.throughput((client, address), (client, server.address))
        label = f"service address {place} ({own:.0f} of {direct:.0f} Mbit/s)"
        bench.rows.append((label, f"{ratio:.2f} x", ">= 0.95 x"))


def measure(binary: str, path: str, rows: Rows, quick: bool) -> None:
    if not (INSTALLED.exists() and SERVERS.exists()):
        rows.append(("nginx before a service", "not installed", "run `make bench` on Debian"))
        return
    root, rounds = pathlib.Path(path), 1 if quick else 5
    directory = root / "shop"
    directory.mkdir()
    save_image(f"{root}/image.tar", SERVERS.read_bytes(), [IMAGE], {"Env": ["PATH=/usr/sbin:/usr/bin"]})
    theirs = under_docker(root, directory, rounds)
    lab = Lab(binary, path, masters=1, agents=2)
    bench, master = Bench(lab, path, rows, quick), lab.masters[0]
    compose = [*master.enter(), binary, "--run-dir", f"{master.root}/run", "compose"]
    try:
        lab.form()
        bench.command("load", f"{root}/image.tar")
        deploy(compose, directory, range(1))
        ours = failures_during(master.address, lambda: deploy(compose, directory, range(1, rounds + 1)))
        rows.append((f"failed requests through nginx, {rounds} updates (Docker: {theirs})", ours, "0"))
        moved = failures_during(master.address, lambda: move_backend(bench, rounds))
        rows.append((f"failed requests through nginx, {2 * rounds} drains", moved, "0"))
        throughput(bench, compose, directory)
    finally:
        bench.close()
        lab.close()
