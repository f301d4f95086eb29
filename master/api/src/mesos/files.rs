//! `/files/*`: the sandboxes of tasks, which every node serves for the whole cluster.

use super::sandboxes::sandboxes;
use crate::Api;
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::native::{open, stream_permit};
use crate::transport::reply::{self, Reply};
use axum::body::Body;
use bramble_core::model::{AgentId, TaskId};
use bramble_protocol::mesos::files::{FileEntry, FileReply, FileRequest, READ_BYTES_MAX};
use bramble_protocol::message::StreamRequest;
use bramble_protocol::operations as op;
use http::StatusCode;
use serde_json::{Map, Value, json};

/// A path in a sandbox.
struct SandboxFile {
    api: Api,
    agent_id: AgentId,
    task_id: TaskId,
    path: String,
}

impl SandboxFile {
    fn find(call: &RequestContext, path: &str) -> Option<Self> {
        call.api().store.read(sandboxes).into_iter().find_map(|sandbox| {
            let rest = path.strip_prefix(&sandbox.path())?;
            (rest.is_empty() || rest.starts_with('/')).then(|| Self {
                api: call.api().clone(),
                agent_id: sandbox.agent_id,
                task_id: sandbox.container,
                path: rest.into(),
            })
        })
    }

    async fn request(&self, request: FileRequest) -> Result<FileReply, ApiError> {
        let request =
            StreamRequest::File { task_id: self.task_id.clone(), path: self.path.clone(), request };
        Ok(open(&self.api, &self.agent_id, request).await?.read_response().await?)
    }

    /// Returns a part of the file, and the file's size.
    async fn read(&self, offset: u64, length: u32) -> Result<(Vec<u8>, u64), ApiError> {
        match self.request(FileRequest::Read { offset, length }).await? {
            FileReply::Data { data, size } => Ok((data, size)),
            FileReply::Entries(_) => Err(ApiError::NoRoute),
        }
    }
}

/// `GET /files/{action}?path=`.
pub(crate) async fn files(call: &RequestContext, op: &op::MesosFiles) -> Result<Reply, ApiError> {
    let action = op.action.as_str();
    let action = action.trim_end_matches(".json");
    if action == "debug" {
        let paths = call.api().store.read(sandboxes).into_iter().map(|sandbox| sandbox.path());
        let paths: Map<_, _> = paths.map(|path| (path.clone(), path.into())).collect();
        return Ok(reply::json(StatusCode::OK, &paths));
    }
    let required =
        || ApiError::Argument("path is required; /files/debug lists the sandboxes".into());
    let path = op.path.as_deref().ok_or_else(required)?.trim_end_matches('/');
    let file = SandboxFile::find(call, path).ok_or_else(|| ApiError::TaskUnknown(path.into()))?;
    let body = match action {
        "browse" => match file.request(FileRequest::List).await? {
            FileReply::Entries(entries) => entries.iter().map(|file| entry(path, file)).collect(),
            FileReply::Data { .. } => return Err(ApiError::NoRoute),
        },
        // Without an offset, or with -1, the response has only the size.
        "read" => match op.offset {
            None => json!({ "offset": file.read(0, 0).await?.1, "data": "" }),
            Some(offset) => {
                let (data, size) = file.read(offset, op.length.unwrap_or(READ_BYTES_MAX)).await?;
                // Clients add the length of the text to their offset, so each byte is one character.
                json!({ "offset": offset.min(size), "data": data.into_iter().map(char::from).collect::<String>() })
            }
        },
        "download" => return download(call, file).await,
        _ => return Err(ApiError::NoRoute),
    };
    Ok(reply::json(StatusCode::OK, &body))
}

async fn download(call: &RequestContext, file: SandboxFile) -> Result<Reply, ApiError> {
    let (permit, (_, size)) = (stream_permit(&call.shared)?, file.read(0, 0).await?);
    let parts = futures_util::stream::try_unfold(
        (file, 0, permit),
        move |(file, offset, permit)| async move {
            let length = (size - offset).min(READ_BYTES_MAX.into()) as u32;
            let (mut data, _) = file.read(offset, length).await?;
            data.truncate(length as usize);
            let next = offset + data.len() as u64;
            Ok::<_, ApiError>((!data.is_empty()).then_some((data, (file, next, permit))))
        },
    );
    Ok(reply::typed(StatusCode::OK, "application/octet-stream", Body::from_stream(parts)))
}

fn entry(directory: &str, entry: &FileEntry) -> Value {
    let kind = match entry.mode & 0o170_000 {
        0o040_000 => 'd',
        0o120_000 => 'l',
        _ => '-',
    };
    let permissions = "rwxrwxrwx"
        .char_indices()
        .map(|(at, c)| if entry.mode & (0o400 >> at) == 0 { '-' } else { c });
    json!({
        "path": format!("{directory}/{}", entry.name),
        "mode": String::from_iter(std::iter::once(kind).chain(permissions)),
        "size": entry.size,
        "nlink": entry.links,
        "uid": entry.uid.to_string(),
        "gid": entry.gid.to_string(),
        "mtime": entry.modified,
    })
}
