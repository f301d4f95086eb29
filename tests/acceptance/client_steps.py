"""What a user does with the client-only binary. The steps are the same on Linux and under Wine.

As a script: `client_steps.py BINARY WORK ARCHIVE FINGERPRINT URL`. ARCHIVE holds a busybox image
named `app`, and the cluster has the user USER.
"""

import io
import pathlib
import subprocess
import sys
import tarfile
from collections.abc import Sequence

from steps import WAIT_SECONDS_MAX, step, until

USER, PASSWORD = "ann", "ann-password"
# Every byte value, and the sequences that Windows changes in text mode.
BINARY = bytes(range(256)) * 1000 + b"\r\n\n\x1a\r"
FILES = {
    ".env": "GREETING=hello\n",
    "config/web.env": "FROM_FILE=env file\n",
    "config/key.txt": "secret",
    "site/pages/index.html": "page",
    "compose.yaml": r"""
services:
  web:
    extends: {file: .\config\base.yaml, service: base}
    command: [sh, -c, 'echo ${GREETING}; until [ -e /data/go ]; do sleep 0.1; done; echo later; sleep 3600']
    volumes: ['.\site:/site:ro', 'data:/data']
    secrets: [key]
volumes: {data: {}}
secrets: {key: {file: .\config\key.txt}}
""",
    "config/base.yaml": """
services:
  base:
    image: app
    init: true
    env_file: web.env
    x-bramble: {labels: {BRAMBLE_READY_AFTER: 0s}}
""",
}


class Client:
    def __init__(self, command: Sequence[str], work: pathlib.Path) -> None:
        self.command, self.work = command, work

    def attempt(self, *arguments: str, stdin: bytes = b"") -> "subprocess.CompletedProcess[bytes]":
        return subprocess.run([*self.command, *arguments], input=stdin, cwd=self.work, capture_output=True,
                              timeout=WAIT_SECONDS_MAX)

    def __call__(self, *arguments: str, stdin: bytes = b"") -> bytes:
        done = self.attempt(*arguments, stdin=stdin)
        assert done.returncode == 0, done
        return done.stdout


def log_in(client: Client, fingerprint: str, *url: str) -> None:
    refused = client.attempt("up", "--name", "laptop")
    assert refused.returncode == 1 and b"needs Linux" in refused.stderr, refused
    login, password = ("login", *url, "--user", USER, "--fingerprint"), f"{PASSWORD}\r\n".encode()
    until("the login", lambda: client.attempt(*login, fingerprint, stdin=password),
          lambda done: done.returncode == 0, seconds=60)
    wrong = client.attempt(*login, "00" * 32, stdin=password)
    assert wrong.returncode == 1 and b"fingerprint" in wrong.stderr, wrong
    step("the user has logged in")


def deploy(client: Client, archive: pathlib.Path, separator: str) -> None:
    client("load", archive.name)
    client("load", "-", stdin=archive.read_bytes())
    for name, text in FILES.items():
        path = client.work / "shop" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(text.replace("\n", "\r\n").encode())
    client("deploy", f"shop{separator}compose.yaml", "--wait", "--timeout", "280")
    seen = client("exec", "shop/web", "sh", "-c", "cat /site/pages/* /run/secrets/key; echo $FROM_FILE")
    assert seen == b"pagesecretenv file\n", seen
    step("an image is loaded, and a project with CRLF files and Windows paths runs")


def follow_logs(client: Client) -> None:
    with subprocess.Popen([*client.command, "logs", "-f", "shop/web"], stdout=subprocess.PIPE) as follower:
        try:
            assert follower.stdout and follower.stdout.readline() == b"hello\n"
            client("exec", "shop/web", "sh", "-c", ": > /data/go")
            assert follower.stdout.readline() == b"later\n"
        finally:
            follower.kill()
    step("logs -f shows new output")


def transfer_data(client: Client) -> None:
    assert client("exec", "-i", "shop/web", "sh", "-c", "cat > /data/f; cat /data/f", stdin=BINARY) == BINARY
    assert client.attempt("exec", "shop/web", "sh", "-c", "exit 7").returncode == 7
    with tarfile.open(fileobj=io.BytesIO(client("volume", "export", "shop_data"))) as exported:
        files = {pathlib.PurePosixPath(member.name).name: exported.extractfile(member) for member in exported}
        assert files["f"] and files["f"].read() == BINARY
    step("binary data passes through exec and volume export unchanged")


def run(client: Client, archive: pathlib.Path, separator: str) -> None:
    """Runs the steps after the login. `archive` is in the client's working directory."""
    deploy(client, archive, separator)
    follow_logs(client)
    transfer_data(client)
    client("rm", "--group", "shop", "--wait")
    client("logout")


if __name__ == "__main__":
    binary, work, image, ca, address = sys.argv[1:]
    linux = Client([binary, "--run-dir", "/nowhere"], pathlib.Path(work))
    log_in(linux, ca, address)
    run(linux, pathlib.Path(image), "/")
