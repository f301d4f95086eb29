"""An administrator without a session recovers the cluster on its last master."""

import sys

from browser import browser, button, fill, link, log_in, title, watched
from playwright.sync_api import Error, expect


def main() -> None:
    url = sys.argv[1]
    with browser() as one:
        page = watched(one.new_context(locale="en-US", ignore_https_errors=True).new_page())
        page.goto(f"{url}/ui/login")
        fill(page, {"Username": "ann", "Password": "ann-password"})
        button(page, "Log in").click()
        expect(page.locator("form .error")).to_contain_text("no leader")
        link(page, "Recover cluster").click()
        for user, outcome in (("joe", "only an administrator"), ("ann", "bramble restarts on this node")):
            fill(page, {"Username": user, "Password": f"{user}-password"})
            page.get_by_role("checkbox").check()
            button(page, "Recover cluster").click()
            expect(page.locator("main")).to_contain_text(outcome)
        while True:
            try:
                page.goto(f"{url}/ui/recover")
            except Error:
                continue
            if page.get_by_text("The cluster has a leader").count():
                break
        expect(title(log_in(page, url))).to_have_text("Overview")
        page.goto(f"{url}/ui/events?user=ann")
        expect(page.locator("ol.events")).to_contain_text("was made the only master by ann")


main()
