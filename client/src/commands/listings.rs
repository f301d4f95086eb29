//! The objects of each kind and their names, for `inspect`, shell completion and the correction of typos.

use super::args::{Names, for_each};
use crate::api::Client;
use crate::output::print_json;
use anyhow::{Result, bail};
use bramble_core::model::qualified_name;
use bramble_core::typo::closest_match;
use bramble_protocol::operations as op;
use clap::ValueEnum;
use serde::Serialize;
use serde_json::{Value, json};

/// The shortest abbreviation of an ID.
const ID_CHARS_MIN: usize = 4;

/// The nouns of the CLI that have names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Kind {
    App,
    Pod,
    Job,
    Deployment,
    Node,
    Image,
    Volume,
    Network,
    Secret,
    User,
    Framework,
    Role,
    Certificate,
}

struct Object {
    name: String,
    id: String,
    json: Value,
}

/// `identify` returns an object's name, and its ID if it has one.
fn objects<T: Serialize>(all: Vec<T>, identify: impl Fn(&T) -> (&str, &str)) -> Vec<Object> {
    let convert = |item: &T| {
        let (name, id) = identify(item);
        Object { name: name.trim_start_matches('/').into(), id: id.into(), json: json!(item) }
    };
    all.iter().map(convert).collect()
}

impl Kind {
    pub fn noun(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    async fn list(self, client: &Client) -> Result<Vec<Object>> {
        let only_names = |names: Vec<String>| objects(names, |name| (name, ""));
        Ok(match self {
            Self::App => only_names(
                client.apps().await?.parse()?.apps.into_iter().map(|app| app.id).collect(),
            ),
            Self::Pod => {
                only_names(client.pods().await?.parse()?.into_iter().map(|pod| pod.id).collect())
            }
            Self::Node => {
                let agents = client
                    .call(op::ListAgents::new())
                    .await?
                    .parse()?
                    .into_iter()
                    .map(|agent| agent.name);
                let masters = client
                    .call(op::ListMasters::new())
                    .await?
                    .parse()?
                    .into_iter()
                    .map(|master| master.name);
                only_names(agents.chain(masters).collect())
            }
            Self::Job => {
                objects(client.call(op::ListJobs::new()).await?.parse()?, |job| (&job.name, ""))
            }
            Self::Deployment => {
                objects(client.call(op::ListDeployments::new()).await?.parse()?, |found| {
                    (found.apps.first().map_or(&found.id, |rollout| &rollout.app), &found.id)
                })
            }
            Self::Image => objects(client.call(op::ListImages::new()).await?.parse()?, |image| {
                (&image.reference, image.digest.trim_start_matches("sha256:"))
            }),
            Self::Volume => {
                let volumes =
                    client.call(op::ListVolumes::new().usage(Some(false))).await?.parse()?;
                only_names(volumes.iter().map(|volume| volume.display_name().to_string()).collect())
            }
            Self::Network => {
                objects(client.call(op::ListNetworks::new()).await?.parse()?.networks, |network| {
                    (&network.name, "")
                })
            }
            Self::Secret => {
                objects(client.call(op::ListSecrets::new()).await?.parse()?.secrets, |secret| {
                    (&secret.name, "")
                })
            }
            Self::User => {
                objects(client.call(op::ListUsers::new()).await?.parse()?.users, |user| {
                    (&user.name, "")
                })
            }
            Self::Framework => {
                objects(client.call(op::ListFrameworks::new()).await?.parse()?, |framework| {
                    (&framework.name, &framework.id)
                })
            }
            Self::Role => {
                objects(client.call(op::ListRoles::new()).await?.parse()?, |role| (&role.name, ""))
            }
            Self::Certificate => objects(
                client.call(op::ListCertificates::new()).await?.parse()?.certificates,
                |served| (&served.host, ""),
            ),
        })
    }

    /// Returns no names if they cannot be listed.
    pub async fn names(self, client: &Client) -> Vec<String> {
        let all = Box::pin(self.list(client)).await.unwrap_or_default();
        let mut names = Vec::from_iter(all.into_iter().map(|object| object.name));
        names.sort();
        names.dedup();
        names
    }

    /// Returns a sentence to append to the error about an unknown name, or an empty string.
    pub async fn suggestion(self, client: &Client, name: &str) -> String {
        let names = self.names(client).await;
        let name = name.trim_matches('/');
        let similar = closest_match(name, names.iter().map(String::as_str))
            .filter(|similar| *similar != name);
        similar.map(|similar| format!(". Did you mean {similar}?")).unwrap_or_default()
    }
}

pub async fn inspect(client: &Client, kind: Kind, args: &Names) -> Result<u8> {
    let listed = tokio::sync::OnceCell::new();
    for_each(&args.names, async |name| {
        if kind == Kind::App
            && let Ok(mut found) = client.app(name).await
            && found.json["app"].is_object()
        {
            return print_json(&found.json["app"].take()).map(|()| 0);
        }
        let all = listed.get_or_try_init(|| Box::pin(kind.list(client))).await?;
        let is_named = |object: &&Object| match kind {
            Kind::Image => qualified_name(&object.name) == qualified_name(name),
            _ => object.name == name.trim_matches('/'),
        };
        let prefix = name.trim_start_matches("sha256:");
        let mut found = Vec::from_iter(all.iter().filter(is_named));
        if found.is_empty() && prefix.len() >= ID_CHARS_MIN {
            found.extend(all.iter().filter(|object| object.id.starts_with(prefix)));
        }
        if found.is_empty() {
            bail!("no {} is named {name}{}", kind.noun(), kind.suggestion(client, name).await);
        }
        for object in found {
            print_json(&match kind {
                Kind::App => client.app(name).await?.json["app"].take(),
                Kind::Pod => client.pod_status(name).await?.json,
                Kind::Job => client.call(op::GetJob::new(name)).await?.json,
                Kind::Framework => client.call(op::GetFramework::new(&object.id)).await?.json,
                _ => object.json.clone(),
            })?;
        }
        Ok(0)
    })
    .await
}
