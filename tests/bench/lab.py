"""Hosts on a bridge for the measurements: each is a network namespace that runs bramble.

The caller must already be in a private network namespace. The bridge is created there, so that the
benchmark reaches every host and nothing else.
"""

import contextlib
import ctypes
import glob
import os
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator

import power
from node_driver import PATIENCE_S, RESOURCES, Node

NETWORK = "10.78.0"


def run(*words):
    subprocess.run(words, check=True)


@contextlib.contextmanager
def in_network(namespace: str) -> Iterator[None]:
    """Moves this thread to the network namespace at a path."""
    def enter(descriptor: int) -> None:
        if ctypes.CDLL(None, use_errno=True).setns(descriptor, 0):
            raise OSError(ctypes.get_errno(), "cannot change the network namespace")

    with open("/proc/thread-self/ns/net") as own, open(namespace) as other:
        enter(other.fileno())
        try:
            yield
        finally:
            enter(own.fileno())


def cgroup_directories(parent):
    """Every directory of a cgroup parent in every hierarchy, deepest first."""
    for line in open("/proc/self/mounts"):
        _, point, kind, *_ = line.split(" ")
        if kind.startswith("cgroup"):
            for directory, _, _ in os.walk(point + parent, topdown=False):
                yield directory


class Host(Node):
    """A machine with one bramble, started by `verb`."""

    def __init__(self, binary, root, number, verb, log, prefix="n"):
        name = f"{prefix}{number}"
        super().__init__(binary, f"{root}/{name}", name, verb, f"{NETWORK}.{number}", timeout=10)
        self.number = number
        self.log = log
        self.data = f"{self.root}/data"
        os.makedirs(self.root)
        self.connect()

    def boot(self):
        """Follows `power_off`. It does not start bramble."""
        power.restore(self.data)
        self.connect()

    def connect(self):
        self.anchor = subprocess.Popen(["unshare", "--net", "sleep", "infinity"])
        own = os.readlink("/proc/self/ns/net")
        while os.readlink(f"/proc/{self.anchor.pid}/ns/net") == own:
            time.sleep(0.002)
        port = f"p{self.number}"
        run("ip", "link", "add", port, "type", "veth", "peer", "name", "eth0",
            "netns", str(self.anchor.pid))
        run("ip", "link", "set", port, "master", "br0", "up")
        self.inside("ip", "link", "set", "lo", "up")
        self.inside("ip", "addr", "add", f"{self.address}/24", "brd", "+", "dev", "eth0")
        self.inside("ip", "link", "set", "eth0", "up")

    @property
    def network(self) -> str:
        return f"/proc/{self.anchor.pid}/ns/net"

    def enter(self):
        return ["nsenter", f"--net={self.network}"]

    def inside(self, *words):
        run(*self.enter(), *words)

    def unplug(self):
        run("ip", "link", "set", f"p{self.number}", "down")

    def power_off(self):
        """Ends everything on a host with a disk of its own, which loses the writes that were not synced."""
        assert os.path.ismount(self.data), f"{self.name} has no disk of its own"
        self.unplug()
        # No process may react to the failure of its disk.
        for pid in {self.process.pid, *self.task_pids()}:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGSTOP)
        power.cut(self.data)
        self.close()

    def close(self):
        """Kills everything on the host without letting a packet out."""
        if self.anchor.poll() is not None:
            return
        self.unplug()
        if self.process:
            self.kill()
        self.end_tasks()
        self.anchor.kill()
        self.anchor.wait()
        # The kernel removes the namespace asynchronously, so the link may already be gone.
        subprocess.run(["ip", "link", "del", f"p{self.number}"], check=False,
                       stderr=subprocess.DEVNULL)
        # Hosts share this mount namespace, so their replicated volumes stay mounted.
        for volume in glob.glob(f"{self.root}/run/volumes/*"):
            subprocess.run(["umount", "--lazy", volume], check=False, stderr=subprocess.DEVNULL)
        shutil.rmtree(f"{self.root}/run", ignore_errors=True)

    def end_tasks(self):
        deadline = time.monotonic() + 5
        while time.monotonic() < deadline and (pids := self.task_pids()):
            for pid in pids:
                try:
                    os.kill(pid, signal.SIGKILL)
                except ProcessLookupError:
                    pass
            time.sleep(0.02)
        for directory in cgroup_directories(self.cgroup):
            try:
                os.rmdir(directory)
            except OSError:
                pass

    def task_pids(self):
        found = set()
        for directory in cgroup_directories(self.cgroup):
            try:
                found.update(map(int, open(f"{directory}/cgroup.procs")))
            except OSError:
                pass
        return found | set(self.processes("executor", "gateway"))


class Lab:
    """Masters (each an agent too) and agents on one bridge."""

    def __init__(self, binary, root, masters, agents, prefix="n", with_disks=False):
        run("ip", "link", "add", "br0", "type", "bridge", "mcast_snooping", "0",
            "forward_delay", "0")
        run("ip", "addr", "add", f"{NETWORK}.254/24", "brd", "+", "dev", "br0")
        run("ip", "link", "set", "br0", "up")
        verbs = ["up"] * masters + ["agent"] * agents
        # Logs are outside the host directories, so that they survive a failed run.
        self.hosts = [Host(binary, root, n + 1, verb, f"{root}/n{n + 1}.log", prefix)
                      for n, verb in enumerate(verbs)]
        self.disks = [host.data for host in self.hosts if with_disks]
        for disk in self.disks:
            power.create_disk(disk)
        self.masters = self.hosts[:masters]
        self.agents = self.hosts[masters:]
        self.resources = list(RESOURCES)

    def start(self, host, *extra):
        http_flags = [] if host.verb == "agent" else ["--open-api"]
        host.start(*self.resources, *http_flags, *extra)

    def form(self):
        """Starts all hosts, and waits until they are one cluster with all its voters."""
        first = self.masters[0]
        self.start(first)
        token = self.wait("a token", lambda: first.verb_output("token"))
        for host in self.hosts[1:]:
            self.start(host, "--token", token)
        self.wait("all nodes in one cluster", self.is_formed)

    def is_formed(self):
        return self.leader() and self.voters() == len(self.masters) and \
            self.connected() == len(self.hosts)

    def leader(self):
        """The leader, if all masters agree on it."""
        named = {self.said_leader(host) for host in self.masters if host.process.poll() is None}
        if len(named) != 1:
            return None
        name = named.pop()
        return next((host for host in self.masters if name in (host.name, host.address)), None)

    @staticmethod
    def said_leader(host):
        status, answer = host.try_call("GET", "/v2/leader")
        if status != 200:
            return None
        return answer["leader"].rsplit(":", 1)[0]

    def voters(self):
        """The number of voters in the most recently logged membership change."""
        changes = [line for host in self.masters for line in open(host.log, errors="replace")
                   if "change=SetVoters(" in line]
        # A line begins with its time.
        return max(changes).split("SetVoters(")[1].count(",") + 1 if changes else 1

    def connected(self):
        status, answer = self.masters[0].try_call("GET", "/v1/bramble/agents")
        return sum(agent["connected"] for agent in answer) if status == 200 else 0

    def wait(self, what, seen, pause=0.01, timeout=PATIENCE_S):
        deadline = time.monotonic() + timeout
        while time.monotonic() < deadline:
            if found := seen():
                return found
            time.sleep(pause)
        raise TimeoutError(f"timed out after {timeout} s waiting for {what}")

    def close(self):
        for host in self.hosts:
            host.close()
        for disk in self.disks:
            subprocess.run(["umount", "--lazy", disk], check=False)
        subprocess.run(["ip", "link", "del", "br0"], check=False)
