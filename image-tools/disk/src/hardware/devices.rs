//! The devices that no device tree lists: those on buses that are probed, and those that another
//! driver creates.

use crate::board::Board::{self, Arm64Uefi, Pi, Pi5, X86};
use Id::{Alias, Driver, Optional, Pci, PciClass, Usb, UsbClass};

/// How the kernel finds a device's driver.
#[derive(Clone, Copy)]
pub enum Id {
    /// The vendor and device.
    Pci(u16, u16),
    /// The class, subclass and programming interface.
    PciClass(u8, u8, u8),
    Usb(u16, u16),
    /// The class, subclass and protocol of an interface.
    UsbClass(u8, u8, u8),
    Alias(&'static str),
    /// A driver by name, which may be built in.
    Driver(&'static str),
    /// A driver that only some kernels have.
    Optional(&'static str),
}

impl Id {
    /// Returns the name of the driver, or the alias that the device presents.
    pub fn alias(self) -> String {
        let pci = |vendor: u16, device: u16, [class, subclass, interface]: [u8; 3]| {
            format!(
                "pci:v{vendor:08X}d{device:08X}sv00000000sd00000000bc{class:02X}sc{subclass:02X}i{interface:02X}"
            )
        };
        let usb = |vendor: u16, product: u16, [class, subclass, protocol]: [u8; 3]| {
            format!(
                "usb:v{vendor:04X}p{product:04X}d0100dc00dsc00dp00ic{class:02X}isc{subclass:02X}ip{protocol:02X}in00"
            )
        };
        match self {
            // Some drivers also require the class, which is then that of Ethernet.
            Pci(vendor, device) => pci(vendor, device, [2, 0, 0]),
            PciClass(class, subclass, interface) => pci(0, 0, [class, subclass, interface]),
            Usb(vendor, product) => usb(vendor, product, [0xff, 0xff, 0]),
            UsbClass(class, subclass, protocol) => usb(0, 0, [class, subclass, protocol]),
            Alias(text) | Driver(text) | Optional(text) => text.into(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The drivers of these devices are also in the initramfs.
    Disk,
    Network,
    Other,
}

pub type Device = (&'static str, &'static [Board], &'static [Id]);

const ALL: &[Board] = &[Pi, Pi5, Arm64Uefi, X86];
const PCS: &[Board] = &[Arm64Uefi, X86];
const PIS: &[Board] = &[Pi, Pi5];

pub const DEVICES: [(Kind, &[Device]); 3] =
    [(Kind::Disk, DISKS), (Kind::Network, NETWORK), (Kind::Other, OTHERS)];

#[rustfmt::skip]
const DISKS: &[Device] = &[
    ("SCSI, SATA and USB disks", ALL, &[Alias("scsi:t-0x00")]),
    ("CD drives", PCS, &[Alias("scsi:t-0x05")]),
    ("NVMe", ALL, &[PciClass(1, 8, 2)]),
    ("USB 3 controllers", ALL, &[PciClass(0x0c, 3, 0x30)]),
    ("USB 3 controllers in a SoC", &[Pi5, Arm64Uefi], &[Driver("xhci_plat_hcd")]),
    ("USB 1 and 2 controllers", PCS, &[PciClass(0x0c, 3, 0x20), PciClass(0x0c, 3, 0x10)]),
    ("UHCI controllers", &[X86], &[PciClass(0x0c, 3, 0)]),
    ("USB storage and UAS", ALL, &[UsbClass(8, 6, 0x50), UsbClass(8, 6, 0x62)]),
    ("SD cards and eMMC", ALL, &[Driver("mmc_block")]),
    ("SD controllers", PCS, &[PciClass(8, 5, 1), Alias("acpi:PNP0D40:")]),
    ("SATA (AHCI)", PCS, &[PciClass(1, 6, 1)]),
    ("IDE (PIIX)", PCS, &[Pci(0x8086, 0x7010)]),
    ("Intel VMD", &[X86], &[Pci(0x8086, 0x9a0b)]),
    ("VirtIO bus", ALL, &[Driver("virtio_pci"), Driver("virtio_mmio")]),
    ("VirtIO block", ALL, &[Alias("virtio:d00000002v00001AF4")]),
    ("VirtIO SCSI", PCS, &[Alias("virtio:d00000008v00001AF4")]),
    ("LSI 53C895A and 53C810 (Proxmox)", PCS, &[Pci(0x1000, 0x0012), Pci(0x1000, 0x0001)]),
    ("MegaRAID SAS 8708EM2 (Proxmox)", PCS, &[Pci(0x1000, 0x0060)]),
    ("LSI Logic parallel and SAS (VMware, VirtualBox)", PCS, &[Pci(0x1000, 0x0030), Pci(0x1000, 0x0054)]),
    ("BusLogic (VMware, VirtualBox)", &[X86], &[Pci(0x104b, 0x1040)]),
    ("VMware PVSCSI", &[X86], &[Pci(0x15ad, 0x07c0)]),
    ("Hyper-V bus", PCS, &[Alias("acpi:VMBUS:")]),
    ("Hyper-V SCSI and IDE", PCS, &[Alias("vmbus:d96361baa104294db60572e2ffb1dc7f"), Alias("vmbus:32264132cb86a2449b5c50d1417354f5")]),
    ("Xen disks", PCS, &[Alias("xen:vbd")]),
];

#[rustfmt::skip]
const NETWORK: &[Device] = &[
    ("VirtIO", ALL, &[Alias("virtio:d00000001v00001AF4")]),
    ("Intel E1000 and E1000E", PCS, &[Pci(0x8086, 0x100e), Pci(0x8086, 0x10d3)]),
    ("Intel I210, I211, I225 and I226", PCS, &[Pci(0x8086, 0x1533), Pci(0x8086, 0x125c)]),
    ("Intel PRO/100", &[X86], &[Pci(0x8086, 0x1229)]),
    ("Realtek RTL8111 and RTL8125", PCS, &[Pci(0x10ec, 0x8168), Pci(0x10ec, 0x8125), Driver("realtek")]),
    ("Realtek RTL8139", &[X86], &[Pci(0x10ec, 0x8139)]),
    ("AMD PCnet (VirtualBox)", PCS, &[Pci(0x1022, 0x2000)]),
    ("VMware VMXNET3", PCS, &[Pci(0x15ad, 0x07b0)]),
    ("Hyper-V", PCS, &[Alias("vmbus:635161f83edfc546913ff2d2f965ed0e")]),
    ("Xen", PCS, &[Alias("xen:vif")]),
    ("Broadcom NetXtreme and 4401", &[X86], &[Pci(0x14e4, 0x165f), Pci(0x14e4, 0x4401)]),
    ("Atheros", &[X86], &[Pci(0x1969, 0x1091), Pci(0x1969, 0x1048), Pci(0x1969, 0x1063), Pci(0x1969, 0x1026)]),
    ("Marvell Yukon", &[X86], &[Pci(0x11ab, 0x4362), Pci(0x11ab, 0x4320)]),
    ("VIA Rhine and NVIDIA nForce", &[X86], &[Pci(0x1106, 0x3065), Pci(0x10de, 0x03ef)]),
    ("USB Ethernet: CDC and RNDIS", ALL, &[UsbClass(2, 6, 0), UsbClass(2, 0x0d, 0), UsbClass(2, 2, 0xff)]),
    ("USB Ethernet: Realtek RTL8153", ALL, &[Usb(0x0bda, 0x8153)]),
    ("USB Ethernet: ASIX", ALL, &[Usb(0x0b95, 0x7720), Usb(0x0b95, 0x1790)]),
    ("USB Ethernet: LAN9514 and LAN7800", ALL, &[Usb(0x0424, 0xec00), Usb(0x0424, 0x7800), Driver("smsc"), Driver("microchip")]),
    ("Onboard Ethernet PHY", PIS, &[Driver("broadcom")]),
    ("Onboard Wi-Fi", PIS, &[Driver("brcmfmac"), Optional("brcmfmac_wcc"), Optional("brcmfmac_cyw")]),
];

#[rustfmt::skip]
const OTHERS: &[Device] = &[
    ("CPU frequency scaling", PIS, &[Driver("raspberrypi_cpufreq"), Driver("cpufreq_dt")]),
    ("CPU frequency scaling", &[X86], &[Alias("acpi:ACPI0007:")]),
    ("Power button", ALL, &[Driver("evdev"), Driver("button")]),
    ("Power button on a GPIO", &[Arm64Uefi], &[Driver("gpio_keys")]),
    ("Hyper-V shutdown and time", PCS, &[Alias("vmbus:31600b0e13523449818b38d90ced39db")]),
    ("Keyboards", ALL, &[UsbClass(3, 1, 1), Driver("hid_generic")]),
    ("Watchdog", PIS, &[Driver("bcm2835_wdt")]),
    ("Watchdog: Intel and AMD chipsets", &[X86], &[Pci(0x8086, 0x2918), Pci(0x8086, 0xa123), Driver("iTCO_wdt"), Pci(0x1022, 0x790b)]),
    ("Watchdog: ACPI and Intel 6300ESB", PCS, &[Driver("wdat_wdt"), Pci(0x8086, 0x25ab)]),
    ("Watchdog: SBSA", &[Arm64Uefi], &[Driver("sbsa_gwdt")]),
    ("Watchdog in software", ALL, &[Driver("softdog")]),
    ("Log of a kernel panic in UEFI variables", PCS, &[Driver("efi_pstore")]),
    ("Temperature and power", &[X86], &[Driver("coretemp"), Driver("k10temp"), Driver("acpi_power_meter")]),
    ("Disk temperature", ALL, &[Driver("drivetemp")]),
    ("Real-time clock", &[X86], &[Driver("rtc_cmos")]),
    ("VirtIO entropy and balloon", ALL, &[Alias("virtio:d00000004v00001AF4"), Alias("virtio:d00000005v00001AF4")]),
    ("USB serial: CP210x, FTDI, CH340, PL2303", ALL, &[Usb(0x10c4, 0xea60), Usb(0x0403, 0x6001), Usb(0x1a86, 0x7523), Usb(0x067b, 0x2303)]),
    ("USB serial: CDC ACM and modems", ALL, &[UsbClass(2, 2, 1), Driver("option")]),
    ("SPI for apps", ALL, &[Driver("spidev")]),
    // Only the overlays of Raspberry Pi's own kernel enable these.
    ("", &[Pi], &[Optional("i2c_bcm2835"), Optional("pwm_bcm2835"), Optional("spi_bcm2835"), Optional("rtc_ds1307"), Optional("raspberrypi_hwmon"), Optional("pwm_fan"), Optional("pwm_raspberrypi_poe"), Optional("macb"), Optional("rp1")]),
];
