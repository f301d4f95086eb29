//! Changes the elements of nftables sets and maps over netlink. Running `nft` for that takes 10 ms of CPU time.

use super::nft::{attribute, message, netlink_socket, split_table};
use nix::errno::Errno;
use nix::libc;
use nix::sys::socket::{MsgFlags, NetlinkAddr, recv, sendto};
use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd;

/// The most changes in one transaction, which must fit into the socket's default send buffer.
const CHANGES_MAX: usize = 500;

/// One part of a key or of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Field {
    Address(Ipv4Addr),
    Tcp,
    Udp,
    Port(u16),
}

/// An element of a set without intervals, or of a map.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Element {
    pub set: String,
    pub key: Vec<Field>,
    /// Empty in a set.
    pub value: Vec<Field>,
}

/// A change to a table, in one transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableChange {
    /// Commands for nft, which run before the elements change.
    pub commands: String,
    pub deleted: Vec<Element>,
    pub added: Vec<Element>,
}

impl From<String> for TableChange {
    fn from(commands: String) -> Self {
        Self { commands, ..Self::default() }
    }
}

impl TableChange {
    pub fn between(before: &BTreeSet<Element>, after: &BTreeSet<Element>) -> Self {
        let deleted = before.difference(after).cloned().collect();
        Self {
            commands: String::new(),
            deleted,
            added: after.difference(before).cloned().collect(),
        }
    }

    /// Returns the whole change as commands for nft.
    pub fn script(&self, table: &str) -> String {
        let mut script = self.commands.clone();
        for (operation, elements) in [("delete", &self.deleted), ("add", &self.added)] {
            for of_one_set in elements.chunk_by(|a, b| a.set == b.set) {
                let text = |element: &Element| match &element.value[..] {
                    value @ [_, ..] if operation == "add" => {
                        format!("{} : {}", joined(&element.key), joined(value))
                    }
                    _ => joined(&element.key),
                };
                let list = of_one_set.iter().map(text).collect::<Vec<_>>().join(", ");
                script +=
                    &format!("{operation} element {table} {} {{ {list} }}\n", of_one_set[0].set);
            }
        }
        script
    }

    pub(super) fn suits_netlink(&self) -> bool {
        self.commands.is_empty() && self.deleted.len() + self.added.len() <= CHANGES_MAX
    }

    /// Changes the elements, or nothing if the kernel rejects one of them.
    pub(super) async fn send(&self, table: &str) -> io::Result<()> {
        const BATCH_BEGIN: u16 = 16;
        const BATCH_END: u16 = 17;
        const NEW_ELEMENT: u16 = 0x0a0c;
        const DELETE_ELEMENT: u16 = 0x0a0e;
        let (family, table) = split_table(table)?;
        let mut batch = message(BATCH_BEGIN, 0, libc::NFPROTO_UNSPEC, &[])?;
        for Element { set, key, .. } in &self.deleted {
            batch.extend(message(DELETE_ELEMENT, 0, family, &encode(&table, set, key, &[])?)?);
        }
        for Element { set, key, value } in &self.added {
            let element = encode(&table, set, key, value)?;
            batch.extend(message(NEW_ELEMENT, libc::NLM_F_CREATE, family, &element)?);
        }
        batch.extend(message(BATCH_END, 0, libc::NFPROTO_UNSPEC, &[])?);
        let socket = netlink_socket()?;
        sendto(socket.as_raw_fd(), &batch, &NetlinkAddr::new(0, 0), MsgFlags::empty())?;
        // The kernel has handled the batch by now, and responds only to errors.
        let response = recv(socket.as_raw_fd(), &mut [0; 64], MsgFlags::MSG_DONTWAIT);
        // Closing waits until the kernel has freed the transaction, which takes milliseconds.
        tokio::task::spawn_blocking(move || drop(socket)).await?;
        match response {
            Err(Errno::EAGAIN) => Ok(()),
            _ => Err(io::Error::other("the kernel rejected an element")),
        }
    }
}

impl fmt::Display for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => address.fmt(f),
            Self::Tcp => f.write_str("tcp"),
            Self::Udp => f.write_str("udp"),
            Self::Port(port) => port.fmt(f),
        }
    }
}

fn joined(fields: &[Field]) -> String {
    fields.iter().map(Field::to_string).collect::<Vec<_>>().join(" . ")
}

/// The parts of a concatenation are padded to whole registers.
fn bytes_of(fields: &[Field]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for field in fields {
        match field {
            Field::Address(address) => bytes.extend(address.octets()),
            Field::Tcp => bytes.push(libc::IPPROTO_TCP as u8),
            Field::Udp => bytes.push(libc::IPPROTO_UDP as u8),
            Field::Port(port) => bytes.extend(port.to_be_bytes()),
        }
        if fields.len() > 1 {
            bytes.resize(bytes.len().next_multiple_of(4), 0);
        }
    }
    bytes
}

/// Returns the `NFTA_SET_ELEM_LIST_*` attributes for one element.
fn encode(table: &[u8], set: &str, key: &[Field], value: &[Field]) -> io::Result<Vec<u8>> {
    const NESTED: u16 = 0x8000;
    const TABLE: u16 = 1;
    const SET: u16 = 2;
    const ELEMENTS: u16 = 3 | NESTED;
    const LIST_ITEM: u16 = 1 | NESTED;
    const KEY: u16 = 1 | NESTED;
    const VALUE: u16 = 2 | NESTED;
    const BYTES: u16 = 1;
    let data = |kind, fields| attribute(kind, &attribute(BYTES, &bytes_of(fields))?);
    let mut element = data(KEY, key)?;
    if !value.is_empty() {
        element.extend(data(VALUE, value)?);
    }
    let elements = attribute(ELEMENTS, &attribute(LIST_ITEM, &element)?)?;
    let set = attribute(SET, &[set.as_bytes(), &[0]].concat())?;
    Ok([attribute(TABLE, table)?, set, elements].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_deletes_by_key_before_it_adds() {
        let port = |port, last| Element {
            set: "ports".into(),
            key: vec![Field::Port(port)],
            value: vec![Field::Address([10, 9, 0, last].into()), Field::Port(80)],
        };
        let (before, after) = ([port(1, 2), port(2, 3), port(3, 4)], [port(1, 2), port(2, 5)]);
        assert_eq!(
            TableChange::between(&before.into(), &after.into()).script("ip t"),
            "delete element ip t ports { 2, 3 }\nadd element ip t ports { 2 : 10.9.0.5 . 80 }\n"
        );
    }

    #[tokio::test]
    #[ignore = "needs root"]
    async fn netlink_and_nft_make_the_same_change() {
        use crate::kernel::{nft::nft, nft_content::fingerprint};
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
        let table = "table ip t {
            set hosts { type ipv4_addr; }
            set served { type ipv4_addr . inet_proto . inet_service; }
            map ports { type inet_service : ipv4_addr . inet_service; }
        }";
        nft(table).await.unwrap();
        let (host, port) = (Field::Address([10, 9, 0, 2].into()), Field::Port(8080));
        let element = |set: &str, key, value| Element { set: set.into(), key, value };
        let elements = BTreeSet::from([
            element("hosts", vec![host], vec![]),
            element("served", vec![host, Field::Udp, port], vec![]),
            element("ports", vec![port], vec![host, port]),
        ]);
        let addition = TableChange::between(&BTreeSet::new(), &elements);
        let empty = fingerprint("ip t").unwrap();
        nft(&addition.script("ip t")).await.unwrap();
        let full = fingerprint("ip t").unwrap();
        TableChange::between(&elements, &BTreeSet::new()).send("ip t").await.unwrap();
        assert_eq!(fingerprint("ip t").unwrap(), empty);

        let mut invalid = addition.clone();
        invalid.added.push(element("unknown", vec![host], vec![]));
        assert!(invalid.send("ip t").await.is_err());
        assert_eq!(fingerprint("ip t").unwrap(), empty);
        addition.send("ip t").await.unwrap();
        assert_eq!(fingerprint("ip t").unwrap(), full);
    }
}
