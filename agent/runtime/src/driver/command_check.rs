//! Runs the command of a health check in a container.

use super::{ContainerDriver, runtime_failure};
use crate::checks::CommandRunner;
use crate::runtime::{ExecRequest, ExecStreams};
use bramble_core::model::TaskId;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};

/// The exit code of a program that does not exist.
const NOT_FOUND: i32 = 127;
/// How much of a check's error output is reported. It is stored in the cluster state.
const OUTPUT_BYTES_MAX: usize = 200;
const READ_BYTES: usize = 4096;

impl CommandRunner for ContainerDriver {
    async fn run_inside(&self, task_id: &TaskId, line: &str) -> Result<(i32, String), String> {
        let with_shell =
            self.run(task_id, ["/bin/sh", "-c", line].map(str::to_string).to_vec()).await;
        match (&with_shell, plain_words(line)) {
            // The image may have no shell, which a line without shell syntax does not need.
            (Ok((NOT_FOUND, _)) | Err(_), Some(words)) => self.run(task_id, words).await,
            _ => with_shell,
        }
    }
}

impl ContainerDriver {
    async fn run(&self, task_id: &TaskId, command: Vec<String>) -> Result<(i32, String), String> {
        let request =
            ExecRequest { command, tty: false, rows: 0, columns: 0, options: <_>::default() };
        let session = self.runtime.exec(task_id.as_str(), request).await;
        let mut session = session.map_err(|error| runtime_failure(&error).message)?;
        let Some(ExecStreams::Pipes { mut stdin, mut stdout, mut stderr }) = session.take_streams()
        else {
            return Err("the command has no stdio pipes".into());
        };
        // Close stdin so that a check that reads it does not hang. Drain the output, because a full
        // pipe would block the check. I/O errors here do not affect the exit code.
        let _ = stdin.shutdown().await;
        drop(stdin);
        let mut sink = tokio::io::sink();
        let (exit, _, errors) = tokio::join!(
            session.wait(),
            tokio::io::copy(&mut stdout, &mut sink),
            last_line(&mut stderr)
        );
        Ok((exit.map_err(|error| runtime_failure(&error).message)?, errors))
    }
}

/// Reads a stream to its end, and returns the end of its last line.
async fn last_line(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let mut output = Vec::new();
    while stream.read_buf(&mut output).await.is_ok_and(|count| count > 0) {
        output.drain(..output.len().saturating_sub(OUTPUT_BYTES_MAX));
        output.reserve(READ_BYTES);
    }
    String::from_utf8_lossy(&output).trim().lines().last().unwrap_or_default().into()
}

/// Splits a shell line into words if it uses no syntax other than single quotes and backslashes.
fn plain_words(line: &str) -> Option<Vec<String>> {
    let (mut words, mut word) = (Vec::new(), None::<String>);
    let mut characters = line.chars();
    while let Some(character) = characters.next() {
        match character {
            ' ' => words.extend(word.take()),
            '\'' => {
                word.get_or_insert_default().extend(characters.by_ref().take_while(|c| *c != '\''))
            }
            '\\' => word.get_or_insert_default().push(characters.next()?),
            _ if character.is_alphanumeric() || "-_./:=,@%+".contains(character) => {
                word.get_or_insert_default().push(character);
            }
            _ => return None,
        }
    }
    words.extend(word);
    (!words.is_empty()).then_some(words)
}

#[cfg(test)]
mod tests {
    use super::plain_words;

    #[test]
    fn only_lines_without_shell_syntax_are_split() {
        let words = plain_words(r"/bin/wget -q 'http://a/?b=c d' '' 'it'\''s'").unwrap();
        assert_eq!(words, ["/bin/wget", "-q", "http://a/?b=c d", "", "it's"]);
        for line in ["a || b", "echo $HOME", "a \"b\"", "a > b", ""] {
            assert_eq!(plain_words(line), None, "{line}");
        }
    }
}
