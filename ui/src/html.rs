//! HTML helpers. Every string from a user or a node must be escaped with [`Text`].

use bramble_core::model::Time;
use bramble_protocol::timestamp;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::fmt::{self, Display, Write};

/// Characters to percent-encode in a URL: all except `/` and the unreserved ones (RFC 3986).
const URL_ESCAPES: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');

/// Escapes a value for HTML content or an attribute.
pub struct Text<T>(pub T);

impl<T: Display> Display for Text<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(Escape(f), "{}", self.0)
    }
}

struct Escape<'a, 'b>(&'a mut fmt::Formatter<'b>);

impl Write for Escape<'_, '_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for c in text.chars() {
            match c {
                '&' => self.0.write_str("&amp;")?,
                '<' => self.0.write_str("&lt;")?,
                '>' => self.0.write_str("&gt;")?,
                '"' => self.0.write_str("&quot;")?,
                '\'' => self.0.write_str("&#39;")?,
                // Bidirectional control characters would reorder the surrounding text.
                '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
                    self.0.write_char('\u{fffd}')?
                }
                c => self.0.write_char(c)?,
            }
        }
        Ok(())
    }
}

/// Percent-encodes a URL component, except for `/`.
pub struct UrlPart<'a>(pub &'a str);

impl Display for UrlPart<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", utf8_percent_encode(self.0, URL_ESCAPES))
    }
}

/// Appends formatted text to a `String`, which cannot fail.
macro_rules! add {
    ($to:expr, $($what:tt)*) => {{
        use std::fmt::Write;
        let _ = write!($to, $($what)*);
    }};
}
pub(crate) use add;

/// A button that sends a request to the API when it is clicked.
pub struct Action<'a> {
    pub label: &'a str,
    pub method: &'a str,
    /// Must already be URL-encoded.
    pub path: String,
    /// JSON request body; empty for none.
    pub body: String,
    /// Confirmation prompt shown before the request is sent.
    pub confirm: Option<String>,
}

impl Display for Action<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Action { label, method, path, body, confirm } = self;
        let danger = if confirm.is_some() { " class=\"danger\"" } else { "" };
        write!(
            f,
            "<button type=\"button\"{danger} data-method=\"{method}\" data-path=\"{}\"",
            Text(path)
        )?;
        if !body.is_empty() {
            write!(f, " data-body=\"{}\"", Text(body))?;
        }
        if let Some(confirm) = confirm {
            write!(f, " data-confirm=\"{}\"", Text(confirm))?;
        }
        write!(f, ">{}</button>", Text(label))
    }
}

/// A form that sends an API request. In the path and body, `{name}` is replaced with the value of
/// that field, and `{+name}` with the value as a number. The body `{=name}` sends the field's value
/// as raw JSON.
pub struct Form<'a> {
    pub label: &'a str,
    pub method: &'a str,
    /// Must already be URL-encoded.
    pub path: String,
    /// JSON template of the request body.
    pub body: &'a str,
    pub fields: String,
    /// The response field to display.
    pub result_field: &'a str,
}

impl Display for Form<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Form { label, method, path, body, fields, result_field } = self;
        write!(
            f,
            "<form class=\"inline\" data-method=\"{method}\" data-path=\"{}\" data-body=\"{}\" autocomplete=\"off\">\
             {fields}<button>{}</button>",
            Text(path),
            Text(body),
            Text(label)
        )?;
        write!(f, "<output data-shows=\"{result_field}\"></output></form>")
    }
}

/// A labelled text input.
pub struct Field<'a> {
    pub label: &'a str,
    pub name: &'a str,
    /// Additional attributes, as raw HTML.
    pub attributes: &'a str,
}

impl Display for Field<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Field { label, name, attributes } = self;
        write!(f, "<label>{} <input name=\"{name}\" {attributes}></label>", Text(label))
    }
}

/// A past timestamp, which the script displays as relative time.
pub struct Since(pub Time);

impl Display for Since {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let at = timestamp::format(self.0);
        write!(f, "<time datetime=\"{at}\" title=\"{at}\">{at}</time>")
    }
}

/// A future timestamp, which the script displays as relative time.
pub struct Until(pub Time);

impl Display for Until {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let at = timestamp::format(self.0);
        write!(f, "<time class=\"next\" datetime=\"{at}\" title=\"{at}\">{at}</time>")
    }
}

/// Opens a table and renders its header row.
pub struct TableHead<'a>(pub &'a [&'a str]);

impl Display for TableHead<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<div class=\"wide\" tabindex=\"0\"><table><thead><tr>")?;
        for name in self.0 {
            match name.is_empty() {
                true => f.write_str("<td></td>")?,
                false => write!(f, "<th scope=\"col\">{}</th>", Text(name))?,
            }
        }
        f.write_str("</tr></thead><tbody>")
    }
}

/// Closes a table opened with [`TableHead`].
pub const TABLE_END: &str = "</tbody></table></div>";

/// Formats a byte count as KiB, MiB or GiB.
pub fn size(bytes: u64) -> String {
    match bytes >> 20 {
        0 => format!("{} KiB", bytes >> 10),
        mib @ 1..=9_999 => format!("{mib} MiB"),
        mib => format!("{} GiB", mib >> 10),
    }
}
