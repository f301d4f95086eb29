"""The test network: a switch with DHCP, DNS, NTP, a web server and a private registry.

It has no route to the outside, and none to the subnets of containers.
"""

import functools
import http.server
import json
import pathlib
import socket
import struct
import subprocess
import threading
import time
from collections.abc import Sequence

import containers
from release import DIST
from steps import fetch, run, until

SWITCH, ROUTER, DHCP_RANGE = "br0", "10.73.0.1", "10.73.0.100,10.73.0.150,1h"
# Servers are behind the router, so that nodes need their default route.
SERVERS = "10.74.0.1"
REGISTRY, REGISTRY_USER, REGISTRY_PASSWORD = "registry.test:5000", "berry", "thorny-password"
IMAGE = f"{REGISTRY}/web:1"
# Responds to /whoami with the client's address, and serves the release at other paths.
WEB = "http://files.test:8000"
NTP_TO_UNIX_SECONDS = 2_208_988_800


class WebHandler(http.server.SimpleHTTPRequestHandler):
    paths = []

    def do_GET(self):
        self.paths.append(self.path)
        if not self.path.startswith("/whoami"):
            return super().do_GET()
        self.send_response(200)
        self.end_headers()
        self.wfile.write(self.client_address[0].encode())

    def log_message(self, *_):
        pass


class Port:
    """A port of the switch. It has the interface that tests/acceptance/vm/machine.py expects of a network."""

    def __init__(self, number, leases):
        self.name, self.mac, self.leases = f"tap{number}", f"52:54:00:73:00:{number:02x}", leases
        run("ip", "tuntap", "add", self.name, "mode", "tap")
        run("ip", "link", "set", self.name, "master", SWITCH, "up")

    def options(self):
        return (f"tap,id=n,ifname={self.name},script=no,downscript=no",
                f"virtio-net-pci,netdev=n,mac={self.mac},romfile=")

    def address(self):
        leases = (line.split() for line in self.leases.read_text().splitlines())
        return next((words[2] for words in leases if words[1] == self.mac), None)

    def api(self):
        if self.address() is None:
            raise OSError(f"{self.mac} has no address")
        return self.address(), 8080


class Lan:
    """All servers end with the journey's PID namespace."""

    def __init__(self, work: pathlib.Path, ntp_address: str = ROUTER, dhcp_options: Sequence[str] = ()):
        self.work, self.ports, self.ntp_address = work, 0, ntp_address
        self.ca, self.key = work / "ca.pem", work / "ssh-key"
        self.ntp_enabled = True
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", self.key)
        run("ip", "link", "set", "lo", "up")
        run("ip", "address", "add", SERVERS, "dev", "lo")
        # Nothing here is a multicast router, so mDNS must be flooded.
        run("ip", "link", "add", SWITCH, "type", "bridge", "mcast_snooping", "0")
        run("ip", "address", "add", f"{ROUTER}/24", "dev", SWITCH)
        run("ip", "link", "set", SWITCH, "up")
        (work / "resolv.conf").write_text(f"nameserver {ROUTER}\n")
        run("mount", "--bind", work / "resolv.conf", "/etc/resolv.conf")
        (work / "leases").write_text("")
        self.spawn("dnsmasq", "--keep-in-foreground", "--conf-file=/dev/null", "--no-resolv", "--no-hosts",
                   "--no-ping", "--user=root", f"--pid-file={work}/dnsmasq.pid", f"--interface={SWITCH}",
                   f"--dhcp-range={DHCP_RANGE}", f"--dhcp-leasefile={work}/leases", "--domain=test",
                   "--local=/#/", f"--host-record=registry.test,files.test,{SERVERS}",
                   *(f"--dhcp-option={option}" for option in dhcp_options))
        web = http.server.ThreadingHTTPServer((SERVERS, 8000), functools.partial(WebHandler, directory=DIST))
        for serve in (web.serve_forever, self.serve_time):
            threading.Thread(target=serve, daemon=True).start()

    def spawn(self, *command):
        with open(self.work / f"{command[0]}.log", "w") as log:
            return subprocess.Popen([str(word) for word in command], stdout=log, stderr=log)

    def port(self):
        self.ports += 1
        return Port(self.ports, self.work / "leases")

    def serve_time(self):
        """SNTP (RFC 4330)."""
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as server:
            server.bind((self.ntp_address, 123))
            while True:
                request, client = server.recvfrom(128)
                now = struct.pack(">Q", int((time.time() + NTP_TO_UNIX_SECONDS) * 2**32) % 2**64)
                if self.ntp_enabled:
                    server.sendto(b"\x24\x02" + bytes(14) + now + request[40:48] + now + now, client)

    def start_registry(self, architecture="amd64", needs_login=True):
        """Starts Debian's docker-registry with TLS and a login, and pushes IMAGE."""
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-days", "2"]
        run("openssl", "req", "-x509", *key, "-subj", "/CN=test CA", "-keyout", "ca.key", "-out", self.ca,
            cwd=self.work)
        run("openssl", "req", "-x509", *key, "-subj", "/CN=registry", "-CA", self.ca, "-CAkey", "ca.key",
            "-addext", "subjectAltName=DNS:registry.test", "-addext", "basicConstraints=CA:FALSE",
            "-keyout", "registry.key", "-out", "registry.pem", cwd=self.work)
        (self.work / "htpasswd").write_text(run("htpasswd", "-Bbn", REGISTRY_USER, REGISTRY_PASSWORD))
        tls = {"certificate": f"{self.work}/registry.pem", "key": f"{self.work}/registry.key"}
        (self.work / "registry.json").write_text(json.dumps({
            "version": "0.1", "log": {"level": "info"},
            "storage": {"filesystem": {"rootdirectory": f"{self.work}/registry"}},
            "http": {"addr": f"{SERVERS}:5000", "secret": "test", "tls": tls},
            "auth": {"htpasswd": {"realm": "test", "path": f"{self.work}/htpasswd"}} if needs_login else None,
        }))
        self.serve_registry()
        self.push(containers.save(self.work / "web.tar", IMAGE, architecture), IMAGE)

    def serve_registry(self) -> None:
        self.registry = self.spawn("docker-registry", "serve", self.work / "registry.json")
        login = f"{REGISTRY_USER}:{REGISTRY_PASSWORD}"
        until("the registry", lambda: fetch(f"https://{REGISTRY}/v2/", "--cacert", self.ca, "-u", login))

    def push(self, archive: pathlib.Path, name: str) -> None:
        login = f"{REGISTRY_USER}:{REGISTRY_PASSWORD}"
        run("skopeo", "--insecure-policy", "copy", "--dest-tls-verify=false", "--dest-creds", login,
            f"docker-archive:{archive}", f"docker://{name}")

    def manifest_requests(self, method):
        """The number of manifest requests with this method that nodes have completed."""
        parts = ("response completed", f"method={method} ", "/manifests/", "bramble/")
        lines = (self.work / "docker-registry.log").read_text().splitlines()
        return sum(all(part in line for part in parts) for line in lines)
