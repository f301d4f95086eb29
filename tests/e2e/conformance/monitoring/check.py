#!/usr/bin/env python3
"""Check the dashboard and the names of metrics in it and in the alerts.

    curl -s localhost:8080/metrics/prometheus | ./check.py

Reads node metrics from the given files, or from standard input. A metric without a value there, such as
the temperature of a node without a sensor, counts if a TYPE line names it. promtool reads each expression.
"""
from __future__ import annotations

import json
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parents[4] / "examples/monitoring"
# Values for Grafana's built-in variables.
BUILT_IN = {"__rate_interval": "1m", "__interval": "15s", "__range": "6h"}
# Metrics that Prometheus makes itself.
OF_PROMETHEUS = {"up", "ALERTS", "ALERTS_FOR_STATE"}
KEYWORDS = {"and", "or", "unless", "bool", "offset", "inf", "nan"}
LABELS = r"\b(?:by|without|on|ignoring|group_left|group_right) *\([^)]*\)"
PARTS = {"histogram": ("_bucket", "_sum", "_count"), "summary": ("", "_sum", "_count")}


def offered(text: str) -> set[str]:
    """The names in the output of a node, or in a plain list."""
    names: set[str] = set()
    for line in text.splitlines():
        if match := re.match(r"# TYPE (\S+) (\S+)", line):
            names.update(match[1] + part for part in PARTS.get(match[2], ("",)))
        elif match := re.match(r"[a-zA-Z_:][\w:]*", line):
            names.add(match[0])
    return names


def queries(value: Any, place: str = "dashboard") -> Iterator[tuple[str, str]]:
    """All expressions below a value of the dashboard, each with its panel's title."""
    if isinstance(value, dict):
        place = value.get("title") or value.get("name") or place
        if isinstance(value.get("expr"), str):
            yield place, value["expr"]
        if value.get("type") == "query":
            # label_values(METRIC, LABEL) is Grafana's, not Prometheus'.
            yield place, re.sub(r"^label_values\((.*), *\w+\)$", r"\1", value["query"]["query"])
    if isinstance(value, (dict, list)):
        for inner in value.values() if isinstance(value, dict) else value:
            yield from queries(inner, place)


def filled(expr: str, variables: dict[str, str]) -> str:
    """An expression as Prometheus gets it. Unknown variables stay, and are an error."""
    return re.sub(r"\$(\w+)|\$\{(\w+)(?::\w+)?\}", lambda m: variables.get(m[1] or m[2], m[0]), expr)


def named(expr: str) -> set[str]:
    """The metrics in an expression: identifiers other than functions, labels, strings and durations."""
    bare = re.sub(r'"(?:[^"\\]|\\.)*"', "", expr)
    bare = re.sub(r"\{[^}]*\}|\[[^]]*\]|" + LABELS, "", bare)
    return set(re.findall(r"(?<![\w.:])[a-zA-Z_:][\w:]*\b(?! *\()", bare)) - KEYWORDS


def main() -> int:
    texts = [Path(path).read_text() for path in sys.argv[1:]] or [sys.stdin.read()]
    known = set().union(*map(offered, texts)) | OF_PROMETHEUS
    board = json.loads((HERE / "grafana.json").read_text())
    variables = {**{one["name"]: ".*" for one in board["templating"]["list"]}, **BUILT_IN}
    found = [(place, filled(expr, variables)) for place, expr in queries(board)]
    errors = [f"{place}: unknown variable in {expr}" for place, expr in found if "$" in expr]
    for place, expr in found:
        errors += [f"{place}: no node has {name}" for name in sorted(named(expr) - known)]
    for file in ("alerts.yml", "alerts_test.yml"):
        names = set(re.findall(r"\b(?:bramble|process)_\w+", (HERE / file).read_text()))
        errors += [f"{file}: no node has {name}" for name in sorted(names - known)]
    with tempfile.NamedTemporaryFile("w", suffix=".yml") as rules:
        # JSON is YAML. Each group has one rule, so that promtool's messages name the panel.
        groups = [{"name": f"{place} ({number})", "rules": [{"record": f"query{number}", "expr": expr}]}
                  for number, (place, expr) in enumerate(found)]
        json.dump({"groups": groups}, rules)
        rules.flush()
        checked = subprocess.run(["promtool", "check", "rules", rules.name], capture_output=True, text=True)
    if checked.returncode:
        errors.append(checked.stdout + checked.stderr)
    print("\n".join(errors) or f"{len(found)} dashboard expressions are valid")
    return 1 if errors else 0


if __name__ == "__main__":
    sys.exit(main())
