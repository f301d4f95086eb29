"""Shared helpers for the web UI tests: a browser, and checks that apply to every view."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import playwright
from playwright.sync_api import Browser, Page, expect, sync_playwright

BROWSER = "/usr/bin/chromium"
AXE = Path(playwright.__file__).parent.parent / "node_modules/axe-core/axe.min.js"
# A phone and a large screen.
WIDTHS = (360, 3840)
RUN_AXE = """async () => (await axe.run(document, {resultTypes: ['violations']})).violations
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
    """Fail on any script error, and on any user input that runs as a script."""
    page.on("pageerror", lambda error: sys.exit(f"the script failed: {error}"))
    page.on("dialog",
            lambda dialog: sys.exit("user input was executed") if dialog.message == "1" else dialog.accept())
    return page


def usable(page: Page, view: str) -> None:
    """Check that the view has no serious accessibility violations and fits small and large screens."""
    for scheme in ("light", "dark"):
        page.emulate_media(color_scheme=scheme)
        page.evaluate(AXE.read_text())
        found = page.evaluate(RUN_AXE)
        assert not found, f"{view}, {scheme}: {found}"
    before = page.viewport_size
    for width in WIDTHS:
        page.set_viewport_size({"width": width, "height": 800})
        fits = "document.scrollingElement.scrollWidth <= document.scrollingElement.clientWidth"
        assert page.evaluate(fits), f"{view} does not fit into {width} pixels"
    if before:
        page.set_viewport_size(before)


def create(page: Page, app: str, image: str, command: str = "") -> None:
    """Create an app with the same steps as in Marathon's UI."""
    page.get_by_role("link", name="Create Application").first.click()
    page.get_by_label("ID", exact=True).fill(app)
    page.get_by_label("Command", exact=True).first.fill(command)
    page.get_by_label("Image", exact=True).fill(image)
    page.get_by_role("button", name="Create", exact=True).click()
    expect(page.get_by_role("heading", level=1)).to_have_text(app)
