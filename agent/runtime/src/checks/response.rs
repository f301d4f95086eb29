//! Parses the status, content type and start of the body from a raw HTTP response, which may be
//! incomplete. Does no I/O.

use bramble_core::model::ProbeResponse;

/// Maximum body bytes retained. The body is sent in a report and stored, so it must be small.
const BODY_BYTES_MAX: usize = 2048;
const CONTENT_TYPE_BYTES_MAX: usize = 256;
const HEADERS_END: &[u8] = b"\r\n\r\n";

/// Returns the first status code, even if the response is informational (1xx).
pub(super) fn first_status(bytes: &[u8]) -> Option<u16> {
    let line = bytes.get(..b"HTTP/1.1 200".len())?;
    let text = std::str::from_utf8(line).ok()?;
    let (version, code) = text.split_once(' ')?;
    if !version.starts_with("HTTP/1.") || code.len() != 3 {
        return None;
    }
    code.parse().ok()
}

/// Parses the final response, skipping informational responses.
pub(super) fn parse(bytes: &[u8]) -> Option<ProbeResponse> {
    let status = first_status(bytes)?;
    let end = find(bytes, HEADERS_END).unwrap_or(bytes.len());
    let body = bytes.get(end + HEADERS_END.len()..).unwrap_or_default();
    if (100..200).contains(&status) {
        return parse(body);
    }
    let head = String::from_utf8_lossy(&bytes[..end]);
    let header = |header_name: &str| {
        head.lines().skip(1).filter_map(|line| line.split_once(':')).find_map(|(name, value)| {
            name.eq_ignore_ascii_case(header_name).then(|| value.trim().to_string())
        })
    };
    let chunked = header("transfer-encoding").is_some_and(|v| v.to_lowercase().contains("chunked"));
    let body = if chunked { decode_chunked(body) } else { body.to_vec() };
    Some(ProbeResponse {
        status,
        content_type: truncate(header("content-type").unwrap_or_default(), CONTENT_TYPE_BYTES_MAX),
        body: truncate(String::from_utf8_lossy(&body).into_owned(), BODY_BYTES_MAX),
    })
}

/// Decodes a chunked body, which may be truncated.
fn decode_chunked(mut bytes: &[u8]) -> Vec<u8> {
    let mut content = Vec::new();
    while let Some(end) = find(bytes, b"\r\n") {
        let line = String::from_utf8_lossy(&bytes[..end]);
        let size = line.split(';').next().unwrap_or_default().trim();
        let Ok(size) = usize::from_str_radix(size, 16) else { break };
        let rest = &bytes[end + 2..];
        content.extend_from_slice(&rest[..size.min(rest.len())]);
        if size == 0 || content.len() > BODY_BYTES_MAX {
            break;
        }
        bytes = rest.get(size.saturating_add(2)..).unwrap_or_default();
    }
    content
}

fn find(bytes: &[u8], needle: &[u8]) -> Option<usize> {
    bytes.windows(needle.len()).position(|window| window == needle)
}

fn truncate(mut text: String, bytes_max: usize) -> String {
    let end = (0..=bytes_max.min(text.len())).rev().find(|end| text.is_char_boundary(*end));
    text.truncate(end.unwrap_or_default());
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
