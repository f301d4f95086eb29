"""Replaces a lost node whose volume has no backup, and creates a project with the name of a deleted one."""

import sys

from browser import browser, button, confirm, fill, go, link, watched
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
        page.locator("#notice").click()
        page.goto(f"{sys.argv[1]}/ui/alerts")
        link(page, "Start without data").click()
        confirm(page, "as if they were new")
        expect(page.locator("#notice")).to_have_text("Done.")
        page.goto(f"{sys.argv[1]}/ui/events?node=agent1&user=ann")
        expect(page.locator("ol.events")).to_contain_text("agent1 was replaced by ann")
        page.goto(f"{sys.argv[1]}/ui/apps/db?tab=events")
        expect(page.locator("ol.events")).to_contain_text("lost contact with its task on agent1")
        expect(page.locator("ol.events")).to_contain_text("was given up by ann")

        go(page, "Apps")
        link(page, "Create app").click()
        page.get_by_text("Compose or docker run").click()
        fill(page, {"Compose file or docker run command": COMPOSE, "Project name": "shop"})
        button(page, "Import").click()
        expect(page.get_by_label("compose.yaml")).to_have_value(COMPOSE)
        button(page, "Review changes").click()
        expect(page.locator("#notes")).to_contain_text("shop_data has the data of an earlier project")


main()
