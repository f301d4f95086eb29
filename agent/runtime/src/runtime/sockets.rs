//! Connects to the Unix sockets in a task's directory, and receives descriptors from them.

use nix::sys::socket::{ControlMessageOwned, MsgFlags, UnixAddr, recvmsg};
use std::fs::File;
use std::io::{self, IoSliceMut};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::path::Path;
use tokio::net::UnixStream;

/// Connects through a directory descriptor, because the full path may be too long for a socket address.
pub(super) async fn connect_in(dir: &Path, name: &str) -> io::Result<UnixStream> {
    let handle = File::open(dir)?;
    UnixStream::connect(format!("/proc/self/fd/{}/{name}", handle.as_raw_fd())).await
}

pub(super) async fn receive_descriptors(sender: &UnixStream) -> io::Result<Vec<OwnedFd>> {
    loop {
        sender.readable().await?;
        let received = sender.try_io(tokio::io::Interest::READABLE, || {
            let mut bytes = [0u8; 64];
            let mut parts = [IoSliceMut::new(&mut bytes)];
            let mut space = nix::cmsg_space!([RawFd; 3]);
            let flags = MsgFlags::MSG_CMSG_CLOEXEC;
            let fd = sender.as_raw_fd();
            let message = recvmsg::<UnixAddr>(fd, &mut parts, Some(&mut space), flags)?;
            for control in message.cmsgs()? {
                if let ControlMessageOwned::ScmRights(descriptors) = control {
                    // SAFETY: the kernel has just installed these descriptors for us.
                    #[allow(unsafe_code)]
                    return Ok(descriptors
                        .into_iter()
                        .map(|fd| unsafe { OwnedFd::from_raw_fd(fd) })
                        .collect());
                }
            }
            Ok(Vec::new())
        });
        match received {
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
            other => return other,
        }
    }
}
