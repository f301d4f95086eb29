"""Use the web UI of a three-node cluster from another host while nodes fail.

usage: cluster.py URL

URL points to a follower. Each output line requests an action from the test, and an input line confirms it.
The users are ann (admin) and joe (view).
"""

import io
import sys
import tarfile

from browser import (browser, button, choose, confirm, create, fill, go, instances, link, row, scale, submit,
                     title, usable, watched)
from playwright.sync_api import Browser, Page, expect


def request_action(what: str) -> None:
    print(what, flush=True)
    assert sys.stdin.readline().strip() == "done", what


def log_in(one: Browser, url: str, user: str) -> Page:
    # The browser does not trust the cluster's CA.
    context = one.new_context(ignore_https_errors=True, locale="en-US")
    page = watched(context.new_page())
    page.goto(f"{url}/")
    # The login form must use HTTPS, or the password would be sent in clear text.
    assert page.url.startswith("https://"), page.url
    fill(page, {"Username": user, "Password": "wrong-password"})
    button(page, "Log in").click()
    expect(page.get_by_role("alert")).to_contain_text("Incorrect username or password")
    usable(page, "the login")
    fill(page, {"Password": f"{user}-password"})
    button(page, "Log in").click()
    expect(title(page)).to_have_text("Overview")
    return page


def apps_and_nodes(page: Page) -> None:
    create(page, "/cache", "", "echo started; exec sleep 1000")
    scale(page, 3)
    nodes = {cell.inner_text() for cell in instances(page).locator("[data-label=Node]").all()}
    assert len(nodes) == 3, nodes
    expect(page.locator(".log li", has_text="started")).to_have_count(3)
    go(page, "Nodes")
    node = row(page, nodes.pop())
    choose(node, "Drain…")
    confirm(page, "Volumes and the tasks that use them stay")
    expect(node).to_contain_text("Drained")
    choose(node, "Undrain")
    expect(node).to_contain_text("Online")


def add_file(page: Page) -> None:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        archive.addfile(tarfile.TarInfo("file"))
    origin = page.url.partition("/ui")[0]
    url = f"{origin}/ui/api/v1/bramble/volumes/data"
    assert page.request.put(f"{url}/archive", data=packed.getvalue(), headers={"Origin": origin}).ok
    while page.request.get(url).json().get("operation"):
        pass


def a_volume(page: Page) -> None:
    go(page, "Nodes")
    first, second, _ = page.locator("tbody th a").all_inner_texts()
    go(page, "Volumes")
    button(page, "Create volume").click()
    submit(page, {"Name": "data", "Size": "32M", "Copies": "3", "Node": first}, "Create")
    expect(row(page, "data").get_by_text("In sync")).to_have_count(2)
    usable(page, "volumes")
    link(page, "data").click()
    add_file(page)
    button(page, "Take snapshot").click()
    snapshot = page.locator("section[data-key=Snapshots] tr", has_text="Manual")
    choose(snapshot, "Roll back…")
    confirm(page, "current data is kept")
    expect(page.get_by_text("Replaced data")).to_be_visible()
    expect(page.locator("h1 + .badge")).to_have_text("Unused")
    usable(page, "a volume")
    with page.expect_download() as archive:
        choose(page.locator("main header"), "Export")
    with tarfile.open(archive.value.path()) as exported:
        assert "./file" in exported.getnames()
    choose(snapshot, "Delete…")
    confirm(page, "permanently")
    expect(snapshot).to_have_count(0)
    for action, node in (("Move", second), ("Fail over", first)):
        expect(page.get_by_role("cell").get_by_text("In sync")).to_have_count(2)
        button(page, action).click()
        submit(page, {"Destination": node}, action)
        expect(page.locator(".facts a").first).to_have_text(node)


def what_if(page: Page) -> None:
    go(page, "Nodes")
    button(page, "What if").click()
    dialog = page.get_by_role("dialog")
    expect(dialog.get_by_text("The quorum holds")).to_have_count(3)
    expect(dialog.locator("p", has_text="/cache").first).to_contain_text("Survives")
    expect(dialog.locator("[data-method]")).to_have_count(0)
    usable(page, "what if a node is lost")
    button(dialog, "Close").click()


def as_viewer(page: Page) -> None:
    base = page.url
    changes = "[data-method], [data-open]:not([data-open=what-if]), [href*=create]"
    for view in ("apps", "apps/cache", "jobs", "deployments", "machines", "networks", "volumes",
                 "volumes/data", "images", "secrets", "events", "frameworks", ""):
        assert page.goto(base + view).ok, view
        expect(page.locator("main").locator(changes)).to_have_count(0)
        usable(page, f"/ui/{view} as a viewer")
    what_if(page)
    assert page.evaluate("fetch('/ui/api/v2/apps/cache', {method: 'DELETE'}).then((it) => it.status)") == 403
    go(page, "Settings")
    button(page, "Create token").click()
    fill(page.get_by_role("dialog"), {"Name": "ci"})
    button(page.get_by_role("dialog"), "Create token").click()
    expect(page.locator("dialog output")).not_to_be_empty()
    button(page, "Close").click()
    choose(row(page, "ci"), "Revoke…")
    confirm(page, "rejected")
    expect(row(page, "ci")).to_have_count(0)
    button(page, "Change password").click()
    submit(page, {"Current password": "joe-password", "New password": "new-password"}, "Change password")
    page.goto(f"{base}login")
    fill(page, {"Username": "joe", "Password": "new-password"})
    button(page, "Log in").click()
    button(page, "Log out").click()
    expect(title(page)).to_have_text("Log in")


def failures(page: Page) -> None:
    go(page, "Overview")
    leader = page.locator("article", has=page.get_by_text("Leader")).locator("h3")
    previous = leader.inner_text()
    request_action("kill the leader")
    expect(leader).not_to_have_text(previous)
    request_action("start it again")
    request_action("kill all others")
    expect(page.locator("#stale")).to_be_visible()
    expect(page.locator(".stat").first).to_contain_text("The cluster has no leader")
    request_action("start them again")
    expect(page.locator("#stale")).to_be_hidden()
    expect(page.get_by_text("All online")).to_be_visible()
    request_action("unplug this node")
    expect(page.locator("#offline")).to_be_visible()
    other = page.locator("#offline a").first.get_attribute("href") or ""
    assert other.startswith("https://") and not page.url.startswith(other), other
    request_action("wait for a leader")
    page.goto(other)
    fill(page, {"Username": "ann", "Password": "ann-password"})
    button(page, "Log in").click()
    go(page, "Nodes")
    button(page, "Replace").click()
    expect(page.get_by_role("dialog")).to_contain_text("The quorum holds")
    usable(page, "the replacement of a node")
    button(page.get_by_role("dialog"), "Cancel").click()
    choose(page.locator("tbody tr", has_text="Offline"), "Remove node…")
    confirm(page, "other volumes on the node is lost")
    expect(page.locator("tbody tr")).to_have_count(2)
    button(page, "Log out").click()
    while "Too many failed attempts" not in page.locator("main").inner_text():
        fill(page, {"Username": "ann", "Password": "wrong-password"})
        with page.expect_navigation():
            button(page, "Log in").click()


def main() -> None:
    with browser() as one:
        page = log_in(one, sys.argv[1], "ann")
        apps_and_nodes(page)
        a_volume(page)
        as_viewer(log_in(one, sys.argv[1], "joe"))
        failures(page)


main()
