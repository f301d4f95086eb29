//! Builds request paths from patterns, and matches them against patterns.
//!
//! App, group and pod ids may contain slashes, and the leading slash is optional. Double and
//! trailing slashes are ignored. Suffixes such as `tasks` and `versions` select a subresource of
//! the preceding app. axum's router cannot match several segments followed by a suffix, so this
//! module does the matching.
//!
//! In a pattern, `{name}` matches one segment, `{name+}` one or more, and `{name*}` zero or more.
//! Pod suffixes follow `::`, which starts a new segment.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// Separates a pod id from its suffix.
const POD_SUFFIX_SEPARATOR: &str = "::";

/// The ID of a persistent volume and the name of a project's job have slashes, and are followed by subresources, so
/// their slashes are encoded.
fn has_encoded_slashes(path: &str) -> bool {
    let prefixes = ["/v1/bramble/volumes/", "/v1/bramble/jobs/", "/v1/scheduler/", "/scheduler/"];
    prefixes.iter().any(|prefix| path.starts_with(prefix))
}
/// All characters except slashes and the unreserved characters of RFC 3986.
const ENCODED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');

/// The variable parts of a path. Multiple segments are joined with slashes.
#[derive(Clone, Debug)]
pub struct PathParams {
    pattern: &'static str,
    values: Vec<String>,
}

impl PathParams {
    /// Returns the part that identifies the resource.
    /// Returns all values, separated by slashes.
    pub fn joined(&self) -> String {
        self.values.join("/")
    }

    pub fn first(&self) -> &str {
        self.values.first().map_or("", String::as_str)
    }

    pub(super) fn named(&self, name: &str) -> &str {
        let mut all = variables(self.pattern).zip(&self.values);
        all.find(|(variable, _)| *variable == name).map_or("", |(_, value)| value)
    }
}

/// Returns the names in a pattern.
pub fn variables(pattern: &str) -> impl Iterator<Item = &str> {
    pattern.split(['{', '}']).skip(1).step_by(2).map(|name| name.trim_end_matches(['+', '*']))
}

/// Returns a pattern as documentation shows it.
pub fn template(pattern: &str) -> String {
    pattern.replace("+}", "}").replace("*}", "}")
}

/// Percent-encodes the characters that are not allowed in a path or query. Slashes are preserved.
pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, ENCODED).to_string()
}

/// Replaces the variables of a pattern.
pub(super) fn fill(pattern: &str, values: &[&str]) -> String {
    let mut literals = pattern.split(['{', '}']).step_by(2);
    let mut path = literals.next().unwrap_or_default().to_string();
    for (value, literal) in values.iter().zip(literals) {
        let value = encode(value);
        if has_encoded_slashes(pattern) {
            path += &value.replace('/', "%2F");
        } else {
            path += value.trim_matches('/');
        }
        path += literal;
    }
    if path.len() > 1 && path.ends_with('/') {
        path.pop();
    }
    path
}

/// Splits a path into segments.
pub fn segments(path: &str) -> Vec<String> {
    let split = |path: &str| -> Vec<String> {
        path.split('/').filter(|segment| !segment.is_empty()).map(str::to_string).collect()
    };
    if has_encoded_slashes(path) {
        let decode = |segment: &String| percent_decode_str(segment).decode_utf8_lossy().into();
        return split(path).iter().map(decode).collect();
    }
    // Elsewhere, decoding must precede splitting, because some clients encode the slashes in an app id.
    // Malformed sequences are left unchanged.
    let path = percent_decode_str(path).decode_utf8_lossy();
    let parts = split(&path);
    if is_pod_path(&parts) {
        split(&path.replace(POD_SUFFIX_SEPARATOR, &format!("/{POD_SUFFIX_SEPARATOR}")))
    } else {
        parts
    }
}

/// Returns whether this is a pod path, in which `::` is a separator. In other paths, `::` is part
/// of a name.
fn is_pod_path<S: AsRef<str>>(path: &[S]) -> bool {
    let segment_is = |segment: &S, prefix: &str| {
        segment.as_ref().split(POD_SUFFIX_SEPARATOR).next() == Some(prefix)
    };
    matches!(path, [first, second, ..] if segment_is(first, "v2") && segment_is(second, "pods"))
}

/// Matches a path against a pattern and returns its parameters, or `None` if it does not match.
pub fn match_pattern(pattern: &'static str, path: &[String]) -> Option<PathParams> {
    let separated = pattern.replace(POD_SUFFIX_SEPARATOR, &format!("/{POD_SUFFIX_SEPARATOR}"));
    let expected: Vec<&str> = separated.split('/').filter(|segment| !segment.is_empty()).collect();
    let mut parts = Vec::new();
    let matched = match_segments(&expected, path, &mut parts, is_pod_path(&expected));
    matched.then(|| PathParams {
        pattern,
        values: parts.into_iter().map(|part| part.join("/")).collect(),
    })
}

fn match_segments<'a>(
    pattern: &[&str],
    path: &'a [String],
    parts: &mut Vec<&'a [String]>,
    is_pod: bool,
) -> bool {
    let Some((first, rest)) = pattern.split_first() else { return path.is_empty() };
    let Some(name) = first.strip_prefix('{').and_then(|name| name.strip_suffix('}')) else {
        return path.first().is_some_and(|segment| segment == first)
            && match_segments(rest, &path[1..], parts, is_pod);
    };
    let is_param = |segment: &String| !is_pod || !segment.starts_with(POD_SUFFIX_SEPARATOR);
    let max_segments = path.iter().take_while(|segment| is_param(segment)).count();
    let counts = match name.as_bytes().last() {
        Some(b'*') => 0..=max_segments,
        Some(b'+') => 1..=max_segments,
        _ => 1..=max_segments.min(1),
    };
    // Try the longest id first: an id may itself contain words like `tasks`.
    for count in counts.rev() {
        parts.push(&path[..count]);
        if match_segments(rest, &path[count..], parts, is_pod) {
            return true;
        }
        parts.pop();
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_ids_with_slashes() {
        for (pattern, path, parts) in [
            ("/ping", "/ping/", Some(vec![])),
            ("/v2/apps/{app+}", "/v2/apps//a/b/", Some(vec!["a/b"])),
            ("/v2/apps/{app+}", "/v2/apps/%2Fa%2fb", Some(vec!["a/b"])),
            ("/v2/apps/{app+}", "/v2/apps/a%zz", Some(vec!["a%zz"])),
            ("/v2/apps/{app+}", "/v2/apps", None),
            ("/v2/apps/{app+}/tasks", "/v2/apps/tasks", None),
            ("/v2/apps/{app+}/tasks", "/v2/apps/tasks/tasks", Some(vec!["tasks"])),
            ("/v2/apps/{app+}/tasks/{task}", "/v2/apps//a/b/tasks/t.1", Some(vec!["a/b", "t.1"])),
            ("/v2/apps/{group*}/*", "/v2/apps/*", Some(vec![""])),
            ("/v2/groups/{group*}", "/v2/groups//", Some(vec![""])),
            (
                "/v2/pods/{pod+}::versions/{version}",
                "/v2/pods/a%3A%3Aversions/t",
                Some(vec!["a", "t"]),
            ),
            ("/v2/pods/{pod+}", "/v2/pods/a::other", None),
            ("/v2/pods::status", "/v2/pods::status", Some(vec![])),
            ("/v2/artifacts/{path+}", "/v2/artifacts/a/lib::x.tgz", Some(vec!["a/lib::x.tgz"])),
            ("/v2/artifacts/{path+}", "/v2/artifacts/::x", Some(vec!["::x"])),
            ("/v2/pods/{pod+}::versions", "/v2/pods/::versions", None),
        ] {
            let parts = parts.map(|parts| parts.into_iter().map(str::to_string).collect());
            assert_eq!(
                match_pattern(pattern, &segments(path)).map(|found| found.values),
                parts,
                "{pattern} {path}"
            );
        }
    }
}
