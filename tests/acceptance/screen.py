"""Reads the text on a VM's display from a screenshot."""

import functools
import pathlib

from machine import partition, unpacked
from nodes import Node

GLYPH_ROWS = 16
# The second glyph of the PC's font, a smiling face, by which the font is found in a binary.
SMILEY = bytes.fromhex("00007e81a58181bd9981817e00000000")
VGA_BIOS = pathlib.Path("/usr/share/seabios/vgabios-stdvga.bin")
TEXT_MODE_WIDTH = 720


@functools.cache
def glyphs(disk: pathlib.Path) -> dict[bytes, str]:
    """The fonts of the BIOS's text mode and of the kernel's frame buffer console."""
    with open(disk, "rb") as image:
        kernel = unpacked(partition(image, 2).get("vmlinuz"))
    found = {}
    for binary in (VGA_BIOS.read_bytes(), kernel):
        font = binary[binary.index(SMILEY) - GLYPH_ROWS:][:128 * GLYPH_ROWS]
        found.update({font[code * GLYPH_ROWS:][:GLYPH_ROWS]: chr(code) for code in range(32, 127)})
    return found


def text(node: Node) -> str:
    """The screenshot stays beside the node's console log."""
    path = node.disk.with_suffix(".ppm")
    node.order("screendump", filename=str(path))
    _, size, _, pixels = path.read_bytes().split(b"\n", 3)
    width, height = map(int, size.split())
    bits = pixels[1::3].translate(b"0" * 128 + b"1" * 128)
    cell, font = 9 if width == TEXT_MODE_WIDTH else 8, glyphs(node.disk)

    def character(x: int, y: int) -> str:
        starts = range(y * width + x, (y + GLYPH_ROWS) * width + x, width)
        return font.get(bytes(int(bits[at:at + 8], 2) for at in starts), "?")

    rows = range(0, height - GLYPH_ROWS + 1, GLYPH_ROWS)
    return "\n".join("".join(character(x, y) for x in range(0, width - cell + 1, cell)) for y in rows)
