"""Use the web UI of a three-node cluster from another host while nodes fail.

usage: cluster.py URL

URL points to a follower. Each output line requests an action from the test, and an input line confirms it.
The users are ann (admin) and joe (view).
"""

import sys

from browser import browser, create, watched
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
    page.get_by_label("User").fill(user)
    page.get_by_label("Password").fill("wrong-password")
    page.get_by_role("button", name="Log in").click()
    expect(page.get_by_role("alert").first).to_contain_text("Incorrect username or password")
    page.get_by_label("User").fill(user)
    page.get_by_label("Password").fill(f"{user}-password")
    page.get_by_role("button", name="Log in").click()
    expect(page.get_by_role("heading", level=1)).to_have_text("Home")
    return page


def main() -> None:
    with browser() as one:
        page = log_in(one, sys.argv[1], "ann")
        create(page, "/cache", "", "exec sleep 1000")
        rows = page.locator("main table").first.locator("tbody tr")
        expect(rows.first).to_contain_text("running", timeout=30_000)
        page.get_by_label("Instances").fill("3")
        page.get_by_role("button", name="Scale").click()
        expect(rows.get_by_text("running")).to_have_count(3, timeout=30_000)
        nodes = {row.get_by_role("link").first.inner_text() for row in rows.all()}
        assert len(nodes) == 3, nodes
        rows.first.get_by_role("button", name="Stop").click()
        expect(rows.get_by_text("running")).to_have_count(3, timeout=30_000)

        viewer = log_in(one, sys.argv[1], "joe")
        viewer.goto(page.url)
        expect(viewer.get_by_text("running").first).to_be_visible(timeout=10_000)
        expect(viewer.get_by_role("button", name="Scale")).to_have_count(0)
        refused = viewer.evaluate("page.ask('DELETE', '/v2/apps/cache')")
        assert refused is None
        expect(viewer.get_by_role("alert")).to_contain_text("operate")

        # The web UI keeps updating after a leader change.
        page.get_by_role("link", name="bramble", exact=True).click()
        leader = page.locator("th", has_text="leader").inner_text()
        request_action("kill the leader")
        expect(page.locator("th", has_text="leader")).not_to_have_text(leader, timeout=30_000)
        request_action("start it again")
        request_action("kill all others")
        expect(page.locator("#offline")).to_be_visible(timeout=60_000)
        request_action("start them again")
        expect(page.locator("#offline")).to_be_hidden(timeout=60_000)


main()
