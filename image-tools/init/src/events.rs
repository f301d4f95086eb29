//! Kernel uevents for added and removed devices.

use super::sys;
use nix::sys::socket::{MsgFlags, recv, setsockopt, sockopt::RcvBufForce};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};

/// The multicast group for kernel uevents. udev rebroadcasts them on a different group.
const KERNEL_GROUP: u32 = 1;
const MESSAGE_BYTES_MAX: usize = 8192;
/// Receive buffer size in bytes. Events queue up while all device drivers load at boot.
const RECEIVE_BUFFER_BYTES: usize = 4 << 20;

/// A device was added or removed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Event {
    pub added: bool,
    pub subsystem: String,
    /// The name in `/dev`, if the device has one.
    pub name: String,
    /// The alias that identifies the device's driver.
    pub modalias: Option<String>,
    /// Whether events were lost. If so, the other fields are unset and all devices must be
    /// rescanned.
    pub missed: bool,
}

pub struct Events(OwnedFd);

impl Events {
    /// # Errors
    /// The kernel does not support this socket.
    pub fn listen() -> io::Result<Events> {
        let socket = sys::netlink(libc::NETLINK_KOBJECT_UEVENT, KERNEL_GROUP)?;
        setsockopt(&socket, RcvBufForce, &RECEIVE_BUFFER_BYTES)?;
        Ok(Events(socket))
    }

    /// Returns the next event, or `None` if the queue is empty.
    pub fn next(&self) -> Option<Event> {
        let mut message = [0; MESSAGE_BYTES_MAX];
        loop {
            match recv(self.0.as_raw_fd(), &mut message, MsgFlags::MSG_DONTWAIT) {
                Ok(count) => {
                    if let Some(event) = parse(&message[..count]) {
                        return Some(event);
                    }
                }
                Err(nix::Error::EINTR) => {}
                Err(nix::Error::ENOBUFS) => {
                    return Some(Event { missed: true, ..Event::default() });
                }
                Err(_) => return None,
            }
        }
    }
}

impl AsFd for Events {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

fn parse(message: &[u8]) -> Option<Event> {
    let text = std::str::from_utf8(message).ok()?;
    let mut event = Event::default();
    for (name, value) in text.split('\0').filter_map(|field| field.split_once('=')) {
        match name {
            "ACTION" => event.added = value == "add",
            "SUBSYSTEM" => event.subsystem = value.into(),
            "DEVNAME" => event.name = value.into(),
            "MODALIAS" => event.modalias = Some(value.into()),
            _ => {}
        }
    }
    (!event.subsystem.is_empty()).then_some(event)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uevents_are_parsed() {
        let text = "add@/devices/x\0ACTION=add\0SUBSYSTEM=usb\0MODALIAS=usb:v1\0SEQNUM=3\0";
        let (subsystem, modalias) = ("usb".into(), Some("usb:v1".into()));
        let event = Event { added: true, subsystem, modalias, ..Event::default() };
        assert_eq!(parse(text.as_bytes()), Some(event));
        let removed = parse(b"remove@/x\0ACTION=remove\0SUBSYSTEM=net\0").unwrap();
        assert!(!removed.added && removed.subsystem == "net");
        assert_eq!(parse(b"libudev\0\xfe\xed\xca\xfe"), None);
        assert_eq!(parse(b""), None);
    }
}
