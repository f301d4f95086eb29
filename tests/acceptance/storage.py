"""Damaged and full disks, on the file systems and kernels that users have."""

import json

import release
import workload
from nodes import Node
from steps import step, until

DATA = "/var/lib/bramble"
RAFT, LEDGER = f"{DATA}/master/raft", f"{DATA}/agent/ledger"
SLED_PANIC = release.TOP / "tests/e2e/netns/format/sled-panic.tar.xz"


def truncate_stores(node):
    """Empties the Raft log and the ledger of a node that is about to lose power."""
    node.ssh(f": > {RAFT}/log/db && : > {LEDGER}/db && sync")


def check_reported_without_quorum(node: Node) -> None:
    until("the report", lambda: node.try_ssh("bramble doctor"),
          lambda done: done.returncode == 1 and "task ledger was damaged" in done.stdout)
    step(f"{node.name} reports its damaged ledger without a quorum")


def check_repaired(node):
    node.ssh(f"test -d {RAFT}/damaged/log && test -d {LEDGER}.damaged")
    step(f"{node.name} has set its damaged stores aside and rejoined")


def check_restore(host, client):
    """The only master finds a log on which sled panics, which aborts a release build."""
    host.upload(SLED_PANIC, "/tmp/store.tar.xz")
    host.ssh(f"systemctl stop bramble && rm -r {RAFT}/log/* && tar -xJf /tmp/store.tar.xz -C {RAFT}/log"
             " && systemctl start bramble")
    report = until("the report", lambda: host.try_ssh("bramble doctor"),
                   lambda done: "Raft log is damaged" in done.stdout)
    assert report.returncode == 1 and "bramble restore" in report.stdout, report
    assert host.ssh("systemctl show -p NRestarts bramble").strip() == "NRestarts=0"
    host.ssh("systemctl stop bramble && bramble restore --yes && systemctl start bramble")
    workload.check_note(client)
    workload.check_doctor(client)
    step("a damaged log is reported, and restored from the automatic backup")


def check_full_disk(host, client):
    app = {"id": "/spare", "cmd": "exec sleep 10000", "cpus": 0.1, "mem": 16}
    client.deploy(app)
    # Root may use the blocks that ext4 reserves, so these are filled too.
    host.ssh("for size in 64M 1M 4K; do while fallocate -l $size $(mktemp /srv/fill.XXXXXX);"
             " do :; done; done")
    refused = client.attempt("deploy", "-", stdin=json.dumps({**app, "id": "/refused"}))
    assert refused.returncode != 0 and "free" in refused.stderr, refused
    until("the alert", lambda: client.attempt("doctor"),
          lambda done: done.returncode == 1 and "full" in done.stdout)
    # The link shows that the ledger was opened through a shadow directory.
    host.ssh("systemctl restart bramble")
    until("the agent", lambda: host.try_ssh(f"test -L {LEDGER}/self && bramble exec spare true"),
          lambda done: done.returncode == 0)
    assert host.ssh("systemctl show -p NRestarts bramble").strip() == "NRestarts=0"
    client("rm", "spare", "--wait")
    host.ssh("rm /srv/fill.*")
    workload.check_doctor(client)
    step("a full disk refuses new apps, but the node restarts and an app can be removed")
