"""Collects and compares the observations of scenarios.

A difference fails unless docs/reference/docker-differences.md lists it, and so does a listed one that
no longer occurs.
"""

import pathlib
import re
import time

from project import SCENARIOS, Project

MANUAL = pathlib.Path(__file__).resolve().parents[3] / "docs/reference/docker-differences.md"
FAILURE = "failure"


def play(engine: str, projects: dict[str, Project]) -> dict[str, object]:
    """`projects` has an empty project for each scenario to run."""
    observations: dict[str, object] = {}
    for name, project in projects.items():
        began = time.monotonic()
        project.directory.mkdir(parents=True)
        try:
            SCENARIOS[name](project)
            project.run("--profile", "*", "down", "--volumes", "--remove-orphans")
        except Exception as error:  # noqa: BLE001
            project.see(FAILURE, f"{type(error).__name__}: {error}")
            project.attempt("down", "--volumes", "--remove-orphans")
        print(f"{engine}: {name}, {time.monotonic() - began:.1f} s", flush=True)
        observations.update({f"{name}: {key}": value for key, value in project.observations.items()})
    return observations


def compare(names: list[str], theirs: dict[str, object], ours: dict[str, object]) -> int:
    """Prints the unexpected differences, and returns the exit code."""
    listed = {key for key in re.findall(r"<!-- (.+?) -->", MANUAL.read_text()) if key.split(":")[0] in names}
    differing = {
        key for key in theirs | ours if theirs.get(key) != ours.get(key) or key.endswith(f": {FAILURE}")
    }
    for key in sorted(differing - listed):
        print(f"DIFFERS {key}\n  Docker:  {theirs.get(key)!r}\n  bramble: {ours.get(key)!r}")
    for key in sorted(listed - differing):
        print(f"LISTED, BUT THE SAME {key}")
    print(f"{len(names)} scenarios, {len(theirs)} observations, {len(differing)} differences")
    return int(differing != listed)
