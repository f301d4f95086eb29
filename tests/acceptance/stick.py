"""A USB port of a VM, and a USB serial adapter to plug into it."""

# The vendor and product ID of QEMU's usb-serial device.
ID = "usb:0403:6001"


class Port:
    def __init__(self, node):
        self.node, self.log = node, node.disk.with_suffix(".line")
        node.command += ["-device", "qemu-xhci", "-chardev", f"file,id=line,path={self.log}"]

    def plug(self):
        self.node.order("device_add", driver="usb-serial", chardev="line", id="stick", serial="A1")

    def pull(self):
        self.node.order("device_del", id="stick")

    def written(self):
        """Returns the data written to the adapter in this port since power-on."""
        return self.log.read_text(errors="replace") if self.log.exists() else ""
