"""Benchmarks the web UI's cost to a browser and a master, in a cluster with many tasks."""

import contextlib
import gzip
import os
import re
import selectors
import socket
import statistics
import subprocess
import sys
import threading
import time
import urllib.request

PAGES = 100
PAINTS = 9
WATCHED_S = 20
FIRST_PAINT = """new Promise((resolve) => new PerformanceObserver((list) => {
  list.getEntriesByName('first-contentful-paint').forEach((entry) => resolve(entry.startTime));
}).observe({type: 'paint', buffered: true}))"""
WATCH_ROW = """() => { window.changedAt = new Promise((resolve) => {
  const cell = document.querySelector('tr[data-key="/a0"] [data-label=Instances]');
  new MutationObserver(() => resolve(Date.now())).observe(cell, {subtree: true, characterData: true});
}); }"""
HERE = os.path.dirname(os.path.abspath(__file__))
PLACE = os.path.join(HERE, "../../target/conformance")


def measure(lab, rows, change):
    """Add rows: name, value, target. `change` changes one app, and returns when it is done."""
    host = lab.leader()
    url = f"http://{host.address}:8080/ui/"
    with browser() as chromium:
        paints = [first_paint(chromium, url) for _ in range(PAINTS)]
        delays = change_delays(chromium, url, change)
    paint, delay = statistics.median(paints), statistics.median(delays)
    rows.append(("web UI: first paint with all these apps", f"{paint:.0f} ms", "<= 300 ms"))
    rows.append(("  from a change's request until an open tab shows it", f"{delay:.0f} ms", "<= 200 ms"))
    rows.append(("  first load, compressed", f"{first_load_bytes(url) / 1e3:.0f} kB", "< 50 kB"))
    before, used = memory(host), share(host, lambda: time.sleep(WATCHED_S))
    stop = threading.Event()
    sockets = [open_tab(host) for _ in range(PAGES)]
    reader = threading.Thread(target=discard_messages, args=(sockets, stop))
    reader.start()
    idle = share(host, lambda: time.sleep(WATCHED_S)) - used
    grown = memory(host) - before
    busy = share(host, lambda: repeat(change))
    stop.set()
    reader.join()
    rows.append((f"  {PAGES} open tabs: CPU of the serving master",
                 f"{max(idle, 0) * 100:.1f} % of a core", "< 1 %"))
    rows.append(("    the same while apps change all the time, with the changes", f"{busy * 100:.0f} %", ""))
    rows.append(("    memory", f"{grown / 1e6:.1f} MB", "<= 5 MB"))


def repeat(change):
    deadline = time.monotonic() + WATCHED_S
    while time.monotonic() < deadline:
        change()


@contextlib.contextmanager
def browser():
    subprocess.run([f"{HERE}/../e2e/conformance/install.sh", "page", PLACE], check=True)
    sys.path.insert(0, f"{PLACE}/page")
    from playwright.sync_api import sync_playwright
    with sync_playwright() as browsers:
        chromium = browsers.chromium.launch(executable_path="/usr/bin/chromium", args=["--no-sandbox"])
        with contextlib.closing(chromium):
            yield chromium


def first_paint(chromium, url: str) -> float:
    """Returns the milliseconds until a tab with an empty cache shows the page."""
    with contextlib.closing(chromium.new_context()) as context:
        page = context.new_page()
        # Start the renderer process first, as a user's browser has.
        page.goto(f"{url}icon.svg")
        wait_until_idle(chromium)
        page.goto(url)
        return page.evaluate(FIRST_PAINT)


def wait_until_idle(chromium) -> None:
    """Waits until the browser has finished opening a window, which takes more CPU time than a page.

    Chromium has no event for this, so its CPU time is sampled every 0.3 s, for at most 10 s.
    """
    session = chromium.new_browser_cdp_session()
    before, deadline = -1.0, time.monotonic() + 10
    while time.monotonic() < deadline:
        used = sum(it["cpuTime"] for it in session.send("SystemInfo.getProcessInfo")["processInfo"])
        if abs(used - before) < 0.02:
            break
        before = used
        time.sleep(0.3)
    session.detach()


def change_delays(chromium, url: str, change) -> list[float]:
    """Returns the milliseconds from each request that scales the first app until its row changes."""
    page = chromium.new_page()
    page.goto(f"{url}apps")
    delays = []
    for _ in range(PAINTS):
        wait_until_idle(chromium)
        page.evaluate(WATCH_ROW)
        begin = time.time() * 1000
        change()
        delays.append(page.evaluate("window.changedAt") - begin)
    return delays


def first_load_bytes(url: str) -> int:
    """Returns the compressed size of a page, its assets, and its first update."""
    def download(address: str) -> tuple[int, str]:
        request = urllib.request.Request(address, headers={"Accept-Encoding": "gzip"})
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
            raw = response.read()
        return len(raw), (gzip.decompress(raw) if response.headers["Content-Encoding"] else raw).decode()

    size, html = download(url)
    directory = url + re.search(r'/ui/(assets/\w+/)', html)[1]
    total, pending, seen = 2 * size, set(re.findall(r'/ui/assets/\w+/([^"]+)', html)), set()
    while pending:
        seen.add(name := pending.pop())
        size, text = download(directory + name)
        total += size
        pending |= set(re.findall(r"from './(.+)';", text)) - seen
    return total


def open_tab(host) -> socket.socket:
    """Opens the WebSocket of the overview, as a visible tab does."""
    link = socket.create_connection((host.address, 8080))
    link.sendall(f"GET /ui/live/ HTTP/1.1\r\nHost: {host.address}:8080\r\nConnection: Upgrade\r\n"
                 "Upgrade: websocket\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n".encode())
    assert link.recv(12) == b"HTTP/1.1 101"
    return link


def discard_messages(sockets: list[socket.socket], stop: threading.Event) -> None:
    with selectors.DefaultSelector() as selector:
        for link in sockets:
            selector.register(link, selectors.EVENT_READ)
        while not stop.is_set():
            for key, _ in selector.select(1):
                assert key.fileobj.recv(1 << 16), "the master closed a tab's connection"
    for link in sockets:
        link.close()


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
