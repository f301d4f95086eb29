"""Benchmarks the cluster network: throughput beside nebula and wireguard-go, latencies, recovery, memory.

Two agents run the containers, and a third is the baseline for memory.
Two hosts without bramble on the same switch run the alternatives.
All links lack segmentation offload and merge received packets, like a simple network card.
"""

import concurrent.futures
import ctypes
import json
import os
import re
import socket
import statistics
import struct
import subprocess
import time

from lab import NETWORK, PATIENCE_S, Host, Lab, run

IMAGE = "bench:1"
BACKEND = {"mode": "container", "name": "backend"}
FLOATING_ADDRESS = f"{NETWORK}.200"
# Hosts alternate between their first address and the one that is this much higher.
ADDRESS_OFFSET = 100
# The timeout of a single attempt, after which a probe is repeated.
PROBE_S = 0.02
POLL_S = 0.002
# Long enough for the gateway to release its packet buffers.
SETTLE_S = 10
CLONE_NEWNET = 0x40000000


def measure(binary, root, rows, quick, image):
    """Add a row for each measure: name, value, target. `image` writes the archive of IMAGE."""
    lab = Lab(binary, root, masters=1, agents=3)
    bench = Bench(lab, root, rows, quick)
    try:
        bench.add_bare_hosts()
        lab.form()
        image(f"{root}/image.tar")
        bench.command("load", f"{root}/image.tar")
        bench.idle_memory()
        bench.start_time()
        bench.name_latency()
        bench.encrypted_throughput()
        bench.memory_row("  after the throughput runs", "")
        bench.address_changes()
        bench.plain_throughput()
        bench.floating_address()
    finally:
        bench.close()
        lab.close()


class Container:
    """The network namespace of an app's only task."""

    def __init__(self, host, task):
        self.address = task["ipAddresses"][0]["ipAddress"]
        self.pid = next(pid for pid in host.task_pids() if has_address(pid, self.address))

    def enter(self):
        return ["nsenter", f"--net=/proc/{self.pid}/ns/net"]

    def start_thread(self, function, *arguments):
        """Runs a function in the container's network, and returns its future."""
        def inside():
            with open(f"/proc/{self.pid}/ns/net") as namespace:
                assert ctypes.CDLL(None).setns(namespace.fileno(), CLONE_NEWNET) == 0
            return function(*arguments)

        pool = concurrent.futures.ThreadPoolExecutor(1)
        future = pool.submit(inside)
        pool.shutdown(wait=False)
        return future

    def dns_server(self):
        with open(f"/proc/{self.pid}/root/etc/resolv.conf") as file:
            return re.search(r"nameserver (\S+)", file.read())[1]


class Bench:
    def __init__(self, lab, root, rows, quick):
        self.lab, self.root, self.rows = lab, root, rows
        self.master = lab.masters[0]
        self.bare, self.processes = [], []
        self.client = self.server = None
        self.starts, self.runs, self.run_seconds = (3, 1, 1) if quick else (20, 15, 1)
        self.settle_seconds = 1 if quick else SETTLE_S

    def add_bare_hosts(self):
        self.bare = [Host(None, self.root, number, None, None) for number in (11, 12)]
        for host in self.lab.hosts + self.bare:
            offloads = ["tso", "off", "tx-udp-segmentation", "off", "gro", "on"]
            output(*host.enter(), "ethtool", "-K", "eth0", *offloads)
            output("ethtool", "-K", f"p{host.number}", *offloads[:4])

    def close(self):
        for process in self.processes:
            process.terminate()
            process.wait()
        for host in self.bare:
            host.close()

    def spawn(self, place, *command):
        with open(f"{self.root}/tools.log", "ab") as log:
            self.processes.append(subprocess.Popen([*place.enter(), *command], stdout=log, stderr=log))

    def command(self, *words):
        output(*self.master.enter(), self.master.binary, *words, "--run-dir", f"{self.master.root}/run")

    def deploy(self, name, host, network):
        """Creates a web server, and returns its task as soon as it runs."""
        status, response = self.master.call("POST", "/v2/apps", {
            "id": name, "cmd": "exec busybox httpd -f -p 8000", "cpus": 0.1, "mem": 16, "networks": [network],
            "container": {"type": "MESOS", "docker": {"image": IMAGE}},
            "labels": {"BRAMBLE_READY_AFTER": "0s"}, "constraints": [["hostname", "CLUSTER", host.name]]})
        assert status == 201, response

        def running():
            tasks = self.master.call("GET", f"/v2/apps/{name}/tasks")[1]["tasks"]
            return next((task for task in tasks if task["state"] == "TASK_RUNNING"), None)

        return self.lab.wait(f"a task of {name}", running, POLL_S)

    def remove(self, *names):
        for name in names:
            self.master.call("DELETE", f"/v2/apps/{name}?force=true")
        self.lab.wait("the removal", lambda: self.master.call("GET", "/v2/deployments")[1] == [])

    def tunnels(self):
        nodes = (self.master.try_call("GET", "/v1/bramble/tunnels", timeout=1)[1] or {}).get("nodes", [])
        return {node["name"]: node for node in nodes}

    def wait_for_traffic(self):
        """Returns the time at which the client container first reaches the server container."""
        return self.client.start_thread(first_success, lambda: accepts(self.server.address)).result()

    def idle_memory(self):
        # The host's memory reclaim moves the figures over time, so all are read at the same moment.
        agents = dict(zip(("client", "server"), self.lab.agents))
        self.deploy("baseline", self.lab.agents[2], {"mode": "host"})
        self.client, self.server = (Container(host, self.deploy(name, host, BACKEND))
                                    for name, host in agents.items())
        self.wait_for_traffic()
        self.memory_row("network: extra idle memory of a node", "<= 3 MB")

    def memory_row(self, name, target):
        time.sleep(self.settle_seconds)
        client, server, baseline = map(node_memory_mb, self.lab.agents)
        self.rows.append((name, f"{(client + server) / 2 - baseline:.1f} MB", target))

    def start_time(self):
        times = {"host": [], "container": []}
        for _ in range(self.starts):
            for network in ({"mode": "host"}, BACKEND):
                begin = time.monotonic()
                self.deploy("start", self.lab.agents[1], network)
                times[network["mode"]].append((time.monotonic() - begin) * 1000)
                self.remove("start")
        host, container = map(statistics.median, times.values())
        self.rows.append((f"network: extra start time of a task (host networking: {host:.0f} ms)",
                          f"{container - host:.0f} ms", "<= 20 ms"))

    def name_latency(self):
        times, dns_server = [], self.client.dns_server()
        for number in range(self.starts):
            name = f"new{number}"
            reached = self.client.start_thread(first_success, lambda n=name: accepts(resolve(dns_server, n)))
            self.deploy(name, self.lab.agents[1], BACKEND)
            ready = time.monotonic()
            times.append(max(reached.result() - ready, 0) * 1000)
            self.remove(name)
        self.rows.append((f"network: ready to reachable by name from another node (max {max(times):.0f} ms)",
                          f"{statistics.median(times):.0f} ms", "<= 100 ms"))

    def throughput(self, *routes):
        """Runs one TCP stream from each (source, address) in turn.

        Returns each route's median Mbit/s, with the median ratio of the first route to it. Ratios are
        taken within a round, because a shared host's speed drifts by more than the routes differ.
        """
        def once(source, address):
            iperf = ["iperf3", "-J", "-c", address, "--connect-timeout", "3000", "-t", str(self.run_seconds)]
            done = subprocess.run([*source.enter(), *iperf], capture_output=True, check=False)
            received = json.loads(done.stdout)["end"].get("sum_received")
            return received and received["bits_per_second"] / 1e6

        rounds = [[self.lab.wait(f"iperf3 at {route[1]}", lambda r=route: once(*r), 0.2) for route in routes]
                  for _ in range(self.runs)]
        return [(statistics.median(results[at] for results in rounds),
                 statistics.median(results[0] / results[at] for results in rounds))
                for at in range(len(routes))]

    def encrypted_throughput(self):
        for place in (self.server, self.bare[1]):
            self.spawn(place, "iperf3", "-s")
        others = {"nebula": self.start_nebula(), "wireguard-go": self.start_wireguard_go()}
        (own, _), *results = self.throughput((self.client, self.server.address),
                                             *((self.bare[0], address) for address in others.values()))
        device = self.tunnels()[self.lab.agents[0].name]["device"]
        self.rows.append((f"network: encrypted throughput between containers, {device} WireGuard",
                          f"{own:.0f} Mbit/s", ""))
        for name, (result, ratio) in zip(others, results):
            self.rows.append((f"  compared with {name} ({result:.0f} Mbit/s)", f"{ratio:.2f} x",
                              ">= 2 x (userspace)"))

    def start_nebula(self):
        """Connects the bare hosts, and returns the second one's address in the tunnel."""
        output("nebula-cert", "ca", "-name", "bench", cwd=self.root)
        for host, peer in (self.bare, reversed(self.bare)):
            output("nebula-cert", "sign", "-name", host.name, "-ip", f"10.79.0.{host.number}/24",
                   cwd=self.root)
            files = f"{self.root}/{host.name}"
            with open(f"{files}.yml", "w") as file:
                everything = [{"port": "any", "proto": "any", "host": "any"}]
                json.dump({
                    "pki": {"ca": f"{self.root}/ca.crt", "cert": f"{files}.crt", "key": f"{files}.key"},
                    "static_host_map": {f"10.79.0.{peer.number}": [f"{peer.address}:4242"]},
                    "listen": {"host": "0.0.0.0", "port": 4242}, "tun": {"mtu": 1420},
                    # The cipher of WireGuard, and nebula's fastest on boards without AES instructions.
                    "cipher": "chachapoly", "firewall": {"inbound": everything, "outbound": everything},
                }, file)
            self.spawn(host, "nebula", "-config", f"{files}.yml")
        return f"10.79.0.{self.bare[1].number}"

    def start_wireguard_go(self):
        """Connects the bare hosts, and returns the second one's address in the tunnel."""
        keys = {host: output("wg", "genkey") for host in self.bare}
        for host, peer in (self.bare, reversed(self.bare)):
            # The name is also that of a control socket, which all network namespaces share.
            name = f"wg{os.getpid()}-{host.number}"
            self.spawn(host, "wireguard-go", "--foreground", name)
            self.lab.wait("wireguard-go", lambda n=name: os.path.exists(f"/var/run/wireguard/{n}.sock"))
            with open(f"{host.root}/key", "w") as file:
                file.write(keys[host])
            host.inside("wg", "set", name, "private-key", f"{host.root}/key", "listen-port", "51820",
                        "peer", output("wg", "pubkey", input=keys[peer]), "allowed-ips", "10.80.0.0/24",
                        "endpoint", f"{peer.address}:51820")
            host.inside("ip", "address", "add", f"10.80.0.{host.number}/24", "dev", name)
            host.inside("ip", "link", "set", name, "mtu", "1420", "up")
        return f"10.80.0.{self.bare[1].number}"

    def address_changes(self):
        times = []
        for offset in (ADDRESS_OFFSET, 0) * min(self.runs, 2):
            for host in self.lab.hosts:
                host.inside("ip", "address", "del", f"{host.address}/24", "dev", "eth0")
            begin = time.monotonic()
            for host in self.lab.hosts:
                host.address = f"{NETWORK}.{host.number + offset}"
                host.inside("ip", "address", "add", f"{host.address}/24", "brd", "+", "dev", "eth0")
            times.append(self.wait_for_traffic() - begin)
            # A task starts only once its agent has a session with the master again.
            for host in self.lab.agents[:2]:
                self.deploy("moved", host, BACKEND)
                self.remove("moved")
        self.rows.append((f"network: recovery after all nodes change addresses (max {max(times):.1f} s)",
                          f"{statistics.median(times):.1f} s", "<= 6 s"))

    def plain_throughput(self):
        self.command("settings", "network-transport=plain")
        self.lab.wait("plain routing", lambda: all(
            self.tunnels().get(host.name, {}).get("device") == "plain" for host in self.lab.agents[:2]))
        self.wait_for_traffic()
        for link in ("an unlimited link", "a 1 Gbit/s link"):
            (own, _), (bare, ratio) = self.throughput((self.client, self.server.address),
                                                      (self.bare[0], self.bare[1].address))
            self.rows.append((f"network: plain routing on {link} ({own:.0f} of {bare:.0f} Mbit/s)",
                              f"{ratio:.2f} x", ">= 0.9 x"))
            for host in (self.lab.agents[0], self.bare[0]):
                host.inside("tc", "qdisc", "replace", "dev", "eth0", "root", "tbf", "rate", "1gbit",
                            "burst", "1mb", "latency", "20ms")

    def floating_address(self):
        def only_holder():
            holders = [host for host in self.lab.hosts if has_address(host.anchor.pid, FLOATING_ADDRESS)]
            return holders[0] if len(holders) == 1 else None

        self.command("settings", f"cluster-address={FLOATING_ADDRESS}")
        times = []
        for _ in range(min(self.runs, 3)):
            self.lab.wait("a holder of the cluster address", only_holder)
            # The address may still move to a node that has just come back.
            time.sleep(SETTLE_S / 2)
            holder = self.lab.wait("a holder of the cluster address", only_holder)
            first_success(lambda: responds(FLOATING_ADDRESS))
            holder.unplug()
            begin = time.monotonic()
            times.append(first_success(lambda: responds(FLOATING_ADDRESS)) - begin)
            run("ip", "link", "set", f"p{holder.number}", "up")
        self.rows.append((f"network: cluster address after its holder fails (max {max(times):.1f} s)",
                          f"{statistics.median(times):.1f} s", "<= 3 s"))


def output(*words, **options):
    done = subprocess.run(words, capture_output=True, text=True, check=False, **options)
    assert done.returncode == 0, f"{words}: {done.stdout}{done.stderr}"
    return done.stdout.strip()


def has_address(pid, address):
    """Whether the address is local in the network namespace of a process."""
    try:
        with open(f"/proc/{pid}/net/fib_trie") as file:
            return re.search(rf"-- {re.escape(address)}\n\s+/32 host LOCAL", file.read()) is not None
    except OSError:
        return False


def node_memory_mb(host):
    """The resident memory of bramble and its gateway, with the binary's pages counted once.

    PSS would divide those pages among all nodes of the benchmark.
    """
    anonymous, mapped = [], []
    for pid in {host.process.pid, *host.task_pids()}:
        with open(f"/proc/{pid}/status") as file:
            fields = dict(line.split(":", 1) for line in file)
        if pid == host.process.pid or fields["Name"].strip() == "bramble-gateway":
            anonymous.append(int(fields["RssAnon"].split()[0]))
            mapped.append(int(fields["RssFile"].split()[0]))
    return (sum(anonymous) + max(mapped)) / 1024


def first_success(probe):
    """Repeats a probe, and returns the time at which it succeeds."""
    deadline = time.monotonic() + PATIENCE_S
    while not probe():
        assert time.monotonic() < deadline, f"no response within {PATIENCE_S} s"
        time.sleep(POLL_S)
    return time.monotonic()


def connect(address):
    """Returns the error of a connection to the web server's port, or None."""
    try:
        socket.create_connection((address, 8000), timeout=PROBE_S).close()
    except OSError as error:
        return error
    return None


def accepts(address):
    return address is not None and connect(address) is None


def responds(address):
    """Whether a host has this address. It needs no server, because a refusal is a response too."""
    return isinstance(connect(address), (type(None), ConnectionRefusedError))


def resolve(server, name):
    """The address in the last record of the DNS response for a name with one label, or None."""
    header = struct.pack(">6H", 1, 0x0100, 1, 0, 0, 0)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        client.settimeout(PROBE_S)
        try:
            client.sendto(header + bytes([len(name)]) + name.encode() + b"\0\0\1\0\1", (server, 53))
            response = client.recv(512)
        except OSError:
            return None
    return socket.inet_ntoa(response[-4:]) if response[6:8] != b"\0\0" else None
