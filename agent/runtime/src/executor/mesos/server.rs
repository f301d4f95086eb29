//! Serves an executor's calls, and moves its events and updates between it and the leader.

use super::request::{Reader, RequestError};
use super::{Journal, Leader, Session};
use crate::runtime::cgroup::Hierarchies;
use bramble_core::model::ExecutorUpdate;
use bramble_net::{find_socket, holds_socket};
use bramble_protocol::mesos::call::{self, ExecutorCall};
use bramble_protocol::mesos::encoding::{Api, Encoding, is_protobuf};
use bramble_protocol::mesos::{VERSION, event};
use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Body, Frame, Incoming};
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::time::{sleep, timeout};

const CONNECTIONS_MAX: usize = 256;
/// The leader's events that may wait for the executor. Further ones wait on the leader.
const EVENTS_MAX: usize = 16;
/// Acknowledgements never wait, because an executor may send an update instead of reading its stream. Those beyond
/// this number are dropped.
const RECORDS_MAX: usize = 10_000;
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// How long a message is passed on, and how long a foreign client may take to read its refusal.
const BEST_EFFORT_TIMEOUT: Duration = Duration::from_secs(3);
const NOT_EXECUTOR: &str = "The caller is not the container of this executor";

type Reply = Response<UnsyncBoxBody<Bytes, Infallible>>;

/// The executor's subscription.
#[derive(Clone)]
struct Stream {
    encoding: Encoding,
    records: mpsc::Sender<(Vec<u8>, Option<OwnedSemaphorePermit>)>,
}

impl Stream {
    fn send(&self, event: &Value, permit: Option<OwnedSemaphorePermit>) {
        if permit.is_some() || self.records.capacity() > EVENTS_MAX {
            let _closed = self.records.try_send((self.encoding.record(event), permit));
        }
    }
}

pub(super) struct Server {
    leader: Leader,
    journal: Journal,
    reader: Reader,
    /// The container's cgroup, whose processes are the only clients.
    cgroup: (Hierarchies, String),
    session: watch::Sender<Session>,
    stream: watch::Sender<Option<Stream>>,
    /// The UUIDs of the pending updates that the journal lacks.
    unwritten: Mutex<BTreeSet<String>>,
}

fn reply(status: StatusCode, text: impl ToString) -> Reply {
    let mut reply = Response::new(Full::from(text.to_string()).boxed_unsync());
    *reply.status_mut() = status;
    reply
}

fn with_type(mut reply: Reply, encoding: Encoding) -> Reply {
    reply.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(encoding.media_type()));
    reply
}

impl Server {
    pub fn new(leader: Leader, journal: Journal, cgroup: (Hierarchies, String)) -> Self {
        let (reader, session, stream, unwritten) = <_>::default();
        Self { leader, journal, reader, cgroup, session, stream, unwritten }
    }

    pub async fn run(self: Arc<Self>, listener: TcpListener) {
        tokio::join!(self.accept(listener), self.forward_events(), self.forward_updates());
    }

    /// Completes when every update is committed.
    pub async fn flushed(&self) {
        drop(self.session.subscribe().wait_for(|session| session.pending().is_empty()).await);
    }

    async fn accept(self: &Arc<Self>, listener: TcpListener) {
        let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        while let Ok(permit) = permits.clone().acquire_owned().await {
            match listener.accept().await {
                Ok((socket, client)) => {
                    drop(tokio::spawn(self.clone().serve(socket, client, permit)))
                }
                Err(_) => sleep(RETRY_DELAY).await,
            }
        }
    }

    /// The executor's idle connections stay open, because clients reuse them without a retry.
    async fn serve(
        self: Arc<Self>,
        socket: TcpStream,
        client: SocketAddr,
        _permit: OwnedSemaphorePermit,
    ) {
        let (hierarchies, cgroup) = &self.cgroup;
        let is_executor = find_socket(client).is_some_and(|socket| {
            let holds =
                |pid: &i32| holds_socket(&Path::new("/proc").join(pid.to_string()), socket.inode);
            hierarchies.task(cgroup).processes().iter().any(holds)
        });
        let _closed = socket.set_nodelay(true);
        let server = &self;
        let service = service_fn(move |request| async move {
            let response = if is_executor {
                server.respond(request).await
            } else {
                reply(StatusCode::FORBIDDEN, NOT_EXECUTOR)
            };
            Ok::<_, Infallible>(response)
        });
        let serving =
            Builder::new().title_case_headers(true).serve_connection(TokioIo::new(socket), service);
        let _closed =
            timeout(if is_executor { Duration::MAX } else { BEST_EFFORT_TIMEOUT }, serving).await;
    }

    async fn respond(&self, request: Request<Incoming>) -> Reply {
        let ok = |body: Value| with_type(reply(StatusCode::OK, body), Encoding::Json);
        let path = request.uri().path();
        match (request.method(), path.strip_prefix("/slave(1)").unwrap_or(path)) {
            (&Method::POST, "/api/v1/executor") => {
                self.call(request).await.unwrap_or_else(|problem| {
                    reply(
                        StatusCode::BAD_REQUEST,
                        format!("Failed to validate the call: {problem}"),
                    )
                })
            }
            (&Method::GET, "/state" | "/state.json") => ok(self.agent_state()),
            (&Method::GET, "/version") => ok(json!({ "version": VERSION })),
            (&Method::GET, "/health") => reply(StatusCode::OK, ""),
            _ => reply(
                StatusCode::NOT_FOUND,
                "This endpoint serves POST /api/v1/executor, and GET /state, /version and /health",
            ),
        }
    }

    fn agent_state(&self) -> Value {
        let session = self.session.borrow();
        let agent = &session.greeting().unwrap_or(&Value::Null)["subscribed"]["agent_info"];
        let attribute = |attribute: &Value| {
            let value = attribute.get("text").or(attribute.get("scalar"))?["value"].clone();
            Some((attribute["name"].as_str()?.into(), value))
        };
        let attributes: Map<_, _> =
            agent["attributes"].as_array().into_iter().flatten().filter_map(attribute).collect();
        json!({ "id": agent["id"]["value"], "hostname": agent["hostname"], "attributes": attributes })
    }

    async fn call(
        &self,
        request: Request<impl Body<Data = Bytes, Error: std::error::Error + Send + Sync + 'static>>,
    ) -> Result<Reply, RequestError> {
        let (head, body) = request.into_parts();
        let is_protobuf = is_protobuf(head.headers.get(CONTENT_TYPE));
        let (body, _share) = self.reader.read(body, is_protobuf).await?;
        let (framework_id, executor_id, call) = call::executor(&body)?;
        if framework_id.as_str() != self.leader.framework_id
            || executor_id != self.leader.executor_id
        {
            return Ok(reply(StatusCode::FORBIDDEN, NOT_EXECUTOR));
        }
        match call {
            ExecutorCall::Subscribe { received, updates } => {
                let encoding = Api::Executor.encoding(head.headers.get(ACCEPT));
                let (records, mut receiver) = mpsc::channel(RECORDS_MAX);
                let stream = Stream { encoding, records };
                for update in &updates {
                    self.store(update).await;
                }
                self.session.send_modify(|session| session.subscribe(received));
                self.session.borrow().greeting().inspect(|greeting| stream.send(greeting, None));
                self.stream.send_replace(Some(stream));
                updates.iter().for_each(|update| self.acknowledge(update));
                let frames = futures_util::stream::poll_fn(move |context| {
                    receiver
                        .poll_recv(context)
                        .map(|record| Some(Ok(Frame::data(record?.0.into()))))
                });
                return Ok(with_type(
                    Response::new(StreamBody::new(frames).boxed_unsync()),
                    encoding,
                ));
            }
            ExecutorCall::Update(update) => {
                self.store(&update).await;
                self.acknowledge(&update);
            }
            // As in Mesos, a message may be lost.
            ExecutorCall::Message { data } => {
                drop(
                    timeout(
                        BEST_EFFORT_TIMEOUT,
                        self.leader.call("MESSAGE", json!({ "data": data })),
                    )
                    .await,
                );
            }
            ExecutorCall::Heartbeat => {}
        }
        Ok(reply(StatusCode::ACCEPTED, ""))
    }

    /// Waits for room, and syncs an update to the disk. On a full disk, it is still forwarded from memory.
    async fn store(&self, update: &ExecutorUpdate) {
        drop(self.session.subscribe().wait_for(|session| session.has_room_for(update)).await);
        self.session.send_modify(|session| {
            if let Some(Err(error)) =
                session.store(update).map(|number| self.journal.write(number, update))
            {
                eprintln!(
                    "failed to store a status update: {}",
                    bramble_core::error_chain::chain(&*error)
                );
                self.unwritten.lock().insert(update.uuid.clone());
            }
        });
    }

    /// Does nothing while the update is only in memory.
    fn acknowledge(&self, update: &ExecutorUpdate) {
        if let Some(stream) = &*self.stream.borrow()
            && !self.unwritten.lock().contains(&update.uuid)
        {
            stream.send(&event::acknowledged(update), None);
        }
    }

    async fn forward_updates(&self) {
        let mut session = self.session.subscribe();
        loop {
            let oldest = session
                .wait_for(|session| !session.pending().is_empty())
                .await
                .map(|session| session.pending()[0].clone());
            let Ok((number, update)) = oldest else { return };
            let status: Value = serde_json::from_str(&update.details).unwrap_or_default();
            match self
                .leader
                .call("UPDATE", json!({ "status": status }))
                .await
                .map(|reply| reply.status())
            {
                // An update that the leader cannot read must not hold up the others.
                Some(StatusCode::ACCEPTED | StatusCode::BAD_REQUEST) => {
                    self.journal.remove(number);
                    self.session.send_modify(|session| session.commit(number));
                    let was_unwritten = self.unwritten.lock().remove(&update.uuid);
                    if was_unwritten {
                        self.acknowledge(&update);
                    }
                }
                _ => sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Stays subscribed to the leader while the executor is subscribed here.
    async fn forward_events(&self) {
        let mut streams = self.stream.subscribe();
        while streams.changed().await.is_ok() {
            let Some(stream) = streams.borrow_and_update().clone() else { continue };
            let mut replacements = streams.clone();
            tokio::select! {
                biased;
                _ = replacements.changed() => {}
                () = stream.records.closed() => {}
                () = self.follow_leaders(&stream) => {}
            }
        }
    }

    async fn follow_leaders(&self, stream: &Stream) {
        let permits = Arc::new(Semaphore::new(EVENTS_MAX));
        loop {
            let subscription = self.session.borrow().subscription();
            if let Some(mut reply) = self.leader.call("SUBSCRIBE", subscription).await {
                while let Some(event) = reply.event().await {
                    let permit = permits.clone().acquire_owned().await.ok();
                    self.session.send_modify(|session| {
                        if session.receive(&event) {
                            stream.send(&event, permit);
                        }
                    });
                }
            }
            sleep(RETRY_DELAY).await;
        }
    }
}

#[cfg(test)]
mod tests;
