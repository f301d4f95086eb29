"""Create the first user and log in, from a browser that the node regards as remote.

usage: first_user.py URL     URL is the node's plain HTTP address on its network
"""

import sys

from browser import browser, button, fill, link, title, usable, watched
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
        early, page, duplicate = (watched(context.new_page()) for _ in range(3))
        # This tab shows a login form from the time before the node serves HTTPS.
        early.goto(url)
        expect(early.get_by_text("No users yet?")).to_be_visible()

        code = context.request.post("http://localhost:8080/v1/bramble/first-user").json()["code"]
        for tab in (page, duplicate):
            tab.goto(url)
            fill(tab, {"Setup code": code, **USER})
        button(page, "Create user").click()
        expect(page.get_by_role("status")).to_have_text("The user was created.")
        expect(page.get_by_text("issues its own certificate")).to_be_visible()
        usable(page, "the link to HTTPS")

        button(duplicate, "Create user").click()
        expect(duplicate.get_by_role("alert")).to_contain_text("already been created")

        log_in(early)
        expect(link(early, "Continue")).to_have_attribute("href", f"{secure_url}/ui/")

        context.clear_cookies()
        link(page, "Continue").click()
        expect(title(page)).to_have_text("Log in")
        log_in(page)
        expect(page.get_by_text("Run your first app")).to_be_visible()
        assert page.url == f"{secure_url}/ui/", page.url


main()
