"""The Windows client under Wine, against a node that runs the x86 image."""

import os
import pathlib
import subprocess

import client_steps
import containers
import release
from lan import Lan
from nodes import Node, flash, x86
from steps import run as execute
from steps import until

# Rust's standard library imports this function. Windows 10 has it, but Wine 8 does not.
PROCESS_PRNG = """
__declspec(dllimport) unsigned char SystemFunction036(void *, unsigned long);
__declspec(dllexport) int ProcessPrng(void *data, unsigned long long length) {
    return SystemFunction036(data, length);
}
"""


def start_wine(work: pathlib.Path) -> None:
    os.environ.update(WINEPREFIX=str(work / "wine"), WINEDEBUG="-all", WINEDLLOVERRIDES="mscoree,mshtml=")
    (work / "wine").mkdir()
    # The server and its services would inherit the first command's pipes, and keep them open.
    for command in (["wineserver", "--persistent"], ["wine", "wineboot", "--init"]):
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    library = work / "wine/drive_c/windows/system32/bcryptprimitives.dll"
    if not library.exists():
        execute("x86_64-w64-mingw32-gcc", "-shared", "-o", library, "-x", "c", "-", "-ladvapi32",
                stdin=PROCESS_PRNG)


def run(work: pathlib.Path) -> None:
    lan = Lan(work)
    disk = flash(lan, release.bramble_image(), release.artifact("x86.img.xz"), "pi")
    node = Node(lan, disk, x86(512)).power_on()
    start_wine(work)
    until("a user", lambda: node.try_ssh(f"bramble user create {client_steps.USER} admin",
                                         stdin=client_steps.PASSWORD), lambda done: done.returncode == 0)
    fingerprint = until("the CA", lambda: node.try_ssh("bramble ca --fingerprint").stdout.strip())

    binary = release.artifact("windows-x86_64.exe", "bramble-client")
    client = client_steps.Client(["wine", str(binary)], work)
    client_steps.log_in(client, fingerprint)
    assert list(work.glob("wine/drive_c/users/*/AppData/Roaming/bramble/logins.json"))
    client_steps.run(client, containers.save(work / "app.tar", "app:latest"), "\\")
    node.cut_power()
