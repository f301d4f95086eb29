"""A USB port of an emulated machine, and a stick with a serial line for it."""

import json
import socket

# What QEMU's usb-serial says it is.
ID = "usb:0403:6001"
ANSWER_SECONDS_MAX = 60


class Port:
    def __init__(self, directory):
        self.monitor, self.log = directory / "monitor", directory / "line"

    def options(self):
        return ["-device", "qemu-xhci", "-chardev", f"file,id=line,path={self.log}",
                "-qmp", f"unix:{self.monitor},server=on,wait=off"]

    def plug(self):
        self.order("device_add", driver="usb-serial", chardev="line", id="stick")

    def pull(self):
        self.order("device_del", id="stick")

    def written(self):
        """What was written to the stick while it was in this port, since the machine's power-on."""
        return self.log.read_text(errors="replace") if self.log.exists() else ""

    def order(self, command, **arguments):
        """Tell QEMU, which may tell of other events before it answers."""
        with socket.socket(socket.AF_UNIX) as monitor:
            monitor.settimeout(ANSWER_SECONDS_MAX)
            monitor.connect(str(self.monitor))
            with monitor.makefile("rw") as lines:
                for order in ({"execute": "qmp_capabilities"}, {"execute": command, "arguments": arguments}):
                    print(json.dumps(order), file=lines, flush=True)
                    answers = (json.loads(line) for line in lines)
                    answer = next(a for a in answers if "return" in a or "error" in a)
                    assert "return" in answer, f"{command}: {answer}"
