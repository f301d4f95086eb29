//! Prefixes each line of output that arrives in chunks.

/// An unterminated line is flushed once it exceeds this many bytes.
const PARTIAL_LINE_BYTES_MAX: usize = 64 * 1024;

/// Buffers output and prefixes complete lines. With an empty prefix, bytes pass through unchanged.
pub struct LinePrefixer {
    prefix: String,
    partial: Vec<u8>,
}

impl LinePrefixer {
    pub fn new(prefix: impl Into<String>) -> Self {
        Self { prefix: prefix.into(), partial: Vec::new() }
    }

    /// Appends a chunk and returns the lines that are now complete.
    pub fn push(&mut self, data: &[u8]) -> Vec<u8> {
        if self.prefix.is_empty() {
            return data.to_vec();
        }
        self.partial.extend_from_slice(data);
        let end = self.partial.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        let end = if self.partial.len() - end > PARTIAL_LINE_BYTES_MAX {
            self.partial.len()
        } else {
            end
        };
        let rest = self.partial.split_off(end);
        let complete = std::mem::replace(&mut self.partial, rest);
        self.prefixed(&complete)
    }

    /// Returns the remaining unterminated line.
    pub fn flush(&mut self) -> Vec<u8> {
        let rest = std::mem::take(&mut self.partial);
        self.prefixed(&rest)
    }

    fn prefixed(&self, lines: &[u8]) -> Vec<u8> {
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
        let mut lines = LinePrefixer::new("a | ");
        assert_eq!(lines.push(b"one\ntw"), b"a | one\n");
        assert_eq!(lines.push(b"o\n\nthr"), b"a | two\na | \n");
        assert_eq!(lines.flush(), b"a | thr\n");
        let mut unprefixed = LinePrefixer::new("");
        assert_eq!((unprefixed.push(b"tw"), unprefixed.flush()), (b"tw".to_vec(), Vec::new()));
    }
}
