//! Makes an executor's calls to the leader, through the API of this node.

use bramble_protocol::mesos::TASK_HEADER;
use bramble_protocol::mesos::encoding::take_record;
use bramble_protocol::mesos::event::{HEARTBEAT_SECONDS, event, id};
use bytes::Bytes;
use http::header::{CONTENT_TYPE, HOST};
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use std::path::PathBuf;
use std::time::Duration;
use tokio::net::UnixStream;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

/// A leader that is silent for this long is gone.
const TIMEOUT: Duration = Duration::from_secs(3 * HEARTBEAT_SECONDS);

pub(super) struct Leader {
    pub socket: PathBuf,
    pub task_id: String,
    pub framework_id: String,
    pub executor_id: String,
}

/// A response, whose body is a stream of events if the call was a subscription.
pub(super) struct Reply {
    response: Response<Incoming>,
    buffer: Vec<u8>,
    _connection: AbortOnDropHandle<hyper::Result<()>>,
}

impl Leader {
    /// Returns `None` if there was no response.
    pub async fn call(&self, kind: &str, body: Value) -> Option<Reply> {
        let mut call = event(kind, body);
        (call["framework_id"], call["executor_id"]) =
            (id(&self.framework_id), id(&self.executor_id));
        let request = Request::post("/api/v1/executor")
            .header(HOST, "localhost")
            .header(CONTENT_TYPE, "application/json")
            .header(TASK_HEADER, &self.task_id)
            .body(Full::new(Bytes::from(call.to_string())))
            .ok()?;
        let exchange = async {
            let socket = TokioIo::new(UnixStream::connect(&self.socket).await.ok()?);
            let (mut sender, connection) =
                hyper::client::conn::http1::handshake(socket).await.ok()?;
            let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
            Some(Reply {
                response: sender.send_request(request).await.ok()?,
                buffer: Vec::new(),
                _connection,
            })
        };
        timeout(TIMEOUT, exchange).await.ok()?
    }
}

impl Reply {
    pub fn status(&self) -> StatusCode {
        self.response.status()
    }

    /// Returns `None` at the end of the stream.
    pub async fn event(&mut self) -> Option<Value> {
        while self.status() == StatusCode::OK {
            if let Some(event) = take_record(&mut self.buffer) {
                return Some(event);
            }
            let frame = timeout(TIMEOUT, self.response.body_mut().frame()).await.ok()??.ok()?;
            self.buffer.extend_from_slice(frame.data_ref()?);
        }
        None
    }
}
