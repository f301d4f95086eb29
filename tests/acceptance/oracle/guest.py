"""Compares limits, swap and `exec` on a host with cgroup v2, which already runs Docker and bramble.

The arguments are the `ssh` command that logs in to that host as root.
"""

import pathlib
import shlex
import subprocess
import sys
import tempfile

import container  # noqa: F401
from comparison import compare, play
from compose_engines import COMPOSE
from images import REGISTRY, Images, busybox_layer
from project import COMMAND_TIMEOUT_S, Project, scenario

SSH = sys.argv[1:]
ENGINES = {
    "Docker": ["env", "DOCKER_API_VERSION=1.41", "/root/docker-compose", "--progress=quiet"],
    "bramble": ["bramble", "compose"],
}
IDLE = "image: @base, command: sleep 9999, stop_signal: KILL"


class RemoteProject(Project):
    """A project that has no other file than compose.yaml."""

    def attempt(self, *words: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        name, text = self.directory.name, shlex.quote((self.directory / "compose.yaml").read_text())
        script = f"mkdir -p {name}; cd {name}; printf %s {text} > compose.yaml; "
        return subprocess.run([*SSH, script + shlex.join([*self.compose, *words])], input=stdin, text=True,
                              capture_output=True, timeout=COMMAND_TIMEOUT_S, check=False)


@scenario
def swap(p: Project) -> None:
    p.up(f"""unlimited: {{{IDLE}}}
        forbidden: {{{IDLE}, mem_limit: 64m, memswap_limit: 64m}}
        limited: {{{IDLE}, mem_limit: 64m, memswap_limit: 96m}}
        any: {{{IDLE}, mem_limit: 64m, memswap_limit: -1}}""")
    for service in ("unlimited", "forbidden", "limited", "any"):
        p.see(service, p.shell(service, "cd /sys/fs/cgroup; cat memory.max memory.swap.max"))


@scenario
def own_cgroups(p: Project) -> None:
    """The container moves its processes to a child and enables a controller, as systemd does."""
    p.up("a: {image: @base, privileged: true, stop_signal: KILL, command: sh -c 'cd /sys/fs/cgroup; "
         "mkdir init; echo 1 > init/cgroup.procs; until echo +memory > cgroup.subtree_control; "
         "do sleep 1; done; exec sleep 9999'}")
    delegated = "grep -q memory /sys/fs/cgroup/cgroup.subtree_control"
    p.see("exec", p.until("a", f"{delegated} && cat /proc/self/cgroup"))


def send(command: str, path: pathlib.Path) -> None:
    with path.open("rb") as content:
        subprocess.run([*SSH, command], stdin=content, check=True)


def main() -> int:
    names = ["limits", "swap", "exec_options", "own_cgroups"]
    send("cat > docker-compose && chmod +x docker-compose", COMPOSE)
    with tempfile.TemporaryDirectory(prefix="bramble-oracle-") as root:
        images = Images(pathlib.Path(root))
        images.save(f"{REGISTRY}/base:latest", busybox_layer("1"))
        send("cat > image.tar && docker load -i image.tar && bramble load image.tar", images.archive)
        theirs, ours = (
            play(
                engine,
                {name: RemoteProject(compose, pathlib.Path(root, engine, name), images) for name in names},
            )
            for engine, compose in ENGINES.items()
        )
    return compare(names, theirs, ours)


if __name__ == "__main__":
    sys.exit(main())
