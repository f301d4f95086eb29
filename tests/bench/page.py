"""Benchmarks the web UI's cost to a browser and a master, in a cluster with many tasks."""

import gzip
import http.client
import os
import re
import statistics
import subprocess
import sys
import threading
import time

PAGES = 100
PAINTS = 5
WATCHED_S = 20
HERE = os.path.dirname(os.path.abspath(__file__))
PLACE = os.path.join(HERE, "../../target/conformance")


def measure(lab, rows, change):
    """Add rows: name, value, target. `change` changes one app, and returns when it is done."""
    host = lab.leader()
    url = f"http://{host.address}:8080/ui/"
    paints, heap = paint(url)
    rows.append(("web UI: first useful paint with all these apps", f"{paints:.0f} ms", "<= 500 ms"))
    rows.append(("  memory of its script and texts", f"{heap / 1e6:.1f} MB", ""))
    _, whole, digest = ask(host, "")
    change()
    _, changed, _ = ask(host, digest)
    took = []
    for _ in range(PAINTS):
        _, _, digest = ask(host, "")
        asking = threading.Thread(target=ask, args=(host, digest))
        asking.start()
        time.sleep(0.5)
        begin = time.monotonic()
        changing = threading.Thread(target=change)
        changing.start()
        asking.join()
        took.append((time.monotonic() - begin) * 1000)
        changing.join()
    shown = f"{statistics.median(took):.0f} ms"
    rows.append(("  from a request that changes an app until the view is sent", shown, "<= 300 ms"))
    sent = f"{whole / 1e3:.1f} and {changed / 1e3:.1f} kB"
    rows.append(("  sent for the view, and for a change", sent, ""))
    before, used = memory(host), share(host, lambda: time.sleep(WATCHED_S))
    stop = threading.Event()
    watching = [threading.Thread(target=watch, args=(host, stop), daemon=True) for _ in range(PAGES)]
    for one in watching:
        one.start()
    time.sleep(3)
    idle = share(host, lambda: time.sleep(WATCHED_S)) - used
    grown = memory(host) - before
    busy = share(host, lambda: repeat(change))
    stop.set()
    rows.append((f"  {PAGES} open pages: CPU of the serving master",
                 f"{max(idle, 0) * 100:.1f} % of a core", "<= 5 %"))
    rows.append(("    the same while apps change all the time, with the changes", f"{busy * 100:.0f} %", ""))
    rows.append(("    memory", f"{grown / 1e6:.1f} MB", "<= 10 MB"))


def repeat(change):
    deadline = time.monotonic() + WATCHED_S
    while time.monotonic() < deadline:
        change()


def paint(url):
    """The median time until a browser shows the view, and the memory that it then has."""
    subprocess.run([f"{HERE}/../conformance/install.sh", "page", PLACE], check=True)
    sys.path.insert(0, f"{PLACE}/page")
    from playwright.sync_api import sync_playwright
    script = "performance.getEntriesByName('first-contentful-paint')[0]?.startTime"
    paints = []
    with sync_playwright() as browsers:
        browser = browsers.chromium.launch(executable_path="/usr/bin/chromium", args=["--no-sandbox"])
        for _ in range(PAINTS):
            page = browser.new_context().new_page()
            page.goto(url)
            # `wait_for_function` needs eval, which the content security policy forbids.
            while (painted := page.evaluate(script)) is None:
                page.wait_for_timeout(20)
            paints.append(painted)
            heap = page.evaluate("performance.memory.usedJSHeapSize")
            page.context.close()
        browser.close()
    return statistics.median(paints), heap


def ask(host, digest):
    """Returns the response text, its size on the wire, and the hash of the view."""
    link = http.client.HTTPConnection(host.address, 8080, timeout=60)
    try:
        wants = {"Accept": "text/html", "Accept-Encoding": "gzip"}
        link.request("GET", f"/ui/?after={digest}", headers=wants)
        raw = link.getresponse().read()
    finally:
        link.close()
    text = gzip.decompress(raw).decode() if raw[:2] == b"\x1f\x8b" else raw.decode()
    found = re.search(r'data-hash="(\w+)"', text)
    return text, len(raw), found[1] if found else ""


def watch(host, stop):
    digest = ""
    while not stop.is_set():
        try:
            _, _, digest = ask(host, digest)
        except (OSError, http.client.HTTPException):
            time.sleep(1)


def share(host, work):
    """The fraction of a core that a host's bramble uses during `work`."""
    def ticks():
        with open(f"/proc/{host.process.pid}/stat") as stat:
            fields = stat.read().rsplit(")", 1)[1].split()
        return int(fields[11]) + int(fields[12])
    begin, before = time.monotonic(), ticks()
    work()
    return (ticks() - before) / os.sysconf("SC_CLK_TCK") / (time.monotonic() - begin)


def memory(host):
    """Private and shared memory of a host's bramble, in bytes."""
    with open(f"/proc/{host.process.pid}/smaps_rollup") as sums:
        return int(re.search(r"^Pss: *(\d+)", sums.read(), re.M)[1]) * 1024
