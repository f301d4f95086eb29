//! Watches the host's addresses through netlink notifications. Polling would notice a change
//! seconds later, and would wake the CPU on hosts whose addresses never change.

use super::cluster_address::renewal_filter;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, StreamExt};
use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use rtnetlink::sys::AsyncSocket;
use rtnetlink::{MulticastGroup, new_multicast_connection};
use socket2::SockRef;
use std::collections::BTreeSet;
use std::io;
use tokio_util::task::AbortOnDropHandle;

/// The addresses of the watched interfaces, and a stream of change notifications.
pub(crate) struct AddressWatcher<S> {
    notifications: BoxStream<'static, ()>,
    skip: S,
    known: BTreeSet<String>,
    _socket: AbortOnDropHandle<()>,
}

impl<S: Fn(&str) -> bool> AddressWatcher<S> {
    /// Watches all interfaces except those that `skip` matches. Must be called inside a tokio
    /// runtime.
    ///
    /// # Errors
    /// When the netlink socket cannot be opened.
    pub(crate) fn watch(skip: S) -> io::Result<Self> {
        let groups = [MulticastGroup::Ipv4Ifaddr, MulticastGroup::Ipv6Ifaddr, MulticastGroup::Link];
        let (mut socket, _, messages) = new_multicast_connection(&groups)?;
        let filtered =
            SockRef::from(socket.socket_mut().socket_ref()).attach_filter(&renewal_filter());
        if let Err(error) = filtered {
            tracing::debug!(%error, "failed to filter address notifications");
        }
        let socket = AbortOnDropHandle::new(tokio::spawn(socket.map(drop)));
        let current = addresses(&skip);
        Ok(Self {
            notifications: messages.map(drop).boxed(),
            skip,
            known: current,
            _socket: socket,
        })
    }

    /// Waits until a usable address is added or removed. Returns `None` if the notification stream
    /// has closed.
    pub(crate) async fn changed(&mut self) -> Option<()> {
        loop {
            self.notifications.next().await?;
            // A container that starts or stops causes several at once, and each listing covers all interfaces.
            while let Some(Some(())) = self.notifications.next().now_or_never() {}
            let current = addresses(&self.skip);
            if current != self.known {
                self.known = current;
                return Some(());
            }
        }
    }
}

fn addresses(skip: impl Fn(&str) -> bool) -> BTreeSet<String> {
    let interfaces =
        getifaddrs().into_iter().flatten().filter(|interface| !skip(&interface.interface_name));
    // An interface without a carrier keeps its address but is unusable.
    let is_running = |flags: InterfaceFlags| flags.contains(InterfaceFlags::IFF_RUNNING);
    let interfaces = interfaces.filter(|interface| is_running(interface.flags));
    interfaces
        .filter_map(|interface| {
            Some(format!("{} {}", interface.interface_name, interface.address?))
        })
        .collect()
}
