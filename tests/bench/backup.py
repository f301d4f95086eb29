"""Full backups and restores beside plain restic, their memory, and their effect on slow disks."""

import itertools
import os
import pathlib
import re
import shutil
import statistics
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack
from unittest import mock

import sd_card
import slow
from image import busybox_image
from lab import Host, Lab, run
from volumes import anonymous_mb, bramble, data_of, mount, running_on, sampled

Rows = list[tuple[str, str, str]]
FILE_BYTES, PASSWORD = 4_000_000, "thorny"


def measure(binary: str, root: str, rows: Rows, quick: bool) -> None:
    megabytes, rounds = (100, 1) if quick else (1000, 3)
    pathlib.Path(root, "env").write_text(f"RESTIC_PASSWORD={PASSWORD}\n")
    pathlib.Path(root, "passphrase").write_text("correct horse\n")
    restic_image(f"{root}/restic.tar")
    with ExitStack() as stack:
        lab = Lab(binary, f"{root}/fast", masters=1, agents=0)
        stack.callback(lab.close)
        host = form(lab, root)
        bramble(host, "volume", "create", "big")
        data = mount(lab, "big")
        fill(data, megabytes)
        times(host, root, data, f"{megabytes} MB", rounds, rows)
        memory(host, root, megabytes, rows)
        # Each restore has replaced the task.
        fill(data_of(lab, "big"), 9 * megabytes)
        memory(host, root, 10 * megabytes, rows)
    shutil.rmtree(f"{root}/fast")
    slow_disks(binary, root, megabytes // 5, rows)


def form(lab: Lab, root: str) -> Host:
    lab.resources = ["--resources", "cpus:64;mem:16000;disk:64000", "--allow-host-volumes"]
    lab.form()
    bramble(lab.hosts[0], "load", f"{root}/restic.tar")
    return lab.hosts[0]


def restic_image(path: str) -> None:
    program = shutil.which("restic") or "restic"
    linked = subprocess.run(["ldd", program], capture_output=True, text=True, check=False).stdout
    files = [(file[1:], pathlib.Path(file).read_bytes()) for file in re.findall(r"(/\S+) \(0x", linked)]
    files += [("bin/restic", pathlib.Path(program).read_bytes()), ("tmp/.keep", b"")]
    busybox_image(path, ("restic",), files)


def fill(directory: pathlib.Path, megabytes: int) -> None:
    names = (path for path in (directory / str(number) for number in itertools.count()) if not path.exists())
    for path in itertools.islice(names, megabytes * 1_000_000 // FILE_BYTES):
        path.write_bytes(os.urandom(FILE_BYTES))
    os.sync()


def timed(work: Callable[[], object]) -> float:
    """Includes writing the result to the disk, which bramble always waits for."""
    os.sync()
    began = time.monotonic()
    work()
    os.sync()
    return time.monotonic() - began


def schedule(host: Host, root: str, repository: str) -> None:
    os.mkdir(repository)
    bramble(host, "backup", "schedule", "--repository", repository, "--repository-node", host.name, "--live",
            "--env-file", f"{root}/env", "--passphrase-file", f"{root}/passphrase",
            "--restic-image", "restic")


def restore(host: Host, root: str, *source: str) -> float:
    seconds = timed(lambda: bramble(host, "restore", "--volume", "big", *source,
                                    "--passphrase-file", f"{root}/passphrase"))
    for snapshot in host.call("GET", "/v1/bramble/volumes/big?usage=false")[1]["snapshots"]:
        if snapshot["kind"] == "replaced":
            bramble(host, "volume", "rm", "big", "--snapshot", snapshot["id"])
    return seconds


def back_up(host: Host, root: str, directory: str) -> float:
    return timed(lambda: bramble(host, "backup", "create", "--all", directory, "--live",
                                 "--passphrase-file", f"{root}/passphrase"))


def times(host: Host, root: str, data: pathlib.Path, amount: str, rounds: int, rows: Rows) -> None:
    def restic(*words: str) -> None:
        places = ("--cache-dir", f"{root}/round/cache", "--repo", f"{root}/round/plain")
        subprocess.run(["restic", *places, *words], check=True, stdout=subprocess.DEVNULL,
                       env={**os.environ, "RESTIC_PASSWORD": PASSWORD})

    run("cp", "-a", f"{data}/.", f"{root}/files")
    results = []
    for _ in range(rounds):
        os.mkdir(f"{root}/round")
        results.append((
            timed(lambda: (restic("init"), restic("backup", f"{root}/files"))),
            back_up(host, root, f"{root}/round/directory"),
            timed(lambda: schedule(host, root, f"{root}/round/scheduled")),
            timed(lambda: restic("restore", "latest", "--target", f"{root}/round/restored")),
            restore(host, root, f"{root}/round/directory"),
            restore(host, root),
        ))
        bramble(host, "backup", "unschedule")
        shutil.rmtree(f"{root}/round")
    shutil.rmtree(f"{root}/files")
    medians = [statistics.median(column) for column in zip(*results, strict=True)]
    for action, (plain, *own) in (("backup", medians[:3]), ("restore", medians[3:])):
        for kind, seconds in zip(("directory", "repository"), own, strict=True):
            rows.append((f"{action} of {amount}, {kind}, median of {rounds}",
                         f"{seconds:.1f} s, {seconds / plain:.2f} x restic ({plain:.1f} s)", "<= 1.3 x"))


def memory(host: Host, root: str, megabytes: int, rows: Rows) -> None:
    def client_mb() -> float:
        children = pathlib.Path(f"/proc/self/task/{os.getpid()}/children").read_text().split()
        own = (host.process.pid, host.anchor.pid)
        return sum(anonymous_mb(int(pid)) for pid in children if int(pid) not in own)

    idle = anonymous_mb(host.process.pid)
    with (sampled(lambda: anonymous_mb(host.process.pid) - idle, 0.05) as node,
          sampled(client_mb, 0.05) as client):
        back_up(host, root, f"{root}/directory")
        restore(host, root, f"{root}/directory")
    shutil.rmtree(f"{root}/directory")
    rows.append((f"extra memory for a backup and a restore of {megabytes} MB, peak",
                 f"node {max(node):.1f} MB, client {max(client):.1f} MB", "<= 30 MB"))


def slow_disks(binary: str, root: str, megabytes: int, rows: Rows) -> None:
    """Both copies of the volume are scrubbed without a pause."""
    with ExitStack() as stack:
        stack.enter_context(mock.patch.dict(os.environ, BRAMBLE_TEST_TIMERS="volume-verification=1000"))
        lab = Lab(binary, f"{root}/slow", masters=3, agents=0)
        for host in lab.hosts:
            stack.enter_context(sd_card.mounted(f"{host.root}/data"))
        stack.callback(lab.close)
        form(lab, root)
        leader = lab.wait("a leader", lab.leader)
        bramble(leader, "volume", "create", "big", "--node", leader.name,
                "--size", f"{2 * megabytes}M", "--copies", "2", "--interval", "10s")
        fill(mount(lab, "big"), megabytes)
        pinned = {**slow.LEASED, "constraints": [["hostname", "CLUSTER", leader.name]]}
        leader.call("POST", "/v2/apps", pinned)
        task = lab.wait("the single-instance app", lambda: running_on(leader, "leased"))
        term, card = slow.term(lab), f"{leader.root}/data"
        back_up(leader, root, f"{card}/directory")
        restore(leader, root, f"{card}/directory")
        schedule(leader, root, f"{card}/repository")
        bramble(leader, "backup", "verify")
        wait_for_scrubs(lab)
        stopped = int(running_on(leader, "leased") != task)
        work = f"backups, their verification, a restore and scrubs of {megabytes} MB on SD cards"
        rows.append((f"{work}: elections, stopped tasks", f"{slow.term(lab) - term}, {stopped}", "0, 0"))


def wait_for_scrubs(lab: Lab) -> None:
    """Waits until each copy has recorded the result of another scrub."""
    states = (pathlib.Path(host.root, "data/volumes/.state") for host in lab.hosts)
    files = [file for state in states for file in state.glob("*/meta")]
    assert len(files) == 2, files
    before = {file: file.read_bytes() for file in files}
    lab.wait("the scrubs", lambda: all(file.read_bytes() != old for file, old in before.items()),
             pause=0.5, timeout=600)
