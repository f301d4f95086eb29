//! Defines the middlewares that the routes of all apps can name.

use super::{invalid, parse};
use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use axum::body::Body;
use bramble_core::command::Command;
use bramble_core::level::Gate;
use bramble_core::model::Middleware;
use bramble_core::remedy::{Operation, Remedy};
use bramble_core::services::middleware_name;
use bramble_protocol::native::{MiddlewareDefinition, MiddlewareView};

const MIDDLEWARES_MAX: usize = 256;
const NAME_BYTES_MAX: usize = 63;
/// The service table has a copy for each route. This is room for about 200 users.
const OPTIONS_BYTES_MAX: usize = 16 * 1024;

pub(crate) fn list(call: &RequestContext) -> Vec<MiddlewareView> {
    call.api().store.read(|state| {
        state.middlewares.keys().filter_map(|name| MiddlewareView::of(state, name)).collect()
    })
}

fn view(call: &RequestContext, name: &str) -> Result<MiddlewareView, ApiError> {
    call.api().store.read(|state| MiddlewareView::of(state, name)).ok_or_else(|| {
        ApiError::Argument(format!("the cluster has no middleware named {name}"))
            .with_remedy(Remedy::run("list the middlewares", Operation::ListMiddlewares))
    })
}

pub(crate) async fn put(
    call: &RequestContext,
    name: &str,
    body: Body,
) -> Result<MiddlewareView, ApiError> {
    let (name, MiddlewareDefinition { options }) =
        (middleware_name(name), parse(call, body).await?);
    let is_valid = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.chars().all(is_valid) {
        let rule =
            format!("must have 1 to {NAME_BYTES_MAX} letters, digits, hyphens or underscores");
        return Err(invalid("name", rule));
    }
    let bytes: usize = options.iter().map(|(option, value)| option.len() + value.len()).sum();
    if !(1..=OPTIONS_BYTES_MAX).contains(&bytes) {
        return Err(invalid("options", format!("must have 1 to {OPTIONS_BYTES_MAX} bytes")));
    }
    let names = Vec::from_iter(options.keys().map(|option| option.to_lowercase()));
    let values = options.values().map(|value| value.trim());
    let middleware =
        Middleware::for_cluster(&Vec::from_iter(names.iter().map(String::as_str).zip(values)))
            .map_err(|error| invalid("options", format!("{name} {error}")))?;
    call.api().store.read(|state| {
        if !state.supports(Gate::Middlewares) {
            return Err(ApiError::UpgradeFirst("middlewares"));
        }
        if state.middlewares.len() >= MIDDLEWARES_MAX && !state.middlewares.contains_key(&name) {
            return Err(invalid(
                "name",
                format!("a cluster has at most {MIDDLEWARES_MAX} middlewares"),
            ));
        }
        Ok(())
    })?;
    let middleware = Some(Box::new(middleware));
    change::commit(call, Command::SetMiddleware { name: name.clone(), middleware }).await?;
    view(call, &name)
}

pub(crate) async fn remove(call: &RequestContext, name: &str) -> Result<(), ApiError> {
    let MiddlewareView { name, apps, .. } = view(call, &middleware_name(name))?;
    if !apps.is_empty() {
        return Err(ApiError::Argument(format!(
            "the middleware {name} is used by {}. Remove it from their routes first",
            apps.join(", ")
        )));
    }
    change::commit(call, Command::SetMiddleware { name, middleware: None }).await.map(drop)
}
