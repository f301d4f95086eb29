//! Parses `.env`, `env_file` and `label_file`.

use super::variables::{VariableError, Variables};
use crate::error::TranslateError;
use bramble_core::text::{self, NotText};
use std::collections::{BTreeMap, BTreeSet};

type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The variables of one or more files. Later definitions replace earlier ones.
#[derive(Default)]
pub(super) struct EnvFile {
    pub values: BTreeMap<String, String>,
    /// The variables that values refer to, but that are not set.
    pub unset: BTreeSet<String>,
}

impl EnvFile {
    /// Reads a file in Compose's format. In references, `outer` wins over the file's own variables.
    pub fn read(&mut self, bytes: &[u8], outer: Lookup<'_>) -> Result<(), TranslateError> {
        let text = decode(bytes)?;
        let mut rest = text.trim_start();
        while !rest.is_empty() {
            let after = self.statement(rest, outer).map_err(|problem| {
                let line = 1 + text[..text.len() - rest.len()].matches('\n').count();
                TranslateError::Line { line, problem }
            })?;
            rest = after.trim_start();
        }
        Ok(())
    }

    /// Reads a file in the format of `docker run --env-file`, which has no quotes or references.
    pub fn read_raw(&mut self, bytes: &[u8], outer: Lookup<'_>) -> Result<(), TranslateError> {
        for (line, text) in (1..).zip(decode(bytes)?.lines().map(str::trim_start)) {
            let result = match text.split_once('=') {
                _ if text.is_empty() || text.starts_with('#') => Ok(()),
                Some((name, value)) => self.set(name, value.into()),
                None => outer(text).map_or(Ok(()), |value| self.set(text, value)),
            };
            result.map_err(|problem| TranslateError::Line { line, problem })?;
        }
        Ok(())
    }

    /// Reads a comment or a variable, and returns the text after it.
    fn statement<'t>(&mut self, text: &'t str, outer: Lookup<'_>) -> Result<&'t str, String> {
        if text.starts_with('#') {
            return Ok(split_line(text).1);
        }
        let exported = text.strip_prefix("export").filter(|rest| rest.starts_with([' ', '\t']));
        let text = exported.unwrap_or(text);
        let (name, rest) = text.split_at(text.find(['=', ':', '\n']).unwrap_or(text.len()));
        let name = name.trim();
        // The message omits the line, which may be the continuation of a password.
        if !name.chars().all(|c| c.is_alphanumeric() || "_.-[]".contains(c)) {
            return Err("expected NAME=VALUE, with only letters, digits and _ in the name".into());
        }
        let Some(rest) = rest.strip_prefix(['=', ':']) else {
            return outer(name).map_or(Ok(()), |value| self.set(name, value)).map(|()| rest);
        };
        let rest = rest.trim_start_matches(|c: char| c.is_whitespace() && c != '\n');
        let (value, rest) = match rest.chars().next() {
            Some(quote @ ('\'' | '"')) => {
                let unclosed = || format!("the value of {name} has no closing {quote}");
                let (value, rest) = split_quoted(&rest[1..], quote).ok_or_else(unclosed)?;
                (if quote == '"' { self.expand(&unescape(&value), outer)? } else { value }, rest)
            }
            _ => {
                let (line, rest) = split_line(rest);
                let value = line.split_once(" #").map_or(line, |(value, _comment)| value);
                (self.expand(value.trim_end(), outer)?, rest)
            }
        };
        self.set(name, value).map(|()| rest)
    }

    fn expand(&mut self, text: &str, outer: Lookup<'_>) -> Result<String, String> {
        let lookup = |name: &str| outer(name).or_else(|| self.values.get(name).cloned());
        let mut variables = Variables::new(&lookup);
        // Other messages would quote the value, which may be a password.
        let value = variables.expand(text, 0).map_err(|problem| {
            if matches!(problem, VariableError::Unset { .. } | VariableError::TooLong) {
                problem.to_string()
            } else {
                "invalid ${...}: put a value with a literal $ in single quotes".into()
            }
        })?;
        self.unset.extend(variables.unset);
        Ok(value)
    }

    fn set(&mut self, name: &str, value: String) -> Result<(), String> {
        if name.is_empty() || name.contains(char::is_whitespace) {
            return Err("expected NAME=VALUE, with no space in the name".into());
        }
        self.values.insert(name.into(), value);
        Ok(())
    }
}

fn decode(bytes: &[u8]) -> Result<String, TranslateError> {
    let text = text::read(bytes).map_err(|NotText { line }| TranslateError::Line {
        line,
        problem: "not valid text: save the file as UTF-8".into(),
    })?;
    // Some editors end lines with only a carriage return.
    Ok(if text.contains('\n') { text.into() } else { text.replace('\r', "\n") })
}

fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

/// Returns the text up to the closing quote, with escaped quotes resolved, and the text after it.
fn split_quoted(text: &str, quote: char) -> Option<(String, &str)> {
    let (mut value, mut characters) = (String::new(), text.chars());
    loop {
        match characters.next()? {
            c if c == quote => return Some((value, characters.as_str())),
            '\\' => match characters.next()? {
                c if c == quote => value.push(c),
                c => value.extend(['\\', c]),
            },
            c => value.push(c),
        }
    }
}

/// Resolves the escape sequences of a double-quoted value. `\$` becomes `$$`, which interpolation
/// turns into a dollar sign.
fn unescape(text: &str) -> String {
    let (mut value, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once('\\') {
        value.push_str(before);
        let octal = after.strip_prefix('0').and_then(|digits| digits.get(..3));
        let octal = octal.filter(|digits| !digits.starts_with('+'));
        if let Some(byte) = octal.and_then(|digits| u8::from_str_radix(digits, 8).ok()) {
            value.push(byte.into());
            rest = &after[4..];
            continue;
        }
        let (replacement, length) = match after.chars().next() {
            Some('a') => ("\x07", 1),
            Some('b') => ("\x08", 1),
            Some('f') => ("\x0c", 1),
            Some('n') => ("\n", 1),
            Some('r') => ("\r", 1),
            Some('t') => ("\t", 1),
            Some('v') => ("\x0b", 1),
            Some('$') => ("$$", 1),
            Some('\\') => ("\\", 1),
            _ => ("\\", 0),
        };
        value.push_str(replacement);
        rest = &after[length..];
    }
    value + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value_of_a(bytes: &[u8]) -> Result<String, String> {
        let mut file = EnvFile::default();
        let outer = |name: &str| (name == "OUTER").then(|| "o".to_string());
        file.read(bytes, &outer).map_err(|error| error.to_string())?;
        Ok(file.values["A"].clone())
    }

    #[test]
    fn files_are_read_as_people_save_them() {
        let utf16: Vec<u8> = "\u{feff}A=x\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [
            &b"A=x # why"[..],
            b"\xef\xbb\xbfA=x\r\nB=y\r\n",
            b"\xef\xbb\xbf# cafe\nexport A = 'x'",
            b"A: x",
            b"B=x\nA=${B}",
            &utf16,
        ] {
            assert_eq!(value_of_a(bytes).as_deref(), Ok("x"), "{bytes:?}");
        }
        assert_eq!(value_of_a(b"A=\"1\n2\\t\\$OUTER$OUTER\"").as_deref(), Ok("1\n2\t$OUTERo"));
    }

    #[test]
    fn errors_give_the_line_but_no_value() {
        for (bytes, want) in [
            (&b"B=1\nA='hunter2"[..], "line 2: the value of A has no closing '"),
            (b"A=hunter2\xe9", "line 1: not valid text"),
            (b"A=x\n\nhunter2!", "line 3: expected NAME=VALUE"),
            (b"A=${hunter2", "line 1: invalid ${...}"),
            (b"=hunter2", "line 1: expected NAME=VALUE"),
        ] {
            let error = value_of_a(bytes).unwrap_err();
            assert!(error.starts_with(want) && !error.contains("hunter2"), "{error}");
        }
    }
}
