"""Walk through the web UI in a browser, against a running node.

usage: walk.py URL ARCHIVE     ARCHIVE holds the image redis
"""

import json
import re
import sys

from browser import browser, create, usable, watched
from playwright.sync_api import Page, expect

HOSTILE = "<img src=x onerror=alert(1)>"
COMPOSE = """services:
  web:
    image: redis
    command: sleep 1000
    ports: ["9999:80"]
    depends_on: [db]
  db:
    image: redis
    command: sleep 1000
"""
SPECIAL = {
    "id": "/special",
    "cmd": "sleep 1000",
    "instances": 0,
    "env": {"KEY": "-----BEGIN\nabc\n-----END\n", "BLANK": "  ", "PASSWORD": {"secret": "one"}},
    "secrets": {"one": {"source": "shop/password"}},
    "fetch": [{"uri": "http://files.lan/a.tar", "extract": False, "executable": True, "destPath": "b.tar"}],
    "portDefinitions": [{"port": 9123, "name": "web"}],
    "healthChecks": [{"protocol": "TCP", "portIndex": 0}],
}
# Drops a file that is not an image archive.
DROP = """(name) => {
  const files = new DataTransfer();
  files.items.add(new File(['nothing'], name));
  document.dispatchEvent(new DragEvent('drop', {dataTransfer: files, bubbles: true, cancelable: true}));
}"""


def images(page: Page, archive: str) -> None:
    page.get_by_role("link", name="Images").click()
    page.locator("input[type=file]").set_input_files(archive)
    output = page.locator("#load output")
    expect(output).to_contain_text("redis", timeout=30_000)
    expect(page.get_by_role("rowheader", name="redis")).to_be_visible(timeout=10_000)
    page.evaluate(DROP, "none.tar")
    expect(output).to_contain_text("none.tar: ", timeout=10_000)
    usable(page, "images")


def one_app(page: Page) -> None:
    create(page, "/shop/walk", "redis", f"while true; do echo 'it runs {HOSTILE}'; sleep 1; done")
    rows = page.locator("main table").first.locator("tbody tr")
    expect(rows.first).to_contain_text("running", timeout=20_000)
    expect(page.locator("pre.log")).to_contain_text(f"it runs {HOSTILE}", timeout=10_000)
    page.get_by_label("Instances").fill("2")
    page.get_by_role("button", name="Scale").click()
    expect(rows).to_have_count(2, timeout=20_000)
    expect(rows.nth(1)).to_contain_text("running", timeout=20_000)
    usable(page, "an app")

    page.get_by_role("link", name="Terminal").first.click()
    expect(page.locator("#terminal")).to_contain_text("#", timeout=15_000)
    page.locator("#terminal").click()
    page.keyboard.type("echo $((6 * 7))0\n")
    expect(page.locator("#terminal")).to_contain_text("420", timeout=10_000)
    usable(page, "a terminal")
    page.keyboard.type("exit 3\n")
    expect(page.locator("#terminal-state")).to_contain_text("exited", timeout=10_000)
    page.get_by_role("link", name="/shop/walk").click()


def change(page: Page) -> None:
    """Edit an app in the form, which preserves unknown fields, then roll back."""
    page.get_by_role("link", name="Edit").click()
    expect(page.get_by_label("JSON")).to_have_value(re.compile("walk"), timeout=10_000)
    page.get_by_role("button", name="+ Labels").click()
    row = page.locator("[data-map=labels] .row").last
    row.get_by_label("Name").fill("note")
    row.get_by_label("Value").fill(HOSTILE)
    page.get_by_role("button", name="Preview placement").click()
    expect(page.locator("#create output")).not_to_be_empty()
    page.get_by_role("button", name="Save", exact=True).click()
    expect(page.get_by_role("heading", level=1)).to_have_text("/shop/walk")
    page.get_by_text("Versions").click()
    expect(page.locator(".changes").first).to_contain_text("labels", timeout=20_000)
    page.get_by_role("button", name="Roll back to this version").first.click()
    page.get_by_role("link", name="Apps", exact=True).click()
    expect(page.get_by_role("link", name="/shop")).to_be_visible()


def preserves_fields(page: Page, url: str) -> None:
    """Editing one field leaves the others unchanged, including values that a one-line input cannot show."""
    page.goto(f"{url}/ui/apps")
    made = page.evaluate("(app) => page.ask('POST', '/v2/apps', JSON.stringify(app))", SPECIAL)
    assert made, page.locator("#said").inner_text()
    page.goto(f"{url}/ui/create?of=/special")
    text = page.get_by_label("JSON")
    expect(text).to_have_value(re.compile("BEGIN"), timeout=10_000)
    before = json.loads(text.input_value())
    assert before["env"] == SPECIAL["env"] and before["healthChecks"][0]["protocol"] == "TCP", before
    page.get_by_label("Memory (MiB)").fill("77")
    expect(text).to_have_value(re.compile('"mem": 77'))
    # An empty list means the same as none.
    now, before = ({key: value for key, value in app.items() if value not in ([], {})}
                   for app in (json.loads(text.input_value()), before))
    assert now == before | {"mem": 77}, text.input_value()
    # Invalid JSON is not overwritten with the values of the form fields.
    text.fill('{"id": "/special",,}')
    expect(page.get_by_label("Memory (MiB)")).to_be_disabled()
    expect(text).to_have_value('{"id": "/special",,}')
    page.goto(f"{url}/ui/nothing")
    expect(page.get_by_role("heading", level=1)).to_have_text("No results found.")


def import_compose(page: Page) -> None:
    page.get_by_role("link", name="Create Application").click()
    page.locator("#paste summary").click()
    page.locator("#paste textarea").fill(COMPOSE)
    page.get_by_role("button", name="Import").click()
    expect(page.get_by_label("JSON")).to_have_value(re.compile("dependencies"), timeout=10_000)
    usable(page, "the form")
    page.get_by_role("button", name="Create", exact=True).click()
    expect(page.get_by_role("heading", level=1)).to_have_text("Apps")
    expect(page.get_by_role("cell", name="1 of 1").nth(1)).to_be_visible(timeout=30_000)


def everything_else(page: Page, url: str) -> None:
    page.get_by_role("link", name="Secrets").click()
    page.get_by_label("Name").fill("shop/password")
    page.get_by_label("Value").fill("hidden")
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_role("rowheader", name="shop/password")).to_be_visible(timeout=10_000)
    page.get_by_role("link", name="Nodes").click()
    expect(page.get_by_text("bramble up --token")).to_be_visible(timeout=10_000)
    page.locator("main table a").first.click()
    page.get_by_label("Name").fill("rack")
    page.get_by_label("Value").fill("r1")
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_text("rack:r1")).to_be_visible(timeout=10_000)
    usable(page, "a node")
    page.get_by_role("link", name="Settings").click()
    add, change = (page.locator("form").filter(has_text=text) for text in ("Add user", "Change password"))
    add.get_by_label("Name").fill("ann")
    add.get_by_label("New password").fill("ann-password")
    add.get_by_label("Permissions").select_option("admin")
    add.get_by_role("button").click()
    expect(page.get_by_role("rowheader", name="ann")).to_be_visible(timeout=10_000)
    change.get_by_label("Name").fill("ann")
    change.get_by_label("New password").fill("other-password")
    change.get_by_role("button").click()
    expect(change.locator("output")).not_to_be_empty(timeout=10_000)
    assert page.request.get(f"{url}/v1/bramble/users").json()["users"][0]["rights"] == {"/": "admin"}
    page.get_by_label("Passphrase").fill("long enough")
    with page.expect_download() as backup:
        page.get_by_role("button", name="Download").click()
    assert backup.value.path().stat().st_size > 1000
    for view in ("", "apps", "machines", "jobs", "deployments", "volumes", "secrets", "events", "settings"):
        page.goto(f"{url}/ui/{view}")
        page.wait_for_load_state("load")
        usable(page, view or "home")


def a_job(page: Page) -> None:
    """Create a job and a dependent job, check the graph, run the job, read its output and edit it."""
    page.get_by_role("link", name="Jobs", exact=True).click()
    jobs = (("nightly", f"echo 'saved {HOSTILE}'", ""), ("report", "exit 3", "nightly"))
    for name, command, parents in jobs:
        page.get_by_label("Name", exact=True).fill(name)
        page.get_by_label("Command", exact=True).fill(command)
        page.get_by_label("Parent jobs").fill(parents)
        page.get_by_role("button", name="Create", exact=True).click()
        expect(page.get_by_role("link", name=name, exact=True).first).to_be_visible(timeout=10_000)
    expect(page.locator("main svg")).to_contain_text("report")
    usable(page, "jobs")
    page.get_by_role("link", name="nightly", exact=True).first.click()
    run = page.get_by_role("button", name="Run now")
    run.click()
    expect(run).to_be_focused()
    row = page.locator("main table tbody tr").first
    expect(row).to_contain_text("succeeded", timeout=20_000)
    with page.expect_popup() as output:
        row.get_by_role("link").first.click()
    expect(output.value.locator("body")).to_contain_text(f"saved {HOSTILE}")
    output.value.close()
    page.get_by_text("Definition", exact=True).click()
    text = page.get_by_label("Definition")
    job = json.loads(text.input_value())
    text.fill('{"name": "nightly",,}')
    page.get_by_role("button", name="Save").click()
    expect(page.locator("#said")).not_to_be_empty()
    text.fill(json.dumps(job | {"description": HOSTILE}))
    page.get_by_role("button", name="Save").click()
    expect(page.locator("main dl")).to_contain_text(HOSTILE, timeout=10_000)
    expect(text).to_have_value(re.compile("onerror"))
    usable(page, "a job")


def by_keyboard(page: Page, url: str) -> None:
    page.goto(f"{url}/ui/create")
    page.keyboard.press("Tab")
    expect(page.locator(".skip")).to_be_focused()
    field = page.get_by_label("ID", exact=True)
    for _ in range(30):
        page.keyboard.press("Tab")
        if field.evaluate("(one) => one === document.activeElement"):
            break
    page.keyboard.type("/keys")
    page.keyboard.press("Tab")
    page.keyboard.type("exec sleep 1000")
    page.keyboard.press("Tab")
    page.keyboard.press("Enter")
    expect(page.get_by_role("heading", level=1)).to_have_text("/keys", timeout=10_000)


def in_korean(page: Page) -> None:
    page.get_by_label("Language").select_option("ko")
    expect(page.get_by_role("link", name="노드")).to_be_visible()
    page.get_by_role("combobox").first.select_option("en")
    expect(page.get_by_role("link", name="Nodes")).to_be_visible()


def main() -> None:
    url, archive = sys.argv[1:3]
    with browser() as one:
        page = watched(one.new_page(locale="en-US"))
        page.goto(f"{url}/")
        images(page, archive)
        one_app(page)
        change(page)
        preserves_fields(page, url)
        import_compose(page)
        a_job(page)
        by_keyboard(page, url)
        in_korean(page)
        page.get_by_role("button", name="Destroy").click()
        expect(page.get_by_role("heading", level=1)).to_have_text("Apps")
        expect(page.get_by_role("link", name="keys")).to_have_count(0, timeout=20_000)
        everything_else(page, url)


main()
