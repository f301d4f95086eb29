//! Resolves app ids to absolute paths and validates them.

use crate::model::AppId;

/// Maximum length of an absolute id in bytes. Marathon has no limit, but a task's id is its
/// directory name, and file systems allow 255 bytes. `.instance-`, a UUID, `._app.` and the
/// incarnation take 62 of those, and a few are left for future additions. Without this limit, an
/// app with a longer id would be accepted but could never run.
pub const APP_ID_BYTES_MAX: usize = 180;

/// Last segments that the API uses in its own paths.
const RESERVED: [&str; 3] = ["restart", "tasks", "versions"];

/// Marathon's regular expression for an id segment, quoted in the error that its clients expect.
const SEGMENT_REGEX: &str = "^(([a-z0-9]|[a-z0-9][a-z0-9\\-]*[a-z0-9])\\.)*([a-z0-9]|[a-z0-9][a-z0-9\\-]*[a-z0-9])|(\\.|\\.\\.)$";

/// Resolves an app id against the absolute path `base` (`/` for the root) and validates it.
///
/// An id with a leading slash is absolute. Empty segments are dropped, and `.` and `..` are
/// resolved.
///
/// # Errors
/// Returns a message for each rule that the id violates.
pub fn resolve(text: &str, base: &str) -> Result<AppId, Vec<String>> {
    let id = normalize(text, base)?;
    let violations = id_violations(&id);
    if violations.is_empty() { Ok(AppId::new(id)) } else { Err(violations) }
}

/// Resolves a group id against the absolute path `base` and validates it. The root is a valid
/// group, and no segment is reserved.
///
/// # Errors
/// Returns a message for each rule that the id violates.
pub fn resolve_path(text: &str, base: &str) -> Result<String, Vec<String>> {
    let path = normalize(text, base)?;
    if path.split('/').filter(|s| !s.is_empty()).all(is_segment) {
        return Ok(path);
    }
    Err(vec![malformed()])
}

/// Resolves `text` to an absolute path, checking only its length.
fn normalize(text: &str, base: &str) -> Result<String, Vec<String>> {
    if text.len() > APP_ID_BYTES_MAX {
        return Err(vec![too_long(text.len())]);
    }
    let mut segments: Vec<&str> = Vec::new();
    let prefix = if text.starts_with('/') { "" } else { base };
    for segment in prefix.split('/').chain(text.split('/')) {
        match segment {
            "" | "." => {}
            ".." => {
                segments.pop();
            }
            other => segments.push(other),
        }
    }
    let path = format!("/{}", segments.join("/"));
    // A relative id becomes longer when it is resolved.
    if path.len() > APP_ID_BYTES_MAX { Err(vec![too_long(path.len())]) } else { Ok(path) }
}

/// Returns a message for each rule that an absolute id violates.
pub fn id_violations(id: &str) -> Vec<String> {
    if id.len() > APP_ID_BYTES_MAX {
        return vec![too_long(id.len())];
    }
    let mut violations = Vec::new();
    let segments: Vec<&str> = id.split('/').filter(|s| !s.is_empty()).collect();
    if !id.starts_with('/') {
        violations.push("must be an absolute path".to_string());
    }
    let Some(last) = segments.last() else {
        violations.push("must not be root".to_string());
        return violations;
    };
    if !segments.iter().all(|s| is_segment(s)) {
        violations.push(malformed());
    }
    if RESERVED.contains(last) {
        violations.push(format!("must not end with any of: {}", RESERVED.join(", ")));
    }
    violations
}

fn malformed() -> String {
    format!("must fully match regular expression '{SEGMENT_REGEX}'")
}

fn too_long(length: usize) -> String {
    format!("must be at most {APP_ID_BYTES_MAX} characters long, but has {length}")
}

/// Labels of lower-case letters, digits and inner hyphens, joined by dots.
fn is_segment(segment: &str) -> bool {
    segment.split('.').all(super::is_name)
}
