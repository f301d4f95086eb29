//! Reads a passphrase from a file, or from the terminal with echo disabled.

use crate::commands::terminal::prompt_hidden;
use anyhow::{Context, Result, bail};
use bramble_protocol::secret::Secret;
use std::io::{IsTerminal, Read, stdin};
use std::path::Path;

/// Maximum passphrase length in bytes.
const PASSPHRASE_BYTES_MAX: u64 = 4096;

/// Reads the passphrase from `file`, or prompts for it (twice if it is `new`). Returns `None` if
/// there is neither a file nor a terminal.
///
/// # Errors
/// The file cannot be read or is empty, or the two inputs differ.
pub async fn read(file: Option<&Path>, new: bool) -> Result<Option<Secret>> {
    if let Some(file) = file {
        let opened = std::fs::File::open(file)
            .with_context(|| format!("failed to open the passphrase file {}", file.display()))?;
        let mut bytes = Vec::new();
        opened
            .take(PASSPHRASE_BYTES_MAX)
            .read_to_end(&mut bytes)
            .with_context(|| format!("failed to read the passphrase file {}", file.display()))?;
        return non_empty(trimmed(bytes)).map(Some);
    }
    if !stdin().is_terminal() {
        return Ok(None);
    }
    let input = non_empty(prompt_passphrase("passphrase: ").await?)?;
    if new && prompt_passphrase("confirm passphrase: ").await? != input.expose() {
        bail!("the passphrases do not match");
    }
    Ok(Some(input))
}

fn non_empty(bytes: Vec<u8>) -> Result<Secret> {
    if bytes.is_empty() {
        bail!("the passphrase must not be empty");
    }
    Ok(Secret::new(bytes))
}

/// Strips trailing newlines, which editors add to files and are not part of the passphrase.
fn trimmed(mut bytes: Vec<u8>) -> Vec<u8> {
    while matches!(bytes.last(), Some(b'\n' | b'\r')) {
        bytes.pop();
    }
    bytes
}

async fn prompt_passphrase(prompt: &str) -> Result<Vec<u8>> {
    Ok(trimmed(prompt_hidden(prompt).await?.into_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_gives_its_text_without_the_newline() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let file = dir.path().join("p");
        for (text, expected) in [("a b\n", Some("a b")), (" a", Some(" a")), ("\r\n", None)] {
            std::fs::write(&file, text).expect("writes");
            let read = read(Some(&file), true).await.ok().flatten();
            assert_eq!(read, expected.map(|e| Secret::new(e.into())), "{text:?}");
        }
        // A missing file and a directory are errors.
        for file in [dir.path().join("absent"), dir.path().to_path_buf()] {
            let error =
                format!("{:#}", read(Some(&file), false).await.expect_err("unreadable file"));
            assert!(error.contains(&format!("the passphrase file {}", file.display())), "{error}");
        }
    }
}
