//! Finds and creates WireGuard interfaces through rtnetlink.

use super::{DeviceError, failed_to};
use futures_util::TryStreamExt;
use rtnetlink::packet_route::link::{InfoKind, LinkAttribute, LinkFlags, LinkInfo};
use rtnetlink::{Handle, LinkWireguard};
use std::io;

/// The type of an existing interface.
#[derive(Clone, Copy)]
pub(super) enum Link {
    WireGuard { up: bool },
    Tun,
    Other,
}

pub(super) struct Links(Handle);

impl Links {
    pub fn open() -> Result<Links, DeviceError> {
        let (connection, handle, _) =
            rtnetlink::new_connection().map_err(failed_to("open a netlink socket"))?;
        tokio::spawn(connection);
        Ok(Links(handle))
    }

    pub async fn find(&self, name: &str) -> Result<Option<Link>, DeviceError> {
        let mut links = self.0.link().dump().match_name(name.to_owned()).execute();
        let link = match links.try_next().await.map_err(into_io) {
            Ok(Some(link)) => link,
            Ok(None) => return Ok(None),
            Err(error) if error.raw_os_error() == Some(libc::ENODEV) => return Ok(None),
            Err(error) => return Err(failed_to("look up the WireGuard interface")(error)),
        };
        let is = |kind: InfoKind| {
            let kind = LinkInfo::Kind(kind);
            link.attributes.iter().any(
                |attribute| matches!(attribute, LinkAttribute::LinkInfo(all) if all.contains(&kind)),
            )
        };
        Ok(Some(if is(InfoKind::Wireguard) {
            Link::WireGuard { up: link.header.flags.contains(LinkFlags::Up) }
        } else if is(InfoKind::Tun) {
            Link::Tun
        } else {
            Link::Other
        }))
    }

    /// Creates a kernel interface that is down. Returns false if the kernel has no WireGuard.
    pub async fn create_wireguard(&self, name: &str) -> Result<bool, DeviceError> {
        let request = self.0.link().add(LinkWireguard::new(name).down().build());
        match request.execute().await.map_err(into_io) {
            Ok(()) => Ok(true),
            Err(error) if error.raw_os_error() == Some(libc::EOPNOTSUPP) => Ok(false),
            Err(error) => Err(failed_to("create the WireGuard interface")(error)),
        }
    }
}

fn into_io(error: rtnetlink::Error) -> io::Error {
    match error {
        rtnetlink::Error::NetlinkError(message) => message.to_io(),
        other => io::Error::other(other),
    }
}
