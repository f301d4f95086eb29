"""Makes each mutating request of every page fail once, and finds the error on the screen."""

import sys

from browser import browser, log_in, watched
from playwright.sync_api import Locator, Page, expect

PAGES = ("apps", "apps/web", "apps/web?tab=versions", "apps/shop", "apps/shop?tab=revisions", "jobs",
         "jobs/dump", "jobs/dump?tab=configuration", "machines", "networks", "volumes", "volumes/shop_data",
         "images", "secrets", "settings")
# Shows a control, also one in a closed menu or dialog.
REVEAL = """(control) => {
    const dialog = control.closest('dialog');
    if (dialog && !dialog.open) dialog.showModal();
    control.closest('details')?.setAttribute('open', '');
    for (const field of control.querySelectorAll('[required]')) field.value ||= '1';
    control.noValidate = true;
}"""


def fail(page: Page, control: Locator, message: str) -> None:
    page.route("**/ui/api/**", lambda route: route.fallback() if route.request.method == "GET"
               else route.fulfill(status=500, json={"message": message}))
    control.evaluate(REVEAL)
    if control.evaluate("(it) => it.tagName") == "FORM":
        control.locator("button.primary").click()
    else:
        asks = control.get_attribute("data-confirm")
        control.click()
        if asks:
            page.locator("#confirm [value=yes]").click()
    expect(page.get_by_text(message).first).to_be_visible()
    page.unroute_all()
    page.evaluate("""() => {
        document.querySelectorAll('dialog[open]').forEach((it) => it.close());
        document.querySelector('#notice').click();
    }""")


def main() -> None:
    url, tried = sys.argv[1], set()
    with browser() as one:
        page = log_in(watched(one.new_context(locale="en-US", ignore_https_errors=True).new_page()), url)
        page.goto(f"{url}/ui/machines")
        node = str(page.locator("tbody a").first.get_attribute("href")).removeprefix("/ui/")
        for path in (*PAGES, node):
            page.goto(f"{url}/ui/{path}")
            expect(page.locator("main > [data-part]:not([data-loaded])")).to_have_count(0)
            for control in page.locator("[data-method]:not([disabled])").all():
                request = tuple(control.get_attribute(f"data-{it}") for it in ("method", "path", "body"))
                if request not in tried:
                    tried.add(request)
                    fail(page, control, f"injected failure {len(tried)}.")
    assert len(tried) > 50, tried
    print(f"{len(tried)} operations have shown their errors")


main()
