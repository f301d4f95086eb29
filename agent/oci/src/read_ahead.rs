//! Runs a reader on its own thread, so that the stages of unpacking use several cores.

use std::io::{self, Cursor, Read};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;

const CHUNK_BYTES: usize = 64 * 1024;
/// Maximum chunks that wait for the consumer.
const QUEUED_CHUNKS_MAX: usize = 4;

/// The bytes of a reader on another thread.
pub(crate) struct ReadAhead {
    chunks: Receiver<io::Result<Vec<u8>>>,
    current: Cursor<Vec<u8>>,
    has_failed: bool,
}

/// Passes the bytes of `source` to `consume`. Returns once both have stopped.
///
/// # Errors
/// The thread cannot be started.
pub(crate) fn read_ahead<T>(
    source: &mut (impl Read + Send),
    consume: impl FnOnce(ReadAhead) -> T,
) -> io::Result<T> {
    let (sender, chunks) = sync_channel(QUEUED_CHUNKS_MAX);
    thread::scope(|scope| {
        let builder = thread::Builder::new().name("unpack".into());
        builder.spawn_scoped(scope, move || produce(source, &sender))?;
        Ok(consume(ReadAhead { chunks, current: Cursor::default(), has_failed: false }))
    })
}

fn produce(source: &mut impl Read, sender: &SyncSender<io::Result<Vec<u8>>>) {
    loop {
        let mut chunk = vec![0; CHUNK_BYTES];
        match source.read(&mut chunk) {
            Ok(0) => return,
            Ok(count) => chunk.truncate(count),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return drop(sender.send(Err(error))),
        }
        if sender.send(Ok(chunk)).is_err() {
            return;
        }
    }
}

impl Read for ReadAhead {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // A failure must not look like the end of the stream to a caller that reads again.
        if self.has_failed {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        if self.current.position() == self.current.get_ref().len() as u64
            && let Ok(chunk) = self.chunks.recv()
        {
            self.has_failed = chunk.is_err();
            self.current = Cursor::new(chunk?);
        }
        self.current.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_and_errors_arrive_in_order() {
        let bytes = b"1234567".repeat(100_000);
        let truncated = crate::testing::gzip(&bytes)[..500].to_vec();
        let mut source = (&bytes[..]).chain(flate2::read::GzDecoder::new(&truncated[..]));
        let consume = |mut reader: ReadAhead| {
            let mut read = Vec::new();
            assert!(reader.read_to_end(&mut read).is_err());
            assert!(reader.read(&mut [0]).is_err());
            read
        };
        assert!(read_ahead(&mut source, consume).unwrap().starts_with(&bytes));
    }

    #[test]
    fn an_endless_source_stops_with_its_consumer() {
        let mut source = io::repeat(1).take(u64::MAX);
        read_ahead(&mut source, |mut reader| reader.read_exact(&mut [0])).unwrap().unwrap();
        assert!(u64::MAX - source.limit() <= ((QUEUED_CHUNKS_MAX + 2) * CHUNK_BYTES) as u64);
    }
}
