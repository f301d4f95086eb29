//! Converts container and image names into app IDs.

/// Maximum length of an ID segment, which is also used in the app's DNS name.
const PART_BYTES_MAX: usize = 63;
/// Names that cannot be the last segment of an ID, because the API uses them in its paths.
const RESERVED: [&str; 3] = ["restart", "tasks", "versions"];

/// Converts a name into an ID segment: lowercase letters and digits, separated by hyphens.
pub(crate) fn part(name: &str) -> String {
    let mut part = String::new();
    for letter in name.chars().take(PART_BYTES_MAX) {
        match letter.to_ascii_lowercase() {
            letter if letter.is_ascii_alphanumeric() => part.push(letter),
            _ if part.is_empty() || part.ends_with('-') => {}
            _ => part.push('-'),
        }
    }
    let part = part.trim_end_matches('-');
    match part {
        "" => "app".into(),
        part if RESERVED.contains(&part) => format!("{part}-app"),
        part => part.into(),
    }
}

/// Returns an image's name without its registry, tag and digest, such as `web` for
/// `ghcr.io/a/web:1`.
pub(crate) fn of_image(image: &str) -> &str {
    let image = image.split('@').next().unwrap_or(image);
    let last = image.rsplit('/').next().unwrap_or(image);
    last.split(':').next().unwrap_or(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_become_ids() {
        for (name, want) in [
            ("My_App.1", "my-app-1"),
            ("--a__b--", "a-b"),
            ("tasks", "tasks-app"),
            ("Žižkov", "i-kov"),
            ("", "app"),
        ] {
            assert_eq!(part(name), want);
        }
        assert_eq!(part(&"x".repeat(200)).len(), PART_BYTES_MAX);
        for image in ["web", "web:1", "localhost:5000/a/web:1@sha256:00", "ghcr.io/a/web"] {
            assert_eq!(of_image(image), "web");
        }
    }
}
