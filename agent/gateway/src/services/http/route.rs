//! Matches a request to a route and checks that the client may use it.

use super::body::ResponseBody;
use super::forwarded::Origin;
use super::{ClientInfo, HttpProxy, headers, pages};
use crate::services::plan::{Target, Transport};
use crate::services::relay::RoutingState;
use bramble_core::model::AppId;
use bramble_core::services::{Cidr, ForwardAuth, HttpRoute};
use http::header::ACCEPT;
use http::request::Parts;
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use std::sync::{Arc, LazyLock};

/// The route for an app that defines no HTTP route but whose service port also serves the routes of
/// other apps.
static DEFAULT_ROUTE: LazyLock<Arc<HttpRoute>> = LazyLock::new(Arc::default);

impl HttpProxy {
    /// Sets `app` if the request is forwarded to one.
    pub(super) async fn handle_request(
        &self,
        routing: Arc<RoutingState>,
        request: Request<Incoming>,
        (host, path): (&str, &str),
        origin: &Origin,
        app: &mut Option<AppId>,
    ) -> Response<ResponseBody> {
        let ((mut parts, body), client_info) = (request.into_parts(), origin.connection);
        let reject = |problem| {
            let text = format!("cannot route the request: {problem}");
            pages::page(StatusCode::BAD_REQUEST, parts.headers.get(ACCEPT), &text)
        };
        if let Some(problem) = headers::host_problem(&parts.headers, host) {
            return reject(problem);
        }
        let challenge = routing.plan.acme_challenge.as_ref();
        if let Some(token) = challenge.and_then(|challenge| challenge.respond(host, path)) {
            return pages::text(token);
        }
        let Some((route, target)) = find(&routing, host, path, client_info) else {
            if host.is_empty() {
                return reject("it has no Host header");
            }
            let text = format!("no app is configured for {host}{path}");
            return pages::page(StatusCode::NOT_FOUND, parts.headers.get(ACCEPT), &text);
        };
        if let Some(response) = intercept(&routing, route, target, &parts, host, origin) {
            return response;
        }
        if let Some(user) = &route.user
            && (route.forward_auth.is_none() || *user != ForwardAuth::lock())
            && !Box::pin(self.users.authenticate(&parts.headers, route)).await
        {
            return pages::unauthorized(&parts.headers, &user.realm);
        }
        if let Some(auth) = &route.forward_auth
            && let Some(response) = Box::pin(self.authenticate(
                (auth, target.authenticator.as_deref()),
                &mut parts,
                origin,
            ))
            .await
        {
            return response;
        }
        let start = route.start.as_deref().filter(|_| path == "/");
        if let Some(response) = start.and_then(pages::redirect) {
            return response;
        }
        let (route, mut target) = (route.clone(), target.clone());
        // Release the routing state, so that a long-running response does not keep an old version
        // in memory.
        drop(routing);
        *app = target.app.clone();
        let _in_flight = app.as_ref().map(|app| self.counters.start_request(app));
        if target.options.wakes
            && target.servers.is_empty()
            && let Some(woken_target) = Box::pin(self.wake_target((host, path), client_info)).await
        {
            target = woken_target;
        }
        let request = Request::from_parts(parts, body);
        self.forward(&route, target, request, (host, path), origin).await
    }

    /// Wakes an app that may have scaled to zero, and returns the request's target once an instance
    /// is running.
    pub(super) async fn wake_target(
        &self,
        (host, path): (&str, &str),
        client_info: ClientInfo,
    ) -> Option<Arc<Target>> {
        let app = find(&self.state(), host, path, client_info)?.1.app.clone()?;
        let lookup = |routing: &RoutingState| {
            let (_, target) = find(routing, host, path, client_info)?;
            (!target.servers.is_empty()).then(|| target.clone())
        };
        self.waker.wake(&app, || self.state(), lookup).await
    }
}

fn find<'a>(
    routing: &'a RoutingState,
    host: &str,
    path: &str,
    client_info: ClientInfo,
) -> Option<(&'a Arc<HttpRoute>, &'a Arc<Target>)> {
    if let Some(routed) = routing.plan.http_routes.find(host, path) {
        return Some((&routed.route, &routed.target));
    }
    let target = routing.plan.ports.get(&(Transport::Tcp, client_info.port))?;
    target.app.is_some().then_some((&*DEFAULT_ROUTE, target))
}

/// Returns the response for a request that is denied or redirected before it reaches the app.
fn intercept(
    routing: &RoutingState,
    route: &HttpRoute,
    target: &Target,
    parts: &Parts,
    host: &str,
    origin: &Origin,
) -> Option<Response<ResponseBody>> {
    let client = origin.client;
    let is_accepted = routing.accepts_forwarded(target, client, origin.connection.client.ip());
    if !is_accepted || !Cidr::allow_list_permits(&route.clients, client) {
        let text = "your IP address is not allowed to access this app";
        return Some(pages::page(StatusCode::FORBIDDEN, parts.headers.get(ACCEPT), text));
    }
    let path = parts.uri.path_and_query().map_or("/", |path| path.as_str());
    if route.to_https && !origin.https {
        let host = origin.forwarded_host().unwrap_or(host);
        return pages::redirect(&format!("https://{host}{path}"));
    }
    None
}
