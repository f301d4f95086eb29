//! Asks a route's authentication server whether to admit a request, as Traefik's ForwardAuth does.

use super::body::ResponseBody;
use super::forwarded::Origin;
use super::{HttpProxy, headers, pages};
use crate::services::plan::Target;
use bramble_core::services::{ForwardAuth, HttpRoute};
use http::header::{ACCEPT, CONNECTION, CONTENT_LENGTH, EXPECT, HOST, UPGRADE};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode};
use http_body_util::{BodyExt, Empty, Limited};
use std::time::Duration;
use tokio::time::timeout;

/// How long the server may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// A longer body of an approval is not read, which closes the connection to the server.
const BODY_BYTES_MAX: usize = 64 * 1024;
/// Other headers from which servers read the original request.
const ALTERNATIVE_HEADERS: [&str; 3] = ["x-original-url", "x-original-uri", "x-original-method"];

/// The headers that the server has set for the task. They are added last, so that the client's `Connection`
/// header cannot remove them.
#[derive(Clone)]
pub(super) struct Identity(pub HeaderMap);

impl HttpProxy {
    /// Returns the response for a request that is not admitted.
    pub(super) async fn authenticate(
        &self,
        (auth, server): (&ForwardAuth, Option<&Target>),
        parts: &mut Parts,
        origin: &Origin,
    ) -> Option<Response<ResponseBody>> {
        // The server may need a header that it also sets, such as `Authorization`.
        let question = question(auth, parts, origin);
        let forged: Vec<HeaderName> =
            parts.headers.keys().filter(|name| auth.is_identity(name.as_str())).cloned().collect();
        for name in forged {
            parts.headers.remove(name);
        }
        let response = match server.zip(question) {
            Some((server, question)) => {
                self.fetch(server, &question, origin, RESPONSE_TIMEOUT).await
            }
            None => None,
        };
        let Some(mut response) = response else {
            let text = "the authentication server is unavailable";
            return Some(pages::page(
                StatusCode::SERVICE_UNAVAILABLE,
                parts.headers.get(ACCEPT),
                text,
            ));
        };
        if !response.status().is_success() {
            headers::rewrite_response(
                response.headers_mut(),
                &HttpRoute::default(),
                ("", origin),
                false,
            );
            return Some(response);
        }
        let listed = response
            .headers()
            .iter()
            .filter(|(name, _)| auth.headers.iter().any(|own| own == name.as_str()));
        parts
            .extensions
            .insert(Identity(listed.map(|(name, value)| (name.clone(), value.clone())).collect()));
        let _only_frees_the_connection =
            timeout(RESPONSE_TIMEOUT, Limited::new(response.into_body(), BODY_BYTES_MAX).collect())
                .await;
        None
    }
}

/// Returns the request to the server: the client's headers, with a description of its request.
fn question(auth: &ForwardAuth, original: &Parts, origin: &Origin) -> Option<Parts> {
    let mut parts = original.clone();
    parts.extensions.clear();
    headers::rewrite_request(
        &mut parts,
        &Empty::<bytes::Bytes>::new(),
        &HttpRoute::default(),
        origin,
        false,
    )?;
    for name in [CONNECTION, CONTENT_LENGTH, EXPECT, UPGRADE] {
        parts.headers.remove(name);
    }
    for name in ALTERNATIVE_HEADERS {
        parts.headers.remove(name);
    }
    // The server must judge the host that the route has matched, whatever a proxy has named.
    let mut host = headers::host(&original.uri, &original.headers)?;
    // The server builds its redirects from this, so it needs the port that the client used.
    if let Some(port) = headers::authority(&original.uri, &original.headers)?.port_u16() {
        host = format!("{host}:{port}");
    }
    let uri = original.uri.path_and_query().map_or("/", |path| path.as_str());
    let own = auth.port.map_or_else(|| auth.host.clone(), |port| format!("{}:{port}", auth.host));
    for (name, value) in [
        ("x-forwarded-method", original.method.as_str()),
        ("x-forwarded-host", &host),
        ("x-forwarded-uri", uri),
    ] {
        parts.headers.insert(name, HeaderValue::from_str(value).ok()?);
    }
    parts.headers.insert(HOST, HeaderValue::from_str(&own).ok()?);
    (parts.method, parts.uri) = (Method::GET, auth.path.parse().ok()?);
    Some(parts)
}
