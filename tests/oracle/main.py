"""Runs the same projects and commands under Docker and bramble, and compares what they observe.

A difference fails unless docs/reference/docker-differences.md lists it, and so does a listed one that
no longer occurs.
"""

from __future__ import annotations

import contextlib
import os
import pathlib
import re
import sys
import tempfile
import time

import compose_engines
import container  # noqa: F401
import images
import lifecycle  # noqa: F401
import networking  # noqa: F401
import servers
import storage  # noqa: F401
from docker import INSTALLED
from project import SCENARIOS, Project

MANUAL = pathlib.Path(__file__).resolve().parents[2] / "docs/reference/docker-differences.md"
FAILURE = "failure"


def observe(binary: str | None, names: list[str]) -> dict[str, object]:
    """Runs the scenarios under bramble's `binary`, or else under Docker."""
    observations: dict[str, object] = {}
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
        for name in names:
            project, began = (
                Project(compose, root / "projects" / name.replace("_", "-"), served),
                time.monotonic(),
            )
            project.directory.mkdir(parents=True)
            try:
                SCENARIOS[name](project)
                project.run("--profile", "*", "down", "--volumes", "--remove-orphans")
            except Exception as error:  # noqa: BLE001
                project.see(FAILURE, f"{type(error).__name__}: {error}")
                project.attempt("down", "--volumes", "--remove-orphans")
            print(
                f"{'bramble' if binary else 'Docker'}: {name}, {time.monotonic() - began:.1f} s", flush=True
            )
            observations.update({f"{name}: {key}": value for key, value in project.observations.items()})
    return observations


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
    theirs, ours = observe(None, selected), observe(binary, selected)
    listed = {
        key for key in re.findall(r"<!-- (.+?) -->", MANUAL.read_text()) if key.split(":")[0] in selected
    }
    differing = {
        key for key in theirs | ours if theirs.get(key) != ours.get(key) or key.endswith(f": {FAILURE}")
    }
    for key in sorted(differing - listed):
        print(f"DIFFERS {key}\n  Docker:  {theirs.get(key)!r}\n  bramble: {ours.get(key)!r}")
    for key in sorted(listed - differing):
        print(f"LISTED, BUT THE SAME {key}")
    print(
        f"{len(selected)} scenarios, {len(theirs)} observations, {len(differing)} differences"
    )
    return int(differing != listed)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
