"""The lost-node journey: the node with all kinds of data is destroyed, and a fresh one replaces it."""

import pathlib

import backup
import release
import workload
from lan import REGISTRY, Lan
from nodes import Node, flash, x86
from steps import run as execute
from steps import step, until

VICTIM, DATABASES, RESTIC = "n3", f"{REGISTRY}/databases:1", f"{REGISTRY}/restic:1"


def run(work: pathlib.Path) -> None:
    lan = Lan(work)
    lan.start_registry(needs_login=False)
    backup.serve_s3(work)
    restic, access = backup.prepare_restic(work, RESTIC)
    lan.push(restic, RESTIC)
    lan.push(backup.databases_image(work), DATABASES)
    execute(release.bramble(), "cluster", "new", "home", "--out", work)
    nodes = [boot(lan, name) for name in ("n1", "n2", VICTIM)]
    client = backup.log_in(nodes)
    client("volume", "create", "shop_pg", "--size", "200M", "--copies", "2", "--node", VICTIM)
    client("volume", "create", "shop_lite", "--node", VICTIM)
    backup.deploy_databases(work, client, DATABASES, ", interval: 30s, failover: auto")
    backup.deploy_on_node(work, nodes[2], client)
    committed = backup.back_up_on_schedule(client, access)
    expected = {"/shop/postgres": "safe", "/shop/sqlite": "down", "/notes/notes": "down"}
    until("a safe failover", lambda: prediction(client), lambda seen: seen == expected, backup.SECONDS_MAX)
    step("what-if says that only PostgreSQL survives")

    lan.registry.kill()
    nodes.pop().cut_power()
    (work / f"{VICTIM}.disk").unlink()
    until("PostgreSQL on another node", lambda: client.inside("shop/postgres", "psql -c 'select 1'"),
          seconds=backup.SECONDS_MAX)
    step("the replicated database has returned without the registry")

    lan.serve_registry()
    nodes.append(boot(lan, "n4"))
    until("the new node", lambda: client.json("agents") or [],
          lambda agents: sum(agent["connected"] for agent in agents) == len(nodes))
    client("node", "replace", VICTIM, "n4", "--yes", seconds=backup.SECONDS_MAX)
    backup.check_data(client, nodes[2], committed)
    for node in nodes:
        node.cut_power()


def boot(lan: Lan, name: str) -> Node:
    disk = flash(lan, release.bramble_image(), release.artifact("x86.img.xz"), name, "--cluster", "home",
                 "--keys", lan.work, "--ca-cert", lan.ca)
    return Node(lan, disk, x86(768)).power_on()


def prediction(client: workload.Client) -> dict[str, str]:
    apps = [app for loss in client.json("node", "what-if", VICTIM) or [] for app in loss["apps"]]
    return {app["app"]: app["outcome"] if app["remedy"] else "safe" for app in apps}
