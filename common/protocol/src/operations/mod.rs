//! The table of all API operations. Routing, authorization, the client, the web UI's requests, `/help`, the OpenAPI
//! description and `docs/reference/operations.md` derive from it.
//!
//! Each operation is a type with a field for each parameter of its path and query. [`declare`] has the syntax.

pub mod content;
mod declare;
mod docker;
mod endpoint;
mod marathon;
mod native;
pub mod path;
mod query;
mod schedulers;
mod web_ui;

pub use docker::types::*;
pub use endpoint::{Endpoint, PathBehavior, Requirement, Resource, ResponseFormat, ServedBy};
pub use marathon::types::*;
pub use native::types::*;
pub use native::visit as visit_native;
pub use path::PathParams;
pub use query::{DockerFlag, Parameter, ParameterKind, QueryValue};
pub use schedulers::types::*;
pub use web_ui::types::*;

use content::Content;
use http::Method;

pub const NATIVE_PREFIX: &str = "/v1/bramble/";

/// The APIs on the HTTP port, with their titles.
pub static APIS: [(&str, &[Resource]); 3] = [
    ("Marathon", marathon::RESOURCES),
    ("bramble", native::RESOURCES),
    ("Chronos and Mesos", schedulers::RESOURCES),
];

/// Returns all paths. The first that matches a request serves it.
pub fn resources() -> impl Iterator<Item = &'static Resource> {
    let apis = APIS.iter().flat_map(|(_, resources)| *resources);
    web_ui::RESOURCES.iter().chain(apis).chain(docker::RESOURCES)
}

pub trait Operation {
    const ENDPOINT: &'static Endpoint;
    type Body: Content;
    type Response: Content;

    /// Reads the parameters of a request. Unknown parameters and invalid values are ignored.
    fn parse(path: &PathParams, query: &[(String, String)]) -> Self;

    fn route(&self) -> Route;
}

/// Visits the types of operations. It is generic, so that their schemas are not compiled into the binary.
pub trait Visitor {
    fn operation<O: Operation>(&mut self);
}

/// The path and query of an operation's request.
#[derive(Clone)]
pub struct Route {
    pub endpoint: &'static Endpoint,
    /// The encoded path and query.
    pub uri: String,
}

impl Route {
    fn new(endpoint: &'static Endpoint, path: &[&str], query: &[Vec<String>]) -> Self {
        let mut uri = path::fill(endpoint.path, path);
        let mut separator = '?';
        for (parameter, values) in endpoint.query.iter().zip(query) {
            for value in values {
                uri += &format!("{separator}{}={}", parameter.name(), path::encode(value));
                separator = '&';
            }
        }
        Self { endpoint, uri }
    }

    pub fn method(&self) -> &'static Method {
        &self.endpoint.method
    }

    pub fn is<O: Operation>(&self) -> bool {
        self.endpoint.name == O::ENDPOINT.name
    }
}

impl<O: Operation> From<O> for Route {
    fn from(operation: O) -> Self {
        operation.route()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_values_are_encoded() {
        for (route, uri) in [
            (GetApp::new("/prod/web").route(), "/v2/apps/prod/web"),
            (GetPodVersion::new("/a b?", "t").route(), "/v2/pods/a%20b%3F::versions/t"),
            (
                PutGroup::new("/").partial_update(Some(false)).route(),
                "/v2/groups?partialUpdate=false",
            ),
            (GetVolume::new("db#/x/archive").route(), "/v1/bramble/volumes/db%23%2Fx%2Farchive"),
            (
                RestoreState::new().node(&["a=b".into(), "ä&".into()]).route(),
                "/v1/bramble/restore?node=a%3Db&node=%C3%A4%26",
            ),
        ] {
            assert_eq!(route.uri, uri);
        }
    }

    struct RoundTrip(usize);

    impl Visitor for RoundTrip {
        fn operation<O: Operation>(&mut self) {
            let Endpoint { path: pattern, query, name, .. } = O::ENDPOINT;
            let value = |kind| if kind == ParameterKind::Flag { "true" } else { "7" };
            let pairs = Vec::from_iter(
                query.iter().map(|parameter| (parameter.name(), value(parameter.kind).to_string())),
            );
            let sent = Route::new(
                O::ENDPOINT,
                &["a #?%", "b"],
                &Vec::from_iter(pairs.iter().map(|pair| vec![pair.1.clone()])),
            );
            let segments = path::segments(sent.uri.split('?').next().unwrap());
            let params = path::match_pattern(pattern, &segments).expect(name);
            assert_eq!(O::parse(&params, &pairs).route().uri, sent.uri, "{name}");
            self.0 += 1;
        }
    }

    #[test]
    fn a_server_reads_what_a_client_writes() {
        let mut visitor = RoundTrip(0);
        for visit in
            [visit_native, marathon::visit, schedulers::visit, docker::visit, web_ui::visit]
        {
            visit(&mut visitor);
        }
        assert_eq!(visitor.0, resources().flat_map(|resource| resource.endpoints).count());
    }
}
