"""An administrator edits a job, gives a grant, protects a project, and sees the outcomes and the events."""

import os
import sys

from browser import browser, button, choose, confirm, fill, go, link, log_in, row, submit, usable, watched
from playwright.sync_api import Page, expect


def look(page: Page, name: str) -> None:
    """Checks a view. With BRAMBLE_SCREENSHOTS, also saves it in both themes, and at a phone's width."""
    usable(page, name)
    if directory := os.environ.get("BRAMBLE_SCREENSHOTS"):
        for scheme, width in (("dark", 390), ("light", 1280)):
            page.emulate_media(color_scheme="dark" if scheme == "dark" else "light")
            page.set_viewport_size({"width": width, "height": 800})
            page.screenshot(path=f"{directory}/{name}-{scheme}.png")


def edit_job(page: Page, url: str) -> None:
    go(page, "Jobs")
    choose(row(page, "dump"), "Edit")
    dialog = page.get_by_role("dialog", name="dump")
    expect(dialog.get_by_label("Schedule", exact=True)).to_have_value("0 3 * * *")
    look(page, "job")
    job = f"{url}/ui/api/v1/bramble/jobs/dump"
    page.evaluate("""(job) => fetch(job, {method: 'PATCH', body: '{"disabled": true}',
        headers: {'Content-Type': 'application/json'}})""", job)
    fill(dialog, {"Command": "echo new"})
    button(dialog, "Save").click()
    confirm(page, "Someone has changed this")
    expect(page.locator("dl")).to_contain_text("echo new")
    expect(page.locator("h1 + .badge")).to_have_text("Disabled")
    link(page, "Configuration").click()
    expect(page.locator("pre")).to_contain_text("KEPT")
    choose(page.locator("main header").first, "Delete…")
    confirm(page, "are disabled: clean")
    expect(row(page, "clean")).to_contain_text("Disabled")
    button(page, "Create job").click()
    for name in ("shop/dump", "a:b"):
        fill(page.get_by_role("dialog"), {"Name": name, "Command": "true"})
        button(page.get_by_role("dialog"), "Create").click()
        expect(page.get_by_label("Name", exact=True)).to_have_attribute("aria-invalid", "true")
        expect(page.get_by_role("dialog").locator(".error")).to_contain_text("Name: Use only letters")


def fail_deployment(page: Page, url: str) -> None:
    page.goto(f"{url}/ui/create?of=/web")
    fill(page, {"Command": "sleep 2; exit 3"})
    page.locator("form button.primary").first.click()
    page.locator("#review [value=yes]").click()
    page.wait_for_url("**/ui/apps/web")
    page.reload()
    expect(page.locator("#notice")).to_contain_text("a task failed")
    page.reload()
    expect(page.locator("#notice")).to_contain_text("a task failed")
    look(page, "outcome")
    page.set_viewport_size({"width": 390, "height": 800})
    lines = "(it) => Math.round(it.offsetHeight / parseFloat(getComputedStyle(it).lineHeight))"
    assert page.locator("td code.address").first.evaluate(lines) == 1
    page.set_viewport_size({"width": 1280, "height": 800})
    page.locator("#notice").click()


def protect(page: Page, url: str) -> None:
    go(page, "Nodes")
    button(page, "What if").click()
    expect(page.get_by_role("dialog").get_by_role("link", name="Protect").first).to_be_visible()
    look(page, "what-if")
    page.get_by_role("dialog").get_by_role("link", name="Protect").first.click()
    expect(page.get_by_role("dialog")).to_contain_text("shop_data")
    look(page, "protect")
    submit(page, {}, "Protect")
    expect(page.locator("#notice")).to_contain_text("failover is manual")
    page.locator("#notice").click()
    page.goto(f"{url}/ui/volumes/shop_data")
    expect(page.locator("main")).to_contain_text("In sync")
    button(page, "Change replication").click()
    look(page, "replication")
    submit(page, {"Interval": "30s"}, "Save")
    button(page, "Take snapshot").click()
    expect(page.locator("section[data-key=Snapshots]")).to_contain_text("Manual")


def grant(page: Page) -> None:
    go(page, "Settings")
    button(page, "Add grant").click()
    fill(page.get_by_role("dialog"), {"Group": "/shop", "Grants": "nonsense"})
    button(page.get_by_role("dialog"), "Add grant").click()
    expect(page.get_by_role("dialog").locator(".error")).to_be_visible()
    submit(page, {"Grants": "port:443\npath:/srv/shop"}, "Add grant")
    expect(page.locator("#notice")).to_have_text("Done.")
    row(page, "port:443").scroll_into_view_if_needed()
    look(page, "grants")
    choose(row(page, "port:443"), "Revoke…")
    confirm(page, "Deployer")
    expect(page.get_by_role("rowheader", name="port:443")).to_have_count(0)
    button(page, "Add registry").click()
    fill(page.get_by_role("dialog"), {"Registry": "https://host:5000/"})
    button(page.get_by_role("dialog"), "Save").click()
    expect(page.get_by_role("dialog").locator(".error")).to_contain_text("without slashes")
    button(page.get_by_role("dialog"), "Cancel").click()
    fill(page.locator("form[data-download]"), {"Passphrase": "x"})
    button(page, "Download backup").click()
    expect(page.locator("form[data-download] .error")).to_contain_text("passphrase")


def find_events(page: Page, url: str) -> None:
    go(page, "Nodes")
    choose(row(page, "agent1"), "Drain…")
    confirm(page, "")
    expect(row(page, "agent1")).to_contain_text("Drain")
    page.goto(f"{url}/ui/events?node=agent1&user=ann")
    expect(page.locator("ol.events")).to_contain_text("agent1 was drained by ann")
    page.goto(f"{url}/ui/events")
    events = page.locator("ol.events")
    expect(events).to_contain_text("A snapshot of shop_data was created by ann")
    expect(events).to_contain_text("Grant port:443 (/shop) was deleted by ann")
    expect(events).not_to_contain_text("/drain")
    look(page, "events")


def main() -> None:
    url = sys.argv[1]
    with browser() as one:
        page = log_in(watched(one.new_context(locale="en-US", ignore_https_errors=True).new_page()), url)
        edit_job(page, url)
        fail_deployment(page, url)
        protect(page, url)
        grant(page)
        find_events(page, url)


main()
