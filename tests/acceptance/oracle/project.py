"""A Compose project under either engine, and what a scenario observes of it."""

import pathlib
import subprocess
import time
from collections.abc import Callable

from images import REGISTRY, Images

COMMAND_TIMEOUT_S = 180
WAIT_TIMEOUT_S = 60

Scenario = Callable[["Project"], None]
SCENARIOS: dict[str, Scenario] = {}


def scenario(function: Scenario) -> Scenario:
    SCENARIOS[function.__name__] = function
    return function


class Project:
    def __init__(self, compose: list[str], directory: pathlib.Path, images: Images) -> None:
        self.compose, self.directory, self.images = compose, directory, images
        self.observations: dict[str, object] = {}

    def see(self, name: str, value: object) -> None:
        self.observations[name] = value

    def write(self, name: str, text: str, mode: int = 0o644) -> None:
        path = self.directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(mode)

    def attempt(self, *words: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [*self.compose, *words],
            cwd=self.directory,
            input=stdin,
            capture_output=True,
            text=True,
            timeout=COMMAND_TIMEOUT_S,
            check=False,
        )

    def run(self, *words: str, stdin: str = "") -> str:
        """Fails unless the command succeeds, so that two failures never count as the same behaviour."""
        done = self.attempt(*words, stdin=stdin)
        assert done.returncode == 0, (
            f"{' '.join(words)}: exit code {done.returncode}: {done.stdout}{done.stderr}"
        )
        return done.stdout

    def define(self, services: str, rest: str = "") -> None:
        """`services` has one service per line. `@name` stands for an image."""
        lines = "".join(
            f"  {line.strip()}\n" if not line.startswith("            ") else f"{line}\n"
            for line in services.strip().splitlines()
        )
        self.write("compose.yaml", f"services:\n{lines}{rest}\n".replace("@", f"{REGISTRY}/"))

    def up(self, services: str, rest: str = "") -> None:
        self.define(services, rest)
        self.run("up", "-d", "--wait")

    def shell(self, service: str, script: str, *flags: str) -> str:
        return self.run("exec", "-T", *flags, service, "sh", "-c", script).strip()

    def succeeds(self, service: str, script: str) -> bool:
        return self.shell(service, f"if ({script}) >/dev/null 2>&1; then echo yes; fi") == "yes"

    def until(self, service: str, script: str) -> str:
        """Returns the output of the first attempt that succeeds."""
        deadline = time.monotonic() + WAIT_TIMEOUT_S
        while (done := self.attempt("exec", "-T", service, "sh", "-c", script)).returncode:
            assert time.monotonic() < deadline, (
                f"{script} still fails in {service}: {done.stdout}{done.stderr}"
            )
        return done.stdout.strip()

    def running(self) -> int:
        return len(self.run("ps", "-q").split())
