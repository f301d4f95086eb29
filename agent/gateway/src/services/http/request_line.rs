//! Percent-encodes the characters of a request target that clients send and servers accept, but
//! that `http::Uri` cannot hold, such as the quotes in `?q={"a":1}`.

/// The position in a request line, which may arrive in several reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum RequestLine {
    #[default]
    Method,
    Path,
    Query,
    /// After the target, or in something that is not a request line.
    Done,
}

impl RequestLine {
    /// Advances over `bytes`. Returns their replacement if any of them must be encoded.
    pub fn encode(&mut self, bytes: &[u8]) -> Option<Vec<u8>> {
        let (mut encoded, mut copied) = (Vec::new(), 0);
        for (at, byte) in bytes.iter().enumerate() {
            match (*self, byte) {
                (RequestLine::Done, _) => break,
                // A request may be preceded by empty lines.
                (RequestLine::Method, b'A'..=b'Z' | b'-' | b'\r' | b'\n') => {}
                (RequestLine::Method, b' ') => *self = RequestLine::Path,
                (RequestLine::Method, _) | (_, b' ' | b'\r' | b'\n') => *self = RequestLine::Done,
                (RequestLine::Path, b'?') => *self = RequestLine::Query,
                (RequestLine::Path, b'`') | (RequestLine::Query, b'"') | (_, b'<' | b'>') => {
                    encoded.extend(&bytes[copied..at]);
                    encoded.extend(format!("%{byte:02X}").bytes());
                    copied = at + 1;
                }
                _ => {}
            }
        }
        (copied > 0).then(|| [&encoded, &bytes[copied..]].concat())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_target_is_encoded_wherever_a_read_ends() {
        let rest = " HTTP/1.1\r\nIf-Match: \"<a>\"\r\n\r\nGET /?\"";
        let sent = format!("GET /\"`<?q={{\"a\":`>}}{rest}");
        let want = format!("GET /\"%60%3C?q={{%22a%22:`%3E}}{rest}");
        for split in 0..=sent.len() {
            let (mut line, (first, second)) =
                (RequestLine::default(), sent.as_bytes().split_at(split));
            let parts = [first, second].map(|part| line.encode(part).unwrap_or(part.to_vec()));
            assert_eq!(parts.concat(), want.as_bytes(), "{split}");
        }
        assert_eq!(RequestLine::default().encode(b"Cookie: a=<b>\r\n"), None);
    }

    #[test]
    fn every_printable_character_yields_a_valid_uri() {
        for character in '!'..='~' {
            let line = format!("GET /{character}?{character}").into_bytes();
            let line = RequestLine::default().encode(&line).unwrap_or(line);
            assert!(http::Uri::try_from(&line[4..]).is_ok(), "{character}");
        }
    }
}
