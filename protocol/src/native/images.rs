//! Container images and image uploads.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One item of `GET /v1/bramble/images`: an image and the agents that have it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ImageView {
    pub reference: String,
    pub digest: String,
    pub platform: String,
    pub size_bytes: u64,
    /// The earliest creation time on any agent, in Unix seconds.
    pub created_unix_s: u64,
    /// IDs of the agents that have the image.
    pub agents: Vec<String>,
}

/// One line of the response to `POST /v1/bramble/images`. The last line is `Done`, `Failed` or
/// `Lost`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum LoadLine {
    /// Bytes of the archive that the slowest agent has read.
    Read(u64),
    /// A user-facing progress message.
    Note(String),
    Done(Vec<ImageView>),
    Failed(String),
    /// An agent disconnected during the upload. A retry may succeed.
    Lost(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn load_lines_have_one_key() {
        let rows = [
            (LoadLine::Read(5), r#"{"read":5}"#),
            (LoadLine::Note("layer 1".into()), r#"{"note":"layer 1"}"#),
            (LoadLine::Done(vec![]), r#"{"done":[]}"#),
            (LoadLine::Failed("cut off".into()), r#"{"failed":"cut off"}"#),
            (LoadLine::Lost("gone".into()), r#"{"lost":"gone"}"#),
        ];
        for (line, text) in rows {
            assert_eq!(serde_json::to_string(&line).expect("serializes"), text);
            assert_eq!(serde_json::from_str::<LoadLine>(text).expect("parses"), line);
        }
    }
}
