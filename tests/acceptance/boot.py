"""CI's boot test: the short journey on the x86 image of a debug build (`vm/suite.sh prepare`)."""

import stored_data
import workload
from lan import Lan
from nodes import Node, flash, x86
from release import TARGET


def run(work):
    lan = Lan(work)
    lan.start_registry()
    bramble = TARGET / "debug/bramble"
    disk = flash(lan, TARGET / "debug/bramble-image", TARGET / "images/x86.img", "node",
                 "--open-api", "--ca-cert", lan.ca)
    node = Node(lan, disk, x86(384)).power_on()
    workload.smoke_test(node, workload.Client(bramble, "--url", f"http://{node.address}:8080"))
    node.cut_power()
    disk = flash(lan, TARGET / "debug/bramble-image", TARGET / "images/x86.img", "stored",
                 *stored_data.OPTIONS)
    stored_data.check(lan, disk, bramble)
