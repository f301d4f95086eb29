"""Key rotation under load, and the cost of the access checks beside the previous release."""

import concurrent.futures
import pathlib
import statistics
import threading
import time
from contextlib import ExitStack

from docker import Rows
from image import busybox_image
from lab import Host, Lab
from network import BACKEND, IMAGE, Bench, Container, output
from node_driver import Api
from node_loss import median_seconds

PREVIOUS = pathlib.Path(__file__).parent.parent / "acceptance/previous.sh"
PORT = 9000
WEB = {
    "id": "web", "cmd": "echo 1 > /index.html; exec busybox httpd -f -h /", "cpus": 0.1, "mem": 32,
    "instances": 3, "networks": [BACKEND], "env": {"KEY": {"secret": "s"}}, "secrets": {"s": {"source": "a"}},
    "container": {"type": "MESOS", "docker": {"image": IMAGE},
                  "portMappings": [{"containerPort": 80, "hostPort": 0, "servicePort": PORT}]},
}


def measure(binary: str, root: str, rows: Rows, quick: bool) -> None:
    rotation(binary, f"{root}/rotation", rows, 1 if quick else 7)
    binaries = (binary, f"{output(PREVIOUS)}/bramble")
    rounds = [[speeds(it, f"{root}/{number}-{index}") for index, it in enumerate(binaries)]
              for number in range(1 if quick else 7)]
    for name in rounds[0][0]:
        ratios = [new[name] / old[name] for new, old in rounds]
        value = statistics.median(new[name] for new, _ in rounds)
        rows.append((f"{name}: {value:.2f}; against the previous release",
                     f"{statistics.median(ratios):.2f} x ({min(ratios):.2f} to {max(ratios):.2f})",
                     "within 5 %"))


def formed(stack: ExitStack, lab: Lab, root: str) -> Bench:
    bench = Bench(lab, root, [], True)
    stack.callback(lab.close)
    stack.callback(bench.close)
    lab.form()
    busybox_image(f"{root}/image.tar")
    bench.command("load", f"{root}/image.tar")
    return bench


def is_serving(host: Host) -> bool:
    return Api(host.address, PORT, timeout=2).try_call("GET", "/")[0] == 200


def rotation(binary: str, root: str, rows: Rows, rounds: int) -> None:
    with ExitStack() as stack:
        lab, done = Lab(binary, root, masters=3, agents=0), threading.Event()
        bench, master = formed(stack, lab, root), lab.masters[0]
        master.must("PUT", "/v1/bramble/secrets/a", {"value": "a"})
        master.must("POST", "/v2/apps", WEB)
        lab.wait("the app", lambda: not master.must("GET", "/v2/deployments"))
        lab.wait("its port", lambda: all(map(is_serving, lab.hosts)))

        def tasks() -> set[str]:
            return {task["id"] for task in master.must("GET", "/v2/tasks")["tasks"]}

        def load(host: Host) -> list[bool]:
            return [is_serving(host) for _ in iter(done.is_set, True)]

        pool = stack.enter_context(concurrent.futures.ThreadPoolExecutor())
        stack.callback(done.set)
        before, clients, times = tasks(), pool.map(load, lab.hosts), []
        for _ in range(rounds):
            began = time.monotonic()
            bench.command("key", "rotate")
            times.append(time.monotonic() - began)
            # The load continues, so that a delayed effect is counted too.
            time.sleep(2)
        done.set()
        results = [result for client in clients for result in client]
        rows.append((f"{rounds} key rotations amid {len(results)} requests: failed requests, restarted tasks",
                     f"{results.count(False)}, {len(before - tasks())}", "0, 0"))
        rows.append(("  one rotation", f"{statistics.median(times):.2f} s", ""))


def speeds(binary: str, root: str) -> dict[str, float]:
    with ExitStack() as stack:
        lab = Lab(binary, root, masters=1, agents=1)
        bench, master = formed(stack, lab, root), lab.masters[0]
        bench.client, bench.server = (Container(it, bench.deploy(it.name, it, BACKEND)) for it in lab.hosts)
        bench.wait_for_traffic()
        bench.spawn(bench.server, "iperf3", "-s")
        bench.runs = 3

        def write() -> None:
            master.must("PUT", "/v2/apps/idle?force=true", {"cmd": f"echo {time.time()}", "instances": 0})

        return {
            "overlay throughput in Mbit/s": bench.throughput((bench.client, bench.server.address))[0][0],
            "API read in ms": 1000 * median_seconds(lambda: master.must("GET", "/v2/apps"), 1001),
            "API write in ms": 1000 * median_seconds(write, 201),
        }
