//! Finds a node of a login's cluster that is up.
//!
//! Failover happens only while connecting. A change is sent once, on a connection that is already
//! verified, so it is never repeated and never reaches an unverified host.

use super::error::ClientError;
use super::https;
use super::login::{Login, Logins};
use bramble_io::keep_alive;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_rustls::client::TlsStream;

/// Head start of each node over the next. A node without power does not refuse connections.
const STAGGER: Duration = Duration::from_millis(300);
/// Timeout for resolving, connecting to and verifying one node.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of addresses that one request tries.
const CANDIDATES_MAX: usize = 16;

/// A verified connection to a node.
pub(super) struct NodeConnection {
    pub address: String,
    pub stream: TlsStream<TcpStream>,
}

/// Connects to the first node that responds, starting with `last_used` or the login's address.
///
/// # Errors
/// No node responds. Returns the error of the login's address.
pub(super) async fn connect_any(
    login: &Login,
    last_used: Option<&str>,
    avoided: &BTreeSet<String>,
) -> Result<NodeConnection, ClientError> {
    let mut addresses = candidates(login, last_used);
    // The warnings of a rejected node say more than that no node is left.
    if addresses.iter().any(|address| !avoided.contains(*address)) {
        addresses.retain(|address| !avoided.contains(*address));
    }
    let mut errors = match race(&addresses, |address| connect(login, address)).await {
        Ok(connection) => return Ok(connection),
        Err(errors) => errors,
    };
    let own = errors.iter().position(|(address, _)| *address == login.address);
    let target = format!("https://{}", login.address);
    Err(match own.map(|index| errors.swap_remove(index).1) {
        Some(ClientError::Unreachable { source, .. }) if !errors.is_empty() => {
            ClientError::ClusterUnreachable { target, others: errors.len(), source }
        }
        Some(error) => error,
        None => ClientError::Unreachable { target, source: ErrorKind::NotConnected.into() },
    })
}

fn candidates<'a>(login: &'a Login, last_used: Option<&'a str>) -> Vec<&'a str> {
    let others = login.nodes.addresses.iter().map(String::as_str);
    let mut addresses = Vec::new();
    for address in last_used.into_iter().chain([login.address.as_str()]).chain(others) {
        if addresses.len() < CANDIDATES_MAX && !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    addresses
}

/// Returns the first success, or all errors. The next attempt starts when an attempt fails or after
/// [`STAGGER`], and earlier attempts continue meanwhile.
async fn race<'a, T, E, F: Future<Output = Result<T, E>>>(
    addresses: &[&'a str],
    attempt: impl Fn(&'a str) -> F,
) -> Result<T, Vec<(&'a str, E)>> {
    let (mut running, mut errors) = (FuturesUnordered::new(), Vec::new());
    let mut waiting = addresses.iter().copied();
    loop {
        if let Some(address) = waiting.next() {
            let outcome = attempt(address);
            running.push(async move { (address, outcome.await) });
        }
        tokio::select! {
            finished = running.next() => match finished {
                Some((_, Ok(success))) => return Ok(success),
                Some((address, Err(error))) => errors.push((address, error)),
                None => return Err(errors),
            },
            () = sleep(STAGGER), if waiting.len() > 0 => {}
        }
    }
}

/// Connects to one address and verifies it against the login's CA.
///
/// The user vouched only for the login's own address. Any other address may belong to another host
/// by now, and a CA that the user supplied may sign that host's certificate too. Its certificate
/// must therefore also name a node of the cluster.
///
/// # Errors
/// The address is unreachable or fails verification.
pub(super) async fn connect(login: &Login, address: &str) -> Result<NodeConnection, ClientError> {
    verify(login, address, bramble_io::connect(address)).await
}

/// Returns a connection to a host that accepts one within its head start.
pub(super) async fn open_promptly(address: &str) -> Option<TcpStream> {
    timeout(STAGGER, bramble_io::connect(address)).await.ok()?.ok()
}

/// Like [`connect`], over the connection that `opening` returns.
pub(super) async fn verify(
    login: &Login,
    address: &str,
    opening: impl Future<Output = io::Result<TcpStream>>,
) -> Result<NodeConnection, ClientError> {
    let unreachable =
        |source| ClientError::Unreachable { target: format!("https://{address}"), source };
    let handshake = async {
        let stream = opening.await.map_err(unreachable)?;
        keep_alive(&stream);
        https::handshake(stream, &login.authority).await.map_err(|source| match source.kind() {
            ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => unreachable(source),
            _ => ClientError::CaMismatch { address: address.into(), source },
        })
    };
    let timed_out = |_| unreachable(io::Error::from(ErrorKind::TimedOut));
    let stream = timeout(CONNECT_TIMEOUT, handshake).await.map_err(timed_out)??;
    if address != login.address && !https::names_any(&stream, &login.nodes.names) {
        return Err(ClientError::UnknownNode { address: address.into() });
    }
    if let Some(next) = https::successor(&stream, &login.authority) {
        // If saving fails, the previous CA still cross-signs the new CA next time.
        let _save_result = Logins::update(login, |saved| saved.authority = next);
    }
    Ok(NodeConnection { address: address.into(), stream })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::KnownNodes;
    use bramble_net::{HttpsCa, certificate_of, web_server_with};
    use std::cell::RefCell;
    use std::time::{SystemTime, UNIX_EPOCH};
    use tokio::net::TcpListener;
    use tokio::time::Instant;
    use tokio_rustls::TlsAcceptor;

    #[tokio::test(start_paused = true)]
    async fn a_silent_node_delays_the_next_briefly_and_a_refusing_node_not_at_all() {
        let (start, tried) = (Instant::now(), RefCell::new(Vec::new()));
        let attempt = |address: &'static str| {
            tried.borrow_mut().push(address);
            async move {
                match address {
                    "silent" => std::future::pending().await,
                    "refusing" => Err(()),
                    _ => Ok(address),
                }
            }
        };
        assert_eq!(race(&["silent", "refusing", "up", "unused"], &attempt).await, Ok("up"));
        assert_eq!(start.elapsed(), STAGGER);
        assert_eq!(tried.take(), ["silent", "refusing", "up"]);
        assert_eq!(race(&["refusing"], &attempt).await, Err(vec![("refusing", ())]));
    }

    /// Starts a TLS server with a certificate for `name`, and returns its address.
    async fn server(ca: &HttpsCa, name: &str) -> String {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("a date").as_secs();
        let pem = ca.issue_for_api(&[name.into()], now as i64).expect("issues");
        let acceptor = TlsAcceptor::from(web_server_with(pem.expose()).expect("a configuration"));
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("binds");
        let address = listener.local_addr().expect("an address").to_string();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let _ = acceptor.accept(stream).await;
            }
        });
        address
    }

    #[tokio::test]
    async fn another_address_needs_the_ca_and_the_name_of_a_node() {
        let [pem, other_pem] = ["1", "2"].map(|id| HttpsCa::generate(id).expect("generates"));
        let [ca, other_ca] = [&pem, &other_pem].map(|pem| HttpsCa::open(pem).expect("opens"));
        let (printer, node) = (server(&ca, "printer").await, server(&ca, "pi-2").await);
        let mut login = Login {
            address: server(&other_ca, "pi-1").await,
            user: "joe".into(),
            token_name: "login".into(),
            token: "token".into(),
            socket: None,
            authority: certificate_of(&String::from_utf8_lossy(pem.expose())).expect("a CA"),
            nodes: KnownNodes {
                names: vec!["pi-1".into(), "pi-2".into()],
                addresses: vec![server(&other_ca, "pi-2").await, printer],
                refreshed_at: 0,
            },
        };
        assert!(matches!(
            connect_any(&login, None, &BTreeSet::new()).await,
            Err(ClientError::CaMismatch { .. })
        ));
        login.nodes.addresses.push(node.clone());
        assert_eq!(
            connect_any(&login, None, &BTreeSet::new()).await.expect("connects").address,
            node
        );
    }
}
