"""The lab journey: `vagrant up` with libvirt from the released box, then Marathon JSON with curl."""

import json
import os
import pathlib
import shutil
import subprocess

import containers
import release
import workload
from steps import attempt, fetch, step, until
from steps import run as execute

MASTER, AGENT = "192.168.57.90", "192.168.57.111"
API = f"http://{MASTER}:8080"
MACHINES = f"m1: {{ip: {MASTER}, type: master}}\na1: {{ip: {AGENT}, memory: 1280, type: agent-private}}\n"
# Definitions in the format of Marathon 0.7, as people still post them.
DEFINITIONS = [
    json.loads((release.TOP / "examples/hello.json").read_text()),
    {"container": {"type": "DOCKER", "docker": {"image": "libmesos/ubuntu"}}, "id": "ubuntu",
     "instances": 1, "cpus": 0.5, "mem": 512, "uris": [], "cmd": "while sleep 10; do date -u +%T; done"},
    {"container": {"type": "DOCKER", "docker": {"image": "feuyeux/nginx", "network": "BRIDGE",
     "portMappings": [{"containerPort": 80, "hostPort": 0, "servicePort": 80, "protocol": "tcp"}]}},
     "id": "nginx", "instances": 1, "cpus": 0.25, "mem": 256, "uris": []},
]
UP_SECONDS_MAX = 600


def run(work):
    execute("tar", "-xf", release.artifact("lab.tar.gz"), "-C", work)
    os.environ.update(VAGRANT_CWD=str(work / "lab"), VAGRANT_CHECKPOINT_DISABLE="1", BRAMBLE_LAB_ACCEL="tcg",
                      VAGRANT_DEFAULT_PROVIDER="libvirt", BRAMBLE=str(release.bramble()))
    start_libvirt(work)
    check_configuration(work)
    (work / "lab/VagrantConfig.yaml").write_text(MACHINES)
    execute("vagrant", "box", "add", "--name", "bramble", release.artifact("libvirt.box"))
    # The agent starts first, so it has to wait for the master.
    for machine in ("a1", "m1"):
        execute("vagrant", "--no-tty", "up", machine, seconds=UP_SECONDS_MAX)
    until("both nodes", lambda: fetch(f"{API}/v1/bramble/agents") or "", lambda text: '"a1"' in text)
    step("vagrant up has formed a cluster")
    deploy(work)
    execute("vagrant", "--no-tty", "destroy", "-f")
    shutil.rmtree(work / "libvirt")


def start_libvirt(work):
    """Starts a libvirtd whose state is private to this journey's mount namespace."""
    execute("ip", "link", "set", "lo", "up")
    for directory in ("/run", "/var/lib", "/var/cache", "/etc", "/var/log"):
        private = work / f"libvirt{directory}"
        private.mkdir(parents=True)
        os.makedirs(f"{directory}/libvirt", exist_ok=True)
        execute("mount", "--bind", private, f"{directory}/libvirt")
    for directory in ("/etc/libvirt/qemu/networks", "/var/lib/libvirt/images", "/var/lib/libvirt/dnsmasq"):
        os.makedirs(directory)
    pathlib.Path("/etc/libvirt/qemu.conf").write_text(
        'security_driver = "none"\nstdio_handler = "file"\ncgroup_controllers = []\nnamespaces = []\n')
    pathlib.Path("/etc/libvirt/libvirtd.conf").write_text('auth_unix_rw = "none"\nunix_sock_group = "root"\n')
    with open(work / "libvirtd.log", "w") as log:
        subprocess.Popen(["libvirtd", "--config", "/etc/libvirt/libvirtd.conf"], stdout=log, stderr=log)
    until("libvirtd", lambda: attempt("virsh", "-c", "qemu:///system", "list").returncode == 0)


def check_configuration(work):
    """Vagrant accepts the lab for both providers, and names mistakes in the list of machines."""
    execute("ruby", release.TOP / "tests/lab/lab_test.rb")
    execute("vagrant", "validate")
    # Validation asks VirtualBox only for its version.
    stub = work / "VBoxManage"
    stub.write_text("#!/bin/sh\necho 7.0.20r163906\n")
    stub.chmod(0o755)
    execute("env", f"PATH={os.environ['PATH']}:{work}", "VAGRANT_DEFAULT_PROVIDER=virtualbox",
            "vagrant", "validate")
    machines = work / "lab/VagrantConfig.yaml"
    machines.write_text("m1: {}\nx: {type: agent-public}\nboot: {type: boot}\n")
    rows = execute("vagrant", "status", "--machine-readable").splitlines()
    assert {row.split(",")[1] for row in rows} - {""} == {"m1", "x"}, rows
    machines.write_text("m1: {memroy: 512}\n")
    done = attempt("vagrant", "validate")
    assert done.returncode != 0 and "unknown key memroy" in done.stderr, done
    step("the lab is valid for libvirt and VirtualBox")


def deploy(work):
    client = workload.Client(release.bramble(), "--url", API)
    for definition in DEFINITIONS:
        if "container" in definition:
            # The lab has no route to Docker Hub, so busybox images take these names.
            name = definition["container"]["docker"]["image"]
            client("load", containers.save(work / "image.tar", f"{name}:latest"))
        response = execute("curl", "-si", "-H", "Content-Type: application/json", "-d@-", f"{API}/v2/apps",
                           stdin=json.dumps(definition))
        assert response.startswith("HTTP/1.1 201 Created"), response
    until("hello's output", lambda: client.attempt("logs", "hello").stdout, lambda log: "hello world" in log)
    until("ubuntu's output", lambda: client.attempt("logs", "ubuntu").stdout, lambda log: log.count(":") >= 2)
    until("nginx", lambda: fetch(f"http://{AGENT}/"), lambda page: page == containers.PAGE)
    step("all three definitions run")
