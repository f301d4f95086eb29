"""Three masters on emulated SD cards that their tasks flood, beside a three-member etcd on the same cards."""

import http.client
import os
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import kv
import sd_card
from lab import Host, Lab
from results import Result, Run

WRITE_INTERVAL_S = 0.5
WRITE_TIMEOUT_S = 60
PATIENCE_S = 1200


def write_to_bramble(master: Host) -> bool:
    body = {"value": str(time.time())}
    status, _ = master.try_call("PUT", "/v1/bramble/secrets/bench", body, timeout=WRITE_TIMEOUT_S)
    return status in (200, 201, 204)


def write_to_etcd(member: Host) -> bool:
    try:
        kv.put(kv.connect(member, kv.ETCD_PORT), "bench", f"value={time.time()}")
    except (AssertionError, OSError, http.client.HTTPException):
        return False
    return True


def keep_writing(write: Callable[[Host], bool], host: Host, done: threading.Event) -> tuple[int, int, float]:
    """Returns the number of writes and of failures, and the seconds of the slowest write."""
    times, failures = [], 0
    while not done.wait(WRITE_INTERVAL_S):
        sent = time.monotonic()
        failures += not write(host)
        times.append(time.monotonic() - sent)
    return len(times), failures, max(times)


def flood(lab: Lab, megabytes: int) -> None:
    command = f"dd if=/dev/zero of=copy bs=1M count={megabytes} conv=fsync && echo done && sleep 100000"
    lab.masters[0].must("POST", "/v2/apps", {"id": "copy", "cmd": command, "cpus": 0.1, "mem": 256,
                                             "instances": 3, "constraints": [["hostname", "UNIQUE"]]})
    lab.wait("three copies", lambda: lab.masters[0].verb_output("logs", "copy").count("done") == 3,
             1, PATIENCE_S)


def measure(run: Run) -> Iterator[Result]:
    with ExitStack() as stack:
        lab = Lab(run.binary, run.root, masters=3, agents=0)
        cards = [stack.enter_context(sd_card.mounted(host.data)) for host in lab.hosts]
        for host in lab.hosts:
            os.symlink(host.data, run.root / f"etcd-{host.name}")
        stack.enter_context(sd_card.as_removable(cards, f"{run.root}/sysfs"))
        stack.callback(lab.close)
        lab.form()
        etcd, done = stack.enter_context(kv.etcd(lab, str(run.root))), threading.Event()
        pool = stack.enter_context(ThreadPoolExecutor())
        stack.callback(done.set)
        own = pool.submit(keep_writing, write_to_bramble, lab.masters[0], done)
        peer = pool.submit(keep_writing, write_to_etcd, etcd, done)
        flood(lab, 100 if run.quick else 1000)
    (count, failures, slowest), (peer_count, peer_failures, peer_slowest) = own.result(), peer.result()
    yield Result("Failed API writes while tasks flood all SD cards", failures, "", at_most=0,
                 detail=f"of {count}; etcd: {peer_failures} of {peer_count}")
    yield Result("The slowest of those writes", slowest, "s", at_most=5, detail=f"etcd: {peer_slowest:.1f} s")
