//! The remedies of the problems that an agent finds on its host.

use super::{Operation, Remedy};
use crate::model::{HostAlert, HostAlertKind as Kind};

impl HostAlert {
    pub fn remedy(&self) -> Remedy {
        let remedy = match self.kind {
            Kind::InodesLow => Remedy::outside(
                "delete files on that file system; `du --inodes -x` shows where they are",
            ),
            Kind::RunDirectoryFull => Remedy::outside(
                "delete other programs' files on that file system, or reboot the node",
            ),
            Kind::NftMissing => Remedy::outside("install the nftables package"),
            Kind::RulesetRejected => {
                Remedy::outside("find the missing kernel module; after a kernel upgrade, reboot")
            }
            Kind::ForwardBlocked => {
                Remedy::outside("allow traffic from the containers' interfaces")
            }
            Kind::InboundBlocked => {
                Remedy::outside("allow forwarded traffic to the tasks' interfaces")
            }
            Kind::InputBlocked => Remedy::outside(
                "open UDP ports 7443, 7444 and 5353 and the task ports to other nodes, and allow traffic \
                 from the container bridge",
            ),
            Kind::PeerUnreachable => Remedy::outside(
                "open the task ports there; behind NAT, forward them and set advertise-host",
            ),
            Kind::WifiPowerSave => Remedy::outside(
                "disable it in the network manager (wifi.powersave=2), or until the next boot",
            ),
            Kind::VolumeMissing => Remedy::outside("mount the disk that holds it")
                .and_run("or restore it", Operation::RestoreVolume)
                .and_run(
                    "to discard the data",
                    Operation::RemoveVolume { volume: None, force: true },
                ),
            Kind::MemoryUnprotected => Remedy::run(
                "find the largest app, and restart it or move it to another node",
                Operation::Top,
            ),
            Kind::MemoryPressure => {
                Remedy::run("compare the usage with each app's `mem`", Operation::Top).and(
                    Remedy::edit("raise a limit that is too low, or move apps to another node"),
                )
            }
            Kind::SlowDisk if self.command.is_empty() => Remedy::outside(
                "move apps that write much to another node, or use an SSD or an A2 card",
            ),
            Kind::SlowDisk => {
                Remedy::outside("limit how much unwritten data the kernel may queue for the disk")
            }
            Kind::VolumeFailed => {
                Remedy::run("find the volume, and inspect it", Operation::ListVolumes)
            }
            Kind::VolumeOutgrown => Remedy::outside("delete files in it, or raise its size")
                .and_run("to see its usage", Operation::ListVolumes),
            Kind::LedgerLost => {
                Remedy::outside("it recovers when it reaches a leader; check its disk")
            }
            Kind::RangeOverlap => Remedy::outside("remove the route")
                .and_run("or choose a free range", Operation::choose("network-range")),
            Kind::TunnelDown => Remedy::outside(
                "if no other problem is reported for either node, allow that UDP port in the \
                 firewalls between them",
            ),
            Kind::RouteDown => Remedy::outside(
                "plain routing needs all nodes on one link, with no filter on source addresses",
            )
            .and_run("otherwise", Operation::set("network-transport", "wireguard")),
            Kind::MtuBlackHole => Remedy::outside(
                "lower the MTU of the nodes' network interfaces to that of the path",
            ),
            Kind::OverlayFailed => Remedy::run("on that node", Operation::CheckKernel),
            Kind::WireguardPortInUse => Remedy::outside(
                "stop that process, or set wireguard-port to a free port on that node",
            ),
            Kind::ClusterAddressInUse | Kind::ClusterAddressFailed => Remedy::run(
                "choose a free address of the nodes' LAN, outside its DHCP range",
                Operation::choose("cluster-address"),
            ),
            Kind::RoutesDeleted => Remedy::outside(
                "make its network manager ignore the interfaces bramble* and bv*; `nmcli device` and \
                 `networkctl` must list them as unmanaged",
            ),
            Kind::NoFrequencyScaling => Remedy::outside(
                "update its OS, or load the modules raspberrypi-cpufreq and cpufreq-dt",
            ),
            Kind::NotRoot => Remedy::outside("run bramble with sudo")
                .and_run("or try it without containers", Operation::StartTrial),
            Kind::Unprivileged => {
                Remedy::outside("run bramble on the host or in a privileged container")
                    .and_run("or try it without containers", Operation::StartTrial)
            }
            Kind::NetworkUnprivileged => {
                Remedy::outside("run bramble on the host or in a privileged container")
            }
            Kind::ContainersFailed => Remedy::outside(
                "a node needs Linux 5.12 or later with namespaces, cgroups and seccomp, and free space in \
                 its data and run directories",
            ),
            Kind::ImagesFailed => Remedy::outside(
                "load the kernel module overlay, and keep the data directory on ext4, XFS or btrfs with \
                 free space; after a kernel upgrade, reboot",
            ),
            Kind::NetworkFailed => Remedy::outside(
                "load the kernel modules bridge and veth; after a kernel upgrade, reboot",
            ),
            Kind::Unknown => Remedy::outside("upgrade the masters for details"),
        };
        match self.command.as_str() {
            "" => remedy,
            command => remedy.and(Remedy::outside(format!("run on that node: {command}"))),
        }
    }
}
