//! Sets what a restricted agent gets.

use super::{invalid, users};
use crate::call::RequestContext;
use crate::error::ApiError;
use bramble_core::command::Command;
use bramble_core::model::{
    AgentId, AppPolicy, GroupId, Label, Published, Restriction, RestrictionChange,
};
use bramble_core::remedy::{Operation, Remedy};
use bramble_net::split_address;
use bramble_protocol::native::RestrictionView;

const ITEMS_MAX: usize = 1000;
const DEFAULT_PORT: u16 = 7443;
const ADDRESS_BYTES_MAX: usize = 260;

pub(super) fn parse_address(text: &str) -> Result<Option<String>, ApiError> {
    let address =
        if text.contains(':') { text.to_string() } else { format!("{text}:{DEFAULT_PORT}") };
    let is_plain = text.len() <= ADDRESS_BYTES_MAX
        && text.chars().all(|c| c.is_ascii_alphanumeric() || ".-:[]".contains(c));
    match () {
        () if text.is_empty() => Ok(None),
        () if is_plain && split_address(&address).is_ok() => Ok(Some(address)),
        () => Err(invalid("address", "must be HOST or HOST:PORT, such as vps.example.com")),
    }
}

pub(super) fn view(Restriction { run, published, address }: &Restriction) -> RestrictionView {
    let publish = published.hosts.iter().cloned().chain(published.ports.iter().map(u16::to_string));
    RestrictionView {
        run: Some(run.iter().map(GroupId::to_string).collect()),
        publish: Some(publish.collect()),
        address: address.clone(),
    }
}

pub(super) fn command(
    call: &RequestContext,
    agent_id: &AgentId,
    patch: RestrictionView,
) -> Result<Command, ApiError> {
    let current = call.api().store.read(|state| state.restricted.get(agent_id).cloned());
    let mut restriction = current.ok_or_else(|| {
        let remedy = Remedy::run(
            "a restricted agent joins with its own kind of token",
            Operation::CreateAgentToken,
        );
        ApiError::Argument("this node is not restricted: it runs and serves every app".into())
            .with_remedy(remedy)
    })?;
    if [&patch.run, &patch.publish].into_iter().flatten().any(|items| items.len() > ITEMS_MAX) {
        return Err(invalid("restriction", format!("a list has at most {ITEMS_MAX} items")));
    }
    if let Some(paths) = patch.run {
        restriction.run = paths.iter().map(|path| users::group(path)).collect::<Result<_, _>>()?;
        if restriction.run.contains(&GroupId::root()) {
            return Err(invalid("run", "must name an app or a group, such as /edge"));
        }
    }
    if let Some(items) = patch.publish {
        restriction.published = parse_published(&items)?;
        if restriction.published.ports.contains(&call.shared.port) {
            let port = call.shared.port;
            return Err(invalid(
                "publish",
                format!(
                    "{port} is the API's port, which a restricted agent never serves. Reach the API over a VPN or SSH"
                ),
            ));
        }
    }
    if let Some(address) = patch.address {
        restriction.address = parse_address(&address)?;
    }
    Ok(Command::Restrict(RestrictionChange::Set { agent_id: agent_id.clone(), restriction }.into()))
}

/// Hostnames are read like those of a route.
fn parse_published(items: &[String]) -> Result<Published, ApiError> {
    const LABEL: &str = "HAPROXY_0_VHOST";
    let mut published = Published::default();
    for item in items {
        let is_host = item.contains(|c: char| c.is_alphabetic() || c == '.')
            && !item.contains([':', '/', ' '])
            && Label::named(LABEL).is_some_and(|label| label.error(item).is_none());
        match item.parse() {
            Ok(port @ 1..) => _ = published.ports.insert(port),
            _ if is_host => {
                let labels = [(LABEL.into(), item.clone())].into();
                published.hosts.extend(AppPolicy::of(&labels).for_port(0, &labels).hosts());
            }
            _ => {
                return Err(invalid(
                    "publish",
                    format!("{item:?} is neither a route's hostname nor a service port"),
                ));
            }
        }
    }
    Ok(published)
}
