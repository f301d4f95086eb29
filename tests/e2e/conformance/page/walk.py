"""Walk through the web UI's apps, images, jobs and settings in a browser, against one node.

usage: walk.py URL ARCHIVE     ARCHIVE holds the image redis
"""

import json
import re
import sys

from browser import (HOSTILE, browser, button, choose, confirm, create, fill, go, instances, link, row, scale,
                     submit, title, usable, watched)
from playwright.sync_api import Page, expect

# More than the six connections that a browser opens to a host.
TABS = 8
COMPOSE = """services:
  web:
    image: redis
    command: sh -c 'echo $$(cat /app.conf) $PASSWORD; exec sleep 1000'
    volumes: [./app.conf:/app.conf:ro]
    stop_signal: KILL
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


def get(page: Page, path: str) -> dict:
    return page.request.get(page.url.partition("/ui")[0] + "/ui/api" + path).json()


def first_administrator(page: Page, url: str) -> None:
    """A browser on the node manages apps at once, and everything else after the setup."""
    expect(page.get_by_text("Run your first app")).to_be_visible()
    expect(button(page, "Add node")).to_have_count(0)
    page.goto(f"{url}/ui/login?setup=true")
    fill(page, {"Setup code": HOSTILE, "Username": "ann", "Password": HOSTILE})
    button(page, "Create user").click()
    expect(page.get_by_role("alert")).to_have_text("Incorrect setup code.")
    usable(page, "the first-run setup")
    fill(page, {"Setup code": "chosen-setup-code", "Password": HOSTILE})
    button(page, "Create user").click()
    expect(title(page)).to_have_text("Log in")
    fill(page, {"Username": "ann", "Password": HOSTILE})
    button(page, "Log in").click()


def empty_cluster(page: Page) -> None:
    expect(page.get_by_text("Run your first app")).to_be_visible()
    expect(page.get_by_text("bramble up --token")).to_have_count(0)
    usable(page, "an empty overview")
    button(page, "Add node").click()
    expect(page.get_by_text("bramble up --token")).to_be_visible()
    token = page.locator("dialog pre").first.inner_text()
    button(page, "Rotate token…").click()
    confirm(page, "New nodes need the new token")
    expect(page.locator("dialog pre").first).not_to_have_text(token)
    button(page, "Restricted agent").click()
    dialog = page.locator("dialog#agent-token")
    button(dialog, "Create token").click()
    expect(dialog.locator("output")).not_to_be_empty()
    button(dialog, "Close").click()
    button(page, "Close").click()


def images(page: Page, archive: str) -> None:
    go(page, "Images")
    page.locator("input[type=file]").set_input_files(archive)
    prune = button(page, "Remove unused images…")
    for remove in (lambda: choose(row(page, "redis"), "Remove…"), prune.click):
        expect(row(page, "redis")).to_be_visible()
        remove()
        confirm(page, "from all nodes")
        expect(page.get_by_text("No images yet")).to_be_visible()
        page.locator("input[type=file]").set_input_files(archive)
    expect(row(page, "redis")).to_be_visible()
    page.evaluate(DROP, HOSTILE)
    expect(page.locator("#upload output")).to_contain_text(f"{HOSTILE}: ")
    usable(page, "images")


def secrets_and_networks(page: Page) -> None:
    go(page, "Secrets")
    for name in ("shop/password", "spare"):
        button(page, "Add secret").click()
        submit(page, {"Name": name, "Value": HOSTILE}, "Save")
    choose(row(page, "spare"), "Replace value…")
    submit(page, {"Value": "other"}, "Save")
    usable(page, "secrets")
    choose(row(page, "spare"), "Delete…")
    confirm(page, "cannot be recovered")
    expect(row(page, "spare")).to_have_count(0)
    go(page, "Networks")
    button(page, "Create network").click()
    fill(page, {"Name": HOSTILE})
    button(page.get_by_role("dialog"), "Create").click()
    expect(page.get_by_label("Name", exact=True)).to_have_attribute("aria-invalid", "true")
    usable(page, "a dialog with an error")
    page.get_by_label("Internal").check()
    submit(page, {"Name": "backend"}, "Create")
    expect(row(page, "backend")).to_contain_text("Blocked")
    choose(row(page, "backend"), "Delete…")
    confirm(page, "no data")
    expect(page.get_by_text("No networks yet")).to_be_visible()


def logs_and_terminal(page: Page) -> None:
    create(page, "/shop/walk", "redis", f"while :; do echo '{HOSTILE}'; echo warning >&2; sleep 0.2; done")
    scale(page, 2)
    lines = page.locator(".log li")
    for colour in (1, 2):
        expect(page.locator(f".log li:has(.i{colour})", has_text=HOSTILE).first).to_be_attached()
    usable(page, "an app")
    link(page, "Logs").click()
    fill(page, {"Stream": "stderr"})
    expect(lines.first).to_contain_text("warning")
    fill(page, {"Filter logs": "img"})
    expect(lines).to_have_count(0)
    fill(page, {"Stream": "All streams"})
    with page.expect_download() as download:
        button(page, "Download").click()
    saved = [line.split(" ", 3) for line in download.value.path().read_text().splitlines()]
    times, names, _, texts = map(list, zip(*saved))
    assert times == sorted(times) and len(set(names)) == 2 and set(texts) == {HOSTILE}, saved
    fill(page, {"Instance": names[0]})
    expect(lines.filter(has_not_text=names[0])).to_have_count(0)

    link(page.locator(".tabs"), "Overview").click()
    choose(instances(page), "Open terminal")
    screen = page.locator(".xterm-rows")
    expect(screen).to_contain_text("#")
    page.keyboard.type("echo $((6 * 7))0\n")
    expect(screen).to_contain_text("420")
    usable(page, "a terminal")
    page.keyboard.type("exit 3\n")
    expect(page.locator("#terminal-state")).to_contain_text("exited")
    button(page, "Reconnect").click()
    expect(screen).not_to_contain_text("420")
    link(page, "/shop/walk").click()


def many_tabs(page: Page) -> None:
    tabs = [watched(page.context.new_page()) for _ in range(TABS)]
    for tab in tabs:
        tab.goto(page.url)
        expect(tab.locator(".log li").first).to_be_attached()
    choose(page.locator("main header"), "Suspend…")
    confirm(page, "Volumes are kept")
    for tab in tabs:
        expect(tab.locator("h1 + .badge")).to_have_text("Suspended")
        tab.close()
    button(page, "Resume").click()
    expect(instances(page).get_by_text("Running")).to_have_count(2)


def edit_and_roll_back(page: Page) -> None:
    expect(page.locator("h1 + .badge")).to_have_text("Running")
    link(page, "Edit").click()
    expect(page.get_by_label("App ID")).to_have_value("/shop/walk")
    page.get_by_text("Advanced").click()
    for name, values in {
        "Add label": {"Name": "note", "Value": HOSTILE},
        "Add variable": {"Name": "PASSWORD", "Source": "Secret", "Secret name": "shop/password"},
        "Add port": {"Container port": "53", "Service port": "10053", "Protocol": "UDP"},
        "Add volume": {"Volume name": "files", "Container path": "/data"},
    }.items():
        button(page, name).click()
        fill(page.locator("[data-list]", has=page.get_by_role("button", name=name)).locator(".item"), values)
    page.get_by_label("Enable autoscaling").check()
    fill(page, {"Minimum instances": "2"})
    expect(page.locator("#placement .badge")).to_have_text("Instances: 2")
    usable(page, "the editor")
    button(page, "Review changes").click()
    expect(page.locator(".diff")).to_contain_text(f'labels.note"{HOSTILE}"')
    submit(page, {}, "Save")
    expect(title(page)).to_have_text("/shop/walk")
    app = get(page, "/v2/apps/shop/walk")["app"]
    assert app["secrets"][app["env"]["PASSWORD"]["secret"]] == {"source": "shop/password"}, app
    (port,) = app["container"]["portMappings"]
    assert (port["servicePort"], port["protocol"]) == (10053, "udp"), app
    assert app["labels"]["BRAMBLE_AUTOSCALE_CPU"] == "70%" and app["container"]["volumes"][0]["external"], app
    expect(page.locator("h1 + .badge")).to_have_text("Running")
    link(page, "Configuration").click()
    expect(row(page, "note")).to_contain_text(HOSTILE)
    usable(page, "a configuration")
    link(page, "Versions").click()
    button(page, "Roll back…").click()
    confirm(page, "labels")
    expect(page.locator(".changes")).to_have_count(5)
    usable(page, "versions")


def preserves_fields(page: Page, url: str) -> None:
    """Editing one field leaves the others unchanged, including values that a one-line input cannot show."""
    assert page.request.post(f"{url}/ui/api/v2/apps", data=SPECIAL).ok
    page.goto(f"{url}/ui/create?of=/special")
    text = page.locator("[name='@json']")
    expect(text).to_have_value(re.compile("BEGIN"))
    before = json.loads(text.input_value())
    fill(page, {"Memory (MiB)": "77"})
    button(page, "Add variable").click()
    fill(page.locator("[data-list=env] .item").last, {"Name": "NEW"})
    assert json.loads(text.input_value()) == before | {"mem": 77, "env": SPECIAL["env"] | {"NEW": ""}}
    button(page.locator("[data-list=ports]"), "Remove").click()
    assert json.loads(text.input_value())["portDefinitions"] == [], "a missing list means one port"
    # Invalid JSON is not overwritten with the values of the fields.
    page.get_by_text("JSON", exact=True).click()
    text.fill('{"id": "/special",,}')
    expect(page.get_by_role("radio", name="Form")).to_be_disabled()
    expect(page.locator("#summary")).to_contain_text("JSON")
    page.goto(f"{url}/ui/nothing")
    expect(title(page)).to_have_text("Not found")


def failures(page: Page, url: str) -> None:
    create(page, "/crash", "", f"echo first; echo '{HOSTILE}' >&2; exit 3")
    expect(page.locator(".alert.bad")).to_contain_text("Exit code 3")
    expect(page.locator("main details pre").first).to_contain_text(HOSTILE)
    expect(page.locator(".log .stderr").first).to_contain_text(HOSTILE)
    usable(page, "a failing app")
    go(page, "Events")
    expect(page.locator(".events")).to_contain_text(re.compile("/crash failed on .*: Exit code 3."))
    usable(page, "events")
    go(page, "Overview")
    expect(page.locator(".alert", has_text="/crash keeps failing")).to_be_visible()
    usable(page, "the overview")
    page.get_by_label("Language").select_option("ko")
    expect(page.locator(".alert", has_text="/crash")).to_contain_text("종료 코드 3")
    page.get_by_label("언어").select_option("en")
    assert page.request.post(f"{url}/ui/api/v2/apps", data={"id": "/big", "cmd": "true", "cpus": 999}).ok
    go(page, "Deployments")
    usable(page, "deployments")
    button(page.locator("section", has_text="/big"), "Roll back…").click()
    confirm(page, "are deleted")
    expect(page.locator("section", has_text="/big")).to_have_count(0)
    assert page.request.delete(f"{url}/ui/api/v2/apps/crash?force=true").ok


def canary(page: Page, url: str) -> None:
    app = {"id": "/canary", "labels": {"BRAMBLE_CANARY": "1", "BRAMBLE_READY_AFTER": "0s"}, "instances": 2,
           "cpus": 0.1, "mem": 16}
    for seconds, decision in ((1000, ""), (2000, "Withdraw…"), (3000, "Promote")):
        changed = app | {"cmd": f"exec sleep {seconds}"}
        assert page.request.put(f"{url}/ui/api/v2/apps/canary", data=changed).ok
        page.goto(f"{url}/ui/apps/canary")
        if decision:
            button(page, decision).click()
        if decision.endswith("…"):
            confirm(page, "previous version keeps running")
        expect(page.locator("h1 + .badge")).to_have_text("Running")
        expect(page.locator(".facts")).to_contain_text(f"sleep {1000 if seconds == 2000 else seconds}")


def slow_script(page: Page) -> None:
    """The editor takes no input before its script runs, which would discard that input."""
    go(page, "Apps")
    page.route("**/create.js*", lambda route: route.abort())
    link(page, "Create app").click()
    page.wait_for_url("**/ui/create")
    expect(title(page)).to_have_text("Create app")
    expect(page.get_by_label("App ID")).to_be_attached()
    expect(page.get_by_label("App ID")).to_be_hidden()
    page.unroute_all()


def deploy_project(page: Page, effect: str) -> None:
    button(page, "Review changes").click()
    expect(page.locator("#plan li", has_text="web")).to_contain_text(effect)
    button(page, "Deploy").click()
    expect(title(page)).to_have_text("blog")
    expect(page.locator("main header").first).to_contain_text("2 running")


def edit_and_roll_back_project(page: Page) -> None:
    link(page, "Edit").click()
    fill(page, {"compose.yaml": "\n" * 200})
    numbers, text = page.locator(".numbered > *").evaluate_all("all => all.map((one) => one.scrollHeight)")
    assert abs(numbers - text) < text / 50, "the line numbers are not beside their lines"
    broken = COMPOSE.replace("9999:80", "eighty")
    fill(page, {"compose.yaml": broken})
    button(page, "Review changes").click()
    expect(page.locator(".field .error")).to_contain_text("line 7")
    expect(page.get_by_label("compose.yaml")).to_have_value(broken)
    fill(page, {"compose.yaml": COMPOSE, "Value": "second"})
    deploy_project(page, "Restarts")
    expect(page.locator(".log")).to_contain_text("configured second")
    link(page, "Revisions").click()
    button(page, "Roll back…").click()
    confirm(page, "return to the files")
    expect(page.get_by_text("Rolled back")).to_be_visible()
    link(page, "Edit").click()
    expect(page.get_by_label("Value", exact=True)).to_have_value("first")


def compose_project(page: Page) -> None:
    go(page, "Apps")
    link(page, "Create app").click()
    page.get_by_text("Compose or docker run").click()
    fill(page, {"Compose file or docker run command": COMPOSE, "Project name": "blog"})
    button(page, "Import").click()
    expect(page.get_by_label("compose.yaml")).to_have_value(COMPOSE)
    button(page, "Add variable").click()
    fill(page, {"Name": "PASSWORD", "Value": "first"})
    button(page, "Add file").click()
    fill(page, {"File name": "db.env"})
    for is_shown, mask in ((True, "none"), (False, "disc")):
        page.get_by_label("Show values").set_checked(is_shown)
        expect(page.get_by_label("Content")).to_have_css("-webkit-text-security", mask)
    fill(page, {"File name": "app.conf", "Content": "configured"})
    usable(page, "the project editor")
    deploy_project(page, "Starts")
    expect(page.locator(".log")).to_contain_text("configured first")
    usable(page, "a project")
    edit_and_roll_back_project(page)
    go(page, "Apps")
    expect(row(page, "Compose project")).to_contain_text("2 running")
    usable(page, "apps")
    link(page, "/blog").click()
    expect(link(page, "db")).to_have_count(0)
    link(page, "Instances").click()
    expect(page.locator("tbody th a").first).to_have_text("/special")
    link(page, "Name").click()
    fill(page, {"Search apps": "blog"})
    expect(row(page, "/special")).to_have_count(0)
    choose(row(page, "/blog"), "Delete group…")
    confirm(page, "Named volumes are kept")
    expect(page.get_by_text("No results found")).to_be_visible()


def a_pod(page: Page) -> None:
    link(page, "Create app").click()
    page.get_by_text("JSON", exact=True).click()
    container = {"name": "main", "resources": {"cpus": 0.1, "mem": 16},
                 "exec": {"command": {"shell": "echo in a pod; exec sleep 1000"}}}
    page.locator("[name='@json']").fill(json.dumps({"id": "/pod", "containers": [container]}))
    button(page, "Create app").click()
    expect(page.locator(".log")).to_contain_text("in a pod")
    name = instances(page).locator("code").first.inner_text()
    choose(instances(page), "Stop instance…")
    confirm(page, "replacement")
    expect(instances(page).filter(has_text=name, has=page.get_by_text("Stopping"))).to_have_count(0)
    expect(page.locator(".log li", has_text="in a pod")).to_have_count(2)


def jobs(page: Page) -> None:
    go(page, "Jobs")
    for values in ({"Name": "nightly", "Command": f"echo '{HOSTILE}'", "Schedule": "0 3 * * *"},
                   {"Name": "report", "Command": "exit 3", "Parent jobs": "nightly", "Retries": "0"}):
        button(page, "Create job").click()
        submit(page, values, "Create")
    expect(row(page, "nightly")).to_contain_text("Every day at 03:00")
    choose(row(page, "nightly"), "Run now")
    expect(page.locator(".graph a", has_text="report")).to_contain_text("Failed")
    usable(page, "jobs")
    link(page, "nightly").click()
    expect(page.locator(".log")).to_contain_text(HOSTILE)
    usable(page, "a job")
    link(page, "Configuration").click()
    button(page, "Edit JSON").click()
    text = page.locator("[name=definition]")
    job = json.loads(text.input_value())
    text.fill('{"name": "nightly",,}')
    button(page, "Save").click()
    expect(page.locator("dialog[open] .error")).to_be_visible()
    text.fill(json.dumps(job | {"description": HOSTILE, "command": "exec sleep 1000"}))
    button(page, "Save").click()
    expect(page.locator("main header")).to_contain_text(HOSTILE)
    button(page, "Run now").click()
    expect(page.locator("h1 + .badge")).to_have_text("Running")
    choose(page.locator("main header"), "Stop runs…")
    confirm(page, "active runs")
    expect(page.locator("h1 + .badge")).to_have_text("Stopped")
    choose(page.locator("main header"), "Disable")
    expect(page.locator("h1 + .badge")).to_have_text("Disabled")
    link(page, "report").click()
    choose(page.locator("main header"), "Delete…")
    confirm(page, "history")
    expect(title(page)).to_have_text("Jobs")


def by_keyboard(page: Page, url: str) -> None:
    page.goto(f"{url}/ui/create")
    page.keyboard.press("Tab")
    expect(page.locator(".skip")).to_be_focused()
    for key in ("Enter", "Tab", "Tab", "Tab", "Tab"):
        page.keyboard.press(key)
    page.keyboard.type("My Keys")
    expect(page.locator(".field .error")).to_contain_text("Try my-keys.")
    page.keyboard.press("Control+A")
    page.keyboard.type("my-keys")
    page.keyboard.press("Tab")
    page.keyboard.type("exec sleep 1000\n")
    expect(title(page)).to_have_text("/my-keys")
    choose(page.locator("main header"), "Restart…")
    confirm(page, "replaced")
    choose(page.locator("main header"), "Delete…")
    page.keyboard.press("Escape")
    expect(page.locator("h1 + .badge")).to_have_text("Running")
    choose(page.locator("main header"), "Delete…")
    confirm(page, "Files in its containers are lost")
    expect(title(page)).to_have_text("Apps")
    expect(link(page, "/my-keys")).to_have_count(0)


def a_node(page: Page) -> None:
    go(page, "Nodes")
    usable(page, "nodes")
    page.locator("tbody th a").click()
    button(page, "Set attribute").click()
    submit(page, {"Name": "rack", "Value": "r1"}, "Save")
    expect(row(page, "rack")).to_contain_text("r1")
    usable(page, "a node")
    choose(row(page, "rack"), "Remove…")
    confirm(page, "constraints")
    expect(row(page, "rack")).to_have_count(0)


def users(page: Page, url: str) -> None:
    page.goto(f"{url}/ui/settings")
    button(page, "Add user").click()
    submit(page, {"Username": "joe", "New password": HOSTILE, "Role": "Administrator"}, "Add user")
    choose(row(page, "joe"), "Reset password…")
    submit(page, {"New password": "other-password"}, "Reset password")
    choose(row(page, "joe"), "Set role…")
    submit(page, {"Role": "Viewer"}, "Set role")
    rights = [user["rights"] for user in get(page, "/v1/bramble/users")["users"]]
    assert rights == [{"/": "admin"}, {"/": "view"}], rights
    choose(row(page, "joe"), "Remove role in /…")
    confirm(page, "other groups")
    expect(row(page, "joe")).not_to_contain_text("Remove role")
    assert get(page, "/v1/bramble/users")["users"][1]["rights"] == {}
    usable(page, "settings")
    choose(row(page, "joe"), "Delete…")
    confirm(page, "sessions end")
    expect(row(page, "joe")).to_have_count(0)
    fill(page, {"Passphrase": "long enough"})
    with page.expect_download() as backup:
        button(page, "Download backup").click()
    assert backup.value.path().stat().st_size > 1000


def a_groups_user(page: Page, url: str) -> None:
    """The default form needs no grant."""
    user = {"password": "sam-password", "rights": {"/team": "deploy"}}
    assert page.request.put(f"{url}/ui/api/v1/bramble/users/sam", data=user).ok
    assert page.context.browser
    own = watched(page.context.browser.new_context(locale="en-US").new_page())
    own.goto(url)
    fill(own, {"Username": "sam", "Password": "sam-password"})
    button(own, "Log in").click()
    create(own, "/team/web", "redis", "sleep 1000")
    expect(instances(own).get_by_text("Running")).to_have_count(1)
    own.close()


def scheduled_backups(page: Page) -> None:
    button(page, "Schedule backups").click()
    usable(page, "the backup schedule")
    submit(page, {"Repository": "s3:http://127.0.0.1:9/home", "S3 access key": "key",
                  "S3 secret key": HOSTILE, "Repository password": "of the repository",
                  "Passphrase": "long enough", "Daily backups": "3"}, "Save")
    schedule = get(page, "/v1/bramble/backups/schedule")
    assert schedule["keep"]["daily"] == 3 and schedule["options"]["plainVolumes"] == "pause", schedule
    section = page.locator("section", has_text="Scheduled backups")
    choose(section, "Edit…")
    submit(page, {"Schedule": "30 4 * * *"}, "Save")
    edited = get(page, "/v1/bramble/backups/schedule")
    assert (edited["schedule"], edited["keep"]) == ("30 4 * * *", schedule["keep"]), edited
    choose(section, "Delete…")
    confirm(page, "The repository is not changed")
    expect(page.get_by_text("No scheduled backups")).to_be_visible()


def registries(page: Page) -> None:
    button(page, "Add registry").click()
    usable(page, "the registry form")
    dialog = page.get_by_role("dialog")
    fill(dialog, {"Registry": "localhost:9", "Username": "ann", "Password": HOSTILE})
    button(dialog, "Save").click()
    confirm(page, "connection refused")
    expect(dialog).to_have_count(0)
    assert [it["username"] for it in get(page, "/v1/bramble/registries")] == ["ann"]
    choose(row(page, "localhost:9"), "Remove…")
    confirm(page, "Further pulls may fail")
    expect(row(page, "localhost:9")).to_have_count(0)


def node_settings(page: Page) -> None:
    for value in ("true", "default"):
        button(row(page, "All nodes"), "Edit").click()
        usable(page, "the node settings")
        submit(page, {"allow-privileged": value}, "Save")
        expect(row(page, "All nodes").get_by_role("cell").nth(1)).to_have_text(value)


def main() -> None:
    url, archive = sys.argv[1:3]
    with browser() as one:
        page = watched(one.new_context(locale="en-US", extra_http_headers={"Origin": url}).new_page())
        page.goto(f"{url}/")
        first_administrator(page, url)
        empty_cluster(page)
        images(page, archive)
        secrets_and_networks(page)
        logs_and_terminal(page)
        many_tabs(page)
        edit_and_roll_back(page)
        preserves_fields(page, url)
        failures(page, url)
        canary(page, url)
        slow_script(page)
        compose_project(page)
        a_pod(page)
        jobs(page)
        by_keyboard(page, url)
        a_node(page)
        users(page, url)
        scheduled_backups(page)
        registries(page)
        node_settings(page)
        a_groups_user(page, url)


main()
