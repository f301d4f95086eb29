"""What a node costs when it is left alone: growth, idle disk writes, the journal and old logs."""

import contextlib
import os
import pathlib
import signal
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator

from node_driver import Node

Rows = list[tuple[str, str, str]]
SMALL = {"cpus": 0.01, "mem": 16, "instances": 1}
CHECKED_TASKS = 200
JOBS = 50
SANDBOXES_MAX = 1024
WAIT_SECONDS_MAX = 3600
# The usage history is saved once an hour.
IDLE_SECONDS = 3600
# The sizes of the journal's classes in MiB, and of one file in bytes.
JOURNAL_CLASSES = {"audit": 8, "workloads": 5, "cluster": 2, "refusals": 1}
SEGMENT_BYTES = 128 << 10


@contextlib.contextmanager
def started(binary: str, root: str, name: str) -> Iterator[Node]:
    os.makedirs(f"{root}/{name}/run")
    subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=755", "run", f"{root}/{name}/run"], check=True)
    node = Node(binary, f"{root}/{name}")
    try:
        node.up()
        yield node
    finally:
        node.down()
        subprocess.run(["umount", "--lazy", f"{node.root}/run"], check=True)


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.2)


def counter(pid: int, file: str, name: str) -> int:
    lines = pathlib.Path(f"/proc/{pid}/{file}").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(name))


def disk_usage(path: object, unit: str) -> int:
    done = subprocess.run(["du", "-sx", unit, str(path)], capture_output=True, check=False)
    return int(done.stdout.split()[0])


def sizes(node: Node) -> dict[str, int]:
    pid, executors = node.process.pid, node.processes("executor")
    return {"memory of the node, kB": counter(pid, "status", "RssAnon"),
            "memory of executors, kB": sum(counter(it, "status", "RssAnon") for it in executors),
            "descriptors": len(os.listdir(f"/proc/{pid}/fd")),
            "inodes in the run directory": disk_usage(f"{node.root}/run", "--inodes"),
            "inodes in the data directory": disk_usage(f"{node.root}/data", "--inodes"),
            "data directory, kB": disk_usage(f"{node.root}/data", "-k")}


def growth(node: Node, name: str, total: int, reach: Callable[[int], None], rows: Rows) -> None:
    counts, samples = (total // 10, total // 2, total), []
    for count in counts:
        reach(count)
        samples.append(sizes(node))
    for what in samples[0]:
        rows.append((f"after {counts} {name}: {what}", ", ".join(str(it[what]) for it in samples), "bounded"))


def health_checks(node: Node, rows: Rows, quick: bool) -> None:
    # Each check appends a byte to a file, which stays within one disk block.
    check = {"protocol": "COMMAND", "command": {"value": "echo >> $MESOS_SANDBOX/checks"},
             "intervalSeconds": 1, "delaySeconds": 0, "maxConsecutiveFailures": 0}
    node.start_app({**SMALL, "id": "checked", "cmd": "exec sleep 100000", "instances": CHECKED_TASKS,
                    "healthChecks": [check]})
    sandboxes = pathlib.Path(node.root, "data/sandboxes")

    def reach(count: int) -> None:
        wait_until(lambda: sum(file.stat().st_size for file in sandboxes.glob("*/**/checks")) >= count)
    growth(node, "health checks", 2000 if quick else 100_000, reach, rows)


def job_runs(node: Node, rows: Rows, quick: bool) -> None:
    paths = [f"/v1/bramble/jobs/j{number}" for number in range(JOBS)]
    for path in paths:
        node.must("PUT", path, {"command": "echo done", "cpus": 0.01, "mem": 16})

    def finished() -> int:
        return sum(node.must("GET", path)["successes"] for path in paths)

    def reach(count: int) -> None:
        for done in range(finished(), count, JOBS):
            for path in paths:
                node.must("POST", f"{path}/runs")
            wait_until(lambda goal=done + JOBS: finished() >= goal)
        wait_until(lambda: not node.processes("executor"))
        wait_until(lambda: len(os.listdir(f"{node.root}/data/sandboxes")) <= SANDBOXES_MAX + JOBS)
    growth(node, "job runs", 500 if quick else 10_000, reach, rows)


def idle_writes(node: Node, rows: Rows, quick: bool, apps: int) -> None:
    for number in range(apps):
        node.start_app({**SMALL, "id": f"quiet{number}", "cmd": "exec sleep 100000"})
    # The service table and the first automatic backup follow the last change.
    time.sleep(3 if quick else 130)
    pids = [node.process.pid, *node.processes("executor", "gateway")]
    before, seconds = sum(counter(pid, "io", "write_bytes") for pid in pids), 10 if quick else IDLE_SECONDS
    time.sleep(seconds)
    written = sum(counter(pid, "io", "write_bytes") for pid in pids) - before
    rows.append((f"disk writes with {apps} quiet apps, from {seconds} s",
                 f"{written * 86400 / seconds / 1e6:.2f} MB a day", "<= 5 MB" if apps else "none"))


def median_seconds(node: Node, *command: str) -> float:
    times = []
    for _ in range(21):
        start = time.monotonic()
        assert node.verb_output(*command), command
        times.append(time.monotonic() - start)
    return statistics.median(times)


def journal(node: Node, rows: Rows, _quick: bool) -> None:
    """Fills each class with copies of a real entry, and searches for the original, which is the oldest."""
    node.start_app({**SMALL, "id": "needle", "cmd": "exec sleep 100000"})
    directory = pathlib.Path(node.root, "data/master/journal")
    original = directory / "audit/00000000"
    wait_until(lambda: original.exists() and "needle" in original.read_text())

    def query() -> tuple[float, int]:
        node.up()
        seconds = median_seconds(node, "events", "needle", "--since", "1d")
        memory_kb = counter(node.process.pid, "status", "RssAnon")
        node.kill(signal.SIGTERM)
        return seconds, memory_kb
    node.kill(signal.SIGTERM)
    _, empty_kb = query()
    line = original.read_text().splitlines(keepends=True)[-1].replace("needle", "hay")
    for name, mib in JOURNAL_CLASSES.items():
        (directory / name).mkdir(exist_ok=True)
        for number in range(1, (mib << 20) // SEGMENT_BYTES):
            (directory / name / f"{number:08}").write_text(line * (SEGMENT_BYTES // len(line)))
    seconds, full_kb = query()
    rows.append(("full journal: size on disk", f"{disk_usage(directory, '-k') / 1000:.1f} MB", "<= 32 MB"))
    rows.append(("full journal: extra memory", f"{(full_kb - empty_kb) / 1000:.1f} MB", "<= 2 MB"))
    rows.append(("full journal: filtered query, median", f"{seconds:.3f} s", "<= 0.2 s"))


def old_logs(node: Node, rows: Rows, quick: bool) -> None:
    earlier, times = 50 if quick else 1000, []
    for name, last in (("new", 1), ("old", earlier + 1)):
        command = f"seq 200; case $MESOS_TASK_ID in *.{last}) echo up; exec sleep 10000;; esac; exit 1"
        node.must("POST", "/v2/apps", {**SMALL, "id": name, "cmd": command, "backoffSeconds": 0})
        wait_until(lambda app=name: node.verb_output("logs", app).endswith("up"))
        # With `--since`, piped output covers earlier tasks too.
        times.append(median_seconds(node, "logs", name, "--tail", "100", "--since", "1d"))
    rows.append((f"logs --tail 100 after {earlier} tasks, median",
                 f"{times[1] * 1000:.1f} ms, {times[1] / times[0]:.1f} x a new app", "<= 2 x"))


def measure(binary: str, root: str, rows: Rows, quick: bool) -> None:
    for benchmark in (journal, old_logs, job_runs, health_checks):
        with started(binary, root, benchmark.__name__) as node:
            benchmark(node, rows, quick)


def measure_idle(binary: str, root: str, rows: Rows, quick: bool) -> None:
    for apps in (0, 10):
        with started(binary, root, f"idle{apps}") as node:
            idle_writes(node, rows, quick, apps)
