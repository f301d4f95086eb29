//! Confines the clients of a Docker socket to the Docker API.

use http::{Request, Uri};

/// The path under which the API's other listeners serve the Docker API.
const PREFIX: &str = "/docker";

/// Moves a request below [`PREFIX`], where every path has an endpoint and none changes anything. Removes
/// its headers, so that it cannot present credentials or upgrade the connection.
pub(super) fn confine<B>(request: &mut Request<B>) {
    let path = request.uri().path_and_query().map_or("", |path| path.as_str());
    let uri = format!("{PREFIX}/{}", path.trim_start_matches('/')).parse();
    *request.uri_mut() = uri.unwrap_or(Uri::from_static(PREFIX));
    request.headers_mut().clear();
    request.extensions_mut().remove::<hyper::upgrade::OnUpgrade>();
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::endpoint;
    use bramble_protocol::operations::Requirement;

    #[test]
    fn no_request_reaches_another_endpoint() {
        let own = bramble_protocol::operations::resources()
            .map(|resource| resource.path.replace(['{', '}', '+', '*'], ""));
        for path in own.chain(["*".into(), "http://host/v2/apps".into(), "host:80".into()]) {
            for prefix in ["", "/..", "/%2e%2e", "/v1.44/../..", "//"] {
                for method in ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE"] {
                    let request = Request::builder().method(method).uri(format!("{prefix}{path}"));
                    let mut request = request.body(()).unwrap();
                    confine(&mut request);
                    let found = endpoint::find(request.method(), request.uri().path()).unwrap();
                    assert!(found.resource.path.starts_with("/docker/"), "{method} {prefix}{path}");
                    assert!(
                        found
                            .resource
                            .endpoints
                            .iter()
                            .all(|it| it.requirement == Requirement::ViewAll)
                    );
                }
            }
        }
    }
}
