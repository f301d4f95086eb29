"""The in-docker journey: a node inside Docker's own containers on cgroup v2, as in a dev container."""

import json
import pathlib
import shlex

import containers
import package
import release
from lan import Lan
from nodes import Node
from steps import step, until

# A small root from the host's own programs.
BUILD_IMAGE = """set -e
mkdir -p image/bin image/etc image/root && mkdir -m 1777 image/tmp && cd image
cp -L --parents /usr/sbin/nft /usr/bin/curl /etc/passwd /etc/group /etc/protocols /bin/busybox \
    $(ldd /usr/sbin/nft /usr/bin/curl | grep -o '/lib[^ ]*' | sort -u) .
chroot . /bin/busybox --install -s /bin
tar -c . | docker import - host"""
HELLO = {"id": "hello", "cmd": "echo hello world; sleep 3000", "mem": 2, "cpus": 0.1, "ports": [0]}


class Container:
    """A Docker container whose main process is `bramble up`."""

    def __init__(self, host: Node, docker_options: str = "", node_options: str = "") -> None:
        self.host = host
        host.ssh(f"docker rm -f node; docker run -d --name node -v /opt/bramble:/bin/bramble {docker_options}"
                 f" host bramble up {node_options}")
        self.banner = until("the banner", lambda: host.ssh("docker logs node 2>&1"),
                            lambda text: " is up" in text)

    def output(self, command: str) -> str:
        """Both streams of a command, whatever its exit code."""
        return self.host.try_ssh(f"docker exec node {command} 2>&1").stdout

    def run(self, command: str) -> str:
        return self.host.ssh(f"docker exec -i node {command}")

    def wait_for(self, command: str, text: str) -> None:
        until(f"{text!r} from {command}", lambda: self.output(command), lambda output: text in output)

    def deploy_hello(self) -> None:
        body = shlex.quote(json.dumps(HELLO))
        self.run(f"curl -fsS -H 'Content-Type: application/json' localhost:8080/v2/apps -d {body}")


def run(work: pathlib.Path) -> None:
    lan = Lan(work)
    lan.start_registry()
    host = package.boot_debian(lan, docker=True)
    host.upload(release.bramble(), "/opt/bramble")
    host.upload(containers.save(work / "web.tar", "web:latest"), "web.tar")
    host.ssh(BUILD_IMAGE)
    check_unprivileged(host)
    check_privileged(host)
    host.cut_power()


def check_unprivileged(host: Node) -> None:
    node = Container(host)
    node.deploy_hello()
    for command in ("node ls", "doctor", "check-kernel", "why hello"):
        node.wait_for(f"bramble {command}", "CAP_SYS_ADMIN")
    step("with Docker's defaults, every command names the missing capability")
    for user in ("root", "nobody"):
        node = Container(host, f"--user {user} -e HOME=/tmp", "--isolation none")
        assert "TRIAL MODE" in node.banner, node.banner
        node.deploy_hello()
        node.wait_for("bramble logs hello", "hello world")
        step(f"a trial node runs the README's app as {user}")


def check_privileged(host: Node) -> None:
    node = Container(host, "--privileged")
    node.deploy_hello()
    node.wait_for("bramble logs hello", "hello world")
    node.run("bramble load - < web.tar")
    node.run("bramble run -d --name web --memory 32m -p 8000:80 web")
    node.wait_for("curl -m 10 127.0.0.1:8000", containers.PAGE)
    assert int(node.run("bramble exec web -- cat /sys/fs/cgroup/memory.max")) == 32 << 20
    node.run("bramble check-kernel")
    step("a privileged container runs a command, and an image with a port and a memory limit")

    node = Container(host, "--privileged -v data:/var/lib/bramble")
    node.run("bramble load - < web.tar")
    node.run("bramble run -d --name web --restart always -p 8000:80 web")
    node.wait_for("curl -m 10 127.0.0.1:8000", containers.PAGE)
    host.ssh("docker restart node")
    node.wait_for("curl -m 10 127.0.0.1:8000", containers.PAGE)
    step("with a data volume, the app returns after a restart of the container")
