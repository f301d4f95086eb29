//! Parses the status, content type and start of the body from a raw HTTP response, which may be
//! incomplete. Does no I/O.

use bramble_core::model::ProbeResponse;
use httparse::{EMPTY_HEADER, ParserConfig, Response, Status, parse_chunk_size};

/// Maximum body bytes retained. The body is sent in a report and stored, so it must be small.
const BODY_BYTES_MAX: usize = 2048;
const CONTENT_TYPE_BYTES_MAX: usize = 256;
const HEADERS_MAX: usize = 256;

/// Returns the first status code, even if the response is informational (1xx).
pub(super) fn first_status(bytes: &[u8]) -> Option<u16> {
    let mut head = Response::new(&mut []);
    // The code is set before the headers are read.
    let _incomplete = head.parse(bytes);
    head.code
}

/// Parses the final response, skipping informational responses.
pub(super) fn parse(bytes: &[u8]) -> Option<ProbeResponse> {
    let mut headers = vec![EMPTY_HEADER; HEADERS_MAX];
    let mut head = Response::new(&mut headers);
    let parsed = ParserConfig::default()
        .ignore_invalid_headers_in_responses(true)
        .parse_response(&mut head, bytes);
    let status = head.code?;
    let body = match parsed {
        Ok(Status::Complete(length)) => &bytes[length..],
        _ => &[],
    };
    if (100..200).contains(&status) {
        return parse(body);
    }
    let header = |name: &str| {
        let found = head.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name));
        String::from_utf8_lossy(found.map_or(&[], |header| header.value)).into_owned()
    };
    let is_chunked = header("transfer-encoding").to_lowercase().contains("chunked");
    let body = if is_chunked { decode_chunked(body) } else { body.to_vec() };
    Some(ProbeResponse {
        status,
        content_type: truncate(header("content-type"), CONTENT_TYPE_BYTES_MAX),
        body: truncate(String::from_utf8_lossy(&body).into_owned(), BODY_BYTES_MAX),
    })
}

/// Decodes a chunked body, which may be truncated.
fn decode_chunked(mut bytes: &[u8]) -> Vec<u8> {
    let mut content = Vec::new();
    while let Ok(Status::Complete((start, size @ 1..))) = parse_chunk_size(bytes) {
        let rest = &bytes[start..];
        let size = usize::try_from(size).unwrap_or(usize::MAX).min(rest.len());
        content.extend_from_slice(&rest[..size]);
        bytes = rest.get(size + "\r\n".len()..).unwrap_or_default();
    }
    content
}

fn truncate(mut text: String, bytes_max: usize) -> String {
    text.truncate(text.floor_char_boundary(bytes_max));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_partial_responses() {
        let long = format!("HTTP/1.1 200 OK\r\n\r\n{}", "ä".repeat(BODY_BYTES_MAX));
        let cases = [
            (
                "HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\n\r\nhi",
                Some((200, "text/plain", "hi")),
            ),
            ("HTTP/1.0 503 No", Some((503, "", ""))),
            ("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 204 No\r\n\r\n", Some((204, "", ""))),
            (
                "HTTP/1.1 200 OK\r\ntransfer-encoding: Chunked\r\n\r\n3;x=y\r\nabc\r\n2\r\nde\r\n0\r\n\r\n",
                Some((200, "", "abcde")),
            ),
            ("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nab", Some((200, "", "ab"))),
            ("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nffffffffffffffff\r\nab", {
                Some((200, "", "ab"))
            }),
            ("SSH-2.0-OpenSSH_9.2\r\n", None),
            ("HTTP/1.1 20", None),
            ("", None),
        ];
        for (bytes, expected) in cases {
            let parsed = parse(bytes.as_bytes());
            let parsed =
                parsed.as_ref().map(|a| (a.status, a.content_type.as_str(), a.body.as_str()));
            assert_eq!(parsed, expected, "{bytes:?}");
        }
        assert_eq!(parse(long.as_bytes()).unwrap().body.len(), BODY_BYTES_MAX);
    }
}
