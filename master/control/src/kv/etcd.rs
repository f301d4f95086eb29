//! Translates between etcd's v2 HTTP API and key-value requests.

use super::quota::Quota;
use super::router::Router;
use axum::body::Body;
use bramble_core::command::{KeyError, KeyErrorKind};
use bramble_core::kv::{KeyFilter, VALUE_BYTES_MAX, check_key, normalize};
use bramble_core::model::{KeyAction, SpaceId};
use bramble_protocol::etcd::{self, Parameters};
use bramble_protocol::kv::{KvData, KvQuery, KvResult};
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderName, HeaderValue, Method, Request, StatusCode, header};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::{Body as _, Incoming};
use serde::Serialize;
use serde_json::json;
use sha2::{Digest, Sha256};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;

type Reply = http::Response<Body>;

const JSON: &str = "application/json";
const TEXT: &str = "text/plain; charset=utf-8";
const CLUSTER_ID: HeaderName = HeaderName::from_static("x-etcd-cluster-id");
const INDEX: HeaderName = HeaderName::from_static("x-etcd-index");
const RAFT_INDEX: HeaderName = HeaderName::from_static("x-raft-index");
const RAFT_TERM: HeaderName = HeaderName::from_static("x-raft-term");
/// Room for `value` and `prevValue` with every byte percent-encoded.
const FORM_BYTES_MAX: usize = 6 * VALUE_BYTES_MAX + 1024;
const FORM_TIMEOUT: Duration = Duration::from_secs(10);
const NOT_FOUND: &str = "404 page not found. This endpoint serves only etcd's v2 API: /v2/keys, \
    /v2/members, /v2/machines, /v2/stats/self, /v2/stats/leader, /version and /health\n";
const NO_V3: &str = "bramble serves only etcd's v2 API. Select it with ETCDCTL_API=2 (etcdctl 3.5 or older), with \
    Patroni's etcd section instead of etcd3, or use a v2 client";
/// gRPC's status code, which clients do not retry.
const UNIMPLEMENTED: u16 = 12;

/// This node, which clients see as the only member and the leader of an etcd cluster.
pub(super) struct Member {
    cluster_id: String,
    id: String,
    name: String,
}

impl Member {
    pub(super) fn new(cluster_id: &str, name: &str) -> Self {
        let id = |text: &str| hex::encode(&Sha256::digest(text)[..8]);
        Self { cluster_id: id(cluster_id), id: id(name), name: name.into() }
    }
}

/// Serves the requests of one listening socket.
pub(super) struct Session {
    pub(super) router: Arc<Router>,
    pub(super) member: Arc<Member>,
    pub(super) space: SpaceId,
    pub(super) quota: Arc<Quota>,
    pub(super) url: String,
}

/// A body that counts against the quota until it has been sent.
struct Buffered {
    bytes: Vec<u8>,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Buffered {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Session {
    pub(super) async fn respond(self: Arc<Self>, request: Request<Incoming>) -> Reply {
        let (head, body) = request.into_parts();
        if head.version == http::Version::HTTP_2 {
            let mut reply = reply(StatusCode::OK, "application/grpc", ());
            reply.headers_mut().insert("grpc-status", UNIMPLEMENTED.into());
            reply.headers_mut().insert("grpc-message", HeaderValue::from_static(NO_V3));
            return reply;
        }
        let key = head.uri.path().strip_prefix("/v2/keys");
        let mut reply = match key.filter(|key| key.is_empty() || key.starts_with('/')) {
            Some(key) => self.keys(&head, key, body).await.unwrap_or_else(|error| failure(&error)),
            None => self.cluster(&head).await,
        };
        if reply.status() != StatusCode::METHOD_NOT_ALLOWED
            && let Ok(id) = HeaderValue::from_str(&self.member.cluster_id)
        {
            reply.headers_mut().insert(CLUSTER_ID, id);
        }
        reply
    }

    async fn cluster(&self, head: &Parts) -> Reply {
        let Member { id, name, .. } = &*self.member;
        let member = json!({"id": id, "name": name, "peerURLs": [], "clientURLs": [self.url]});
        let ok = |value: serde_json::Value| reply(StatusCode::OK, JSON, line(&value));
        let response = match head.uri.path().trim_end_matches('/') {
            // The last version without the v3 API, so that clients do not try that.
            "/version" => ok(json!({"etcdserver": "2.3.8", "etcdcluster": "2.3.0"})),
            "/health" => match self.router.call(&self.space, KvQuery::Health).await {
                Ok(_) => ok(json!({"health": "true"})),
                Err(_) => {
                    reply(StatusCode::SERVICE_UNAVAILABLE, JSON, line(&json!({"health": "false"})))
                }
            },
            "/v2/machines" => reply(StatusCode::OK, TEXT, self.url.clone()),
            "/v2/members" => ok(json!({"members": [member]})),
            "/v2/members/leader" => ok(member),
            "/v2/stats/self" => ok(
                json!({"name": name, "id": id, "state": "StateLeader", "leaderInfo": {"leader": id}}),
            ),
            "/v2/stats/leader" => ok(json!({"leader": id, "followers": {}})),
            path if path.starts_with("/v3") => {
                let error = json!({"error": NO_V3, "message": NO_V3, "code": UNIMPLEMENTED});
                return reply(StatusCode::NOT_IMPLEMENTED, JSON, line(&error));
            }
            _ => return reply(StatusCode::NOT_FOUND, TEXT, NOT_FOUND),
        };
        match head.method {
            Method::GET | Method::HEAD => response,
            _ => not_allowed("GET,HEAD"),
        }
    }

    async fn keys(
        self: &Arc<Self>,
        head: &Parts,
        key: &str,
        body: Incoming,
    ) -> Result<Reply, KeyError> {
        let is_write = matches!(head.method, Method::PUT | Method::POST | Method::DELETE);
        if !is_write && !matches!(head.method, Method::GET | Method::HEAD) {
            return Ok(not_allowed("HEAD,GET,PUT,POST,DELETE"));
        }
        let (form, _permit) = self.form(head, body).await?;
        let query = head.uri.query().unwrap_or_default().as_bytes();
        [&form[..], query].into_iter().try_for_each(check_escapes)?;
        let fields = form_urlencoded::parse(&form).chain(form_urlencoded::parse(query));
        let parameters =
            Parameters::parse(&fields.collect::<Vec<_>>(), head.method == Method::GET)?;
        let key = normalize(&percent_encoding::percent_decode_str(key).decode_utf8_lossy());
        check_key(&key)?;
        if is_write {
            self.write(head.method.as_str(), key, parameters).await
        } else if parameters.wait && !parameters.quorum {
            self.watch(key, &parameters).await
        } else {
            self.read(key, &parameters).await
        }
    }

    /// Reads the request's form. Like etcd, this ignores any other body.
    async fn form(
        &self,
        head: &Parts,
        body: Incoming,
    ) -> Result<(Bytes, Option<OwnedSemaphorePermit>), KeyError> {
        let kind = head.headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
        let kind = kind.and_then(|kind| kind.split(';').next()).unwrap_or_default().trim();
        let is_form = kind.eq_ignore_ascii_case("application/x-www-form-urlencoded");
        if !is_form || !matches!(head.method, Method::PUT | Method::POST) {
            return Ok((Bytes::new(), None));
        }
        let size = body.size_hint().upper().and_then(|size| usize::try_from(size).ok());
        let permit = self.quota.buffer(size.unwrap_or(usize::MAX).min(FORM_BYTES_MAX))?;
        match tokio::time::timeout(FORM_TIMEOUT, Limited::new(body, FORM_BYTES_MAX).collect()).await
        {
            Ok(Ok(form)) => Ok((form.to_bytes(), Some(permit))),
            Ok(Err(error)) if error.is::<LengthLimitError>() => Err(KeyErrorKind::TooLarge
                .because(format!("value is limited to {VALUE_BYTES_MAX} bytes"))),
            _ => Err(KeyErrorKind::InvalidField.because("the request body is incomplete")),
        }
    }

    async fn write(
        &self,
        method: &str,
        key: String,
        parameters: Parameters,
    ) -> Result<Reply, KeyError> {
        let omits_nodes = parameters.no_value_on_success && method != "DELETE";
        let write = parameters.into_write(method, key);
        write.check_size()?;
        let result = self.router.call(&self.space, KvQuery::Write(write)).await?;
        let mut response = response(&result)?;
        let status = match (response.action, &response.prev_node) {
            (KeyAction::Create, _) | (KeyAction::Set, None) => StatusCode::CREATED,
            _ => StatusCode::OK,
        };
        if omits_nodes {
            (response.node, response.prev_node) = (None, None);
        }
        // The write has happened, so its response is sent whatever the quota says.
        let bytes = line(&response);
        let body = match self.quota.buffer(bytes.len()) {
            Ok(_permit) => Bytes::from_owner(Buffered { bytes, _permit }),
            Err(_) => bytes.into(),
        };
        Ok(with_indexes(reply(status, JSON, body), &result))
    }

    async fn read(&self, key: String, parameters: &Parameters) -> Result<Reply, KeyError> {
        let _turn = self.quota.read().await?;
        let query =
            KvQuery::Read { key, recursive: parameters.recursive, quorum: parameters.quorum };
        let result = self.router.call(&self.space, query).await;
        let result = result.inspect_err(|_| self.quota.charge_read(0))?;
        let bytes = line(&response(&result)?);
        self.quota.charge_read(bytes.len());
        let body = Buffered { _permit: self.quota.buffer(bytes.len())?, bytes };
        Ok(with_indexes(reply(StatusCode::OK, JSON, Bytes::from_owner(body)), &result))
    }

    /// Sends the headers at once, and then the first matching change, or all of them with `stream`.
    async fn watch(
        self: &Arc<Self>,
        key: String,
        parameters: &Parameters,
    ) -> Result<Reply, KeyError> {
        let permit = self.quota.watcher()?;
        let (recursive, since) = (parameters.recursive, parameters.wait_index);
        let filter = KeyFilter { key, recursive, since, is_replay: true };
        let past = self.router.call(&self.space, KvQuery::Replay(filter.clone())).await?;
        let mut reply = with_indexes(reply(StatusCode::OK, JSON, ()), &past);
        let watch = Watch {
            session: self.clone(),
            filter: KeyFilter { since: since.max(past.index + 1), is_replay: false, ..filter },
            past: Some(past).filter(|past| matches!(past.data, KvData::Change(_))),
            is_stream: parameters.stream,
            _permit: permit,
        };
        *reply.body_mut() =
            Body::from_stream(futures_util::stream::try_unfold(Some(watch), Watch::next));
        Ok(reply)
    }
}

struct Watch {
    session: Arc<Session>,
    filter: KeyFilter,
    past: Option<KvResult>,
    is_stream: bool,
    _permit: OwnedSemaphorePermit,
}

impl Watch {
    /// An error closes the connection. The client then repeats its request, and gets the error.
    async fn next(watch: Option<Self>) -> Result<Option<(Vec<u8>, Option<Self>)>, KeyError> {
        let Some(mut watch) = watch else { return Ok(None) };
        let Session { router, space, .. } = &*watch.session;
        let result = loop {
            let result = match watch.past.take() {
                Some(past) => past,
                None => router.call(space, KvQuery::Wait(watch.filter.clone())).await?,
            };
            if let KvData::Change(change) = &result.data {
                watch.filter.since = change.index() + 1;
                break result;
            }
            watch.filter.since = watch.filter.since.max(result.index + 1);
        };
        Ok(Some((line(&response(&result)?), Some(watch).filter(|watch| watch.is_stream))))
    }
}

/// Rejects a `%` without two hexadecimal digits, which shows that a value was not encoded.
fn check_escapes(form: &[u8]) -> Result<(), KeyError> {
    for field in form.split(|byte| *byte == b'&') {
        let escapes = (0..field.len()).filter(|at| field[*at] == b'%');
        for escape in escapes.map(|at| &field[at..field.len().min(at + 3)]) {
            if escape.len() < 3 || !escape[1..].iter().all(u8::is_ascii_hexdigit) {
                let cause = format!("invalid URL escape {:?}", String::from_utf8_lossy(escape));
                return Err(KeyErrorKind::InvalidForm.because(cause));
            }
        }
    }
    Ok(())
}

fn response(result: &KvResult) -> Result<etcd::Response, KeyError> {
    match &result.data {
        KvData::Node(node) => Ok(etcd::Response::of_read(node, result.now)),
        KvData::Change(change) => Ok(etcd::Response::of_change(change, result.now)),
        KvData::None => Err(KeyErrorKind::Unavailable.because("the master sent no data")),
    }
}

fn line(value: &impl Serialize) -> Vec<u8> {
    // These types have only string keys, so they always serialize.
    let mut bytes = serde_json::to_vec(value).unwrap_or_default();
    bytes.push(b'\n');
    bytes
}

fn reply(status: StatusCode, content_type: &'static str, body: impl Into<Body>) -> Reply {
    let mut reply = Reply::new(body.into());
    *reply.status_mut() = status;
    reply.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    reply
}

fn with_indexes(mut reply: Reply, result: &KvResult) -> Reply {
    let headers =
        [(INDEX, result.index), (RAFT_INDEX, result.raft_index), (RAFT_TERM, result.term)];
    reply.headers_mut().extend(headers.map(|(name, value)| (name, value.into())));
    reply
}

fn not_allowed(methods: &'static str) -> Reply {
    let mut reply = reply(StatusCode::METHOD_NOT_ALLOWED, TEXT, "Method Not Allowed\n");
    reply.headers_mut().insert(header::ALLOW, HeaderValue::from_static(methods));
    reply
}

pub(super) fn failure(error: &KeyError) -> Reply {
    let status = StatusCode::from_u16(error.kind.describe().1).unwrap_or(StatusCode::BAD_REQUEST);
    let mut reply = reply(status, JSON, line(&etcd::Error::from(error)));
    reply.headers_mut().insert(INDEX, error.index.into());
    reply
}
