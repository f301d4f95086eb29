"""Ends an alert through its button, which has the remedy's command as its title."""

import sys

from browser import browser, log_in, watched
from playwright.sync_api import expect


def main() -> None:
    url, command = sys.argv[1:]
    with browser() as one:
        page = log_in(watched(one.new_context(locale="en-US", ignore_https_errors=True).new_page()), url)
        page.goto(f"{url}/ui/alerts")
        page.locator(f'a.remedy[title^="{command}"]').first.click()
        page.get_by_role("dialog").locator("button.primary").click()
        expect(page.locator("#notice")).to_have_text("Done.")


main()
