//! Matches the alias of a device with the patterns of a kernel module.

/// Matches a shell glob (`*`, `?`, `[...]`), which is the syntax of module aliases.
pub fn matches(pattern: &str, text: &str) -> bool {
    let (pattern, text) = (pattern.as_bytes(), text.as_bytes());
    let (mut p, mut t) = (0, 0);
    let mut star: Option<(usize, usize)> = None;
    while t < text.len() {
        if pattern.get(p) == Some(&b'*') {
            star = Some((p + 1, t));
            p += 1;
        } else if let Some(next) = match_byte(pattern, p, text[t]) {
            (p, t) = (next, t + 1);
        } else if let Some((after, from)) = star {
            (p, t) = (after, from + 1);
            star = Some((after, from + 1));
        } else {
            return false;
        }
    }
    pattern[p..].iter().all(|byte| *byte == b'*')
}

/// Matches one byte and returns the next position in the pattern.
fn match_byte(pattern: &[u8], at: usize, byte: u8) -> Option<usize> {
    match pattern.get(at)? {
        b'?' => Some(at + 1),
        b'[' => {
            let end = at + pattern[at..].iter().position(|byte| *byte == b']')?;
            let set = &pattern[at + 1..end];
            let range =
                |window: &[u8]| window[1] == b'-' && (window[0]..=window[2]).contains(&byte);
            let matched = set.contains(&byte) || set.windows(3).any(range);
            matched.then_some(end + 1)
        }
        literal => (*literal == byte).then_some(at + 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_a_shell() {
        for (pattern, text, expected) in [
            ("virtio:d00000001v*", "virtio:d00000001v00001AF4", true),
            ("virtio:d00000001v*", "virtio:d00000002v00001AF4", false),
            ("pci:v*d*sv*sd*bc01sc06i01*", "pci:v00008086d2922sv1sd1bc01sc06i01", true),
            ("usb:v0BDAp81[5-7]?d*", "usb:v0BDAp8153d3000", true),
            ("usb:v0BDAp81[!x]?d*", "usb:v0BDAp8193d3000", false),
            ("a*", "a", true),
            ("a", "ab", false),
            ("", "", true),
        ] {
            assert_eq!(matches(pattern, text), expected, "{pattern} {text}");
        }
    }
}
