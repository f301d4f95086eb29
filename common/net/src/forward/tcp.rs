//! Copies both directions of a TCP connection with little memory.

use socket2::{Domain, Protocol, Socket, Type};
use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use tokio::io::AsyncWriteExt;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};

/// Length of the accept queue.
const BACKLOG: i32 = 1024;
/// Maximum number of bytes copied at once.
const BUFFER_BYTES: usize = 64 * 1024;

thread_local! {
    /// A buffer shared by all connections on this thread, so that idle connections need no buffer.
    static COPY_BUFFER: RefCell<Box<[u8]>> = RefCell::new(vec![0; BUFFER_BYTES].into());
}

/// Copies both directions of a connection until both have closed.
///
/// # Errors
/// When either connection fails.
pub async fn forward_tcp(mut stream: TcpStream, mut other: TcpStream) -> io::Result<()> {
    let (stream_reader, stream_writer) = stream.split();
    let (other_reader, other_writer) = other.split();
    tokio::try_join!(copy(stream_reader, other_writer), copy(other_reader, stream_writer))
        .map(|_| ())
}

async fn copy(from: ReadHalf<'_>, mut to: WriteHalf<'_>) -> io::Result<()> {
    loop {
        from.readable().await?;
        let chunk = COPY_BUFFER.with_borrow_mut(|chunk| {
            let length = from.try_read(chunk)?;
            let mut sent = 0;
            // Usually the destination accepts the whole chunk at once.
            while sent < length {
                match to.try_write(&chunk[sent..length]) {
                    Ok(count) => sent += count,
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                    Err(error) => return Err(error),
                }
            }
            Ok((length, chunk[sent..length].to_vec()))
        });
        match chunk {
            Ok((0, _)) => return to.shutdown().await,
            Ok((_, rest)) => to.write_all(&rest).await?,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
    }
}

/// Listens on an address. An IPv6 listener, including `[::]`, accepts only IPv6.
///
/// # Errors
/// When the port is in use, or the host does not have the address.
pub fn listen_at(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncReadExt;

    #[tokio::test]
    async fn each_direction_closes_independently() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("binds");
        let address = listener.local_addr().expect("bound");
        let pair = || async {
            let client = TcpStream::connect(address).await.expect("connects");
            (client, listener.accept().await.expect("accepts").0)
        };
        let ((mut client, downstream), (upstream, mut server)) = (pair().await, pair().await);
        let copying = tokio::spawn(forward_tcp(downstream, upstream));
        // More than fits in the kernel's socket buffers.
        let sent: Vec<u8> = (0..8_000_000_u32).map(|at| (at % 251) as u8).collect();
        let expected = sent.clone();
        let sending = tokio::spawn(async move {
            client.write_all(&sent).await.expect("sends");
            client.shutdown().await.expect("shuts down");
            let mut response = String::new();
            client.read_to_string(&mut response).await.expect("a response");
            response
        });
        let mut received = Vec::new();
        server.read_to_end(&mut received).await.expect("reads to EOF");
        assert!(received == expected, "{} bytes", received.len());
        server.write_all(b"thanks").await.expect("the other direction is still open");
        drop(server);
        assert_eq!(sending.await.expect("the task completes"), "thanks");
        copying.await.expect("the task completes").expect("without an error");
    }
}
