"""A node image in daily use: its devices, disks, recovery and reset, from the CLI."""

import pathlib

import containers
import release
import stick
import workload
from lan import Lan
from nodes import SD_CARD, Node, blank_disk, drive, flash, get_file, put_file, x86
from steps import run as execute
from steps import step, until

NAME = "node"
PATHS = ("/var/lib/myapp", "/srv/media")


def run(work: pathlib.Path) -> None:
    lan = Lan(work)
    disk = flash(lan, release.bramble_image(), release.artifact("x86.img.xz"), NAME, "--open-api",
                 "--set", "allow-host-volumes=true", "--wifi-ssid", "home", "--dns", "10.74.0.1")
    node = Node(lan, disk, x86(384))
    usb = stick.Port(node)
    bare = list(node.command)
    # The limits make a copy last long enough to cut the power in it.
    node.command += [*drive(blank_disk(lan, "ssd"), "ssd", SD_CARD), "-device", "nvme,serial=ssd,drive=ssd"]
    node.power_on().wait_for_open_api()
    client = workload.Client(release.bramble(), "--url", f"http://{node.address}:8080")
    client("load", containers.save(work / "web.tar", "web"))

    check_devices(node, client, usb)
    write_files(client)
    restart_hung_bramble(node, client)
    move_data(node, client)
    wait_for_missing_disk(node, client, bare)
    mount_existing_disk(node, client)
    install_on_internal_disk(node, client)
    move_by_setting_and_replace_card(node, client)
    reset_from_card(node, client)
    node.cut_power()


def check_devices(node: Node, client: workload.Client, usb: stick.Port) -> None:
    client("run", "--rm", "--device", "/dev/net/tun", "web", "--", "sh", "-c", ": < /dev/net/tun")
    usb.plug()
    link = until("the link", lambda: node.try_ssh("ls /dev/serial/by-id").stdout.strip())
    assert link.startswith("usb-QEMU_QEMU_USB_SERIAL_") and link.endswith("-if00-port0"), link
    client("run", "--rm", "--device", f"/dev/serial/by-id/{link}:/dev/zigbee", "web", "--", "sh", "-c",
           "echo hello > /dev/zigbee")
    until("the adapter's output", usb.written, lambda text: "hello" in text)
    assert node.ssh("cat /sys/class/watchdog/watchdog0/identity").strip() == "iTCO_wdt"
    assert node.ssh("cat /etc/resolv.conf") == "nameserver 10.74.0.1\nsearch test\n"
    node.wait_for_console(r"\[wifi\] is ignored")
    step("apps get /dev/net/tun and /dev/serial/by-id, and the chipset's watchdog runs")


def write_files(client: workload.Client) -> None:
    mounts = [word for path in PATHS for word in ("-v", f"{path}:{path}")]
    client("run", "-d", "--name", "db", "-m", "16m", "--init", "-v", "files:/files", *mounts, "web")
    script = "".join(f"echo -n {workload.NOTE} > {path}/note; " for path in (*PATHS, "/files"))
    script += "head -c 60000000 /dev/urandom > /files/large; sync"
    until("the files", lambda: client.inside("db", script), lambda output: output is not None)
    refused = client.attempt("run", "--rm", "-v", "/etc/myapp:/data", "web", "--", "date")
    assert "/etc/myapp is not on a disk" in refused.stderr and "/srv" in refused.stderr, refused
    step("a host directory in memory is refused")


def check_files(client: workload.Client) -> None:
    script = "cat " + " ".join(f"{path}/note" for path in (*PATHS, "/files"))
    assert until("the app", lambda: client.inside("db", script)) == workload.NOTE * 3


def restart_hung_bramble(node: Node, client: workload.Client) -> None:
    node.ssh("kill -STOP $(ps -o pid,args | awk '$2 ~ /bramble$/ && $3 == \"up\" { print $1 }')")
    node.wait_for_console("bramble has hung")
    check_files(client)
    assert "bramble has hung" in client("os", "log", NAME)
    until("the saved log", lambda: client("os", "log", NAME, "--saved"), lambda log: "SIGKILL" in log)
    node.cut_power()
    node.power_on()
    check_files(client)
    assert "bramble exited (SIGKILL) ===" in client("os", "log", NAME, "--saved")
    step("a hung bramble is restarted, and its log and the host directories survive a power cut")


def disks(client: workload.Client) -> dict[str, dict[str, object]]:
    view = until("the disks", lambda: client.json("os", "disks", NAME))
    return {disk["name"]: disk for disk in view["disks"]}


def move_data(node: Node, client: workload.Client) -> None:
    unconfirmed = client.attempt("os", "move-data", NAME, "nvme0n1")
    assert unconfirmed.returncode == 1 and "erases nvme0n1 (QEMU NVMe Ctrl" in unconfirmed.stderr, unconfirmed
    assert "in use" in client.attempt("os", "move-data", NAME, "vda", "--yes").stderr
    client("os", "move-data", NAME, "nvme0n1", "--yes")
    node.wait_for_console(r"moving \d+ MiB of data")
    node.cut_power()
    node.power_on().wait_for_console(r"moving \d+ MiB of data")
    check_files(client)
    assert disks(client)["nvme0n1"]["data"]
    assert node.ssh("ls /run/system-data").split() == ["identity", "lost+found", "node"]
    step("the data has moved to another disk, despite a power cut in the middle")


def wait_for_missing_disk(node: Node, client: workload.Client, bare: list[str]) -> None:
    client("os", "shutdown", NAME)
    node.wait_until_off()
    node.command = [*bare, *drive(node.lan.work / "ssd.disk", "ssd")]
    node.power_on()
    until("status.txt", lambda: get_file(node.disk, "status.txt"), lambda it: "waiting for its data" in it)
    assert node.try_ssh("pidof bramble").returncode == 1
    node.order("device_add", driver="usb-storage", drive="ssd")
    check_files(client)
    step("without its data disk the node waits and says so, and continues when the disk is connected")
    boot = node.boot_id()
    client("os", "move-data", NAME, "vda")
    until("the reboot", node.boot_id, lambda now: now not in (boot, None))
    check_files(client)
    assert disks(client)["vda"]["data"]
    step("the data has moved back")
    node.command = bare


def mount_existing_disk(node: Node, client: workload.Client) -> None:
    media = blank_disk(node.lan, "media", 64 << 20)
    execute("mkfs.vfat", "-n", "MY MEDIA", media)
    execute("mcopy", "-i", media, "-", "::song", stdin="la la")
    node.order("blockdev-add", driver="file", filename=str(media), **{"node-name": "media"})
    node.order("device_add", driver="usb-storage", drive="media")
    found = until("the disk", lambda: [name for name, it in disks(client).items() if "MY MEDIA" in str(it)])
    client("os", "mount", NAME, found[0], "music")
    assert client("run", "--rm", "-v", "/mnt/music:/m", "web", "--", "cat", "/m/song").strip() == "la la"
    client("os", "shutdown", "--all")
    node.wait_until_off()
    node.command += [*drive(blank_disk(node.lan, "internal", 4 << 30), "internal"),
                     "-device", "nvme,serial=internal,drive=internal"]
    node.power_on().wait_for_console("/mnt/music is not mounted")
    check_files(client)
    missing = client.attempt("run", "--rm", "-v", "/mnt/music:/m", "web", "--", "date")
    assert "/mnt/music is not on a disk" in missing.stderr, missing
    client("os", "unmount", NAME, "music")
    step("a disk is mounted with its files, and no app starts while it is missing")


def install_on_internal_disk(node: Node, client: workload.Client) -> None:
    client("os", "install", NAME, "nvme0n1", "--yes")
    node.wait_until_off()
    assert "installed. Remove vda" in node.vm.tail(), node.vm.tail()
    node.power_on().wait_for_console("node: installed. Remove vda")
    until("SSH", node.boot_id)
    assert node.try_ssh("pidof bramble").returncode == 1
    node.cut_power()
    internal = node.lan.work / "internal.disk"
    node.command = [word.replace(str(node.disk), str(internal)) for word in node.command[:-4]]
    node.disk = internal
    node.power_on()
    check_files(client)
    assert int(node.ssh("df -m /var/lib/bramble").split()[-5]) > 3000
    step("the node has installed itself on another disk, and boots from it")


def move_by_setting_and_replace_card(node: Node, client: workload.Client) -> None:
    client("os", "shutdown", NAME)
    node.wait_until_off()
    ssd = blank_disk(node.lan, "labelled")
    execute("mke2fs", "-q", "-t", "ext4", "-L", "ssd", ssd)
    node.command += [*drive(ssd, "ssd"), "-device", "nvme,serial=ssd,drive=ssd"]
    settings = get_file(node.disk, "bramble.toml") + '\n[disks]\ndata = "LABEL=ssd"\n'
    put_file(node.disk, "bramble.toml", settings)
    node.power_on().wait_for_console(r"moving \d+ MiB of data")
    check_files(client)
    node.cut_power()
    flash(node.lan, release.bramble_image(), release.artifact("x86.img.xz"), "new").rename(node.disk)
    put_file(node.disk, "bramble.toml", settings)
    node.power_on()
    check_files(client)
    step("a setting has moved the data, and a newly flashed card continues with it")


def reset_from_card(node: Node, client: workload.Client) -> None:
    execute(release.bramble(), "cluster", "new", "other", "--out", node.lan.work)
    token = (node.lan.work / "other.token").read_text().strip()
    client("os", "shutdown", NAME)
    node.wait_until_off()
    put_file(node.disk, "bramble.toml", f'token = "{token}"\n' + get_file(node.disk, "bramble.toml"))
    node.power_on()
    until("status.txt", lambda: get_file(node.disk, "status.txt"), lambda text: "file named reset" in text)
    node.cut_power()
    put_file(node.disk, "reset.txt", "x")
    node.power_on().wait_for_console("(?s)has left its cluster.*searching for its cluster")
    assert workload.NOTE in node.ssh("cat /var/lib/bramble/volumes/*/note /srv/media/note")
    assert node.try_ssh("ls /boot/reset.txt").returncode == 1
    step("a token that came too late is reported, and a file on the card resets the node")
