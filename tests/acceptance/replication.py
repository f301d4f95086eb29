"""Checks that a kind of node has the kernel modules and programs that replicated volumes need."""

import lan
import workload
from steps import step

VOLUME = "journal"


def append(client: workload.Client, line: str) -> list[str]:
    """Adds a line to a file in the volume, and returns all its lines."""
    script = f"echo {line} >> /data/lines && cat /data/lines"
    return client("run", "--rm", "--volume", f"{VOLUME}:/data", lan.IMAGE, "--", "sh", "-c", script).split()


def check_rollback(client: workload.Client) -> None:
    client("volume", "create", VOLUME, "--size", "32M", "--copies", "1")
    append(client, "kept")
    snapshot = client("volume", "snapshot", VOLUME).strip()
    assert append(client, "undone") == ["kept", "undone"]
    client("volume", "rollback", VOLUME, snapshot)
    assert append(client, "next") == ["kept", "next"]
    client("volume", "rm", VOLUME)
    step("a volume is rolled back to a snapshot")


def check_moves(client: workload.Client, first: str, second: str) -> None:
    """Each node sends and receives the volume once."""
    client("volume", "create", VOLUME, "--size", "32M", "--copies", "2", "--node", first)
    append(client, first)
    client("volume", "move", VOLUME, second)
    append(client, second)
    client("volume", "move", VOLUME, first)
    assert client.json("volume", "inspect", VOLUME)["host"] == first
    assert append(client, "back") == [first, second, "back"]
    step(f"a replicated volume moves from {first} to {second} and back")
