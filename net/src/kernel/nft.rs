//! Runs `nft` and queries nftables over netlink.

use bramble_core::model::{HostAlert, HostAlertKind};
use nix::libc;
use nix::sys::socket::{
    AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, recv, sendto, socket,
};
use std::io;
use std::os::fd::AsRawFd;
use std::process::Stdio;
use thiserror::Error;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

/// Search order for firewall tools: PATH first, then the sbin directories, which PATH may lack.
const DIRECTORIES: [&str; 3] = ["", "/usr/sbin/", "/sbin/"];
/// Maximum length of the nft error message in an alert, in characters.
const ALERT_CHARS_MAX: usize = 300;
/// Messages of `linux/netfilter/nf_tables.h`.
const GET_TABLE: u16 = (10 << 8) | 1;
const GET_GENERATION: u16 = (10 << 8) | 16;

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
    let (family, name) = table.split_once(' ').ok_or(io::ErrorKind::InvalidInput)?;
    let family = match family {
        "ip" => libc::NFPROTO_IPV4,
        "inet" => libc::NFPROTO_INET,
        _ => return Err(io::ErrorKind::InvalidInput.into()),
    };
    let name = [name.as_bytes(), &[0]].concat();
    let length = u16::try_from(name.len() + 4).map_err(io::Error::other)?;
    let mut attribute = [&length.to_ne_bytes()[..], &NAME.to_ne_bytes(), &name].concat();
    attribute.resize(attribute.len().next_multiple_of(4), 0);
    match request(GET_TABLE, family, &attribute) {
        Err(error) if error.raw_os_error() == Some(libc::ENOENT) => Ok(false),
        response => response.map(|_| true),
    }
}

/// Returns a counter that the kernel increments with every change to any table.
pub(crate) fn generation() -> io::Result<u32> {
    // The counter is the first attribute of the response.
    let response = request(GET_GENERATION, libc::NFPROTO_UNSPEC, &[])?;
    let counter = response.get(24..28).and_then(|bytes| bytes.try_into().ok());
    counter.map(u32::from_be_bytes).ok_or(io::ErrorKind::InvalidData.into())
}

/// Sends one nfnetlink message and returns the response, including its header.
fn request(kind: u16, family: i32, attribute: &[u8]) -> io::Result<Vec<u8>> {
    const REQUEST: u16 = 1;
    const ERROR: u16 = 2;
    let length = u32::try_from(20 + attribute.len()).map_err(io::Error::other)?;
    let mut message = length.to_ne_bytes().to_vec();
    message.extend_from_slice(&kind.to_ne_bytes());
    message.extend_from_slice(&REQUEST.to_ne_bytes());
    // The sequence number and port ID are 0, because the socket sends only one request.
    message.extend_from_slice(&[0; 8]);
    message.extend_from_slice(&[family as u8, 0, 0, 0]);
    message.extend_from_slice(attribute);
    let flags = SockFlag::SOCK_CLOEXEC;
    let netlink =
        socket(AddressFamily::Netlink, SockType::Raw, flags, SockProtocol::NetlinkNetFilter)?;
    let fd = netlink.as_raw_fd();
    sendto(fd, &message, &NetlinkAddr::new(0, 0), MsgFlags::empty())?;
    let mut response = [0; 1024];
    let count = recv(fd, &mut response, MsgFlags::empty())?;
    let kind = response[..count].get(4..6).map(|kind| u16::from_ne_bytes([kind[0], kind[1]]));
    let code = response[..count].get(16..20).and_then(|code| code.try_into().ok());
    match (kind, code.map(i32::from_ne_bytes)) {
        (Some(ERROR), Some(code)) => Err(io::Error::from_raw_os_error(-code)),
        (Some(_), _) => Ok(response[..count].to_vec()),
        _ => Err(io::ErrorKind::InvalidData.into()),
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
