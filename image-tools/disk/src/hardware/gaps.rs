//! Known gaps in hardware support. Any other device without a driver or firmware fails the build.

use Exception::{Driver, Unsupported};
use bramble_image_format::modalias::matches;

/// The treatment of a device tree node that its `compatible` strings do not resolve.
#[derive(Clone, Copy)]
pub enum Exception {
    /// The driver finds the device on a bus.
    Driver(&'static str),
    Unsupported(&'static str),
}

const GRAPHICS: Exception =
    Unsupported("no GPU driver; the console uses the firmware's frame buffer");
const BLUETOOTH: Exception = Unsupported("no Bluetooth");
const MEDIA: Exception = Unsupported("no camera, sound or video codecs");

/// Patterns of `compatible` strings.
const NODES: &[(&str, Exception)] = &[
    ("arm,pl011", Driver("amba_pl011")),
    ("brcm,bcm4329-fmac", Driver("brcmfmac")),
    ("pci1de4,1", Driver("rp1_pci")),
    ("usb424,[29]514", Driver("usbcore")),
    ("usb424,7800", Driver("lan78xx")),
    ("usb424,ec00", Driver("smsc95xx")),
    ("brcm,bcm2835-system-timer", Unsupported("not needed; the kernel uses the CPU's timer")),
    (
        "gpio-poweroff",
        Unsupported("the kernel has no driver, so the power stays on after a shutdown"),
    ),
    ("brcm,bcm43438-bt", BLUETOOTH),
    ("brcm,bcm7271-uart", BLUETOOTH),
    ("brcm,*-vchiq", MEDIA),
    ("brcm,*-pispbe", MEDIA),
    ("brcm,*-vc[456]", GRAPHICS),
    ("brcm,*-v3d", GRAPHICS),
    ("brcm,*-hvs", GRAPHICS),
    ("brcm,*-hdmi", GRAPHICS),
    ("brcm,*-hdmi[01]", GRAPHICS),
    ("brcm,*-pixelvalve?", GRAPHICS),
    ("brcm,*-mop*", GRAPHICS),
    ("brcm,*-txp", GRAPHICS),
    ("brcm,*-vec", GRAPHICS),
];

/// Patterns of the firmware files that a driver names, but does not get from its list.
const FIRMWARE: &[(&str, &str)] = &[
    ("brcm/*", "`wireless` selects the files of the onboard chips"),
    ("r8a779x_usb3_*", "only for Renesas R-Car boards, which have no UEFI"),
    (
        "rtl_nic/rtl815[79]-1.fw",
        "optional patches for 5 and 10 Gbit/s adapters, which Debian does not ship",
    ),
    ("regulatory.db*", "`wireless` adds it"),
];

pub fn of_node(compatible: &[String]) -> Option<Exception> {
    let applies = |pattern: &str| compatible.iter().any(|name| matches(pattern, name));
    NODES.iter().find(|(pattern, _)| applies(pattern)).map(|(_, exception)| *exception)
}

pub fn lists_firmware(name: &str) -> bool {
    FIRMWARE.iter().any(|(pattern, _)| matches(pattern, name))
}
