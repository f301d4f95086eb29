"""Wi-Fi on the Pi 5 image, with radios that the kernel simulates (mac80211_hwsim)."""

import base64
import lzma

import release
from steps import step, until

SSID, PASSWORD = "home", "correct horse"
FLASH_OPTIONS = ("--wifi-ssid", SSID, "--wifi-password", PASSWORD, "--wifi-country", "DE")
# In load order. Images do not carry them: the Pi's radio does this work in its firmware.
MODULES = ("libarc4", "ccm", "mac80211", "mac80211_hwsim")
ACCESS_POINT = f"""network={{
    ssid="{SSID}"
    psk="{PASSWORD}"
    key_mgmt=WPA-PSK
    proto=RSN
    pairwise=CCMP
    mode=2
    frequency=2412
}}
"""


def check(node, client):
    """The node joins the network with power saving off, and `doctor` reports it when it is on."""
    load_radios(node)
    # The second radio becomes the access point, in a network namespace that init does not see.
    holder = node.ssh("unshare -n sleep 3600 > /dev/null 2>&1 & echo $!").strip()
    node.ssh(f"cat > /tmp/ap.conf && iw phy phy1 set netns {holder} && "
             f"nsenter -t {holder} -n wpa_supplicant -B -i wlan1 -c /tmp/ap.conf", stdin=ACCESS_POINT)
    until("the Wi-Fi connection", lambda: node.ssh("cat /sys/class/net/wlan0/operstate").strip(),
          lambda state: state == "up")
    assert node.ssh("iw dev wlan0 get power_save").strip() == "Power save: off"
    step("Wi-Fi connects with power saving off")
    node.ssh("iw dev wlan0 set power_save on")
    until("the alert", lambda: client.attempt("doctor").stdout,
          lambda report: "iw dev wlan0 set power_save off" in report)
    step("doctor reports Wi-Fi power saving")


def load_radios(node):
    version = node.ssh("uname -r").strip()
    packages = release.TARGET / "images/cache/packages"
    node.ssh("modprobe cfg80211")
    for name in MODULES:
        module = next(packages.glob(f"linux-modules-*/usr/lib/modules/{version}/kernel/**/{name}.ko.xz"))
        node.ssh("base64 -d > /tmp/module.ko && insmod /tmp/module.ko",
                 stdin=base64.encodebytes(lzma.decompress(module.read_bytes())).decode())
