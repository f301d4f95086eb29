"""The lost-node journey: the node with all kinds of data is destroyed, and a fresh one replaces it.

A browser then restores one item, and replaces the successor too.
"""

import pathlib

import backup
import release
import workload
from browser import browser, button, confirm, fill, go, row, submit, usable, watched
from lan import REGISTRY, Lan
from nodes import Node, flash, x86
from playwright.sync_api import Page, expect
from steps import WAIT_SECONDS_MAX, step, until
from steps import run as execute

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
    until("the new node", lambda: client.json("node", "resources") or [],
          lambda agents: sum(agent["connected"] for agent in agents) == len(nodes))
    client("node", "replace", VICTIM, "n4", "--yes", seconds=backup.SECONDS_MAX)
    backup.check_data(client, nodes[2], committed)

    with browser() as chromium:
        page = watched(chromium.new_context(locale="en-US", ignore_https_errors=True).new_page())
        page.set_default_timeout(WAIT_SECONDS_MAX * 1000)
        expect.set_options(timeout=WAIT_SECONDS_MAX * 1000)
        page.goto(f"https://{nodes[0].address}:8080/")
        fill(page, {"Username": workload.USER, "Password": workload.PASSWORD})
        button(page, "Log in").click()
        try:
            restore_in_browser(page, client)
            nodes.pop().cut_power()
            replace_in_browser(page, nodes[1])
        finally:
            page.screenshot(path=work / "browser.png", full_page=True)
    backup.check_data(client, nodes[1], committed)
    for node in nodes:
        node.cut_power()


def restore_in_browser(page: Page, client: workload.Client) -> None:
    client("exec", "notes/notes", "--", "sh", "-c", "echo mistake > /config/note")
    go(page, "Settings")
    button(page, "Show backups").click()
    restore = button(row(page, "/srv/notes/config"), "Restore…")
    expect(restore).to_be_visible()
    usable(page, "the stored backups")
    restore.click()
    with page.expect_response(lambda response: response.request.method == "POST") as answer:
        confirm(page, "The current data is kept")
    assert answer.value.ok, answer.value.text()
    until("the restored note", lambda: client.inside("notes/notes", "cat /config/note"),
          lambda note: note == "bound\n")
    page.reload()
    step("a browser has restored the bound path")


def replace_in_browser(page: Page, successor: Node) -> None:
    go(page, "Nodes")
    button(page, "Replace").click()
    expect(page.get_by_role("dialog")).to_contain_text("/srv/notes/config")
    submit(page, {"New node": successor.name}, "Replace")
    step("a browser has replaced the second lost node")


def boot(lan: Lan, name: str) -> Node:
    disk = flash(lan, release.bramble_image(), release.artifact("x86.img.xz"), name, "--cluster", "home",
                 "--keys", lan.work, "--ca-cert", lan.ca)
    return Node(lan, disk, x86(768)).power_on()


def prediction(client: workload.Client) -> dict[str, str]:
    apps = [app for loss in client.json("node", "what-if", VICTIM) or [] for app in loss["apps"]]
    return {app["app"]: app["outcome"] if app["remedy"] else "safe" for app in apps}
