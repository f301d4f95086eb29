"""The volumes journey: a Compose project on three node images loses the node of its database.

It also mounts an NFS and an SMB share, which this host's kernel cannot do.
"""

import os
import pathlib
import re
import shutil
import signal
import subprocess
import time

import containers
import release
import workload
from image import UPDATE_SECONDS_MAX
from lan import SERVERS, Lan
from nodes import Node, flash, x86
from steps import fetch, measured, step, until
from steps import run as execute

IMAGE, VOLUME, FAILOVER_AFTER_SECONDS = "shop:1", "shop_data", 60
SMB_PASSWORD = "thorny, pass word"
PROJECT = f"""
x-app: &app {{image: '{IMAGE}', init: true, mem_limit: 32m}}
services:
  schema:
    <<: *app
    command: [sqlite3, /data/db, create table if not exists orders (id integer primary key)]
    volumes: ['data:/data']
  db:
    <<: *app
    command: [busybox, nc, -ll, -p, '5000', -e, sqlite3, /data/db]
    volumes: ['data:/data']
    depends_on: {{schema: {{condition: service_completed_successfully}}}}
  web:
    <<: *app
    command: [httpd, -f, -p, '80', -h, /site]
    ports: ['8000:80']
    volumes: ['./site:/site:ro']
    depends_on: [db]
    deploy: {{mode: global}}
volumes:
  data:
    x-bramble:
      {{size: 32M, copies: 2, interval: 10s, failover: auto, failover_after: {FAILOVER_AFTER_SECONDS}s}}
"""
ORDER_SCRIPT = """#!/bin/sh
echo
printf 'insert into orders default values returning id;\\n.quit\\n' | busybox nc -w 5 db 5000
"""
SHARES = f"""
services:
  files:
    image: {IMAGE}
    init: true
    stop_grace_period: 1s
    mem_limit: 32m
    volumes: ['nfs4:/nfs4', 'nfs3:/nfs3', 'smb:/smb']
volumes:
  nfs4: {{driver_opts: {{type: nfs, device: ':/share', o: 'addr=files.test'}}}}
  nfs3: {{driver_opts: {{type: nfs, device: ':${{SHARE}}', o: 'addr={SERVERS},vers=3'}}}}
  smb: {{driver_opts: {{type: cifs, device: //files.test/share, o: 'username=root,password=${{PASSWORD}}'}}}}
"""


def run(work: pathlib.Path) -> None:
    lan = Lan(work)
    execute(release.bramble(), "cluster", "new", "home", "--out", work)
    nodes = {}
    for name in ("n1", "n2", "n3"):
        disk = flash(lan, release.bramble_image(), release.artifact("x86.img.xz"), name, "--cluster", "home",
                     "--keys", work, "--open-api")
        nodes[name] = Node(lan, disk, x86(256)).power_on()
    client = client_of(nodes["n1"])
    until("three agents", lambda: client.json("node", "resources") or [],
          lambda agents: sum(agent["connected"] for agent in agents) == len(nodes))
    client("load", containers.save(work / "shop.tar", IMAGE, files=program("sqlite3")))
    step("three nodes form a cluster")

    project = write_project(work / "shop", {"compose.yaml": PROJECT, "site/cgi-bin/order": ORDER_SCRIPT})
    client("deploy", project, "--wait", "--timeout", "280")
    orders = [order(node) for node in nodes.values()]
    assert orders == sorted(set(orders)), orders
    step("the web app on every node writes to the database")

    client("os", "update", release.next_update("x86"), seconds=len(nodes) * UPDATE_SECONDS_MAX)
    orders.append(order(nodes["n1"]))
    count = client.inside("shop/db", "sqlite3 /data/db 'select count(*) from orders'")
    assert int(count) == orders[-1] > orders[-2], (count, orders)
    step("an update of all nodes loses no order")

    # A snapshot that follows this one contains all orders.
    barrier = client("volume", "snapshot", VOLUME).strip()
    order(nodes["n1"])
    volume = until("a copy of the orders", lambda: client.json("volume", "inspect", VOLUME),
                   lambda seen: seen and not seen["problems"] and newest_copy(seen) > sequence(barrier))
    nodes.pop(volume["host"]).cut_power()
    began = time.monotonic()
    survivor, other = nodes.values()
    client = client_of(survivor)
    assert order(survivor) > orders[-1], "the copy lacks orders"
    measured("from the loss of the database's node to the next order", f"{time.monotonic() - began:.0f} s",
             f"failover_after ({FAILOVER_AFTER_SECONDS} s) + 10 s, without emulation")
    assert client.inside("shop/db", "sqlite3 /data/db 'pragma integrity_check'") == "ok\n"
    order(other)
    step("the database continues from its copy with all orders")

    check_shares(work, client)
    for node in nodes.values():
        node.cut_power()


def client_of(node: Node) -> workload.Client:
    return workload.Client(release.bramble(), "--url", f"http://{node.address}:8080")


def program(name: str) -> dict[str, bytes]:
    """A program of this host and its libraries, by their paths in an image."""
    path = shutil.which(name) or name
    libraries = re.findall(r"(/\S+) \(0x", execute("ldd", path))
    return {file[1:]: pathlib.Path(file).read_bytes() for file in (path, *libraries)}


def write_project(directory: pathlib.Path, files: dict[str, str]) -> pathlib.Path:
    for name, content in files.items():
        path = directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(content)
        path.chmod(0o755 if content.startswith("#!") else 0o644)
    return directory


def order(node: Node) -> int:
    """Adds a row through the web app on this node, and returns its ID."""
    url = f"http://{node.address}:8000/cgi-bin/order"
    return int(until(url, lambda: (fetch(url, seconds=5) or "").strip(), str.isdigit))


def sequence(snapshot: str) -> int:
    return int(snapshot.partition(".")[2])


def newest_copy(volume: dict) -> int:
    copied = (snapshot["id"] for snapshot in volume["snapshots"] if len(snapshot["hosts"]) > 1)
    return max(map(sequence, copied), default=0)


def check_shares(work: pathlib.Path, client: workload.Client) -> None:
    share = work / "share"
    share.mkdir()
    servers = [serve_nfs(work, share), serve_smb(work, share)]
    variables = f"SHARE={share}\nPASSWORD='{SMB_PASSWORD.replace(',', ',,')}'\n"
    client("deploy", write_project(work / "nas", {"compose.yaml": SHARES, ".env": variables}))
    write = "for kind in nfs4 nfs3 smb; do echo $kind > /$kind/$kind || exit; done; sync"
    until("writes to the shares", lambda: client.inside("nas/files", write), lambda out: out is not None)
    assert [(share / kind).read_text() for kind in ("nfs4", "nfs3", "smb")] == ["nfs4\n", "nfs3\n", "smb\n"]
    step("a task writes to NFS 4, NFS 3 and SMB shares")

    for server in servers:
        os.killpg(server.pid, signal.SIGSTOP)
    blocked = "for kind in nfs4 nfs3 smb; do (echo late > /$kind/late) > /dev/null 2>&1 & done"
    assert client.inside("nas/files", blocked) is not None
    client("restart", "shop/web", "--wait")
    client("rm", "--group", "nas", "--wait")
    step("with the servers frozen, other apps restart and the blocked task can be removed")


def daemon(work: pathlib.Path, *command: str) -> subprocess.Popen[bytes]:
    with open(work / f"{pathlib.Path(command[0]).name}.log", "w") as log:
        return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log, stderr=log,
                                start_new_session=True)


def serve_nfs(work: pathlib.Path, share: pathlib.Path) -> subprocess.Popen[bytes]:
    # The mount hides the socket and the state of the host's own servers.
    execute("mount", "-t", "tmpfs", "tmpfs", "/run")
    for directory in ("/run/rpcbind", "/run/samba"):
        os.mkdir(directory)
    execute("rpcbind")
    (work / "ganesha.conf").write_text(f"""
        NFS_CORE_PARAM {{ Enable_NLM = false; Enable_RQUOTA = false; }}
        NFSv4 {{ Graceless = true; RecoveryRoot = "{work}/ganesha"; }}
        EXPORT {{ Export_Id = 1; Path = "{share}"; Pseudo = /share; Access_Type = RW; Squash = None;
                  SecType = sys; Protocols = 3, 4; FSAL {{ Name = VFS; }} }}""")
    return daemon(work, "ganesha.nfsd", "-F", "-L", "STDERR", "-f", f"{work}/ganesha.conf",
                  "-p", "/run/nfs.pid")


def serve_smb(work: pathlib.Path, share: pathlib.Path) -> subprocess.Popen[bytes]:
    state, config = work / "samba", work / "smb.conf"
    state.mkdir()
    directories = ("private dir", "lock directory", "state directory", "cache directory", "pid directory")
    config.write_text("\n".join(["[global]", *(f"{name} = {state}" for name in directories),
                                 f"log file = {state}/log", "[share]", f"path = {share}",
                                 "read only = no", ""]))
    execute("smbpasswd", "-c", config, "-s", "-a", "root", stdin=f"{SMB_PASSWORD}\n" * 2)
    return daemon(work, "smbd", "--foreground", "--no-process-group", f"--configfile={config}")
