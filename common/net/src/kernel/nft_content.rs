//! Hashes the content of nftables tables, as the kernel lists it.

use super::nft::{Message, attribute, attributes, request, split_table};
use nix::libc::{NFPROTO_INET, NFPROTO_IPV4};
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;

/// In every message, the first attribute is the table's name.
const TABLE: u16 = 1;
const SET_NAME: u16 = 2;
const SET_ELEMENTS: u16 = 3;
const CHAIN_COUNTERS: u16 = 8;
const RULE_EXPRESSIONS: u16 = 4;
const EXPRESSION_NAME: u16 = 1;
/// The prefix of bramble's own tables.
pub(super) const OWN_PREFIX: &str = "bramble_";
/// The prefix of anonymous sets, which cannot change without their rule.
const ANONYMOUS_PREFIX: &[u8] = b"__";

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn value(object: &[u8], kind: u16) -> Option<&[u8]> {
    attributes(object).find_map(|(found, value)| (found == kind).then_some(value))
}

/// Returns a hash of the table's flags, chains, rules, sets and elements. The table need not exist. Its rules
/// must have no counters or other state.
///
/// # Errors
/// A netlink request fails.
pub fn fingerprint(table: &str) -> io::Result<u64> {
    let (family, name) = split_table(table)?;
    let filter = attribute(TABLE, &name)?;
    // The kernel ignores the filter for some kinds.
    let list = |kind| -> io::Result<Vec<Vec<u8>>> {
        let mut objects = request(kind, family, &filter, true)?;
        objects.retain(|object| value(object, TABLE) == Some(&name));
        Ok(objects)
    };
    let own = list(Message::Table)?;
    if own.is_empty() {
        return Ok(0);
    }
    let (mut sets, mut elements) = (Vec::new(), BTreeSet::new());
    for set in list(Message::Set)? {
        let Some(set) = value(&set, SET_NAME).filter(|name| !name.starts_with(ANONYMOUS_PREFIX))
        else {
            continue;
        };
        let filter = [&filter[..], &attribute(SET_NAME, set)?].concat();
        // The order of elements changes when the kernel resizes a hash table.
        for part in request(Message::Elements, family, &filter, true)? {
            let listed = attributes(value(&part, SET_ELEMENTS).unwrap_or_default());
            elements.extend(listed.map(|(_, element)| hash((set, element))));
        }
        sets.push(set.to_vec());
    }
    Ok(hash((own, list(Message::Chain)?, list(Message::Rule)?, sets, elements)))
}

/// Returns a hash of the chains and rules that other programs have for IPv4, without their counters.
///
/// # Errors
/// A netlink request fails.
pub(super) fn foreign_fingerprint() -> io::Result<u64> {
    let is_foreign = |object: &&Vec<u8>| {
        value(object, TABLE).is_some_and(|name| !name.starts_with(OWN_PREFIX.as_bytes()))
    };
    let mut hasher = DefaultHasher::new();
    for family in [NFPROTO_IPV4, NFPROTO_INET] {
        family.hash(&mut hasher);
        for chain in request(Message::Chain, family, &[], true)?.iter().filter(is_foreign) {
            let stable = attributes(chain).filter(|(kind, _)| *kind != CHAIN_COUNTERS);
            stable.for_each(|attribute| attribute.hash(&mut hasher));
        }
        for table in request(Message::Table, family, &[], true)?.iter().filter(is_foreign) {
            table.hash(&mut hasher);
            let filter = attribute(TABLE, value(table, TABLE).unwrap_or_default())?;
            for rule in request(Message::Rule, family, &filter, true)?.iter().filter(is_foreign) {
                hash_rule(rule, &mut hasher);
            }
        }
    }
    Ok(hasher.finish())
}

fn hash_rule(rule: &[u8], hasher: &mut DefaultHasher) {
    for (kind, content) in attributes(rule) {
        if kind != RULE_EXPRESSIONS {
            (kind, content).hash(hasher);
            continue;
        }
        attributes(content)
            .filter(|(_, expression)| value(expression, EXPRESSION_NAME) != Some(b"counter\0"))
            .for_each(|expression| expression.hash(hasher));
    }
}
