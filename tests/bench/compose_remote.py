"""`bramble compose` from another host: requests, time and bytes over a link with a long round trip."""

import asyncio
import contextlib
import os
import pathlib
import statistics
import subprocess
import threading
import time
from collections.abc import Iterator

from docker import Rows
from sandbox import Bramble

ROUND_TRIP_S = 0.1
PORT = 9443
FILES = 20_000


class Link:
    """Relays TCP to the API, delays it, and counts its bytes."""

    def __init__(self) -> None:
        self.bytes = 0

    async def pump(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        loop = asyncio.get_running_loop()
        with contextlib.suppress(ConnectionError):
            while data := await reader.read(1 << 20):
                self.bytes += len(data)
                loop.call_later(ROUND_TRIP_S / 2, writer.write, data)
        loop.call_later(ROUND_TRIP_S / 2, writer.close)

    async def relay(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # The handshake of TCP.
        await asyncio.sleep(ROUND_TRIP_S)
        from_node, to_node = await asyncio.open_connection("127.0.0.1", 8080)
        await asyncio.gather(self.pump(reader, to_node), self.pump(from_node, writer))


@contextlib.contextmanager
def long_link() -> Iterator[Link]:
    link, loop = Link(), asyncio.new_event_loop()
    server = loop.run_until_complete(asyncio.start_server(link.relay, "127.0.0.1", PORT))
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    try:
        yield link
    finally:
        loop.call_soon_threadsafe(server.close)
        loop.call_soon_threadsafe(loop.stop)
        thread.join()


def bytes_below(directory: str) -> int:
    return int(subprocess.check_output(["du", "-sxB1", directory]).split()[0])


def measure(node: Bramble, projects: tuple[pathlib.Path, pathlib.Path], rows: Rows, rounds: int) -> None:
    """`projects` are one with ten services, and one that mounts `./site` read-only."""
    node.verb_output("user", "create", "ci", "operate", "--no-password")
    variables = {
        "BRAMBLE_URL": f"https://localhost:{PORT}",
        "BRAMBLE_TOKEN": node.verb_output("user", "token", "ci", "bench"),
        "BRAMBLE_FINGERPRINT": node.verb_output("ca", "--fingerprint"),
    }
    ten, site = projects

    def compose(directory: pathlib.Path, line: str) -> float:
        start = time.monotonic()
        subprocess.run([node.binary, "compose", *line.split()], cwd=directory, env=os.environ | variables,
                       check=True, capture_output=True)
        return time.monotonic() - start

    for number in range(FILES):
        path = site / f"site/{number // 100}/{number}"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(os.urandom(2000))
    with long_link() as link:
        compose(ten, "up -d --wait")
        for line, target in (("up -d", "<= 0.8 s"), ("ps", "<= 0.6 s")):
            seconds = statistics.median(compose(ten, line) for _ in range(rounds))
            rows.append((f"compose {line} without changes, round trips of 100 ms, median of {rounds}",
                         f"{seconds:.2f} s", target))
        compose(site, "up -d --wait")
        (site / "site/7/700").write_text("changed")
        sent, stored = link.bytes, bytes_below(f"{node.root}/data")
        compose(site, "up -d --wait")
        sent, stored = link.bytes - sent, bytes_below(f"{node.root}/data") - stored
    rows.append((f"compose up -d, one of {FILES:,} read-only files changed",
                 f"{sent / 1e6:.2f} MB transferred, {stored / 1e6:.2f} MB stored", "<= 2 MB each"))
