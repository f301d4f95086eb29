"""A CLI on another host, whose link to the API has a delay and counts its bytes."""

import asyncio
import contextlib
import threading
from collections.abc import Iterator

from node_driver import API_PORT, Node

PORT = 9443


class RemoteClient:
    def __init__(self, node: Node, round_trip_s: float) -> None:
        self.address, self.round_trip_s = node.address, round_trip_s
        self.bytes = 0
        # The event loop holds only weak references to its tasks.
        self.relays: set[object] = set()
        node.cli("user", "create", "ci", "admin", "--no-password")
        self.command = ["env", f"BRAMBLE_URL=https://localhost:{PORT}",
                        f"BRAMBLE_TOKEN={node.cli('user', 'token', 'ci', 'bench')}",
                        f"BRAMBLE_FINGERPRINT={node.cli('ca', '--fingerprint')}", node.binary]

    async def pump(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        loop = asyncio.get_running_loop()
        with contextlib.suppress(ConnectionError):
            while data := await reader.read(1 << 20):
                self.bytes += len(data)
                loop.call_later(self.round_trip_s / 2, writer.write, data)
        loop.call_later(self.round_trip_s / 2, writer.close)

    async def relay(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.relays.add(asyncio.current_task())
        # The handshake of TCP.
        await asyncio.sleep(self.round_trip_s)
        from_node, to_node = await asyncio.open_connection(self.address, API_PORT)
        await asyncio.gather(self.pump(reader, to_node), self.pump(from_node, writer))

    async def finish(self) -> None:
        await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()}, return_exceptions=True)


@contextlib.contextmanager
def client(node: Node, round_trip_s: float = 0) -> Iterator[RemoteClient]:
    """The caller must be in the node's network namespace."""
    remote, loop = RemoteClient(node, round_trip_s), asyncio.new_event_loop()
    server = loop.run_until_complete(asyncio.start_server(remote.relay, "127.0.0.1", PORT))
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    try:
        yield remote
    finally:
        loop.call_soon_threadsafe(server.close)
        asyncio.run_coroutine_threadsafe(remote.finish(), loop).result()
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
