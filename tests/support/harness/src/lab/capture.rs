//! Records the frames that pass the switch.

use crate::namespace::within_network;
use nix::sys::socket::sockopt::{RcvBufForce, ReceiveTimeout};
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, setsockopt, socket,
};
use nix::sys::time::TimeVal;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

/// Large enough that a busy host loses no frame.
const BUFFER_BYTES: usize = 64 * 1024 * 1024;

pub struct Capture {
    stop: Arc<AtomicBool>,
    reader: JoinHandle<Vec<Vec<u8>>>,
}

impl Capture {
    /// Starts recording on all interfaces in the network of `pid`.
    pub(super) fn start(pid: u32) -> Self {
        let (family, flags) = (AddressFamily::Packet, SockFlag::SOCK_CLOEXEC);
        let open = || socket(family, SockType::Raw, flags, SockProtocol::EthAll);
        let socket =
            within_network(pid, open).expect("the switch exists").expect("a packet socket");
        setsockopt(&socket, RcvBufForce, &BUFFER_BYTES).expect("root may set any size");
        setsockopt(&socket, ReceiveTimeout, &TimeVal::new(0, 20_000)).expect("a valid timeout");
        let stop = Arc::new(AtomicBool::new(false));
        let stopping = stop.clone();
        let reader = std::thread::spawn(move || {
            let (mut frames, mut frame) = (Vec::new(), vec![0; 65_536]);
            loop {
                let is_last = stopping.load(Ordering::SeqCst);
                let flags = if is_last { MsgFlags::MSG_DONTWAIT } else { MsgFlags::empty() };
                match recv(socket.as_raw_fd(), &mut frame, flags) {
                    Ok(length) => frames.push(frame[..length].to_vec()),
                    Err(_) if is_last => return frames,
                    Err(_) => {}
                }
            }
        });
        Self { stop, reader }
    }

    /// Stops recording, and returns the number of frames that contain each pattern.
    pub fn count<const N: usize>(self, patterns: [&[u8]; N]) -> [usize; N] {
        self.stop.store(true, Ordering::SeqCst);
        let frames = self.reader.join().expect("the reader does not panic");
        patterns.map(|pattern| {
            let contains =
                |frame: &&Vec<u8>| frame.windows(pattern.len()).any(|window| window == pattern);
            frames.iter().filter(contains).count()
        })
    }
}
