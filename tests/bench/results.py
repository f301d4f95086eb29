"""The input and the output of a benchmark."""

import math
import pathlib
from dataclasses import dataclass


class Skipped(Exception):
    """A peer is not installed. The message says how to install it."""


@dataclass(frozen=True)
class Run:
    binary: str
    # An empty directory, which is removed afterward.
    root: pathlib.Path
    quick: bool

    def directory(self, name: str) -> pathlib.Path:
        (self.root / name).mkdir()
        return self.root / name


@dataclass(frozen=True)
class Result:
    name: str
    value: float
    unit: str
    at_most: float = math.inf
    at_least: float = -math.inf
    detail: str = ""

    def __str__(self) -> str:
        target = f">= {self.at_least:g}" if self.at_most == math.inf else f"<= {self.at_most:g}"
        verdict = "met" if self.at_least <= self.value <= self.at_most else "MISSED"
        return f"{self.name:66} {number(self.value):>7} {self.unit:3} {target:8} {verdict:6} {self.detail}"


def number(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def ratio(name: str, own: float, peer: float, unit: str, peer_name: str,
          at_most: float = math.inf, at_least: float = -math.inf) -> Result:
    detail = f"{number(own)} {unit}; {peer_name}: {number(peer)} {unit}"
    return Result(name, own / peer, "x", at_most, at_least, detail)
