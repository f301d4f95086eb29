//! Networking between nodes: QUIC with mutual TLS, node identity, join tokens and mDNS.
//!
//! This crate authenticates only keys and roles. Callers check in the Raft state whether a node is
//! still a member.

mod bootstrap_file;
mod chunks;
mod close_reason;
mod directory;
mod discovery;
mod echo;
mod endpoint;
mod forward;
mod http_client;
mod join;
mod kernel;
mod links;
mod peer_address;
mod pki;
mod port;
mod probe;
mod silence;
mod stream;
mod tls;
mod transport;

pub use bootstrap_file::{BootstrapFile, BootstrapFileError};
pub use bramble_io::{
    AnyCertificate, FrameError, ResolveError, SERVICE_TYPE, certificate_pem, connect,
    encode_chunked, keep_alive, read_chunked, read_frame, read_frame_within, resolve,
    resolve_address, split_address, write_chunked, write_frame,
};
pub use chunks::{end_data, read_data, write_data};
pub use close_reason::CloseReason;
pub use directory::Directory;
pub use discovery::{
    Announcement, AnnouncementGuard, BootstrapCandidate, BootstrapCandidates, Browse,
    DiscoveredNode, Discovery, DiscoveryError,
};
pub use endpoint::{Alpn, Endpoint, EndpointError, EndpointOptions, Link, MasterTrust, issued_by};
pub use forward::{
    ProxiedPort, Router, Transport, WildcardUdpSocket, forward_tcp, listen_at, set_socket_options,
};
pub use http_client::{
    HttpProxy, Trust, ca_certificates, certificate_valid_from, http_client, http_client_via,
    tls_client,
};
pub use join::{
    Admit, AdmitFuture, Admitted, Candidate, JoinError, JoinResult, JoiningNode, Refusal,
    is_master_at, join, join_from, serve_join,
};
pub use kernel::cluster_address;
pub use kernel::conntrack::{Flow, delete_flows, delete_flows_where};
pub use kernel::firewall::{Firewall, Hook};
pub use kernel::firewall_drops::DropCounters;
pub use kernel::forwarding::{ForwardFilter, enable_forwarding, restore_forwarding};
pub use kernel::netlink::{
    InterfaceAddress, Netlink, NetlinkError, Route, disable_ipv6, hardware_address,
};
pub use kernel::nft::{NftError, has_table, nft, remove_table};
pub use kernel::nft_content::fingerprint as table_fingerprint;
pub use kernel::nft_elements::{Element, Field, TableChange};
pub use kernel::nft_table::OwnedTable;
pub use kernel::overlay;
pub use kernel::ports_in_use::{
    bound_addresses, check_socket_diagnostics, ports_in_use, ports_in_use_of,
};
pub use kernel::proc_sockets::{find_socket, holds_socket};
pub use kernel::sock_diag::{SocketOwner, connection_owner};
pub use links::{LinkError, Links, consume_end};
pub use peer_address::PeerAddress;
pub use pki::authority::{CaError, ClusterCa};
pub use pki::certificate::{CertificateError, Peer, cluster_id_of, peer_of};
pub use pki::https_ca::{HttpsCa, HttpsCaError, certificate_of, validity};
pub use pki::identity::{Identity, IdentityError, NodeKey, node_id_of};
pub use pki::token::{JoinToken, TokenError, short_ca};
pub use pki::web_tls::{
    HostKeys, WebTlsError, certified_key, web_server, web_server_by_host, web_server_with,
};
pub use port::Port;
pub use probe::{NodeProbeResult, probe};
pub use silence::wait_for_silence;
pub use stream::{RecvStream, SendStream, Stream, quic_stream};
pub use transport::widen_agent_link;
