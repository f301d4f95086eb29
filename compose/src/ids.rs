//! Names of containers and images as ids of apps.

/// Longest part of an id: it is also a part of the app's DNS name.
const PART_BYTES_MAX: usize = 63;
/// Last parts that the API uses in its own paths.
const RESERVED: [&str; 3] = ["restart", "tasks", "versions"];

/// A part of an id: letters in lower case, digits, and `-` between them.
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

/// The name of an image without its registry, tag and digest: `ghcr.io/a/web:1` is `web`.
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
