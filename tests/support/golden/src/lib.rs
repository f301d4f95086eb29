//! Golden CBOR encodings of every stored and transmitted type.
//!
//! Field and variant names are part of the encoding, so a rename in Rust can break stored data and
//! rolling upgrades. Each file in `encodings/` holds samples that together use every field and
//! variant of one type. Samples are never changed or removed. After adding a field or a variant,
//! run the tests with `BRAMBLE_UPDATE_GOLDEN=1` to append new ones.

mod sampler;

pub use sampler::{Source, generate};

use bramble_protocol::codec;
use ciborium::Value;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::path::Path;

/// Defines a test for each `file_name: Type`.
#[macro_export]
macro_rules! encodings {
    ($($name:ident: $kind:ty),+ $(,)?) => {
        mod golden_encodings {
            use super::*;
            $(
                #[test]
                fn $name() {
                    $crate::check::<$kind>(stringify!($name));
                }
            )+
        }
    };
}

/// Checks `T` against `encodings/<name>.cbor`.
///
/// # Panics
/// A stored sample does not round-trip, or `T` has a name that no sample uses.
pub fn check<T: Serialize + DeserializeOwned>(name: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("encodings/{name}.cbor"));
    let mut stored: Vec<Value> = std::fs::read(&path).map_or(Vec::new(), |bytes| decode(&bytes));
    let mut covered = BTreeSet::new();
    for sample in &stored {
        if let Err(loss) = round_trip::<T>(sample) {
            panic!("{name} no longer reads its stored encoding: {loss}");
        }
        collect_names(sample, &mut covered);
    }
    let current: Vec<Value> = sampler::samples::<T>().iter().map(to_value).collect();
    let mut names = BTreeSet::new();
    current.iter().for_each(|sample| collect_names(sample, &mut names));
    let added: BTreeSet<String> = &names - &covered;
    if added.is_empty() && !stored.is_empty() {
        return;
    }
    assert!(
        may_update(),
        "{name} has no golden encoding for {added:?}; run the test with BRAMBLE_UPDATE_GOLDEN=1"
    );
    let is_first = stored.is_empty();
    stored.extend(current.into_iter().filter(|sample| {
        let before = covered.len();
        collect_names(sample, &mut covered);
        is_first || covered.len() > before
    }));
    std::fs::write(path, encode(&stored)).expect("the source tree is writable");
}

/// Checks that a generated file, given relative to the repository, has the content `expected`.
///
/// # Panics
/// The file is stale.
pub fn check_generated(file: &str, expected: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..").join(file);
    if !std::fs::read_to_string(&path).is_ok_and(|text| text == expected) {
        assert!(may_update(), "{file} is stale; run the test with BRAMBLE_UPDATE_GOLDEN=1");
        std::fs::write(path, expected).expect("the source tree is writable");
    }
}

fn may_update() -> bool {
    std::env::var_os("BRAMBLE_UPDATE_GOLDEN").is_some()
}

fn round_trip<T: Serialize + DeserializeOwned>(sample: &Value) -> Result<(), String> {
    let value: T = codec::from_bytes(&encode(sample)).map_err(|error| format!("{error:?}"))?;
    is_preserved(sample, &to_value(&value), "")
}

/// Checks that `new` contains all of `old`. Maps may have gained entries.
fn is_preserved(old: &Value, new: &Value, path: &str) -> Result<(), String> {
    match (old, new) {
        (Value::Map(old), Value::Map(new)) => old.iter().try_for_each(|(key, old)| {
            let path = format!("{path}/{}", key.as_text().unwrap_or("*"));
            let (_, new) =
                new.iter().find(|(name, _)| name == key).ok_or(format!("{path} is lost"))?;
            is_preserved(old, new, &path)
        }),
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            old.iter().zip(new).try_for_each(|(old, new)| is_preserved(old, new, path))
        }
        _ if old == new => Ok(()),
        _ => Err(format!("{path} was {old:?} and is {new:?}")),
    }
}

fn collect_names(value: &Value, names: &mut BTreeSet<String>) {
    match value {
        Value::Text(name) => drop(names.insert(name.clone())),
        Value::Array(items) => items.iter().for_each(|item| collect_names(item, names)),
        Value::Map(entries) => {
            entries
                .iter()
                .flat_map(|(key, value)| [key, value])
                .for_each(|v| collect_names(v, names));
        }
        _ => {}
    }
}

fn to_value(value: &impl Serialize) -> Value {
    decode(&encode(value))
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    codec::to_bytes(value).expect("the value can be encoded")
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> T {
    codec::from_bytes(bytes).expect("the bytes are CBOR")
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_core::{command, event, model, services};
    use bramble_protocol::{executor, gateway, message, peer, usage};
    use serde::Deserialize;

    encodings! {
        state: model::State,
        assignment: model::Assignment,
        task_status: model::TaskStatus,
        command: command::Command,
        rejection: command::Rejection,
        event: event::Event,
        service_table: services::ServiceTable,
        to_master: message::ToMaster,
        to_agent: message::ToAgent,
        stream_request: message::StreamRequest,
        stream_reply: message::StreamReply,
        log_frame: bramble_protocol::logs::LogFrame,
        log_item: bramble_protocol::logs::LogItem,
        os_reply: message::OsReply,
        exec_input: message::ExecInput,
        exec_output: message::ExecOutput,
        load_progress: message::LoadProgress,
        volume_summary: message::VolumeSummary,
        image_summary: message::ImageSummary,
        to_gateway: gateway::ToGateway,
        from_gateway: gateway::FromGateway,
        agent_peer_request: peer::PeerRequest,
        agent_peer_reply: peer::PeerReply,
        usage: usage::UsageReport,
        usage_step: usage::UsageStep,
        process_key: executor::ProcessKey,
        executor_spec: executor::ExecutorSpec,
        executor_secrets: executor::ExecutorSecrets,
        exec_spec: executor::ExecSpec,
        to_executor: executor::ToExecutor,
        from_executor: executor::FromExecutor,
        exit_record: executor::ExitRecord,
    }

    #[test]
    fn a_renamed_optional_field_is_detected() {
        #[derive(Serialize, Deserialize)]
        enum Old {
            Unit,
            Nested { list: Vec<Option<Box<Old>>>, name: Option<String> },
        }
        #[derive(Serialize, Deserialize)]
        enum New {
            Unit,
            Nested { list: Vec<Option<Box<New>>>, title: Option<String> },
        }
        let samples: Vec<Value> = sampler::samples::<Old>().iter().map(to_value).collect();
        assert_eq!(samples.iter().try_for_each(round_trip::<Old>), Ok(()));
        let loss = samples.iter().try_for_each(round_trip::<New>).unwrap_err();
        assert!(loss.ends_with("/name is lost"), "{loss}");
    }
}
