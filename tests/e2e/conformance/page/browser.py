"""Shared helpers for the web UI tests: a browser, and checks that apply to every view."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import playwright
from playwright.sync_api import Browser, Locator, Page, expect, sync_playwright

BROWSER = "/usr/bin/chromium"
AXE = Path(playwright.__file__).parent.parent / "node_modules/axe-core/axe.min.js"
# A phone and a large screen.
WIDTHS = (360, 3840)
HOSTILE = "<img src=x onerror=alert(1)>"
expect.set_options(timeout=60_000)
RUN_AXE = """async (options) => (await axe.run(document,
    {resultTypes: ['violations'], preload: false, ...options})).violations
    .filter((one) => ['serious', 'critical'].includes(one.impact))
    .map((one) => `${one.id}: ${one.help}: ${one.nodes.map((node) => node.html).join(' | ')}`)"""


@contextmanager
def browser() -> Iterator[Browser]:
    with sync_playwright() as browsers:
        one = browsers.chromium.launch(executable_path=BROWSER, args=["--no-sandbox"])
        try:
            yield one
        finally:
            one.close()


def watched(page: Page) -> Page:
    """Fail on script errors, on violations of the security policy, and on input that runs as a script."""
    page.set_default_timeout(60_000)
    page.on("pageerror", lambda error: sys.exit(f"the script failed: {error.stack}"))
    page.on("console", lambda message: "Content Security Policy" in message.text and sys.exit(message.text))
    page.on("dialog",
            lambda dialog: sys.exit("user input was executed") if dialog.message == "1" else dialog.accept())
    return page


def usable(page: Page, view: str) -> None:
    """Check that the view has no serious accessibility violations and fits small and large screens."""
    page.evaluate(AXE.read_text())
    # Only the colours differ in the second theme.
    for scheme, options in (("dark", {}), ("light", {"runOnly": ["color-contrast", "link-in-text-block"]})):
        page.emulate_media(color_scheme=scheme)
        found = page.evaluate(RUN_AXE, options)
        assert not found, f"{view}, {scheme}: {found}"
    before = page.viewport_size
    for width in WIDTHS:
        page.set_viewport_size({"width": width, "height": 800})
        fits = "document.scrollingElement.scrollWidth <= document.scrollingElement.clientWidth"
        assert page.evaluate(fits), f"{view} does not fit into {width} pixels"
    if before:
        page.set_viewport_size(before)


def title(page: Page) -> Locator:
    return page.get_by_role("heading", level=1)


def button(within: Page | Locator, name: str) -> Locator:
    return within.get_by_role("button", name=name, exact=True).first


def link(within: Page | Locator, name: str) -> Locator:
    return within.get_by_role("link", name=name, exact=True).first


def row(page: Page, text: str) -> Locator:
    return page.locator("tbody tr", has=page.get_by_role("rowheader", name=text)).first


def instances(page: Page) -> Locator:
    return page.locator("section[data-key=Instances] tbody tr")


def log_in(page: Page, url: str) -> Page:
    page.goto(f"{url}/ui/login")
    fill(page, {"Username": "ann", "Password": "ann-password"})
    button(page, "Log in").click()
    page.locator("#nav").wait_for(state="attached")
    return page


def go(page: Page, section: str) -> None:
    page.locator("#nav").get_by_role("link", name=section).click()
    expect(title(page)).to_have_text(section)


def fill(within: Page | Locator, values: dict[str, str]) -> None:
    for label, value in values.items():
        select = within.get_by_role("combobox", name=label, exact=True).and_(within.locator("select"))
        if select.count():
            select.first.select_option(label=value)
        else:
            within.get_by_label(label, exact=True).locator("visible=true").first.fill(value)


def submit(page: Page, values: dict[str, str], label: str) -> None:
    """Fill in the open dialog, and wait until the server has accepted it."""
    dialog = page.get_by_role("dialog")
    fill(dialog, values)
    button(dialog, label).click()
    expect(dialog).to_have_count(0)


def choose(within: Locator, item: str) -> None:
    """Select an entry of the first menu."""
    within.locator(".menu summary").first.click()
    within.locator(".menu[open]").get_by_text(item, exact=True).first.click()


def confirm(page: Page, consequence: str) -> None:
    expect(page.locator("#confirm")).to_contain_text(consequence)
    page.locator("#confirm [value=yes]").click()


def create(page: Page, app: str, image: str, command: str = "") -> None:
    go(page, "Apps")
    link(page, "Create app").click()
    fill(page, {"Image": image, "App ID": app, "Command": command})
    button(page, "Create app").click()
    expect(title(page)).to_have_text(app)


def scale(page: Page, count: int) -> None:
    expect(page.locator("h1 + .badge")).to_have_text("Running")
    button(page, "Scale").click()
    submit(page, {"Instances": str(count)}, "Scale")
    expect(instances(page).get_by_text("Running")).to_have_count(count)
