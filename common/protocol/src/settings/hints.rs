//! Hints about node settings for user-facing messages.

use bramble_core::remedy::Operation;

/// Explains how to enable a flag of `bramble up`, including on nodes where the user does not run
/// that command.
pub fn turn_on(flag: &str) -> String {
    format!(
        "start bramble with --{flag} (for a node booted from a bramble image: \
         `bramble-image configure CARD --set {flag}=true`)"
    )
}

/// Explains how to enable a setting that the cluster can set for its nodes.
pub fn how_to_allow(setting: &str) -> String {
    format!(
        "run `{}`, unless the node's own configuration sets it",
        Operation::set(setting, "true")
    )
}
