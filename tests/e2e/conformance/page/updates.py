"""Updates the app /shop/web, whose tag has moved, in the web UI."""

import sys

from browser import browser, button, confirm, go, row, usable, watched
from playwright.sync_api import expect


def main() -> None:
    with browser() as one:
        page = watched(one.new_context(locale="en-US").new_page())
        page.goto(sys.argv[1])
        go(page, "Images")
        nothing = page.get_by_text("No newer images are known.")
        expect(nothing).to_be_visible()
        button(page, "Check for updates").click()
        update = row(page, "/shop/web").get_by_role("button", name="Update")
        expect(update).to_be_visible()
        usable(page, "image updates")
        update.click()
        confirm(page, "rolls back if it does not become healthy")
        expect(nothing).to_be_visible()


main()
