"""Create the first user and log in, from a browser that the node regards as remote.

usage: first_user.py URL     URL is the node's plain HTTP address on its network
"""

import sys

from browser import browser, button, fill, title, usable, watched
from playwright.sync_api import Page, expect

USER = {"Username": "ann", "Password": "ann-password"}


def log_in(page: Page) -> None:
    fill(page, USER)
    button(page, "Log in").click()


def main() -> None:
    url = sys.argv[1]
    secure_url = url.replace("http://", "https://")
    with browser() as one:
        context = one.new_context(locale="en-US", ignore_https_errors=True)
        page, duplicate = (watched(context.new_page()) for _ in range(2))
        for tab in (page, duplicate):
            tab.goto(url)
            assert tab.url.startswith(secure_url), tab.url
            fill(tab, {"Setup code": "chosen-setup-code", **USER})
        button(page, "Create user").click()
        expect(page.get_by_role("status")).to_have_text("The user was created.")
        usable(page, "the login form")

        button(duplicate, "Create user").click()
        expect(duplicate.get_by_role("alert")).to_contain_text("already been created")

        expect(title(page)).to_have_text("Log in")
        log_in(page)
        expect(page.get_by_text("Run your first app")).to_be_visible()
        assert page.url == f"{secure_url}/ui/", page.url


main()
