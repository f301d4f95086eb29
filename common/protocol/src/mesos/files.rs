//! Requests for the files in a task's sandbox, which its agent answers with one frame.

use serde::{Deserialize, Serialize};

/// Maximum number of bytes in the response to a read.
pub const READ_BYTES_MAX: u32 = 256 * 1024;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileRequest {
    List,
    Read { offset: u64, length: u32 },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileReply {
    Entries(Vec<FileEntry>),
    /// A part of a file, and the size of the whole file.
    Data {
        data: Vec<u8>,
        size: u64,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileEntry {
    pub name: String,
    pub size: u64,
    pub mode: u32,
    pub links: u64,
    pub uid: u32,
    pub gid: u32,
    /// In Unix seconds.
    pub modified: i64,
}
