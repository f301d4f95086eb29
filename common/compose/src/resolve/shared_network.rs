//! Translates `network_mode: service:NAME` and `container:NAME`.

use crate::cluster::Cluster;
use crate::definition::Definition;
use crate::draft::app::AppDraft;
use crate::draft::membership::NetworkMode;
use crate::error::TranslateError;
use crate::syntax::ids;
use bramble_core::model::{LABEL_NETWORK_OF, LABEL_PLACE_WITH, NETWORK_LABEL_ALIASES, ReadyWhen};

/// Lets each member follow its owner. The owner is often a VPN, so a member never gets another network.
pub(crate) fn resolve(drafts: &mut [AppDraft], cluster: &Cluster) -> Result<(), TranslateError> {
    let owners = drafts
        .iter()
        .map(|draft| draft.network_of.as_ref().map(|_| owner(draft, drafts, cluster)).transpose());
    let owners = owners.collect::<Result<Vec<_>, _>>()?;
    for (draft, owner) in drafts.iter_mut().zip(owners) {
        let Some(Owner { id, is_host_network, is_in_input }) = owner else { continue };
        if !draft.published.is_empty() {
            return Err(error(draft, format!("it cannot publish ports. Publish them in {id}")));
        }
        draft.exposed.clear();
        if is_host_network {
            (draft.network_mode, draft.memberships) = (NetworkMode::Host, Vec::new());
        }
        draft.labels.insert(
            if is_host_network { LABEL_PLACE_WITH } else { LABEL_NETWORK_OF }.into(),
            id.clone(),
        );
        if is_in_input && !draft.dependencies.contains(&id) {
            draft.lifecycle.conditions.push((id.clone(), ReadyWhen::Started));
            draft.dependencies.push(id);
        }
    }
    Ok(())
}

struct Owner {
    id: String,
    is_host_network: bool,
    is_in_input: bool,
}

fn error(draft: &AppDraft, problem: String) -> TranslateError {
    TranslateError::at(
        &format!("network {} of {}", draft.network_of.as_deref().unwrap_or_default(), draft.name),
        problem,
    )
}

/// Follows a chain of members to the app that has the namespace.
fn owner(
    member: &AppDraft,
    drafts: &[AppDraft],
    cluster: &Cluster,
) -> Result<Owner, TranslateError> {
    let mut current = member;
    for _ in 0..=drafts.len() {
        let Some((kind, name)) =
            current.network_of.as_deref().and_then(|mode| mode.split_once(':'))
        else {
            return Ok(Owner {
                id: current.id(),
                is_host_network: current.is_host_network(),
                is_in_input: true,
            });
        };
        let is_named = |draft: &&AppDraft| {
            draft.name == name || (kind == "container" && draft.names().any(|alias| alias == name))
        };
        match drafts.iter().find(is_named) {
            Some(next) => current = next,
            None if kind == "service" => {
                return Err(error(member, format!("no active service is named {name}")));
            }
            None => return deployed_owner(name, cluster).map_err(|problem| error(member, problem)),
        }
    }
    Err(error(member, "the services refer to each other".into()))
}

fn deployed_owner(name: &str, cluster: &Cluster) -> Result<Owner, String> {
    let is_named = |app: &&Definition| {
        let mut aliases = app
            .networks
            .iter()
            .filter_map(|network| network.labels.get(NETWORK_LABEL_ALIASES))
            .flat_map(|all| all.split(','));
        app.group_and_name().1 == ids::part(name)
            || app.id().trim_matches('/') == name.trim_matches('/')
            || aliases.any(|alias| alias == name)
    };
    match cluster.deployed().filter(is_named).collect::<Vec<_>>()[..] {
        [app] => Ok(Owner {
            id: app.id().into(),
            is_host_network: app.is_host_network(),
            is_in_input: false,
        }),
        [] => Err(format!("no app is named {name}. Deploy it first")),
        [first, ..] => {
            Err(format!("several apps are named {name}. Use an ID, as in container:{}", first.id()))
        }
    }
}
