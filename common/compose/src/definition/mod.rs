//! An app definition in Marathon's format, with types for the fields that planning reads or changes.
//!
//! `x-bramble` can set any other field. Those pass through unchanged, and the API validates them.

mod queries;

use crate::error::TranslateError;
use bramble_core::model::App;
use bramble_protocol::rest::app::canonical;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Number, Value, json};
use std::collections::BTreeMap;

type OtherFields = Map<String, Value>;
type Labels = BTreeMap<String, String>;

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Declares a JSON object whose fields are omitted while they have their defaults.
macro_rules! object {
    ($(#[$doc:meta])* $name:ident { $($(#[$field_doc:meta])* $field:ident: $type:ty,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(default, rename_all = "camelCase", expecting = "a mapping")]
        pub struct $name {
            $($(#[$field_doc])* #[serde(skip_serializing_if = "is_default")] pub $field: $type,)*
            #[serde(flatten)]
            pub other: OtherFields,
        }
    };
}

object! {
    Definition {
        id: String,
        /// Without a count, a deployment keeps the current one.
        instances: Option<u32>,
        container: Container,
        labels: Labels,
        constraints: Vec<Vec<String>>,
        dependencies: Vec<String>,
        networks: Vec<Network>,
        /// Unlike an empty list, `None` gives the app a port.
        port_definitions: Option<Vec<Port>>,
        secrets: BTreeMap<String, Secret>,
        upgrade_strategy: Option<UpgradeStrategy>,
        unreachable_strategy: Option<UnreachableStrategy>,
        residency: Option<OtherFields>,
        fetch: Vec<OtherFields>,
        uris: Vec<String>,
    }
}

object! {
    Container {
        docker: Docker,
        port_mappings: Option<Vec<Port>>,
        volumes: Vec<Mount>,
    }
}

object! {
    Docker {
        image: String,
        parameters: Vec<Parameter>,
        pull_config: Option<OtherFields>,
    }
}

object! {
    Parameter {
        key: String,
        value: Option<String>,
    }
}

object! {
    /// An entry of `portMappings` or `portDefinitions`.
    Port {
        port: Option<u16>,
        container_port: Option<u16>,
        host_port: Option<u16>,
        service_port: Option<u16>,
        protocol: Option<String>,
        labels: Labels,
    }
}

object! {
    Mount {
        container_path: String,
        mode: Option<Mode>,
        host_path: Option<String>,
        persistent: Option<Persistent>,
        external: Option<External>,
        secret: Option<String>,
    }
}

object! {
    Persistent {
        size: Option<u64>,
    }
}

object! {
    External {
        provider: Option<String>,
        name: String,
    }
}

object! {
    Network {
        name: Option<String>,
        mode: Option<String>,
        labels: Labels,
    }
}

object! {
    Secret {
        source: String,
    }
}

object! {
    UpgradeStrategy {
        minimum_health_capacity: Option<Number>,
        maximum_over_capacity: Option<Number>,
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    #[serde(rename = "RO")]
    ReadOnly,
    #[serde(rename = "RW")]
    ReadWrite,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, expecting = "expected \"disabled\" or a mapping")]
pub enum UnreachableStrategy {
    Disabled(String),
    Delays(OtherFields),
}

impl Definition {
    /// Reads a translated definition. Only `x-bramble` can have given a field the wrong type.
    pub(crate) fn translated(json: &Value) -> Result<Self, TranslateError> {
        serde_path_to_error::deserialize(json).map_err(|error| {
            let name = json["id"].as_str().and_then(|id| id.rsplit('/').next()).unwrap_or_default();
            let place = format!("services.{name}.x-bramble.{}", error.path());
            TranslateError::at(&place, error.into_inner().to_string())
        })
    }
}

impl From<&App> for Definition {
    fn from(app: &App) -> Self {
        serde_json::from_value(json!(canonical(app))).expect("the API's format has these types")
    }
}
