//! The UDP socket of a userspace device, with segmentation offload (GSO) and receive offload (GRO).

use nix::sys::socket::{setsockopt, sockopt};
use quinn_udp::{RecvMeta, Transmit, UdpSocketState};
use socket2::{Domain, Type};
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::time::{Duration, Instant};

/// Size of the kernel's send and receive buffers. The default overflows while the thread waits for
/// a CPU.
const SOCKET_BUFFER: usize = 2 << 20;
/// How long datagrams on a path are sent one by one after the kernel has rejected a batch.
const GSO_RETRY_DELAY: Duration = Duration::from_secs(60);

/// Binds the port on all addresses, including IPv6 addresses if the host has IPv6.
pub fn bind(port: u16) -> io::Result<UdpSocket> {
    let dual_stack = || {
        let socket = socket2::Socket::new(Domain::IPV6, Type::DGRAM, None)?;
        socket.set_only_v6(false)?;
        socket.bind(&SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)).into())?;
        io::Result::Ok(socket.into())
    };
    dual_stack().or_else(|error| match error.kind() {
        io::ErrorKind::AddrInUse => Err(error),
        _ => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)),
    })
}

/// The addresses between which a peer's datagrams travel.
#[derive(Clone, Copy)]
pub(super) struct Path {
    pub remote: SocketAddr,
    /// The address at which the peer's last datagram arrived. Without it, the kernel selects one.
    pub local: Option<IpAddr>,
    gso_failed_at: Option<Instant>,
}

impl Path {
    pub fn new(remote: SocketAddr, local: Option<IpAddr>) -> Path {
        Path { remote, local, gso_failed_at: None }
    }
}

pub(super) struct Socket {
    socket: UdpSocket,
    state: UdpSocketState,
    /// The kernel's limit for a batch. quinn-udp lowers its own value for good after one failure,
    /// but a failure usually concerns only one path.
    segments_max: usize,
}

impl Socket {
    pub fn new(socket: UdpSocket) -> io::Result<Socket> {
        let state = UdpSocketState::new((&socket).into())?;
        // quinn-udp forbids fragmentation. Like the kernel's WireGuard, allow it, so that a path
        // with a small MTU is only slower.
        set_option(&socket, libc::IPPROTO_IP, libc::IP_MTU_DISCOVER, libc::IP_PMTUDISC_DONT)?;
        if socket.local_addr()?.is_ipv6() {
            let level = libc::IPPROTO_IPV6;
            set_option(&socket, level, libc::IPV6_MTU_DISCOVER, libc::IPV6_PMTUDISC_WANT)?;
            set_option(&socket, level, libc::IPV6_DONTFRAG, 0)?;
        }
        // Exceeding the system's limits is not permitted in a user namespace.
        let _ = setsockopt(&socket, sockopt::RcvBufForce, &SOCKET_BUFFER)
            .or_else(|_| setsockopt(&socket, sockopt::RcvBuf, &SOCKET_BUFFER));
        let _ = setsockopt(&socket, sockopt::SndBufForce, &SOCKET_BUFFER)
            .or_else(|_| setsockopt(&socket, sockopt::SndBuf, &SOCKET_BUFFER));
        Ok(Socket { segments_max: state.max_gso_segments(), socket, state })
    }

    /// Fills buffers with datagrams, and returns how many buffers it has filled.
    pub fn receive(&self, buffers: &mut [IoSliceMut<'_>], meta: &mut [RecvMeta]) -> usize {
        self.state.recv((&self.socket).into(), buffers, meta).unwrap_or(0)
    }

    /// Sends one datagram, or drops it as a router would if it cannot be sent.
    pub fn send(&self, path: &mut Path, datagram: &[u8]) {
        let _ = self.send_one(path, datagram);
    }

    /// Sends consecutive datagrams of one size. The last one may be shorter.
    pub fn send_batch(&self, path: &mut Path, datagrams: &[u8], size: usize) {
        path.gso_failed_at.take_if(|time| time.elapsed() > GSO_RETRY_DELAY);
        let use_gso = path.gso_failed_at.is_none()
            && (2..=self.segments_max).contains(&datagrams.len().div_ceil(size));
        if use_gso && !is_rejected(&self.transmit(path, datagrams, Some(size))) {
            return;
        }
        let local = path.local;
        let sent = datagrams.chunks(size).try_for_each(|datagram| self.send_one(path, datagram));
        // Only the batch was the problem: it exceeds the path's MTU, or the driver cannot handle it.
        if use_gso && sent.is_ok() && path.local == local {
            path.gso_failed_at = Some(Instant::now());
        }
    }

    fn send_one(&self, path: &mut Path, datagram: &[u8]) -> io::Result<()> {
        let result = self.transmit(path, datagram, None);
        // The host may have lost the source address.
        if is_rejected(&result) && path.local.take().is_some() {
            return self.transmit(path, datagram, None);
        }
        result
    }

    fn transmit(&self, path: &Path, contents: &[u8], size: Option<usize>) -> io::Result<()> {
        let (destination, src_ip) = (path.remote, path.local);
        let transmit = Transmit { destination, ecn: None, contents, segment_size: size, src_ip };
        self.state.try_send((&self.socket).into(), &transmit)
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

/// Whether sending failed for a reason other than congestion.
fn is_rejected(result: &io::Result<()>) -> bool {
    let is_congestion =
        |error: &io::Error| matches!(error.raw_os_error(), Some(libc::EAGAIN | libc::ENOBUFS));
    result.as_ref().is_err_and(|error| !is_congestion(error))
}

#[allow(unsafe_code)]
fn set_option(socket: &UdpSocket, level: i32, name: i32, value: libc::c_int) -> io::Result<()> {
    let (pointer, length) = ((&raw const value).cast(), size_of_val(&value) as libc::socklen_t);
    // SAFETY: The pointer and the length describe `value`, which outlives the call.
    match unsafe { libc::setsockopt(socket.as_raw_fd(), level, name, pointer, length) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
