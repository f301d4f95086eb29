#!/usr/bin/env bash
# Check that the distribution's current packages contain every file that ARM boards need, by building their
# images with stub binaries. These images cannot boot; `make acceptance` boots real ones.
#
#   tests/acceptance/vm/boards.sh [docs]     `docs`: build all boards, and write docs/reference/hardware.md
set -euo pipefail
cd "$(dirname "$0")/../../.."
target=${CARGO_TARGET_DIR:-target}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# stub MACHINE: writes only the ELF header of a static executable.
stub() {
    python3 - "$work/program" "$1" <<'PYTHON'
import struct
import sys

PROGRAM, VERSION, HEAD_BYTES = 2, 1, 64
head = b"\x7fELF" + bytes([2, 1, 1]) + bytes(9)
head += struct.pack("<HHIQQQIHHHHHH", PROGRAM, int(sys.argv[2]), VERSION, 0, 0, 0, 0, HEAD_BYTES, 0, 0, 0, 0, 0)
with open(sys.argv[1], "wb") as program:
    program.write(head)
PYTHON
}

boards=(arm64-uefi pi)
[[ ${1:-} != docs ]] || boards=(pi pi5 x86 arm64-uefi)
cat > "$work/page" <<'TEXT'
# Hardware

<!-- Generated from image-tools/disk/src/hardware and the kernel packages by `tests/acceptance/vm/boards.sh docs`. -->

These are the devices for which each [node image](node-image.md#boards) has a driver and its firmware. A driver
usually supports more models than its row names. No image has been run on real hardware.

## Validate a board

This checklist takes about ten minutes. [Flash](../guides/node-images.md#flash) one card with an SSH key, and run the commands as root on the node. It also
works on a host with the package, without steps 2 and 9.

| Step | Do | Expect |
|---|---|---|
| 1. Boot | Power on, and run `ssh root@HOSTNAME.local`. | A shell within two minutes. Otherwise, read `status.txt` on the card. |
| 2. Drivers | `bramble os disks HOSTNAME` and `bramble os log HOSTNAME` | Every disk is listed, and the log reports no missing firmware. |
| 3. Kernel | `bramble check-kernel` | Every line starts with `ok`. |
| 4. Clock, memory and sensors | `bramble status` and `bramble node resources` | The date is right. The node has nearly all of its memory, and a temperature [if the image has that driver](node-image.md#boards). |
| 5. Pull and serve | `time bramble run -d --name web -p 8000:80 -v pages:/usr/share/nginx/html nginx:alpine` | `http://HOSTNAME.local:8000` shows the page of nginx. |
| 6. Memory limits | `bramble run --rm -m 16m busybox tail /dev/zero` | The command is killed within seconds, and exits with 137. |
| 7. Load | `bramble run --rm busybox sh -c 'for i in 1 2 3 4; do timeout 60 md5sum /dev/zero & done; wait'`, then `bramble doctor` | The page keeps loading, and `doctor` reports no undervoltage, throttling or slow disk. |
| 8. Power cut | Run `bramble exec web -- sh -c 'echo kept > /usr/share/nginx/html/index.html; sync'`, pull the plug, and power on. | The page says `kept`, without any command. |
| 9. Reboot and power | `bramble os reboot HOSTNAME`, then `bramble os shutdown --all` | The node returns, and then powers off. |

Before the last step, run `bramble support-bundle`. Report the board and its revision, the card, the power supply, wired or Wi-Fi, the first lines of
`status.txt`, the time of step 5, and the output of each step that differed. Attach the bundle, which omits the commands, variables and labels of apps.
TEXT
for board in "${boards[@]}"; do
    if [[ $board == x86 ]]; then stub 62; else stub 183; fi
    "$target/debug/bramble-image" build --board "$board" --bramble "$work/program" --init "$work/program" \
        --cache "$target/images/cache" --hardware "$work/$board.md" -o "$work/$board.img"
    printf '\n## %s\n\n' "$board" | cat - "$work/$board.md" >> "$work/page"
    rm -f "$work/$board".*
done
[[ ${1:-} != docs ]] || cp "$work/page" docs/reference/hardware.md
