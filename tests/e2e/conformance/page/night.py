"""Finds a crash loop's first error, a failed backup and a power cut, and takes a support bundle."""

import re
import sys
import tarfile

from browser import browser, button, fill, go, link, row, usable, watched
from playwright.sync_api import expect


def main() -> None:
    with browser() as one:
        page = watched(one.new_context(locale="en-US").new_page())
        page.goto(sys.argv[1])
        fill(page, {"Username": "ann", "Password": "ann-password"})
        button(page, "Log in").click()
        expect(page.locator(".alert.bad", has_text="The backup failed")).to_be_visible()
        go(page, "Events")
        events = page.locator(".events li")
        expect(events.filter(has_text="was elected leader").first).to_be_visible()
        fill(page, {"Severity": "Errors"})
        expect(events.filter(has_text="was elected leader")).to_have_count(0)
        for pattern in ("master1 .* power cut", "agent1 .* power cut", "Backup failed: .*password"):
            time = events.filter(has_text=re.compile(pattern)).first.locator("time")
            expect(time).to_contain_text(re.compile(r"\d:\d\d"))
        usable(page, "the errors of the night")

        fill(page, {"Severity": "All severities", "App, job or node": "web"})
        expect(events.filter(has_text="power cut")).to_have_count(0)
        link(events.filter(has_text="Exit code 3").last, "View output").click()
        expect(page.locator(".log")).to_contain_text("index corrupt")
        link(page, "Logs").click()
        expect(page.locator(".log")).to_contain_text(re.compile("index corrupt.*stale lock", re.DOTALL))

        go(page, "Jobs")
        expect(row(page, "bramble-backup")).to_contain_text("Failed")
        go(page, "Nodes")
        expect(row(page, "agent1")).to_contain_text(re.compile(r"· \d+\.\d+\.\d+"))
        go(page, "Settings")
        expect(row(page, "shop.test")).to_contain_text("Valid")
        with page.expect_download() as download:
            link(page, "Support bundle").click()
        with tarfile.open(download.value.path()) as bundle:
            assert any("status" in name for name in bundle.getnames()), bundle.getnames()


main()
