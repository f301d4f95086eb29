//! Compares every value of a loaded state with the state that an earlier release has written.

use bramble_io::backup::open;
use bramble_master::backup::AutomaticBackups;
use bramble_master::consensus::{ConsensusConfig, StateSnapshot, replay};
use bramble_net::Identity;
use bramble_protocol::secret::Secret;
use serde_cbor::Value;
use std::path::Path;

/// A master writes an automatic backup when it stops. Its snapshot and log must give the same state.
pub fn check_data_directory(original: &Path) {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path();
    super::copy(original, data);
    let key = &Identity::load(&data.join("identity")).unwrap().expect("an identity").key;
    let backup = AutomaticBackups::of(data, key).newest().expect("an automatic backup");
    let config = ConsensusConfig::of_node(data, key.node_id());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    assert_same(&backup.snapshot, &runtime.block_on(replay(&config, backup.index)).unwrap());
}

pub fn check_backup(file: &Path, passphrase: &str) {
    let passphrase = Secret::new(passphrase.into());
    let backup = open(&std::fs::read(file).unwrap(), Some(&passphrase)).unwrap();
    assert_same(&backup.snapshot, &StateSnapshot::decode(&backup.snapshot).unwrap());
}

pub fn check_full_backup(parent: &Path, passphrase: &str) {
    let mut entries = std::fs::read_dir(parent).unwrap().map(|entry| entry.unwrap().path());
    let backup = entries.find(|path| path.is_dir()).expect("a backup");
    check_backup(&backup.join(bramble_protocol::backup::STATE_FILE), passphrase);
}

/// The stored state is decoded without the current types, so a field that they drop is noticed.
fn assert_same(stored: &[u8], loaded: &StateSnapshot) {
    let mut differences = Vec::new();
    compare("", &state_of(stored), &state_of(&loaded.encode().unwrap()), &mut differences);
    assert!(differences.is_empty(), "the loaded state differs:\n{}", differences.join("\n"));
}

fn state_of(snapshot: &[u8]) -> Value {
    let field = |bytes: &[u8], name: &str| match serde_cbor::from_slice(bytes).unwrap() {
        Value::Map(mut fields) => fields.remove(&Value::Text(name.into())).expect(name),
        other => panic!("{other:?} has no fields"),
    };
    let Value::Bytes(contents) = field(snapshot, "contents") else { panic!("a damaged snapshot") };
    field(&contents, "state")
}

fn compare(path: &str, stored: &Value, loaded: &Value, differences: &mut Vec<String>) {
    match (stored, loaded) {
        (Value::Map(stored), Value::Map(loaded)) => {
            for key in stored.keys().chain(loaded.keys().filter(|key| !stored.contains_key(key))) {
                let path = format!("{path}/{key:?}");
                match (stored.get(key), loaded.get(key)) {
                    (Some(stored), Some(loaded)) => compare(&path, stored, loaded, differences),
                    // A later release adds fields, and may omit empty ones.
                    (Some(only), None) | (None, Some(only)) if is_empty(only) => {}
                    (stored, loaded) => differences.push(format!("{path}: {stored:?}, {loaded:?}")),
                }
            }
        }
        (Value::Array(stored), Value::Array(loaded)) if stored.len() == loaded.len() => {
            for (index, (stored, loaded)) in stored.iter().zip(loaded).enumerate() {
                compare(&format!("{path}/{index}"), stored, loaded, differences);
            }
        }
        _ if stored == loaded => {}
        _ => differences.push(format!("{path}: {stored:?}, {loaded:?}")),
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) | Value::Integer(0) => true,
        Value::Text(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Map(fields) => fields.values().all(is_empty),
        _ => false,
    }
}
