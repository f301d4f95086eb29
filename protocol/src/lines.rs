//! Prefixes each line of output that arrives in chunks.

/// An unterminated line is flushed once it exceeds this many bytes.
const OPEN_MAX: usize = 64 * 1024;

/// Buffers output and prefixes complete lines. With an empty prefix, bytes pass through unchanged.
pub struct Lines {
    prefix: String,
    open: Vec<u8>,
}

impl Lines {
    pub fn new(prefix: impl Into<String>) -> Self {
        Self { prefix: prefix.into(), open: Vec::new() }
    }

    /// Appends a chunk and returns the lines that are now complete.
    pub fn take(&mut self, data: &[u8]) -> Vec<u8> {
        if self.prefix.is_empty() {
            return data.to_vec();
        }
        self.open.extend_from_slice(data);
        let end = self.open.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        let end = if self.open.len() - end > OPEN_MAX { self.open.len() } else { end };
        let rest = self.open.split_off(end);
        let whole = std::mem::replace(&mut self.open, rest);
        self.marked(&whole)
    }

    /// Returns the remaining unterminated line.
    pub fn rest(&mut self) -> Vec<u8> {
        let rest = std::mem::take(&mut self.open);
        self.marked(&rest)
    }

    fn marked(&self, lines: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(lines.len());
        for line in lines.split_inclusive(|byte| *byte == b'\n') {
            out.extend_from_slice(self.prefix.as_bytes());
            out.extend_from_slice(line);
            if !line.ends_with(b"\n") {
                out.push(b'\n');
            }
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_has_its_prefix_however_it_arrives() {
        let mut lines = Lines::new("a | ");
        assert_eq!(lines.take(b"one\ntw"), b"a | one\n");
        assert_eq!(lines.take(b"o\n\nthr"), b"a | two\na | \n");
        assert_eq!(lines.rest(), b"a | thr\n");
        let mut plain = Lines::new("");
        assert_eq!((plain.take(b"tw"), plain.rest()), (b"tw".to_vec(), Vec::new()));
    }
}
