"""Replaces a lost node whose volume has no backup, and creates a project with the name of a deleted one."""

import sys

from browser import browser, button, fill, go, link, watched
from playwright.sync_api import expect

COMPOSE = "services: {db: {image: app, volumes: ['data:/d']}}\nvolumes: {data: {}}\n"


def main() -> None:
    with browser() as one:
        page = watched(one.new_context(locale="en-US").new_page())
        page.goto(sys.argv[1])
        fill(page, {"Username": "ann", "Password": "ann-password"})
        button(page, "Log in").click()
        go(page, "Nodes")
        button(page, "Replace").click()
        dialog = page.get_by_role("dialog")
        expect(dialog.locator("select")).to_have_value("")
        dialog.locator("select").select_option(label="master1")
        button(dialog, "Replace").click()
        expect(page.locator("tbody tr")).to_have_count(1)
        expect(page.get_by_text("agent1 was replaced, but apps still wait for data")).to_be_visible()

        go(page, "Apps")
        link(page, "Create app").click()
        page.get_by_text("Compose or docker run").click()
        fill(page, {"Compose file or docker run command": COMPOSE, "Project name": "shop"})
        button(page, "Import").click()
        expect(page.get_by_label("compose.yaml")).to_have_value(COMPOSE)
        button(page, "Review changes").click()
        expect(page.locator("#notes")).to_contain_text("shop_data has the data of an earlier project")


main()
