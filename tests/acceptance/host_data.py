"""The host-data journey: PostgreSQL keeps its files in an absolute host path, with default flags.

Its node first rejoins with its own disk. It is then destroyed and replaced, and the client is killed halfway.
"""

import pathlib
import subprocess

import backup
import release
import workload
from lan import Lan
from nodes import Node, flash, put_file, x86
from steps import step, until
from volumes import write_project

DIRECTORY = "/srv/data/books/db"
PROJECT = """
services:
  postgres:
    image: databases
    init: true
    user: '70'
    mem_limit: 160m
    tmpfs: ['/tmp:mode=1777']
    environment: {PATH: '%(bin)s:/usr/bin:/bin', PGDATA: /data/db, PGHOST: /tmp, PGUSER: postgres}
    command: [/scripts/postgres]
    stop_signal: SIGINT
    volumes: ['%(directory)s:/data', './scripts:/scripts:ro']
    deploy: {placement: {constraints: [node.hostname == n2]}}
  scanner:
    image: databases
    init: true
    mem_limit: 16m
    command: [sleep, '100000']
    volumes: ['scans:/scans']
    deploy: {placement: {constraints: [node.hostname == n2]}}
volumes:
  scans: {}
"""
ROWS = 20000


def run(work: pathlib.Path) -> None:
    lan = Lan(work)
    backup.serve_s3(work)
    restic, access = backup.prepare_restic(work, "restic")
    (master, victim), client = backup.start_cluster(lan, work, "home", ("n1", "n2"))
    client("settings", "allow-host-volumes=true")
    client("load", restic)
    client("load", backup.databases_image(work), seconds=backup.SECONDS_MAX)
    victim.ssh(f"mkdir -p {DIRECTORY} && chown 70 {DIRECTORY}")
    compose = PROJECT % {"bin": backup.postgres_home() / "bin", "directory": DIRECTORY}
    files = {"compose.yaml": compose, "scripts/postgres": backup.POSTGRES}
    client("deploy", write_project(work / "books", files), "--wait", "--timeout", "280")
    fill = f"psql -qc 'create table books as select generate_series(1, {ROWS}) as id'"
    until("the table", lambda: client.inside("books/postgres", fill), lambda done: done is not None,
          backup.SECONDS_MAX)
    client("exec", "books/scanner", "--", "sh", "-c", "echo page > /scans/file && sync")
    step("PostgreSQL has its rows in a host path")

    rejoin(victim, client)
    check_data(client)
    step("the node has rejoined with its disk, and needed no further command")

    client("backup", "schedule", *access, "--pause", seconds=backup.SECONDS_MAX)
    assert f"{DIRECTORY} has a backup" in client("node", "what-if", "n2")
    victim.cut_power()
    (work / "n2.disk").unlink()
    disk = flash(lan, release.bramble_image(), release.artifact("x86.img.xz"), "n3", "--cluster", "home",
                 "--keys", work, "--role", "agent")
    successor = Node(lan, disk, x86(768)).power_on()
    until("the new node", lambda: reachable(client), lambda names: names == {"n1", "n3"})

    replacement = subprocess.Popen([*client.command, "node", "replace", "n2", "n3", "--yes"])
    until("the restore", lambda: client.attempt("doctor").stdout,
          lambda report: "is being restored" in report, backup.SECONDS_MAX)
    assert replacement.poll() is None
    replacement.kill()
    replacement.wait()
    master.cut_power()
    master.power_on()
    step("the client was killed during the restore, and the master has lost its power")
    check_data(client)
    step("every row is back")
    for node in (master, successor):
        node.cut_power()


def rejoin(node: Node, client: workload.Client) -> None:
    """Resets the node's identity through its boot partition, which is the way without a shell."""
    before = {agent["id"] for agent in client.json("node", "resources")}
    token = client("token", "--role", "agent").strip()
    settings = node.ssh("sync && grep -v '^token' /boot/bramble.toml")
    node.cut_power()
    put_file(node.disk, "bramble.toml", f'token = "{token}"\n{settings}')
    put_file(node.disk, "reset.txt", "x")
    node.power_on()
    until("the new identity in the place of the old one",
          lambda: {agent["id"] for agent in client.json("node", "resources") or []},
          lambda ids: len(ids) == len(before) and ids != before)


def reachable(client: workload.Client) -> set[str]:
    return {agent["name"] for agent in client.json("node", "resources") or [] if agent["reachable"]}


def check_data(client: workload.Client) -> None:
    query = "psql -qAtc 'select count(*) from books'"
    count = until("PostgreSQL", lambda: client.inside("books/postgres", query), seconds=backup.SECONDS_MAX)
    assert int(count) == ROWS, count
    scan = until("the scans", lambda: client.inside("books/scanner", "cat /scans/file"),
                 seconds=backup.SECONDS_MAX)
    assert scan == "page\n", scan
