//! PID 1's root-only control socket. Each connection carries one request line and one response.

use super::console::log;
use super::process::spawn_thread;
use bramble_image_format::control::{REQUEST_BYTES_MAX, Reply, Request};
use bramble_image_format::layout::SOCKET;
use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};
use std::time::Duration;

/// Maximum concurrent connections; further ones are closed without a response.
const CONNECTIONS_MAX: usize = 8;
/// Timeout for reading the request line from a local client.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of requests queued for the main loop.
const QUEUED_MAX: usize = CONNECTIONS_MAX;

/// A request and the channel for its response.
pub struct PendingRequest {
    pub request: Request,
    pub reply: Sender<Reply>,
}

/// Starts listening. A byte is written to `wake` for each request queued for the main loop.
///
/// # Errors
/// The socket cannot be created.
pub fn listen(wake: io::PipeWriter) -> io::Result<Receiver<PendingRequest>> {
    let _ = fs::remove_file(SOCKET);
    let listener = UnixListener::bind(SOCKET)?;
    fs::set_permissions(SOCKET, fs::Permissions::from_mode(0o600))?;
    let (sender, receiver) = sync_channel(QUEUED_MAX);
    let wake = Arc::new(wake);
    let connections = Arc::new(AtomicUsize::new(0));
    let accept = move || {
        for stream in listener.incoming().flatten() {
            if connections.fetch_add(1, Ordering::SeqCst) >= CONNECTIONS_MAX {
                connections.fetch_sub(1, Ordering::SeqCst);
                continue;
            }
            let (sender, wake, connections) =
                (sender.clone(), Arc::clone(&wake), Arc::clone(&connections));
            let counter = Arc::clone(&connections);
            let serve = move || {
                serve(&stream, &sender, &wake);
                connections.fetch_sub(1, Ordering::SeqCst);
            };
            if spawn_thread(serve).is_err() {
                counter.fetch_sub(1, Ordering::SeqCst);
            }
        }
    };
    spawn_thread(accept)?;
    Ok(receiver)
}

fn serve(stream: &UnixStream, sender: &SyncSender<PendingRequest>, wake: &io::PipeWriter) {
    let response = match read(stream) {
        // The main loop may be waiting for a disk, and the date would be stale by then.
        Ok(Request::Clock { change }) => crate::clock::handle(change),
        Ok(request) => {
            let (reply, response) = channel();
            let sent = sender.send(PendingRequest { request, reply }).is_ok();
            let mut wake = wake;
            if !sent || wake.write_all(&[1]).is_err() {
                return;
            }
            // The sender is dropped if the node shuts down before responding.
            response.recv().unwrap_or(Reply::Refused("the node is shutting down".into()))
        }
        Err(error) => Reply::Refused(error.to_string()),
    };
    let mut line = serde_json::to_vec(&response).unwrap_or_default();
    line.push(b'\n');
    let mut stream = stream;
    if let Err(error) = stream.write_all(&line) {
        log(&format!("failed to respond on {SOCKET}: {error}"));
    }
}

fn read(stream: &UnixStream) -> io::Result<Request> {
    stream.set_read_timeout(Some(READ_TIMEOUT))?;
    let mut line = String::new();
    BufReader::new(stream.take(REQUEST_BYTES_MAX as u64)).read_line(&mut line)?;
    serde_json::from_str(&line).map_err(io::Error::other)
}
