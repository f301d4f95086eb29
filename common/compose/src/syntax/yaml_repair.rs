//! Adds the whitespace that YAML 1.2 requires, but that Docker Compose's parser does not.

use saphyr::ScanError;
use std::borrow::Cow;

/// Limits the work, because each repair parses the text again.
const PARSED_BYTES_MAX: usize = 32 << 20;
const INDENT_MAX: usize = 64;

/// Parses a text, repairing one error at a time. Returns the text that was accepted, in which every line has
/// kept its number, or else the first error that has no repair.
pub(crate) fn parse<T>(
    text: &str,
    parse: impl Fn(&str) -> Result<T, ScanError>,
) -> Result<(Cow<'_, str>, T), ScanError> {
    let (mut text, mut parsed_bytes) = (Cow::Borrowed(text), 0);
    loop {
        let error = match parse(&text) {
            Ok(parsed) => return Ok((text, parsed)),
            Err(error) => error,
        };
        parsed_bytes += text.len();
        text = repaired(&text, &error)
            .filter(|_| parsed_bytes < PARSED_BYTES_MAX)
            .ok_or(error)?
            .into();
    }
}

fn repaired(text: &str, error: &ScanError) -> Option<String> {
    let mut lines: Vec<Cow<'_, str>> = text.split_inclusive('\n').map(Cow::Borrowed).collect();
    let number = error.marker().line().checked_sub(1)?;
    let line = lines.get(number)?.to_string();
    let at = line.char_indices().nth(error.marker().col()).map_or(line.len(), |(at, _)| at);
    let (before, after) = line.split_at(at);
    // Within brackets and quotes, indentation means nothing.
    let depth = lines[..=number]
        .iter()
        .filter(|line| line.contains(['[', '{', '"', '\'', ':']))
        .map(|line| line.len() - line.trim_start_matches([' ', '-']).len())
        .max()?
        .min(INDENT_MAX)
        + 2;
    let indented =
        |line: &str| Cow::Owned(format!("{:depth$}{}", "", line.trim_start_matches(' ')));
    let is_closed = |end: usize| lines[end].contains([']', '}']);
    match error.info() {
        "invalid indentation" | "invalid indentation in flow construct"
            if before.trim().is_empty() =>
        {
            (number..lines.len()).any(is_closed).then_some(())?;
            lines[number] = indented(&line);
        }
        "invalid indentation in quoted scalar" => {
            let quote = after.chars().next()?;
            let end = (number + 1..lines.len()).find(|end| closes(&lines[*end], quote))?;
            for line in lines[number + 1..=end].iter_mut().filter(|line| !line.trim().is_empty()) {
                *line = indented(line);
            }
        }
        "':' must be followed by a valid YAML whitespace" => {
            lines[number] = format!("{before} {after}").into()
        }
        _ if after.starts_with('#') && before.ends_with(['"', '\'', ']', '}']) => {
            lines[number] = format!("{before} {after}").into()
        }
        _ => return None,
    }
    Some(lines.concat()).filter(|repaired| repaired != text)
}

/// Returns whether a line has an unescaped quote, and nothing but a comment after it.
fn closes(line: &str, quote: char) -> bool {
    let line = if quote == '"' {
        line.replace("\\\\", "").replace("\\\"", "")
    } else {
        line.replace("''", "")
    };
    line.split_once(quote).is_some_and(|(_, rest)| {
        rest.trim().is_empty() || rest.trim_start().starts_with(['#', ',', ']'])
    })
}

#[cfg(test)]
mod tests {
    use crate::syntax::yaml::read;

    #[test]
    fn what_compose_accepts_is_read_like_its_strict_form() {
        for (lenient, strict) in [
            ("a:\n  b: [\n    x,\n  ]\n  c: y", "a: {b: [x], c: y}"),
            ("a:\n  b: [\n  x,\n  \"z\"\n  ]", "a: {b: [x, z]}"),
            ("a:\n  b: \"x\n  y\"\n  c: z", "a: {b: x y, c: z}"),
            ("a:\tb", "a: b"),
            ("a:\n  - \"81:80\"# web", "a: ['81:80']"),
        ] {
            let value = |text| read(text).unwrap().json("", &|_| true);
            assert_eq!(value(lenient), value(strict), "{lenient}");
        }
        for broken in ["a:\n  b: [x\n  c: y", "a:\n  b: \"x\n  c: \"y\""] {
            assert!(read(broken).is_err(), "{broken}");
        }
    }
}
