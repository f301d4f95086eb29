"""A USB port of a VM, and a USB serial adapter to plug into it."""

import json
import socket

# The vendor and product ID of QEMU's usb-serial device.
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
        """Returns the data written to the adapter in this port since power-on."""
        return self.log.read_text(errors="replace") if self.log.exists() else ""

    def order(self, command, **arguments):
        """Sends a QMP command. QEMU may emit events before the response."""
        with socket.socket(socket.AF_UNIX) as monitor:
            monitor.settimeout(ANSWER_SECONDS_MAX)
            monitor.connect(str(self.monitor))
            with monitor.makefile("rw") as lines:
                for order in ({"execute": "qmp_capabilities"}, {"execute": command, "arguments": arguments}):
                    print(json.dumps(order), file=lines, flush=True)
                    answers = (json.loads(line) for line in lines)
                    answer = next(a for a in answers if "return" in a or "error" in a)
                    assert "return" in answer, f"{command}: {answer}"
