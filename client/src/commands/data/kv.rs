//! `kv`: reads, writes and watches the keys of the key-value store.

use crate::api::{ApiResult, Client, full_body, with_retries};
use crate::commands::args::GlobalArgs;
use crate::commands::args::seconds;
use crate::output::{escape_line, note, print, write};
use crate::table::Table;
use anyhow::{Context, Result, anyhow, bail};
use bramble_core::kv::{VALUE_BYTES_MAX, normalize};
use bramble_core::model::{KeyAction, check_network_name};
use bramble_core::units::format_size;
use bramble_core::validate::resolve_path;
use bramble_protocol::etcd::{Node, Response};
use bramble_protocol::operations as op;
use clap::{Args, Subcommand};
use http_body_util::BodyExt;
use std::io::{IsTerminal, Read, stdin, stdout};

#[derive(Args, Debug)]
pub struct KvArgs {
    #[command(subcommand)]
    command: KvCommand,
    /// Use the key space of this network
    #[arg(long, global = true, value_name = "NAME", conflicts_with_all = ["group", "host"])]
    network: Option<String>,
    /// Use the key space of this top-level group [default: /]
    #[arg(long, global = true, value_name = "GROUP", conflicts_with = "host")]
    group: Option<String>,
    /// Use the key space of the host network
    #[arg(long, global = true)]
    host: bool,
}

#[derive(Subcommand, Debug)]
enum KvCommand {
    /// Print the value of a key
    Get {
        /// Path of the key
        key: String,
    },
    /// Set the value of a key
    Put {
        /// Path of the key
        key: String,
        /// The value, or `-` to read it from standard input
        #[arg(allow_negative_numbers = true)]
        value: String,
        /// Delete the key after this time
        #[arg(long, value_name = "DURATION", value_parser = seconds::<u32>)]
        ttl: Option<u32>,
        /// Fail unless the key has this value
        #[arg(long, value_name = "VALUE")]
        if_value: Option<String>,
        /// Fail if the key exists
        #[arg(long, conflicts_with = "if_value")]
        if_absent: bool,
    },
    /// Delete a key, a directory or a whole key space
    Rm {
        /// Path of the key or directory
        #[arg(required_unless_present = "all")]
        key: Option<String>,
        /// Delete a directory with its contents
        #[arg(short, long)]
        recursive: bool,
        /// Delete the key space with all its keys
        #[arg(long, conflicts_with = "key")]
        all: bool,
    },
    /// List the keys in a directory
    Ls {
        /// Path of the directory
        #[arg(default_value = "/")]
        key: String,
        /// Include the contents of subdirectories
        #[arg(short, long)]
        recursive: bool,
    },
    /// Print the changes of a key, or of everything in a directory
    Watch {
        /// Path of the key or directory
        #[arg(default_value = "/")]
        key: String,
    },
    /// List the key spaces that have been written to
    Spaces,
}

/// The part of a value that `ls` shows.
const PREVIEW_CHARS: usize = 60;

impl KvArgs {
    /// clap does not detect conflicts between flags on different sides of a subcommand.
    fn space(&self) -> Result<String> {
        match (self.host, &self.network, &self.group) {
            (true, None, None) => Ok("host".into()),
            (false, Some(network), None) => {
                check_network_name(network).map_err(|rule| anyhow!("--network {rule}"))?;
                Ok(format!("network:{network}"))
            }
            (false, None, group) => match resolve_path(group.as_deref().unwrap_or("/"), "/") {
                Ok(path) if path.rfind('/') == Some(0) => Ok(format!("group:{path}")),
                _ => bail!("--group must be / or a top-level group, such as shop for /shop/eu/web"),
            },
            _ => bail!("use only one of --network, --group and --host"),
        }
    }
}

pub async fn run(client: &Client, global: &GlobalArgs, args: KvArgs) -> Result<u8> {
    let space = args.space()?;
    let get = |key: &str| op::GetKey::new().space(&space).key(Some(key));
    let node_of = |response: ApiResult<Response>| {
        let response = response.with_context(|| format!("key space {space}"))?;
        anyhow::Ok(global.print_or_parse(response)?.and_then(|response| response.node))
    };
    match args.command {
        KvCommand::Get { key } => {
            match node_of(client.call(get(&key)).await)?.map(|node| node.value) {
                Some(Some(value)) if stdout().is_terminal() => print(&format!("{value}\n"))?,
                // Only a terminal needs protection from control characters.
                Some(Some(value)) => drop(write(format!("{value}\n").as_bytes())?),
                Some(None) => bail!("{key} is a directory. List it with `bramble kv ls`"),
                None => {}
            }
        }
        KvCommand::Put { key, value, ttl, if_value, if_absent } => {
            let put = op::PutKey::new()
                .space(&space)
                .key(&key)
                .ttl(ttl)
                .prev_value(if_value.as_deref())
                .prev_exist(if_absent.then_some(false));
            if let Some(node) = node_of(client.upload(put, full_body(&read_value(value)?)).await)? {
                print(&format!("set {} in {space}\n", path(&node)))?;
            }
        }
        KvCommand::Rm { key: Some(key), .. } if normalize(&key) == "/" => {
            bail!("the root directory cannot be deleted. Use --all to delete the key space")
        }
        KvCommand::Rm { key: Some(key), recursive, .. } => {
            let delete = op::DeleteKey::new().space(&space).key(&key).recursive(recursive);
            let removed = node_of(client.call(delete).await);
            let is_directory =
                async || client.call(get(&key)).await.ok()?.parse().ok()?.node.map(|node| node.dir);
            if removed.is_err() && !recursive && is_directory().await == Some(true) {
                bail!("{key} is a directory. Delete it with --recursive");
            }
            if let Some(node) = removed? {
                print(&format!("removed {} from {space}\n", path(&node)))?;
            }
        }
        KvCommand::Rm { key: None, .. } => {
            if global
                .print_or_parse(client.call(op::RemoveKeySpace::new().space(&space)).await?)?
                .is_some()
            {
                print(&format!("removed key space {space}\n"))?;
            }
        }
        KvCommand::Ls { key, recursive } => {
            if let Some(node) = node_of(client.call(get(&key).recursive(recursive)).await)? {
                let mut table = Table::new(&["KEY", "TTL", "VALUE"]);
                add_rows(
                    &mut table,
                    if node.dir { &node.nodes } else { std::slice::from_ref(&node) },
                );
                table.print()?;
                if node.key.is_none() && node.nodes.is_empty() {
                    note!("key space {space} is empty; `bramble kv spaces` lists the others");
                }
            }
        }
        KvCommand::Watch { key } => {
            watch(
                client,
                global,
                op::WatchKeys::new().space(&space).key(Some(&key)).recursive(true),
            )
            .await?
        }
        KvCommand::Spaces => spaces(client, global).await?,
    }
    Ok(0)
}

fn read_value(value: String) -> Result<Vec<u8>> {
    if value != "-" {
        return Ok(value.into_bytes());
    }
    let mut bytes = Vec::new();
    stdin()
        .take(VALUE_BYTES_MAX as u64 + 1)
        .read_to_end(&mut bytes)
        .context("failed to read the value")?;
    if bytes.len() > VALUE_BYTES_MAX {
        bail!("the value exceeds {VALUE_BYTES_MAX} bytes; store larger data in a volume");
    }
    Ok(bytes)
}

fn path(node: &Node) -> String {
    let key = node.key.as_deref().unwrap_or_default();
    escape_line(&format!("{key}{}", if node.dir { "/" } else { "" }))
}

fn add_rows(table: &mut Table, nodes: &[Node]) {
    for node in nodes {
        let ttl = node.expiration.as_ref().map(|_| format!("{}s", node.ttl));
        let mut value = node.value.as_deref().unwrap_or_default().chars();
        let preview: String = value.by_ref().take(PREVIEW_CHARS).collect();
        let preview = escape_line(&preview) + value.next().map_or("", |_| "...");
        table.row(vec![path(node), ttl.unwrap_or_default(), preview]);
        add_rows(table, &node.nodes);
    }
}

async fn spaces(client: &Client, global: &GlobalArgs) -> Result<()> {
    let Some(spaces) = global.print_or_parse(client.call(op::ListKeySpaces::new()).await?)? else {
        return Ok(());
    };
    let mut table = Table::new(&["SPACE", "KEYS", "SIZE", "INDEX"]);
    for space in spaces {
        table.row(vec![
            space.space,
            space.keys.to_string(),
            format_size(space.bytes),
            space.index.to_string(),
        ]);
    }
    table.print()
}

/// Prints changes until standard output is closed. After a lost connection, continues where it was.
async fn watch(client: &Client, global: &GlobalArgs, query: op::WatchKeys) -> Result<()> {
    let (head, mut body) = client.stream(query.clone(), &[], full_body(&[])).await?.into_parts();
    let before =
        head.headers.get("x-etcd-index").and_then(|value| value.to_str().ok()?.parse().ok());
    let mut index = before.unwrap_or_default();
    loop {
        let mut buffer = Vec::new();
        while let Some(Ok(frame)) = body.frame().await {
            buffer.extend_from_slice(&frame.into_data().unwrap_or_default());
            while let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = buffer.drain(..=end).collect();
                let change: Response =
                    serde_json::from_slice(&line).context("failed to parse a change")?;
                let node = change.node.unwrap_or_default();
                index = node.modified_index;
                let line = if global.json {
                    escape_line(&String::from_utf8_lossy(&line[..end]))
                } else {
                    describe(change.action, &node)
                };
                if !write(format!("{line}\n").as_bytes())? {
                    return Ok(());
                }
            }
        }
        let rest = query.clone().wait_index(Some(index + 1));
        body = with_retries(|| client.download(rest.clone())).await?;
    }
}

fn describe(action: KeyAction, node: &Node) -> String {
    let action = serde_json::json!(action);
    let value = escape_line(node.value.as_deref().unwrap_or_default());
    format!("{}  {}  {value}", action.as_str().unwrap_or_default(), path(node)).trim_end().into()
}
