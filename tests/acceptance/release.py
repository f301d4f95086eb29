"""Locates the files of the release under test.

As a script, `release.py BOARD` builds the update that follows the release: the same binaries under
the version `next`.
"""

import os
import pathlib
import re
import sys

from steps import run

TOP = pathlib.Path(__file__).resolve().parents[2]
TARGET = pathlib.Path(os.environ["TARGET_DIR"])
DIST = TARGET / "dist"
RESULTS = TARGET / "acceptance"
VERSION = re.search(r'^version = "(.*)"', (TOP / "Cargo.toml").read_text(), re.MULTILINE)[1]


def artifact(suffix, name="bramble"):
    path = DIST / f"{name}-{VERSION}-{suffix}"
    assert path.exists(), f"{path} is missing; run `make dist` with its target in TARGETS"
    return path


def bramble():
    return artifact("x86_64")


def bramble_image():
    return artifact("x86_64", "bramble-image")


def previous(name):
    """A file of the previous release; see previous.sh."""
    return pathlib.Path(os.environ["PREVIOUS"]) / name


def next_update(board):
    return RESULTS / f"next-{board}.update"


def build_next_update(board):
    cpu = "x86_64" if board == "x86" else "aarch64"
    image = next_update(board).with_suffix(".img")
    run(bramble_image(), "build", "--board", board, "--release", "next", "--bramble", artifact(cpu),
        "--init", artifact(cpu, "bramble-init"), "--cache", TARGET / "images/cache", "-o", image)
    image.unlink()


if __name__ == "__main__":
    build_next_update(sys.argv[1])
