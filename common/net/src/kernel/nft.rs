//! Runs `nft` and queries nftables over netlink.

use bramble_core::model::{HostAlert, HostAlertKind};
use nix::libc;
use nix::sys::socket::{
    AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, recv, sendto, socket,
};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::process::Stdio;
use thiserror::Error;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

/// Search order for firewall tools: PATH first, then the sbin directories, which PATH may lack.
const DIRECTORIES: [&str; 3] = ["", "/usr/sbin/", "/sbin/"];
/// Maximum length of the nft error message in an alert, in characters.
const ALERT_CHARS_MAX: usize = 300;
/// The kernel sends at most 32 KiB of a listing at once.
const RECEIVE_BYTES: usize = 32 * 1024;
/// `NFNL_SUBSYS_NFTABLES`.
const SUBSYSTEM: u8 = 10;
/// The netlink header and that of nfnetlink.
const HEADER_BYTES: usize = 20;

/// The `NFT_MSG_GET*` requests of `linux/netfilter/nf_tables.h`.
#[derive(Clone, Copy)]
pub(super) enum Message {
    Table = 1,
    Chain = 4,
    Rule = 7,
    Set = 10,
    Elements = 13,
    Generation = 16,
    Object = 19,
}

#[derive(Debug, Error)]
pub enum NftError {
    #[error("failed to run nft")]
    Run(#[source] io::Error),
    #[error("nft rejected the rules: {0}")]
    Refused(String),
}

impl NftError {
    /// Returns the alert for a ruleset that failed with this error.
    pub fn alert(&self) -> HostAlert {
        let (kind, message, command) = match self {
            NftError::Run(error) if error.kind() == io::ErrorKind::NotFound => {
                (HostAlertKind::NftMissing, String::new(), "")
            }
            NftError::Run(error) => (HostAlertKind::RulesetRejected, error.to_string(), ""),
            NftError::Refused(message) => {
                (HostAlertKind::RulesetRejected, message.clone(), "bramble check-kernel")
            }
        };
        // nft prints the error, then the rule that caused it.
        let words: Vec<&str> = message.lines().take(2).flat_map(str::split_whitespace).collect();
        let detail = words.join(" ").chars().take(ALERT_CHARS_MAX).collect();
        HostAlert { kind, detail, command: command.into() }
    }
}

/// Applies an nft script atomically.
///
/// # Errors
/// When nft is missing or rejects a command.
pub async fn nft(script: &str) -> Result<(), NftError> {
    let mut child = spawn("nft", &["-f", "-"]).map_err(NftError::Run)?;
    let mut stdin = child.stdin.take().expect("stdin is piped below");
    let write_result = stdin.write_all(script.as_bytes()).await;
    drop(stdin);
    let output = child.wait_with_output().await.map_err(NftError::Run)?;
    if !output.status.success() {
        let message = String::from_utf8_lossy(&output.stderr).trim().to_string();
        return Err(NftError::Refused(message));
    }
    write_result.map_err(NftError::Run)
}

/// Removes a table if it exists.
pub async fn remove_table(table: &str) {
    // If nft is missing or not permitted, the table was never created.
    let _ = nft(&format!("table {table} {{}}\ndelete table {table}\n")).await;
}

/// Returns whether a table such as `inet NAME` exists. Uses netlink, which takes microseconds,
/// rather than nft, which takes milliseconds.
///
/// # Errors
/// When the netlink request fails.
pub fn has_table(table: &str) -> io::Result<bool> {
    const NAME: u16 = 1;
    let (family, name) = split_table(table)?;
    match request(Message::Table, family, &attribute(NAME, &name)?, false) {
        Err(error) if error.raw_os_error() == Some(libc::ENOENT) => Ok(false),
        response => response.map(|_| true),
    }
}

/// Returns the family of a table, and its name as a C string.
pub(super) fn split_table(table: &str) -> io::Result<(i32, Vec<u8>)> {
    let (family, name) = table.split_once(' ').ok_or(io::ErrorKind::InvalidInput)?;
    let family = match family {
        "ip" => libc::NFPROTO_IPV4,
        "inet" => libc::NFPROTO_INET,
        _ => return Err(io::ErrorKind::InvalidInput.into()),
    };
    Ok((family, [name.as_bytes(), &[0]].concat()))
}

pub(super) fn attribute(kind: u16, value: &[u8]) -> io::Result<Vec<u8>> {
    let length = u16::try_from(value.len() + 4).map_err(io::Error::other)?;
    let mut attribute = [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), value].concat();
    attribute.resize(attribute.len().next_multiple_of(4), 0);
    Ok(attribute)
}

/// Returns the type and value of each attribute.
pub(super) fn attributes(mut bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    const TYPE_MASK: u16 = 0x3fff;
    std::iter::from_fn(move || {
        let length = usize::from(u16::from_ne_bytes(*bytes.first_chunk()?));
        let kind = u16::from_ne_bytes(*bytes.get(2..)?.first_chunk()?) & TYPE_MASK;
        let value = bytes.get(4..length)?;
        bytes = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some((kind, value))
    })
}

/// Returns a counter that the kernel increments with every change to any table.
pub(crate) fn generation() -> io::Result<u32> {
    let response = request(Message::Generation, libc::NFPROTO_UNSPEC, &[], false)?;
    // The counter is the first attribute of the response.
    let counter = response.first().and_then(|object| attributes(object).next()?.1.first_chunk());
    counter.copied().map(u32::from_be_bytes).ok_or(io::ErrorKind::InvalidData.into())
}

/// Returns a request to the nftables subsystem.
pub(super) fn message(kind: u16, flags: i32, family: i32, content: &[u8]) -> io::Result<Vec<u8>> {
    let length = u32::try_from(HEADER_BYTES + content.len()).map_err(io::Error::other)?;
    let mut message = length.to_ne_bytes().to_vec();
    message.extend_from_slice(&kind.to_ne_bytes());
    message.extend_from_slice(&((libc::NLM_F_REQUEST | flags) as u16).to_ne_bytes());
    // The sequence number and port ID are 0, because a socket is used only once.
    message.extend_from_slice(&[0; 8]);
    // Only the start and the end of a batch need the subsystem here.
    message.extend_from_slice(&[family as u8, 0, 0, SUBSYSTEM]);
    message.extend_from_slice(content);
    Ok(message)
}

pub(super) fn netlink_socket() -> io::Result<OwnedFd> {
    let flags = SockFlag::SOCK_CLOEXEC;
    Ok(socket(AddressFamily::Netlink, SockType::Raw, flags, SockProtocol::NetlinkNetFilter)?)
}

/// Sends one nfnetlink message, and returns the attributes of the object or, with `dump`, of all objects.
pub(super) fn request(
    kind: Message,
    family: i32,
    filter: &[u8],
    dump: bool,
) -> io::Result<Vec<Vec<u8>>> {
    let flags = if dump { libc::NLM_F_DUMP } else { 0 };
    let message = message(u16::from_be_bytes([SUBSYSTEM, kind as u8]), flags, family, filter)?;
    let netlink = netlink_socket()?;
    let fd = netlink.as_raw_fd();
    sendto(fd, &message, &NetlinkAddr::new(0, 0), MsgFlags::empty())?;
    let (mut buffer, mut objects) = (vec![0; if dump { RECEIVE_BYTES } else { 1024 }], Vec::new());
    loop {
        let count = recv(fd, &mut buffer, MsgFlags::empty())?;
        let mut rest = &buffer[..count];
        while let Some(&[a, b, c, d, e, f, .., w, x, y, z]) = rest.first_chunk::<HEADER_BYTES>() {
            let length = u32::from_ne_bytes([a, b, c, d]) as usize;
            let object = rest.get(HEADER_BYTES..length).ok_or(io::ErrorKind::InvalidData)?;
            if matches!(i32::from(u16::from_ne_bytes([e, f])), libc::NLMSG_ERROR | libc::NLMSG_DONE)
            {
                return match i32::from_ne_bytes([w, x, y, z]) {
                    0 => Ok(objects),
                    code => Err(io::Error::from_raw_os_error(-code)),
                };
            }
            objects.push(object.to_vec());
            rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        }
        if !dump {
            return Ok(objects);
        }
    }
}

/// Returns the standard output of a firewall tool, or `None` if it is missing or fails.
pub(crate) async fn output_of(program: &str, arguments: &[&str]) -> Option<Vec<u8>> {
    let output = spawn(program, arguments).ok()?.wait_with_output().await.ok()?;
    output.status.success().then_some(output.stdout)
}

fn spawn(program: &str, arguments: &[&str]) -> io::Result<tokio::process::Child> {
    let mut missing = io::Error::from(io::ErrorKind::NotFound);
    for directory in DIRECTORIES {
        let spawned = Command::new(format!("{directory}{program}"))
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn();
        match spawned {
            Err(e) if e.kind() == io::ErrorKind::NotFound => missing = e,
            other => return other,
        }
    }
    Err(missing)
}
