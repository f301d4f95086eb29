"""Runs the same projects and commands under Docker and bramble on this host, and compares them."""

from __future__ import annotations

import contextlib
import os
import pathlib
import sys
import tempfile

import compose_engines
import container  # noqa: F401
import images
import lifecycle  # noqa: F401
import networking  # noqa: F401
import servers
import storage  # noqa: F401
from comparison import compare, play
from docker import INSTALLED
from project import SCENARIOS, Project


def observe(binary: str | None, names: list[str], nodes: int = 1) -> dict[str, object]:
    """Runs the scenarios under bramble's `binary`, or else under Docker."""
    needs_servers = any(SCENARIOS[name].__module__ == servers.__name__ for name in names)
    with contextlib.ExitStack() as stack:
        root = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="bramble-oracle-")))
        stack.enter_context(compose_engines.host_network())
        served = stack.enter_context(
            images.serve(root, INSTALLED.parent / "servers.tar" if needs_servers else None)
        )
        compose = stack.enter_context(
            compose_engines.bramble_compose(binary, root) if binary else compose_engines.docker_compose(root)
        )
        if binary:
            stack.enter_context(compose_engines.joined_agents(binary, root, nodes - 1))
        projects = {
            name: Project(compose, root / "projects" / name.replace("_", "-"), served) for name in names
        }
        return play(f"bramble on {nodes} node(s)" if binary else "Docker", projects)


def main(binary: str, *names: str) -> int:
    if unknown := set(names) - set(SCENARIOS):
        sys.exit(f"no scenario is named {unknown.pop()}; choose from: {' '.join(SCENARIOS)}")
    for variable in [
        name
        for name in os.environ
        if name.lower().endswith("_proxy") or name.startswith(("BRAMBLE_", "COMPOSE_"))
    ]:
        del os.environ[variable]
    selected = list(names or SCENARIOS)
    theirs = observe(None, selected)
    return max(compare(selected, theirs, observe(binary, selected, nodes)) for nodes in (1, 3))


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
