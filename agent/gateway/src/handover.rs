//! Passes listening sockets from a gateway to its successor, so that no request is lost during a
//! restart.

use bramble_protocol::codec::{self, CodecError, FRAME_HEADER_BYTES};
use bramble_protocol::gateway::{FromGateway, HandoverState, ToGateway};
use nix::cmsg_space;
use nix::sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, recvmsg, sendmsg};
use std::io::{self, IoSlice, IoSliceMut, Read, Write};
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;
use thiserror::Error;

/// Maximum number of sockets in one message.
const SOCKETS_MAX: usize = 64;
/// Read and write timeout for the connection to the previous gateway.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Error)]
pub(crate) enum HandoverError {
    #[error("failed to communicate with the other gateway")]
    Socket(#[from] io::Error),
    #[error("invalid message from the other gateway")]
    Frame(#[from] CodecError),
    #[error("the other gateway sent {got} sockets instead of {want}")]
    Missing { got: usize, want: usize },
}

/// The UDP and TCP sockets that are bound to one address.
pub(crate) struct Sockets {
    pub address: SocketAddr,
    pub udp: OwnedFd,
    pub tcp: OwnedFd,
}

/// Sockets and state inherited from the previous gateway.
#[derive(Default)]
pub(crate) struct Inherited {
    pub sockets: Vec<Sockets>,
    pub state: Option<HandoverState>,
    /// Used to forward the agent's updates to the previous gateway.
    pub stream: Option<UnixStream>,
}

/// Takes over from the gateway that listens on `socket`, if there is one.
pub(crate) fn take_over(socket: &Path) -> Result<Inherited, HandoverError> {
    let Ok(mut stream) = UnixStream::connect(socket) else { return Ok(Inherited::default()) };
    stream.set_read_timeout(Some(HANDOVER_TIMEOUT))?;
    stream.set_write_timeout(Some(HANDOVER_TIMEOUT))?;
    stream.write_all(&codec::to_frame(&ToGateway::HandOver)?)?;
    let addresses = loop {
        if let FromGateway::HandoverSockets(addresses) = read(&mut stream)? {
            break addresses;
        }
    };
    let mut sockets = receive(&stream, addresses.len() * 2)?.into_iter();
    let pair = |address| Some(Sockets { address, udp: sockets.next()?, tcp: sockets.next()? });
    let sockets = addresses.into_iter().map_while(pair).collect();
    // Older versions send nothing after the sockets.
    let state = match read(&mut stream) {
        Ok(FromGateway::HandoverState(state)) => Some(*state),
        _ => None,
    };
    let stream = state.is_some().then_some(stream);
    Ok(Inherited { sockets, state, stream })
}

fn read(stream: &mut UnixStream) -> Result<FromGateway, HandoverError> {
    let mut header = [0; FRAME_HEADER_BYTES];
    stream.read_exact(&mut header)?;
    let mut body = vec![0; codec::body_length(&header)?];
    stream.read_exact(&mut body)?;
    Ok(codec::from_bytes(&body)?)
}

fn receive(stream: &UnixStream, count: usize) -> Result<Vec<OwnedFd>, HandoverError> {
    if count == 0 {
        return Ok(Vec::new());
    }
    let mut byte = [0; 1];
    let mut buffers = [IoSliceMut::new(&mut byte)];
    let mut cmsg_buffer = cmsg_space!([RawFd; SOCKETS_MAX]);
    let flags = MsgFlags::MSG_CMSG_CLOEXEC;
    let message = loop {
        match recvmsg::<()>(stream.as_raw_fd(), &mut buffers, Some(&mut cmsg_buffer), flags) {
            // The kernel does not restart a call on a socket that has a timeout.
            Err(nix::Error::EINTR) => {}
            result => break result.map_err(io::Error::from)?,
        }
    };
    let mut sockets = Vec::new();
    for part in message.cmsgs().map_err(io::Error::from)? {
        if let ControlMessageOwned::ScmRights(received) = part {
            // SAFETY: the kernel created these descriptors for this process, and nothing else owns
            // them.
            #[allow(unsafe_code)]
            sockets.extend(received.into_iter().map(|fd| unsafe { OwnedFd::from_raw_fd(fd) }));
        }
    }
    if sockets.len() == count {
        Ok(sockets)
    } else {
        Err(HandoverError::Missing { got: sockets.len(), want: count })
    }
}

/// Sends the sockets and the state to the gateway that requested them on `stream`, which must be in
/// blocking mode.
pub(crate) fn hand_over(
    mut stream: &UnixStream,
    sockets: &[Sockets],
    state: HandoverState,
) -> Result<(), HandoverError> {
    let sockets = &sockets[..sockets.len().min(SOCKETS_MAX / 2)];
    let addresses = sockets.iter().map(|sockets| sockets.address).collect();
    stream.write_all(&codec::to_frame(&FromGateway::HandoverSockets(addresses))?)?;
    let all: Vec<RawFd> =
        sockets.iter().flat_map(|pair| [pair.udp.as_raw_fd(), pair.tcp.as_raw_fd()]).collect();
    if !all.is_empty() {
        let control_messages = [ControlMessage::ScmRights(&all)];
        let buffers = [IoSlice::new(&[0])];
        sendmsg::<()>(stream.as_raw_fd(), &buffers, &control_messages, MsgFlags::empty(), None)
            .map_err(io::Error::from)?;
    }
    stream.write_all(&codec::to_frame(&FromGateway::HandoverState(Box::new(state)))?)?;
    Ok(())
}
