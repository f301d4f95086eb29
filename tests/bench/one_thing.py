"""The cost of commands about one project, on a node with 4 projects and on one with 40.

Each project has three containers, a network, a volume, a secret and a job. The cost is the CPU time of the
node and the client, and for the remote CLI also the bytes on its link. BENCH_GAPS sets how many
of the worst are listed.
"""

import contextlib
import os
import resource
import statistics
import subprocess
import time
from collections.abc import Iterator

import remote
from compose import project
from compose_engines import ADDRESS, host_network
from lab import in_network
from nomad import processes
from results import Result, Run, number
from sandbox import Bramble, cpu_seconds

SERVICE = ("image: 'bench:1', stop_signal: KILL, command: [sh, -c, 'echo started; exec sleep 100000'], "
           "labels: {BRAMBLE_READY_AFTER: 0s}")
# A command has ended when the node has used less than a fiftieth of a core for this long.
QUIET_S = 0.02
JOB = {"command": "true", "schedule": "0 0 1 1 *", "mem": 16}
CLI = (
    "ps p0", "compose ps", "compose up -d", "compose config", "compose logs", "compose exec -T s0 sleep 0",
    "exec p0-s0-1 sleep 0", "cp compose.yaml p0-s0-1:/copy", "logs p0/s0", "why p0/s0", "inspect p0-s0-1",
    "app inspect p0/s0", "app versions p0/s0", "app history p0/s0", "events p0 --since 1h",
    "volume inspect p0_data", "network inspect p0_default", "image inspect bench:1", "job inspect p0",
    "secret create p0 compose.yaml", "job run p0", "restart p0/s1 --wait", "compose run --rm s1 busybox true",
    "compose -p extra up -d --wait", "compose -p extra down -v",
)
HTTP = (
    "/v2/apps/p0/s0", "/v2/apps/p0/s0/tasks", "/v2/groups/p0", "/v2/apps?id=/p0/",
    "/v1/bramble/projects/p0/source",
    "/ui/apps/p0/s0", "/ui/apps/p0", "/ui/volumes/p0_data", "/ui/jobs/p0", "/ui/create?of=/p0/s0",
)
DOCKER = ("json", "logs?stdout=1", "stats?stream=0&one-shot=1")
CURL = ("curl", "-sSf", "--noproxy", "*", "--compressed")


class Site:
    def __init__(self, run: Run, projects: int, stack: contextlib.ExitStack) -> None:
        self.node = node = Bramble(run.binary, run.directory(str(projects)))
        stack.enter_context(host_network())
        self.network = stack.enter_context(open("/proc/thread-self/ns/net"))
        self.cgroups = stack.enter_context(node.running("--open-api"))
        self.pid = processes(run.binary, self.cgroups, "up")[0]
        node.address = ADDRESS
        self.remote = stack.enter_context(remote.client(node))
        node.prepare()
        for name in (f"p{index}" for index in reversed(range(projects))):
            services = [f"{SERVICE}, volumes: ['data:/data']", SERVICE, SERVICE]
            self.directory = project(run.root / f"{projects}/{name}", services, "volumes: {data: {}}\n")
            node.cli("compose", "up", "-d", "--wait", cwd=self.directory)
            node.cli("secret", "create", name, input=name)
            node.must("PUT", f"/v1/bramble/jobs/{name}", JOB)

    def commands(self) -> dict[str, list[str]]:
        run_dir = f"{self.node.root}/run"
        docker = [*CURL, "--unix-socket", f"{run_dir}/docker-api.sock"]
        return {
            **{line: [self.node.binary, "--run-dir", run_dir, *line.split()] for line in CLI},
            **{f"remote {line}": [*self.remote.command, *line.split()] for line in CLI},
            **{f"GET {path}": [*CURL, f"http://{ADDRESS}:8080{path}"] for path in HTTP},
            "GET over loopback": ["nsenter", "-pt", str(self.pid), *CURL, f"http://localhost:8080{HTTP[0]}"],
            **{f"Docker {path}": [*docker, f"http://docker/containers/p0-s0-1/{path}"] for path in DOCKER},
        }

    def cost(self, name: str) -> tuple[float, float]:
        """Returns milliseconds of CPU time, and kilobytes. The time of curl is not bramble's."""
        def totals() -> tuple[float, float]:
            clients = 0 if CURL[0] in command else sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
            return (cpu_seconds(self.cgroups) + clients) * 1000, self.remote.bytes / 1000

        command = self.commands()[name]
        with in_network(f"/proc/self/fd/{self.network.fileno()}"):
            before = totals()
            done = subprocess.run(command, cwd=self.directory, stdin=subprocess.DEVNULL, capture_output=True,
                                  text=True, check=False)
            used = 0.0
            while used + QUIET_S / 50 < (used := cpu_seconds(self.cgroups)):
                time.sleep(QUIET_S)
            after = totals()
        assert done.returncode == 0, f"{name}: {done.stderr}"
        return after[0] - before[0], after[1] - before[1]


def measure(run: Run) -> Iterator[Result]:
    with contextlib.ExitStack() as stack:
        small, large = (Site(run, projects, stack) for projects in ((1, 2) if run.quick else (4, 40)))
        costs: dict[str, list[tuple[float, ...]]] = {name: [] for name in small.commands()}
        for _ in range(1 if run.quick else 7):
            for name, rounds in costs.items():
                rounds.append(small.cost(name) + large.cost(name))
    gaps = []
    for name, rounds in costs.items():
        small_ms, small_kb, large_ms, large_kb = map(statistics.median, zip(*rounds))
        gaps += [(many / few, f"{name}: {number(few)} and {number(many)} {unit}")
                 for few, many, unit in ((small_ms, large_ms, "ms"), (small_kb, large_kb, "kB")) if few]
    gaps.sort(reverse=True)
    worst = "".join(f"\n  {gap:.2f} x  {text}" for gap, text in gaps[:int(os.environ.get("BENCH_GAPS", "5"))])
    yield Result(f"Cost of {len(costs)} commands with ten times as much of the rest, worst", gaps[0][0], "x",
                 at_most=1.6, detail=f"median: {gaps[len(gaps) // 2][0]:.2f} x{worst}")
