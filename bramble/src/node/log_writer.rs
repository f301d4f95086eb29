//! Writes the node's log on a thread of its own, so that a stalled disk or journal cannot block the
//! threads that answer heartbeats.
//!
//! The caller still waits briefly for its line. While the output works, lines are therefore neither
//! reordered with other output nor lost when the process aborts.

use parking_lot::{Condvar, Mutex};
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

/// How long a line may take before the output counts as stalled.
const STALLED_AFTER: Duration = Duration::from_millis(50);
/// Maximum size of the lines that wait for a stalled output. Further lines are dropped.
const QUEUE_BYTES_MAX: usize = 1024 * 1024;

#[derive(Default)]
struct Queue {
    bytes: Vec<u8>,
    dropped_lines: usize,
    /// The numbers of lines that were ever queued and written.
    queued: u64,
    written: u64,
    /// Nobody waits until the output has caught up.
    is_stalled: bool,
}

#[derive(Default)]
pub(super) struct LogWriter {
    queue: Mutex<Queue>,
    changed: Condvar,
}

impl LogWriter {
    pub fn spawn(output: impl Write + Send + 'static) -> io::Result<Arc<Self>> {
        let writer = Arc::new(Self::default());
        let shared = writer.clone();
        std::thread::Builder::new().name("log".into()).spawn(move || shared.serve(output))?;
        Ok(writer)
    }

    fn serve(&self, mut output: impl Write) {
        loop {
            let mut queue = self.queue.lock();
            self.changed.wait_while(&mut queue, |queue| queue.written == queue.queued);
            let (mut bytes, queued) = (std::mem::take(&mut queue.bytes), queue.queued);
            if let count @ 1.. = std::mem::take(&mut queue.dropped_lines) {
                bytes.extend(format!("dropped {count} log lines: the output stalled\n").bytes());
            }
            drop(queue);
            let _nowhere_to_report = output.write_all(&bytes);
            let mut queue = self.queue.lock();
            queue.written = queued;
            queue.is_stalled &= queue.queued > queued;
            self.changed.notify_all();
        }
    }
}

impl Write for &LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut queue = self.queue.lock();
        if queue.bytes.len() < QUEUE_BYTES_MAX {
            queue.bytes.extend_from_slice(line)
        } else {
            queue.dropped_lines += 1
        }
        queue.queued += 1;
        let number = queue.queued;
        self.changed.notify_all();
        let is_pending = |queue: &mut Queue| queue.written < number && !queue.is_stalled;
        let wait = self.changed.wait_while_for(&mut queue, is_pending, STALLED_AFTER);
        queue.is_stalled |= wait.timed_out();
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader};

    #[test]
    fn a_stalled_output_blocks_nobody_and_every_line_is_written_or_counted() {
        const LINES: usize = 5_000;
        let (reader, output) = io::pipe().unwrap();
        let writer = LogWriter::spawn(output).unwrap();
        // Nobody reads the pipe yet.
        for number in 0..LINES {
            (&*writer).write_all(format!("{number:1000}\n").as_bytes()).unwrap();
        }
        let mut lines = BufReader::new(reader).lines().map(Result::unwrap);
        let (mut next, mut dropped) = (0, 0);
        while next < LINES {
            let line = lines.next().unwrap();
            match line.strip_prefix("dropped ") {
                Some(rest) => {
                    let count: usize = rest.split(' ').next().unwrap().parse().unwrap();
                    (next, dropped) = (next + count, dropped + count);
                }
                None => {
                    assert_eq!(line.trim(), next.to_string());
                    next += 1;
                }
            }
        }
        assert!(dropped > 0, "the queue is not bounded");
        (&*writer).write_all(b"again\n").unwrap();
        assert_eq!(lines.next().unwrap(), "again");
    }
}
