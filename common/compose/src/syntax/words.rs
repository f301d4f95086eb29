//! Splits pasted text into commands and words, like a shell.
//!
//! Nothing is executed or expanded: expressions such as `$(pwd)` stay in the text and are marked on
//! the word. Windows line continuations and typographic quotes are also accepted.

use crate::error::TranslateError;

/// Typographic quotes that word processors substitute for `'` and `"`.
const CURLY_SINGLE: [char; 4] = ['‘', '’', '‚', '‛'];
const CURLY_DOUBLE: [char; 4] = ['“', '”', '„', '‟'];
/// Zero-width characters that get copied from web pages. Shells do not treat them as whitespace,
/// but this parser does.
const INVISIBLE: [char; 3] = ['\u{200b}', '\u{feff}', '\u{2060}'];
/// Maximum length in bytes of a documentation placeholder such as `<your token>`.
const PLACEHOLDER_MAX: usize = 60;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Word {
    pub text: String,
    /// The first unexpanded expression or placeholder: `$(pwd)`, `$HOME`, `<your token>`.
    pub placeholder: Option<String>,
}

/// The words of one command, which ends at a newline, `;`, `|` or `&`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Command {
    pub words: Vec<Word>,
    /// Whether the command was terminated by the end of a line.
    pub line_end: bool,
}

/// Splits a text into commands.
///
/// # Errors
/// A quote or parenthesis is not closed.
pub(crate) fn commands(text: &str) -> Result<Vec<Command>, TranslateError> {
    read(text, true)
}

fn read(text: &str, has_comments: bool) -> Result<Vec<Command>, TranslateError> {
    let mut reader = Reader { rest: text, has_comments, ..Reader::default() };
    while let Some(next) = reader.rest.chars().next() {
        reader.step(next)?;
    }
    reader.end_command(true);
    Ok(reader.commands)
}

/// Splits a Compose command string into words, treating newlines as whitespace. Also returns
/// whether text was dropped after an operator (`;`, `|` or `&`) that requires a shell.
pub(crate) fn split(text: &str) -> Result<(Vec<String>, bool), TranslateError> {
    let commands = read(text, false)?;
    let last_index = commands.iter().position(|command| !command.line_end);
    let end = last_index.map_or(commands.len(), |last| last + 1);
    let truncated = commands.len() > end;
    let words = commands.into_iter().take(end).flat_map(|command| command.words);
    Ok((words.map(|word| word.text).collect(), truncated))
}

#[derive(Default)]
struct Reader<'a> {
    rest: &'a str,
    /// Whether `#` starts a comment.
    has_comments: bool,
    word: Option<Word>,
    words: Vec<Word>,
    commands: Vec<Command>,
    /// Whether the next word is a redirection target, which is not part of the command.
    in_redirection: bool,
}

impl Reader<'_> {
    fn step(&mut self, next: char) -> Result<(), TranslateError> {
        if let Some(rest) = strip_continuation(self.rest) {
            self.end_word();
            self.rest = rest;
            return Ok(());
        }
        match next {
            '\n' => {
                self.skip(next);
                self.end_command(true);
            }
            _ if next.is_whitespace() || INVISIBLE.contains(&next) => {
                self.skip(next);
                self.end_word();
            }
            '#' if self.has_comments && self.word.is_none() => {
                let end = self.rest.find('\n').unwrap_or(self.rest.len());
                self.rest = &self.rest[end..];
            }
            ';' | '|' | '&' => {
                self.rest = self.rest.trim_start_matches([';', '|', '&']);
                self.end_command(false);
            }
            '<' | '>' => self.read_angle_bracket(next),
            '\'' => self.read_single_quoted(next, &['\''])?,
            '"' => self.read_double_quoted(next, &['"'])?,
            _ if self.opens_quote(next, &CURLY_SINGLE) => {
                self.read_single_quoted(next, &CURLY_SINGLE)?
            }
            _ if self.opens_quote(next, &CURLY_DOUBLE) => {
                self.read_double_quoted(next, &CURLY_DOUBLE)?
            }
            '\\' => {
                self.skip(next);
                self.escaped(|character| !character.is_alphanumeric());
            }
            '$' | '`' => self.expansion(next)?,
            _ => self.keep(next),
        }
        Ok(())
    }

    fn skip(&mut self, next: char) {
        self.rest = &self.rest[next.len_utf8()..];
    }

    fn keep(&mut self, next: char) {
        self.skip(next);
        self.word.get_or_insert_default().text.push(next);
    }

    /// Returns whether `next` opens a quoted string. A curly quote without a closing quote is an
    /// apostrophe.
    fn opens_quote(&self, next: char, quotes: &[char]) -> bool {
        quotes.contains(&next) && self.rest[next.len_utf8()..].contains(quotes)
    }

    fn end_word(&mut self) {
        if let Some(word) = self.word.take()
            && !std::mem::take(&mut self.in_redirection)
        {
            self.words.push(word);
        }
    }

    fn end_command(&mut self, line_end: bool) {
        self.end_word();
        self.in_redirection = false;
        if !self.words.is_empty() {
            self.commands.push(Command { words: std::mem::take(&mut self.words), line_end });
        }
    }

    /// Handles the character after a backslash. If the character is not special to the shell, the
    /// backslash is preserved, because it is part of a Windows path.
    fn escaped(&mut self, special: impl Fn(char) -> bool) {
        let text = &mut self.word.get_or_insert_default().text;
        match self.rest.chars().next() {
            Some(character) if special(character) => {
                text.push(character);
                self.skip(character);
            }
            _ => text.push('\\'),
        }
    }

    fn read_single_quoted(&mut self, quote: char, closing: &[char]) -> Result<(), TranslateError> {
        self.skip(quote);
        let end = self.rest.find(closing).ok_or_else(|| TranslateError::Unclosed(quote.into()))?;
        self.word.get_or_insert_default().text.push_str(&self.rest[..end]);
        self.rest = &self.rest[end..];
        if let Some(quote) = self.rest.chars().next() {
            self.skip(quote);
        }
        Ok(())
    }

    fn read_double_quoted(&mut self, quote: char, closing: &[char]) -> Result<(), TranslateError> {
        self.skip(quote);
        self.word.get_or_insert_default();
        while let Some(next) = self.rest.chars().next() {
            match next {
                _ if closing.contains(&next) => {
                    self.skip(next);
                    return Ok(());
                }
                '\\' => {
                    self.skip(next);
                    match self.rest.strip_prefix('\n') {
                        Some(rest) => self.rest = rest,
                        None => self.escaped(|character| "\"\\$`".contains(character)),
                    }
                }
                '$' | '`' => self.expansion(next)?,
                _ => self.keep(next),
            }
        }
        Err(TranslateError::Unclosed(quote.into()))
    }

    /// Reads an expansion: `$NAME`, `${NAME}`, `$(command)` or a command in backticks.
    fn expansion(&mut self, next: char) -> Result<(), TranslateError> {
        let length = match next {
            '`' => self.rest[1..].find(['`', '\n']).map_or(0, |end| end + 2),
            _ => expansion_length(self.rest)?,
        };
        let Some(part) = self.rest.get(..length).filter(|part| part.len() > 1) else {
            self.keep(next);
            return Ok(());
        };
        self.add_placeholder(part);
        Ok(())
    }

    fn add_placeholder(&mut self, part: &str) {
        let word = self.word.get_or_insert_default();
        word.text.push_str(part);
        word.placeholder.get_or_insert_with(|| part.into());
        self.rest = &self.rest[part.len()..];
    }

    /// Handles `<` or `>`, which starts either a placeholder such as `<your token>` or a
    /// redirection.
    fn read_angle_bracket(&mut self, next: char) {
        if let Some(part) = placeholder(self.rest) {
            self.add_placeholder(part);
            return;
        }
        // The file descriptor in `2>` is not an argument.
        self.word.take_if(|word| word.text.bytes().all(|byte| byte.is_ascii_digit()));
        self.end_word();
        self.skip(next);
        self.rest = self.rest.trim_start_matches(['<', '>', '&', '|']);
        self.in_redirection = true;
    }
}

/// Returns the remaining text if `text` starts with a line continuation: `\` in a Unix shell, or
/// `^` or `` ` `` on Windows. Trailing whitespace, a common copy-and-paste artifact, is ignored.
fn strip_continuation(text: &str) -> Option<&str> {
    let rest = text.strip_prefix(['\\', '^', '`'])?.trim_start_matches([' ', '\t', '\r', '\u{a0}']);
    if rest.is_empty() { Some(rest) } else { rest.strip_prefix('\n') }
}

/// Returns the length of the expansion that starts with `$`, or 1 for a lone dollar sign.
fn expansion_length(text: &str) -> Result<usize, TranslateError> {
    let name = |text: &str| {
        let ends_name = |c: char| !c.is_ascii_alphanumeric() && c != '_';
        text.find(ends_name).unwrap_or(text.len())
    };
    let after = &text[1..];
    match after.chars().next() {
        Some('(') => {
            delimited_length(text, '(', ')').ok_or_else(|| TranslateError::Unclosed("$(".into()))
        }
        Some('{') => {
            delimited_length(text, '{', '}').ok_or_else(|| TranslateError::Unclosed("${".into()))
        }
        Some('?' | '!' | '$' | '@' | '*') => Ok(2),
        _ => Ok(name(after) + 1),
    }
}

/// Returns the length of `text` up to and including the delimiter that matches the first `opening`.
fn delimited_length(text: &str, opening: char, closing: char) -> Option<usize> {
    let mut depth = 0_usize;
    for (at, character) in text.char_indices() {
        if character == opening {
            depth += 1;
        } else if character == closing {
            depth = depth.saturating_sub(1);
            if depth == 0 {
                return Some(at + character.len_utf8());
            }
        }
    }
    None
}

fn placeholder(text: &str) -> Option<&str> {
    let inner = text.strip_prefix('<')?;
    let is_allowed = |c: char| c.is_alphanumeric() || " _-./".contains(c);
    let end = inner.find(|c| !is_allowed(c)).filter(|end| *end <= PLACEHOLDER_MAX)?;
    let is_placeholder = inner.starts_with(char::is_alphabetic) && inner[end..].starts_with('>');
    is_placeholder.then(|| &text[..end + 2])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(text: &str) -> Vec<Vec<String>> {
        let commands = commands(text).unwrap();
        let words = |command: Command| command.words.into_iter().map(|word| word.text).collect();
        commands.into_iter().map(words).collect()
    }

    #[test]
    fn words_are_split_as_shells_do() {
        for (text, want) in [
            ("a  b\tc", vec!["a", "b", "c"]),
            ("a 'b  c' \"d 'e'\" f\\ g", vec!["a", "b  c", "d 'e'", "f g"]),
            ("a \\\n  b ^\r\n c ` \n d \\  \n e\\", vec!["a", "b", "c", "d", "e"]),
            ("A=\"x\"'y'z ''", vec!["A=xyz", ""]),
            (r#""a\"b\$c\d" C:\Users\me"#, vec![r#"a"b$c\d"#, r"C:\Users\me"]),
            ("“a b” ‘c d’ it’s", vec!["a b", "c d", "it’s"]),
            ("a\u{a0}b\u{200b}c", vec!["a", "b", "c"]),
            ("a # b\n# c", vec!["a"]),
            ("a#b", vec!["a#b"]),
            ("a > out 2>&1 b", vec!["a", "b"]),
            ("\"a\\\nb\"", vec!["ab"]),
            ("5$ $ a$", vec!["5$", "$", "a$"]),
        ] {
            assert_eq!(texts(text), [want], "{text}");
        }
        assert_eq!(texts("a && b; c | d &\ne"), [["a"], ["b"], ["c"], ["d"], ["e"]]);
        assert!(texts(" \n# x\n").is_empty());
    }

    #[test]
    fn unexpanded_expressions_are_marked() {
        for (text, want) in [
            ("$PWD/data", "$PWD"),
            ("\"$(pwd)/a b\"", "$(pwd)"),
            ("`id -u`:1", "`id -u`"),
            ("${A:-b}", "${A:-b}"),
            ("x=<your token>", "<your token>"),
        ] {
            let commands = commands(text).unwrap();
            assert_eq!(commands[0].words.len(), 1, "{text}");
            assert_eq!(commands[0].words[0].placeholder.as_deref(), Some(want), "{text}");
        }
        let literal = commands(r"'$a' \$b").unwrap();
        assert!(literal[0].words.iter().all(|word| word.placeholder.is_none()));
    }

    #[test]
    fn unclosed_delimiter_is_reported() {
        for (text, delimiter) in [("a 'b", "'"), ("a \"b", "\""), ("$(a", "$("), ("\"${a\"", "${")]
        {
            assert_eq!(commands(text), Err(TranslateError::Unclosed(delimiter.into())), "{text}");
        }
    }

    #[test]
    fn a_command_of_a_compose_file_may_have_several_lines() {
        assert_eq!(
            split("a\n b 'c d'\n").unwrap(),
            (vec!["a".into(), "b".into(), "c d".into()], false)
        );
        assert_eq!(split("a #b").unwrap().0, ["a", "#b"]);
        assert_eq!(split("a b && c").unwrap(), (vec!["a".into(), "b".into()], true));
    }
}
