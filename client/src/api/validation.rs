//! Translates validation errors into readable sentences. For compatibility, the API itself must
//! return Marathon's error codes and regular expressions.

use bramble_protocol::rest::error::FieldError;

const PATTERN_PREFIX: &str = "must fully match regular expression '";

/// The prefix of each known regular expression, and its description.
const PATTERNS: [(&str, &str); 3] = [
    (
        "^(([a-z0-9]",
        "may contain only lowercase letters, digits, hyphens and dots, and each part must start \
         and end with a letter or digit",
    ),
    (
        "^[a-z0-9]([",
        "may contain only lowercase letters, digits and hyphens, and must start and end with a \
         letter or digit",
    ),
    ("^(//cmd)", "must be empty, `//cmd` or a path"),
];

/// Describes the errors of one field.
pub(super) fn describe(field: &FieldError) -> String {
    let is_code = |error: &str| error.starts_with("error.") && !error.contains(' ');
    // The API adds an explanation to most codes.
    let is_explained = !field.errors.iter().all(|error| is_code(error));
    let errors = field.errors.iter().filter(|error| !(is_explained && is_code(error)));
    format!(
        "{}: {}",
        field.path,
        errors.map(|error| readable_message(error)).collect::<Vec<_>>().join("; ")
    )
}

fn readable_message(error: &str) -> &str {
    if let Some(pattern) = error.strip_prefix(PATTERN_PREFIX) {
        let entry = PATTERNS.iter().find(|(start, _)| pattern.starts_with(start));
        return entry.map_or(error, |(_, meaning)| meaning);
    }
    match error {
        _ if error.starts_with("the job's name is invalid. Allowed names") => {
            "may contain only letters, digits, underscores, hyphens and dots"
        }
        "error.path.missing" => "is required",
        "error.expected.jsstring" => "must be a string",
        "error.expected.jsnumber" => "must be a number",
        "error.expected.jsboolean" => "must be true or false",
        "error.expected.jsarray" => "must be a list",
        "error.expected.jsobject" => "must be an object",
        "error.unknown.enum.literal" => "is not a supported value",
        "error.min" => "is too small",
        "error.max" => "is too large",
        "error.minLength" => "is too short",
        "error.maxLength" => "is too long",
        other => other,
    }
}
