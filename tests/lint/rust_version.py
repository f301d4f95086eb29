"""Checks that the minimum Rust version is true of the lock file, and that the docs state it."""
import json
import pathlib
import re
import subprocess
import sys


def parse(version: str) -> tuple[int, ...]:
    return (*map(int, version.split(".")), 0)[:3]


def main() -> None:
    command = ["cargo", "metadata", "--locked", "--format-version=1", "--all-features",
               *(f"--filter-platform={cpu}-unknown-linux-gnu" for cpu in ("x86_64", "aarch64"))]
    packages = json.loads(subprocess.check_output(command))["packages"]
    minimum = next(package["rust_version"] for package in packages if package["name"] == "bramble")
    problems = [f"{package['name']} {package['version']} needs Rust {package['rust_version']}"
                for package in packages if parse(package["rust_version"] or "0.0") > parse(minimum)]
    for page in ("README.md", "docs/guides/install.md"):
        stated = set(re.findall(r"Rust\s+(\d[\d.]*)\s+or\s+later", pathlib.Path(page).read_text()))
        if stated != {minimum}:
            problems.append(f'{page} must say "Rust {minimum} or later"')
    if problems:
        sys.exit(f"rust-version in Cargo.toml is {minimum}, but:\n  " + "\n  ".join(problems))


main()
