//! Assembles lines of a limited length from the chunks of a log.

/// Longer lines are split, as in Docker.
const LINE_BYTES_MAX: usize = 16 * 1024;

#[derive(Default)]
pub struct LineSplitter {
    unfinished: Vec<u8>,
}

impl LineSplitter {
    /// Calls `emit` with each line that `bytes` complete, and with each full part of a long line.
    pub fn push(&mut self, bytes: &[u8], mut emit: impl FnMut(&[u8])) {
        let mut start = 0;
        for newline in memchr::memchr_iter(b'\n', bytes) {
            let piece = &bytes[start..=newline];
            start = newline + 1;
            if self.unfinished.is_empty() && piece.len() <= LINE_BYTES_MAX {
                emit(piece);
            } else {
                self.extend(piece, &mut emit);
                self.flush(&mut emit);
            }
        }
        self.extend(&bytes[start..], &mut emit);
    }

    fn extend(&mut self, piece: &[u8], mut emit: impl FnMut(&[u8])) {
        self.unfinished.extend_from_slice(piece);
        while self.unfinished.len() > LINE_BYTES_MAX {
            let starts_character = |at: &usize| self.unfinished[*at] & 0xc0 != 0x80;
            let end = (LINE_BYTES_MAX - 3..=LINE_BYTES_MAX).rfind(starts_character);
            emit(self.unfinished.drain(..end.unwrap_or(LINE_BYTES_MAX)).as_slice());
        }
    }

    /// Calls `emit` with the unfinished line, if any.
    pub fn flush(&mut self, mut emit: impl FnMut(&[u8])) {
        if !self.unfinished.is_empty() {
            emit(&std::mem::take(&mut self.unfinished));
        }
    }
}

#[test]
fn long_lines_are_split_between_characters() {
    let log = format!("short\n-{}\nend", "é".repeat(10_000));
    for chunk_bytes in [7, log.len()] {
        let (mut splitter, mut lines) = (LineSplitter::default(), Vec::new());
        let mut emit = |line: &[u8]| lines.push(String::from_utf8(line.into()).unwrap());
        log.as_bytes().chunks(chunk_bytes).for_each(|chunk| splitter.push(chunk, &mut emit));
        splitter.flush(emit);
        assert_eq!(Vec::from_iter(lines.iter().map(String::len)), [6, 16_383, 3619, 3]);
        assert_eq!(lines.concat(), log);
    }
}
