"""The aarch64 instructions of a pull, counted under QEMU for the CPU features of a Pi 4 and a Pi 5."""

import os
import pathlib
import subprocess

from docker import INSTALLED, NAME, REGISTRY, Rows
from image import registry, save_image

BUILT = pathlib.Path(__file__).resolve().parents[2] / "target/instructions"
BOARDS: list[tuple[str, str, dict[str, str], str]] = [
    ("Pi 4", "cortex-a72", {"NO_CRYPTO": "1"}, ""),
    ("Pi 5", "cortex-a76", {}, "<= 25"),
]


def measure(_binary: str, root: str, rows: Rows, _quick: bool) -> None:
    if not (BUILT / "pull").exists() or not (INSTALLED / "debian.tar").exists():
        rows.append(("aarch64 instructions", "not built", "run `make bench` on Debian"))
        return
    layer = (INSTALLED / "debian.tar").read_bytes()
    save_image(f"{root}/image.tar", layer, [NAME])
    with registry(REGISTRY, root, f"{root}/image.tar", NAME):
        for board, cpu, variables, target in BOARDS:
            command = ["qemu-aarch64", "-cpu", cpu, "-plugin", f"{BUILT}/count.so", f"{BUILT}/pull",
                       f"{root}/{cpu}", f"{REGISTRY}/{NAME}"]
            count = int(subprocess.check_output(command, env={**os.environ, **variables}))
            rows.append((f"aarch64 instructions per unpacked byte of a pull, {board}",
                         f"{count / len(layer):.1f}", target))
