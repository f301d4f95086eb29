//! Copies a container's output to its log files. This has its own thread, because a write can wait
//! for the disk for longer than a lease lasts.

use super::logs::LogFile;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use std::io::{self, PipeReader, PipeWriter};
use std::os::fd::{AsFd, OwnedFd};
use std::thread::JoinHandle;

/// Bytes read from a pipe at once.
const CHUNK_BYTES: usize = 8 * 1024;
/// Maximum chunks read from one pipe in a row, so that it does not delay the other.
const CHUNKS_PER_TURN: usize = 16;
const STACK_BYTES: usize = 256 * 1024;

/// One output stream, from its non-blocking pipe to a log file.
pub struct Stream {
    pub pipe: Option<OwnedFd>,
    pub log: LogFile,
}

pub struct Output {
    /// Closed to end the thread.
    running: PipeWriter,
    thread: JoinHandle<()>,
}

impl Output {
    /// Starts copying.
    ///
    /// # Errors
    /// The thread cannot be created.
    pub fn start(streams: [Stream; 2]) -> io::Result<Self> {
        let (finished, running) = io::pipe()?;
        let builder = std::thread::Builder::new().stack_size(STACK_BYTES);
        Ok(Self { running, thread: builder.spawn(move || copy(streams, &finished))? })
    }

    /// Returns once everything that the pipes hold is in the log files.
    pub fn finish(self) {
        drop(self.running);
        // A panic has already been printed.
        let _ = self.thread.join();
    }
}

fn copy(mut streams: [Stream; 2], finished: &PipeReader) {
    loop {
        let pipes = streams.iter().filter_map(|stream| stream.pipe.as_ref()).map(AsFd::as_fd);
        let descriptors = [finished.as_fd()].into_iter().chain(pipes);
        let mut polled: Vec<_> = descriptors.map(|fd| PollFd::new(fd, PollFlags::POLLIN)).collect();
        let is_last =
            poll(&mut polled, PollTimeout::NONE).is_ok() && polled[0].any() != Some(false);
        for stream in &mut streams {
            stream.drain(if is_last { usize::MAX } else { CHUNKS_PER_TURN });
        }
        if is_last {
            return;
        }
    }
}

impl Stream {
    fn drain(&mut self, chunks: usize) {
        let mut chunk = [0u8; CHUNK_BYTES];
        for _ in 0..chunks {
            let Some(pipe) = &self.pipe else { return };
            match nix::unistd::read(pipe, &mut chunk) {
                Ok(count) if count > 0 => self.log.append(&chunk[..count]),
                Err(nix::Error::EAGAIN) => return,
                Err(nix::Error::EINTR) => {}
                // End of file; a terminal whose last process has exited returns EIO instead.
                Ok(_) | Err(_) => self.pipe = None,
            }
        }
    }
}
