"""A cluster on slow hardware, operated with only the cards' first partition and a browser."""

import pathlib

import containers
import release
from browser import browser, button, fill, go, link, row, title, usable, watched
from lan import Lan
from nodes import SD_CARD, Node, blank_disk, drive, put_file, x86
from playwright.sync_api import Locator, Page, expect
from steps import WAIT_SECONDS_MAX, fetch, step, until
from steps import run as execute

PASSWORD = "thorny berries"
# What Raspberry Pi Imager writes. The hash is that of PASSWORD.
IMAGER = """config_version = "1.0"

[system]
hostname = "{name}"

[user]
name = "pi"
password = "$y$jB5$abcdefghijklmnop1234A.$7xdVnpS4qzRzZ97AWdtNyNVVPvOBU0gsuAy2yLRq5oC"
password_encrypted = true
"""
USER = {"Username": "ann", "Password": "ann-password"}
COMPOSE = """services:
  web:
    image: web
    command: sh -c 'test -e /data/index.html || date > /data/index.html; exec httpd -f -p 80 -h /data'
    ports: ["8081:80"]
    volumes: ["site:/data"]
    deploy: {placement: {constraints: [node.hostname == n2]}}
volumes: {site: {}}
"""
TIMEOUT_MS = WAIT_SECONDS_MAX * 1000


def run(work: pathlib.Path) -> None:
    lan = Lan(work)
    nodes = [boot(lan, "n1", "")]
    with browser() as chromium:
        page = watched(chromium.new_context(locale="en-US", ignore_https_errors=True).new_page())
        page.set_default_timeout(TIMEOUT_MS)
        expect.set_options(timeout=TIMEOUT_MS)
        try:
            claim(page, nodes[0])
            nodes += add_nodes(page, lan)
            content = deploy(page, nodes[1])
            for change in (add_data_disk, update):
                change(page, nodes[1])
                site = f"http://{nodes[1].address}:8081/"
                assert until("the app", lambda url=site: fetch(url)) == content
            shut_down(page, nodes)
        except Exception:
            page.screenshot(path=work / "failure.png", full_page=True)
            raise


def boot(lan: Lan, name: str, settings: str) -> Node:
    card = blank_disk(lan, name)
    execute("sh", "-c", 'xz -dc "$1" | dd of="$2" bs=1M conv=sparse,notrunc status=none', "sh",
            release.artifact("x86.img.xz"), card)
    put_file(card, "rpi-preseed.toml", IMAGER.format(name=name))
    if settings:
        put_file(card, "bramble.toml", settings)
    node = Node(lan, card, x86(512), SD_CARD)
    node.command += [*drive(blank_disk(lan, f"{name}-ssd"), "ssd"), "-device", "nvme,serial=1,drive=ssd"]
    execute("tc", "qdisc", "add", "dev", node.port.name, "root", "tbf", "rate", "10mbit", "burst", "32kb",
            "latency", "200ms")
    return node.power_on()


def accept(page: Page, text: str) -> None:
    question = page.locator("#confirm")
    expect(question).to_contain_text(text)
    question.locator("[value=yes]").click()


def choose(within: Locator, item: str) -> None:
    within.locator("summary").first.click()
    button(within, item).click()


def open_node(page: Page, node: Node) -> Locator:
    go(page, "Nodes")
    link(page, node.name).click()
    return page.locator("section[data-key='Operating system']")


def claim(page: Page, node: Node) -> None:
    url = f"http://{node.address}:8080"
    until("the form", lambda: fetch(f"{url}/ui/login", "-kL"), lambda form: "first-user" in (form or ""))
    page.goto(url)
    fill(page, {"Setup code": PASSWORD, **USER})
    button(page, "Create user").click()
    expect(title(page)).to_have_text("Log in")
    fill(page, USER)
    button(page, "Log in").click()
    expect(page.get_by_text("Run your first app")).to_be_visible()
    step("the password from Imager has claimed the first node")


def add_nodes(page: Page, lan: Lan) -> list[Node]:
    go(page, "Nodes")
    button(page, "Add node").click()
    line = page.locator("#join pre", has_text="token = ").inner_text()
    with page.expect_download() as download:
        button(page, "Download vendor-data").click()
    assert "token='BRAMBLE-1-" in pathlib.Path(download.value.path()).read_text()
    usable(page, "the instructions for a new node")
    button(page, "Close").click()
    nodes = [boot(lan, name, f"{line}\r\n") for name in ("n2", "n3")]
    for node in nodes:
        expect(row(page, node.name)).to_contain_text("Online")
    step("two nodes have joined with the line from Add node")
    return nodes


def deploy(page: Page, node: Node) -> str:
    go(page, "Images")
    page.locator("#upload input").set_input_files(containers.save(node.lan.work / "web.tar", "web"))
    expect(page.locator("#upload output .ok")).to_be_visible()
    go(page, "Apps")
    link(page, "Create app").click()
    page.get_by_text("Compose or docker run").click()
    fill(page, {"Compose file or docker run command": COMPOSE, "Project name": "blog"})
    button(page, "Import").click()
    button(page, "Review changes").click()
    button(page, "Deploy").click()
    content = until("the app", lambda: fetch(f"http://{node.address}:8081/"))
    step("a Compose project runs")
    return content


def add_data_disk(page: Page, node: Node) -> None:
    system = open_node(page, node)
    expect(system).to_contain_text(release.VERSION)
    usable(page, "a node with its disks")
    page.screenshot(path=node.lan.work / "node.png", full_page=True)
    choose(row(page, "nvme0n1"), "Move the data here…")
    accept(page, "Everything on nvme0n1 (QEMU NVMe Ctrl")
    expect(row(page, "nvme0n1").locator(".badge")).to_have_text("Data")
    choose(system, "Logs of the last failure and shutdown…")
    expect(page.locator("#saved-log")).to_contain_text("formatting nvme0n1")
    usable(page, "the log")
    page.screenshot(path=node.lan.work / "log.png")
    button(page.locator("#saved-log"), "Close").click()
    step("the data has moved to a second disk")


def update(page: Page, node: Node) -> None:
    system = open_node(page, node)
    system.locator("input[type=file]").set_input_files(release.next_update("x86"))
    accept(page, "reboots into next")
    expect(system.locator("dd").first).to_have_text("next")
    expect(page.locator("header .title .badge").first).to_have_text("Online")
    step("a node is updated, has confirmed the update, and takes tasks again")


def shut_down(page: Page, nodes: list[Node]) -> None:
    choose(open_node(page, nodes[2]), "Shut down…")
    accept(page, "stays off")
    nodes[2].wait_until_off()
    go(page, "Nodes")
    choose(page.locator("main header").first, "Shut down all nodes…")
    accept(page, "All apps stop")
    for node in nodes[:2]:
        node.wait_until_off()
    step("one node was shut down, and then the others")
