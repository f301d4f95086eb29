"""The backup journey: two databases under load are backed up to S3, and restored after all disks are lost.

It then cuts the power of the restored node during a rollback, an import and a resize.
"""

import datetime
import pathlib
import re
import socket
import subprocess

import containers
import release
import workload
from image import create_first_user
from lan import SERVERS, Lan
from nodes import Node, flash, x86
from steps import run as execute
from steps import step, until
from volumes import daemon, program, write_project

REPOSITORY, S3_PORT = f"s3:http://{SERVERS}:9000/home", 9000
ENVIRONMENT = "RESTIC_PASSWORD=thorny\nAWS_ACCESS_KEY_ID=key\nAWS_SECRET_ACCESS_KEY=secret\n"
SECONDS_MAX = 900
POSTGRES = """#!/bin/sh
[ -e $PGDATA/PG_VERSION ] || initdb --no-sync --locale=C --data-checksums
exec postgres -k /tmp -c shared_buffers=16MB
"""
# Each writer logs the ID of a row after its commit.
WRITE_POSTGRES = """#!/bin/sh
until psql -qc 'create table if not exists orders (id serial primary key)'; do sleep 1; done
while sleep 1; do psql -qAtc 'insert into orders default values returning id'; done
"""
WRITE_SQLITE = """#!/bin/sh
sqlite3 /data/db 'create table if not exists orders (id integer primary key)'
while sleep 1; do sqlite3 -cmd '.timeout 9000' /data/db 'insert into orders default values returning id'; done
"""
PROJECT = """
x-app: &app
  image: %(image)s
  init: true
  mem_limit: 32m
  stop_grace_period: 1s
  environment: {PATH: '%(bin)s:/usr/bin:/bin', PGDATA: /data/db, PGHOST: /tmp, PGUSER: postgres}
services:
  postgres:
    <<: *app
    mem_limit: 160m
    user: '70'
    tmpfs: ['/tmp:mode=1777']
    command: [sh, -c, '/scripts/write-postgres & exec /scripts/postgres > /dev/null']
    volumes: ['pg:/data', './scripts:/scripts:ro']
  sqlite:
    <<: *app
    command: [/scripts/write-sqlite]
    volumes: ['lite:/data', './scripts:/scripts:ro']
volumes:
  pg: {x-bramble: {size: 200M, copies: 2%(more)s}}
  lite: {}
"""
BOUND_PROJECT = "services: {notes: {image: notes, mem_limit: 16m, volumes: ['./config:/config']}}"
# Counts the rows up to an ID.
COUNTS = {
    "postgres": "psql -qAtc 'select count(*) from orders where id <= {0}'",
    "sqlite": "sqlite3 -cmd '.timeout 9000' /data/db 'select count(*) from orders where id <= {0}'",
}


def run(work: pathlib.Path) -> None:
    lan = Lan(work)
    serve_s3(work)
    restic, access = prepare_restic(work, "restic")

    nodes, client = start_cluster(lan, work, "old", ("n1", "n2"))
    client("load", restic)
    client("load", databases_image(work), seconds=SECONDS_MAX)
    client("volume", "create", "shop_pg", "--size", "200M", "--copies", "2")
    deploy_databases(work, client, "databases")
    deploy_on_node(work, nodes[0], client)
    committed = back_up_on_schedule(client, access)
    for node in nodes:
        node.cut_power()
    for disk in work.glob("*.disk"):
        disk.unlink()
    step("a backup ran on its schedule, and then all disks were destroyed")

    (node,), client = start_cluster(lan, work, "new", ("fresh",))
    # Users get this image from a registry.
    client("load", restic)
    client("restore", "--all", *access, "--yes", seconds=SECONDS_MAX)
    assert client.json("backup", "status")["paused"]
    check_data(client, node, committed)

    for group in ("shop", "notes"):
        client("rm", "--group", group, "--wait")
    cut_power_during_operations(work, node, client)
    node.cut_power()


def prepare_restic(work: pathlib.Path, image: str) -> tuple[pathlib.Path, tuple[object, ...]]:
    """Returns the archive of restic's image, and the flags for the repository."""
    (work / "restic.env").write_text(ENVIRONMENT)
    (work / "passphrase").write_text("correct horse\n")
    binary = (release.RESULTS / "restic/restic").read_bytes()
    # It needs the dynamic loader, which `ldd` lists only for other programs.
    files = {**program("true"), "bin/restic": binary, "bin/wc": "busybox", "tmp/.keep": b""}
    access = ("--repository", REPOSITORY, "--env-file", work / "restic.env", "--restic-image", image,
              "--passphrase-file", work / "passphrase")
    return containers.save(work / "restic.tar", "restic", files=files), access


def back_up_on_schedule(client: workload.Client, access: tuple[object, ...]) -> dict[str, int]:
    """Returns the last row of each database from before the backup."""
    client("backup", "schedule", *access, "--pause", seconds=SECONDS_MAX)
    first = client.json("backup", "status")["lastSuccess"]
    step("the first backup is in S3")

    committed = {name: last_commit(client, name) for name in COUNTS}
    due = datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=5)
    client("backup", "schedule", "--cron", f"R/{due:%Y-%m-%dT%H:%M:%SZ}/P1D")
    status = until("the scheduled backup", lambda: client.json("backup", "status"),
                   lambda seen: seen and (seen["lastSuccess"] != first or seen["lastError"]), SECONDS_MAX)
    assert not status["lastError"], status
    return committed


def check_data(client: workload.Client, node: Node, committed: dict[str, int]) -> None:
    for name, last in committed.items():
        count = until(f"the rows of {name}", lambda name=name, last=last: client.inside(
            f"shop/{name}", COUNTS[name].format(last)))
        assert int(count) == last, (name, count, last)
    integrity = client.inside("shop/sqlite", "sqlite3 -cmd '.timeout 9000' /data/db 'pragma integrity_check'")
    assert integrity == "ok\n", integrity
    client("exec", "shop/postgres", "--", "pg_amcheck", "--install-missing", "--heapallindexed", "postgres",
           seconds=SECONDS_MAX)
    step("both databases are intact, with every row from before the backup")
    notes = until("the notes", lambda: client.inside("notes/notes", "cat /config/note /declared/note"))
    assert notes == "bound\ndeclared\n" and node.ssh("cat /srv/notes/config/note") == "bound\n", notes
    step("a bound path and an image's VOLUME are restored")


def serve_s3(work: pathlib.Path) -> None:
    (work / "s3").mkdir()
    rclone = release.RESULTS / "rclone/rclone"
    daemon(work, str(rclone), "serve", "s3", f"--addr={SERVERS}:{S3_PORT}", "--auth-key=key,secret",
           str(work / "s3"))

    def listens() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((SERVERS, S3_PORT)) == 0
    until("the S3 server", listens)


def start_cluster(lan: Lan, work: pathlib.Path, cluster: str,
                  names: tuple[str, ...]) -> tuple[list[Node], workload.Client]:
    execute(release.bramble(), "cluster", "new", cluster, "--out", work)
    nodes = []
    for name in names:
        disk = flash(lan, release.bramble_image(), release.artifact("x86.img.xz"), name, "--cluster", cluster,
                     "--keys", work, *(("--role", "agent") if nodes else ()))
        nodes.append(Node(lan, disk, x86(768)).power_on())
    return nodes, log_in(nodes)


def log_in(nodes: list[Node]) -> workload.Client:
    create_first_user(nodes[0])
    fingerprint = until("the CA", lambda: nodes[0].try_ssh("bramble ca --fingerprint").stdout.strip())
    client = workload.Client(release.bramble())
    client("login", f"https://{nodes[0].address}:8080", "--user", workload.USER, "--fingerprint", fingerprint,
           stdin=workload.PASSWORD)
    until("the agents", lambda: client.json("node", "resources") or [],
          lambda agents: sum(agent["connected"] for agent in agents) == len(nodes))
    step("the user has logged in")
    return client


def postgres_home() -> pathlib.Path:
    return max(pathlib.Path("/usr/lib/postgresql").iterdir())


def databases_image(work: pathlib.Path) -> pathlib.Path:
    home = postgres_home()
    files: dict[str, bytes | str] = {"etc/passwd": b"postgres:x:70:70::/tmp:/bin/sh\n", **program("sqlite3")}
    for name in ("postgres", "initdb", "psql", "pg_amcheck"):
        files |= program(str(home / "bin" / name))
    modules = (home / "lib" / f"{name}.so" for name in ("plpgsql", "dict_snowball", "amcheck"))
    shared = pathlib.Path("/usr/share/postgresql", home.name).rglob("*")
    files |= {str(path)[1:]: path.read_bytes() for path in (*modules, *shared)
              if path.is_file() and "/man/" not in str(path)}
    return containers.save(work / "databases.tar", "databases", files=files)


def deploy_databases(work: pathlib.Path, client: workload.Client, image: str, replication: str = "") -> None:
    """The volume shop_pg must exist."""
    client("run", "--rm", "-m", "32m", "-v", "shop_pg:/data", image, "busybox", "chown", "70", "/data")
    project = write_project(work / "shop", {
        "compose.yaml": PROJECT % {"bin": postgres_home() / "bin", "image": image, "more": replication},
        "scripts/postgres": POSTGRES,
        "scripts/write-postgres": WRITE_POSTGRES, "scripts/write-sqlite": WRITE_SQLITE})
    client("deploy", project, "--wait", "--timeout", "280")
    for name in COUNTS:
        last_commit(client, name)
    step("PostgreSQL and SQLite take writes")


def deploy_on_node(work: pathlib.Path, node: Node, client: workload.Client) -> None:
    client("load", containers.save(work / "notes.tar", "notes", volumes=["/declared"]))
    node.ssh("mkdir -p /srv/notes && cd /srv/notes && cat > compose.yaml && bramble compose up -d",
             stdin=BOUND_PROJECT)
    write = "echo bound > /config/note; echo declared > /declared/note"
    client("exec", "notes/notes", "--", "sh", "-c", write)
    step("root has deployed a project with a bound path on a node")


def last_commit(client: workload.Client, name: str) -> int:
    def ids() -> list[str]:
        return re.findall(r"^\d+$", client.attempt("logs", f"shop/{name}", "-n", "20").stdout, re.MULTILINE)
    return int(until(f"a commit of {name}", ids, seconds=SECONDS_MAX)[-1])


def cut_power_during_operations(work: pathlib.Path, node: Node, client: workload.Client) -> None:
    client("volume", "create", "files", "--size", "140M", "--copies", "1")
    client("run", "-d", "--name", "reader", "--init", "--stop-timeout", "1", "-m", "32m", "-v", "files:/data",
           "databases", "sleep", "100000")

    def checksum() -> str:
        return until("the files", lambda: client.inside("reader", "cd /data && cat * | busybox sha256sum"))

    def fill() -> str:
        script = "cd /data && for name in a b c d; do head -c 2000000 /dev/urandom > $name; done; sync"
        until("new files", lambda: client.inside("reader", script), lambda output: output is not None)
        return checksum()

    saved = fill()
    snapshot, archive = client("volume", "snapshot", "files").strip(), work / "files.tar"
    with archive.open("wb") as output:
        subprocess.run([*client.command, "volume", "export", "files"], stdout=output, check=True)

    # The data that is about to become live exists, or the loop file has grown but the size is not recorded.
    live = node.ssh("dirname /run/bramble/volumes/*/live/a").strip()
    replacing = f"[ -e {live.removesuffix('live')}next ]"
    growing = f"[ $(stat -c %s /var/lib/bramble/volumes/volume#files#*) -gt {280 * 2**20} ]"
    operations = {("rollback", "files", snapshot): replacing, ("import", "files"): replacing,
                  ("update", "files", "--size", "200M"): growing}
    for arguments, is_halfway in operations.items():
        before = fill()
        watcher = freeze_when(node, is_halfway)
        with archive.open("rb") as stdin:
            command = subprocess.Popen([*client.command, "volume", *arguments], stdin=stdin)
        assert watcher.wait(SECONDS_MAX) == 0 and command.poll() is None, arguments
        node.cut_power()
        command.kill()
        command.wait()
        node.power_on()
        until("the end of the operation", lambda: client.json("volume", "inspect", "files"),
              lambda volume: volume and not volume.get("operation") and not volume["problems"])
        after = checksum()
        assert after == before or (after == saved and arguments[0] != "update"), arguments
        outcome = "old" if after == before else "new"
        step(f"a power cut during `volume {arguments[0]}` left the {outcome} data")


def freeze_when(node: Node, condition: str) -> subprocess.Popen[str]:
    """Returns a process that exits once it has stopped bramble. Polling from outside would be too slow."""
    # Short-lived helper processes may have exited by then.
    stop = "kill -STOP $pids 2>/dev/null; true"
    script = f"pids=$(pidof bramble); echo watching; until {condition}; do :; done; {stop}"
    watcher = subprocess.Popen(node.ssh_command(script), stdout=subprocess.PIPE, text=True)
    assert watcher.stdout and watcher.stdout.readline() == "watching\n"
    return watcher
