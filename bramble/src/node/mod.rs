//! Runs a node: starts its components in order, prints the banner, and shuts down on a signal.

mod agent;
mod api_port;
mod banner;
mod bootstrap;
mod check_kernel;
mod directories;
mod down;
mod joining;
mod key_files;
mod kv;
mod local_state;
mod log_levels;
mod log_writer;
mod master;
mod offline;
mod peer_finder;
mod rejection;
mod relay;
mod reset_identity;
mod restricted;
mod run_marker;
mod uninstall;
mod used_secrets;
mod waiting;
mod watchdog;

pub use check_kernel::run as check_kernel;
pub use directories::check_isolation;
pub use down::{run as down, stop_for_shutdown};
pub use offline::{recover, restore};
pub use reset_identity::{ResetArgs, run as reset_identity};
pub use uninstall::{UninstallOptions, run as uninstall};

use crate::config::NodeConfig;
use crate::node::master::{Master, MasterConfig};
use crate::node::relay::{Relay, RelayConfig};
use agent::RunningAgent;
use anyhow::{Context, Result};
use bootstrap::Bootstrapper;
use bramble_agent::{AgentHandle, streams};
use bramble_client::signals::ShutdownSignals;
use bramble_core::model::NodeRole;
use bramble_master::kv::{Endpoints, Router};
use bramble_master::masters::{Masters, Relayed, RemoteMasters, serve_forwarded_by_master};
use bramble_master::membership::bootstrap::identity_dir;
use bramble_master_api::artifact_store::Artifacts;
use bramble_master_api::{self as api, ApiConfig, LocalAccess};
use bramble_net::{
    Alpn, Announcement, CloseReason, Directory, Endpoint, EndpointOptions, Identity, Link, Links,
    NodeKey, Peer, Port,
};
use log_levels::Levels;
use peer_finder::PeerFinder;
use std::future::Future;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use tokio::sync::{SetOnce, mpsc};

/// Number of runtime worker threads: enough to use two cores, while keeping the footprint small.
const WORKER_THREADS: usize = 2;

/// Runs a node's main task on a new runtime, with logging to standard error.
pub fn serve<F>(start: impl FnOnce(Arc<Levels>) -> F) -> Result<u8>
where
    F: Future<Output = Result<u8>>,
{
    share_heap();
    // Threads inherit the priority.
    crate::priority::raise();
    let levels = Levels::init()?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(WORKER_THREADS)
        .enable_all()
        .build()
        .context("failed to start the runtime")?;
    watchdog::start(runtime.handle())?;
    let result = runtime.block_on(start(levels));
    // Blocking work (unpacking an image) must not delay shutdown; interrupting it is safe.
    runtime.shutdown_background();
    result
}

/// Makes all threads share one malloc arena. By default, glibc gives each thread its own arena,
/// which uses a third more memory: a block that another thread frees can be reused only by the
/// thread that allocated it.
fn share_heap() {
    #[cfg(target_env = "gnu")]
    // SAFETY: the call only sets an allocator parameter, and no other thread exists yet.
    #[allow(unsafe_code)]
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, 1);
    }
}

/// Runs a node in `role` until it shuts down.
pub async fn run(mut config: NodeConfig, role: NodeRole, levels: Arc<Levels>) -> Result<u8> {
    used_secrets::hide_arguments(&config.secret_values);
    let mut signals = ShutdownSignals::listen()?;
    let _claim = directories::claim(&config)?;
    reset_identity::check(&config.data_dir)?;
    key_files::repair(&config.data_dir);
    api_port::restore(&mut config);
    let is_restricted = restricted::is_restricted(&config);
    let role = if role == NodeRole::Full && joining::is_agent(&config) {
        tracing::info!("starting as an agent, because the node's join token admits no master");
        NodeRole::Agent
    } else {
        role
    };
    if is_restricted {
        restricted::close_api(&mut config);
    }
    // Bind the ports first, so that a conflict is detected before anything is written.
    let agents = Arc::new(SetOnce::new());
    let mut api = api_config(&config, agents.clone())?;
    if let Err(error) = offline::recover_if_requested(&config.data_dir).await {
        tracing::error!(error = format!("{error:#}"), "failed to recover the cluster");
        api.recovery.failure = Some(format!("{error:#}"));
    }

    let recovery = api.recovery.requested.clone();
    let listeners = api::bind(&api).await?;
    let (http, docker_server) = (listeners.http(), listeners.docker_server());
    let port = Port::bind(config.quic)?;
    let (kv_server, kv_sockets) = kv::bind(&config)?;
    let key = node_key(&config.data_dir)?;
    if role != NodeRole::Master {
        // Check this before joining, so that the cluster never admits a node that cannot run.
        bramble_agent::check_run_dir(&config.run_dir, &key.node_id())?;
    }
    let endpoint = Arc::new(endpoint(port, &key)?);
    let quic = endpoint.local_addr().context("failed to read the cluster port")?;
    let directory = Arc::new(Directory::default());
    if is_restricted {
        restricted::follow_callers(&endpoint, &key, directory.clone())?;
    }
    let peer_cache = config.data_dir.join("masters-seen");
    let bootstrapper = bootstrap::prepare(&config, role)?;
    let cluster = bootstrapper.as_ref().and_then(Bootstrapper::cluster_id);
    let seed = config.join.as_deref();
    let is_trial = !config.isolation.has_containers();
    let mut finder = if is_trial {
        PeerFinder::disabled(directory.clone())
    } else {
        PeerFinder::start(seed, &peer_cache, directory.clone(), cluster, quic).await?
    };
    if is_restricted {
        finder.join_from(endpoint.clone());
    }
    let admission = async {
        match bootstrapper {
            Some(bootstrapper) => {
                bootstrapper.keys(&config, role, &finder, quic.port(), &mut signals).await
            }
            None => Ok((joining::keys(&config, role, &finder, &mut signals).await?, None)),
        }
    };
    const WAITING_MESSAGE: &str =
        "this node is waiting to join or bootstrap a cluster; see its log for details";
    let (keys, candidacy) = api::while_waiting(&listeners, WAITING_MESSAGE, admission).await?;
    if config.default_name
        && let Some(assigned) = joining::assigned_name(&config.data_dir)
    {
        api.hostname.clone_from(&assigned);
        config.name = assigned;
    }
    key_files::save(&config.data_dir);
    let identity = keys.identity.clone();
    used_secrets::erase_token(&config, &identity);
    endpoint.set_identity(identity.clone())?;
    endpoint.persist_in(&identity_dir(&config.data_dir))?;
    rejection::remember(&config.data_dir, &endpoint);
    let local_id = identity.key.node_id();
    let announcement = Announcement {
        cluster: keys.cluster_id.clone(),
        node_id: local_id.clone(),
        role,
        port: quic.port(),
        api_port: http.port(),
        name: config.name.clone(),
    };
    let links = Arc::new(Links::new(endpoint.clone(), directory.clone()));
    let links_handle = links.clone();
    let cleanup_task = tokio::spawn(async move { links_handle.close_stale_links().await });
    let state_source =
        local_state::state_source(agents.clone(), local_id.agent(), config.name.clone());
    directory.record(&local_id, role, local_connect_address(quic));
    let start = run_marker::read(&config.data_dir);
    // The component that serves the API takes the listeners.
    let mut pending_api = Some((api, listeners));
    let master = match pending_api.take_if(|_| role != NodeRole::Agent) {
        None => None,
        Some((api, listeners)) => {
            let config = MasterConfig {
                data_dir: config.data_dir.clone(),
                name: config.name.clone(),
                api,
                listeners,
                endpoint: endpoint.clone(),
                links: links.clone(),
                keys,
                levels: levels.clone(),
                local_state: Some(state_source.clone()),
                settings: config.of_master.clone(),
                start: start.clone(),
            };
            Some(Arc::new(Master::start(config).await?))
        }
    };
    // Only a master-only node needs this client, because an agent serves OS requests itself.
    let system =
        (role == NodeRole::Master).then(|| Arc::new(streams::InitClient::new(&config.data_dir)));
    let (relay, relayed) = mpsc::channel(api::RELAYED_WAITING_MAX);
    let components =
        Components { master: master.clone(), agent: agents.clone(), system, relay, is_trial };

    let accept_task = tokio::spawn(accept_links(endpoint.clone(), directory.clone(), components));
    let agent = match role {
        NodeRole::Master => None,
        NodeRole::Full | NodeRole::Agent => {
            let agent = RunningAgent::start(
                &config,
                &identity,
                endpoint.clone(),
                links.clone(),
                kv_server,
                docker_server,
                master.is_none().then_some(start),
            )
            .await?;
            // This cannot fail, because the cell is only set here.
            let _ = agents.set(agent.handle());
            Some(agent)
        }
    };
    let mut key_router = master.as_ref().map(|master| master.key_router(links.clone()));
    let relay = pending_api.map(|(api, listeners)| {
        let masters = Arc::new(RemoteMasters::new(endpoint.clone(), links.clone()));
        key_router = Some(Router::new(None, masters.leader_route(), links.clone()));
        Relay::start(RelayConfig {
            api,
            listeners,
            relayed,
            key: &identity.key,
            masters,
            links,
            local_state: state_source,
            levels,
            dismissal: endpoint.dismissal(),
            tls: local_state::https(agents.clone()),
        })
    });
    if let Some(router) = key_router {
        let endpoints = Endpoints::new(router, &announcement.cluster, &config.name);
        tokio::spawn(kv::serve(endpoints, kv_sockets));
    }
    bootstrap::consume(&config, &announcement.cluster);
    let announcement_guard = finder.announce(announcement).await;
    // On other operating systems, another mDNS responder announces the hostname.
    let web_ui_announcement = if streams::runs_from_image() && !is_restricted {
        finder.announce_web_ui(&config.name, http).await
    } else {
        None
    };
    bootstrap::withdraw_candidacy_later(candidacy);
    run_marker::mark_running(&config.data_dir);
    let mut banner = banner::up(&config, role, http).await;
    if let Some(agent) = agents.get() {
        banner.extend(agent.check_failures().await.iter().map(banner::not_ready));
    }
    bramble_client::output::print_best_effort(&banner);

    let failed = async {
        match &master {
            Some(master) => master.failed().await,
            None => std::future::pending().await,
        }
    };
    let superseded = async {
        match &master {
            Some(master) => bootstrap::superseded(master, &finder, &local_id).await,
            None => std::future::pending().await,
        }
    };
    let mut should_reexec = false;
    let port_moved = api_port::moved(&config, agents.get(), master.as_deref());
    let result = tokio::select! {
        () = signals.received() => Ok(()),
        reason = failed => Err(anyhow::anyhow!("the replicated log stopped: {reason}")),
        () = cloned(&endpoint) => Err(reset_identity::mark_cloned(&config.data_dir)),
        other = superseded => {
            tracing::warn!(%other, "cluster already exists and no node has joined this node's bootstrap; \
                 restarting to join");
            // The cache lists this node, and possibly another that abandoned its bootstrap. Trying
            // those addresses would delay the next bootstrap.
            let _ = std::fs::remove_file(&peer_cache);
            should_reexec = true;
            Ok(())
        }
        () = recovery.cancelled() => {
            should_reexec = true;
            Ok(())
        }
        () = port_moved => {
            should_reexec = true;
            Ok(())
        }
    };
    if let (Some(master), Ok(())) = (&master, &result) {
        master.record_stop(&config.name);
    }
    drop((announcement_guard, web_ui_announcement));
    if let Some(relay) = relay {
        relay.stop().await;
    }
    if let Some(agent) = agent {
        agent.stop(&config).await;
    }
    accept_task.abort();
    cleanup_task.abort();
    if let Some(master) = master {
        master.stop().await;
    }
    endpoint.close().await;
    if result.is_ok() {
        run_marker::mark_stopped(&config.data_dir);
    }
    if should_reexec {
        return Err(bootstrap::reexec(recovery.is_cancelled()));
    }
    result.map(|()| 0)
}

/// Loads this node's key, generating it on the first start.
fn node_key(data_dir: &Path) -> Result<NodeKey> {
    let directory = identity_dir(data_dir);
    std::fs::create_dir_all(&directory)
        .with_context(|| format!("failed to create {}", directory.display()))?;
    Ok(NodeKey::load_or_create(&Identity::key_path(&directory))?)
}

/// Opens the QUIC endpoint on `port` with this node's key.
fn endpoint(port: Port, key: &NodeKey) -> Result<Endpoint> {
    let options =
        EndpointOptions { link_seed: Some(key.link_seed()), ..EndpointOptions::default() };
    Ok(Endpoint::from_port(port, None, options)?)
}

/// Resolves when the cluster reports that another host is using this node's key.
async fn cloned(endpoint: &Endpoint) {
    let mut dismissal_rx = endpoint.dismissal();
    if dismissal_rx.wait_for(|dismissal| *dismissal == Some(CloseReason::Cloned)).await.is_err() {
        std::future::pending().await
    }
}

fn is_removed(directory: &Directory, link: &Link) -> bool {
    link.peer.as_ref().is_some_and(|peer| directory.is_removed(&peer.node_id))
}

/// The components that serve requests from other nodes.
struct Components {
    master: Option<Arc<Master>>,
    /// Set after the other components, because the agent first adopts its running tasks.
    agent: Arc<SetOnce<AgentHandle>>,
    /// Set only on a node without an agent.
    system: Option<Arc<streams::InitClient>>,
    /// Passes the masters' requests to the API of a node without a master.
    relay: mpsc::Sender<Relayed>,
    is_trial: bool,
}

/// Accepts links from other nodes and dispatches each to its component.
async fn accept_links(endpoint: Arc<Endpoint>, directory: Arc<Directory>, components: Components) {
    let Components { master, agent, system, relay, is_trial } = components;
    let own_id = endpoint.identity().map(|identity| identity.key.node_id());
    while let Some(link) = endpoint.accept().await {
        if link.peer.is_some() {
            tokio::spawn(endpoint.clone().close_when_untrusted(link.connection.clone()));
        }
        match (&master, link.alpn) {
            (_, Alpn::Join) if is_trial => {
                link.connection.close(1u32.into(), b"a trial node cannot be joined")
            }
            (Some(master), Alpn::Peer) if master.is_unconfirmed(&link) => {
                link.connection.close(1u32.into(), b"the restore has not been confirmed")
            }
            (_, Alpn::Peer) if is_removed(&directory, &link) => {
                link.connection.close(1u32.into(), CloseReason::Removed.reason().as_bytes());
            }
            (_, Alpn::Peer)
                if link.peer.as_ref().is_some_and(|peer| {
                    peer.is_restricted && Some(&peer.node_id) != own_id.as_ref()
                }) =>
            {
                match &master {
                    Some(master) => master.handle_link(link).await,
                    None => link
                        .connection
                        .close(1u32.into(), b"a restricted agent must ask the leader"),
                }
            }
            // The leader may not have noticed a restart, so a link waits for an agent that is starting.
            (_, Alpn::Peer) if system.is_none() => {
                let agent = agent.clone();
                tokio::spawn(async move { agent.wait().await.serve_peer(link).await });
            }
            (Some(master), Alpn::Peer) if master.is_master(&link) => {
                let system = system.clone().filter(|_| master.authorize(&link));
                tokio::spawn(async move {
                    if let Some(system) = system {
                        streams::serve_masters(system, link).await;
                    }
                });
            }
            (Some(master), Alpn::Agent | Alpn::Raft | Alpn::Join | Alpn::Api | Alpn::Kv) => {
                master.handle_link(link).await;
            }
            (None, Alpn::Api)
                if link.peer.as_ref().is_some_and(Peer::is_master)
                    && !is_removed(&directory, &link) =>
            {
                tokio::spawn(serve_forwarded_by_master(link, relay.clone()));
            }
            _ => link.connection.close(1u32.into(), b"this node does not answer that"),
        }
    }
}

/// Builds the API configuration from the node's settings.
fn api_config(config: &NodeConfig, agents: Arc<SetOnce<AgentHandle>>) -> Result<ApiConfig> {
    Ok(ApiConfig {
        http: config.http,
        additional_http: config.additional_http.clone(),
        socket: config.run_dir.join(bramble_protocol::executor::API_SOCKET_FILE),
        open_api: config.open_api,
        is_trial: !config.isolation.has_containers(),
        setup_code: config.setup_code.clone(),
        open_to_external: !config.default_http,
        local_access: LocalAccess {
            // Only sudo sets this variable, and a user who started the node with sudo can become
            // root anyway.
            owner: std::env::var("SUDO_UID").ok().and_then(|uid| uid.parse().ok()),
            tasks: config.cgroup_parent.clone(),
            own_pid: Some(std::process::id()),
        },
        hostname: config.name.clone(),
        allow_origins: config.allow_origins.clone(),
        artifacts: artifacts(config)?,
        settings: config.settings.clone(),
        recovery: <_>::default(),
        bind_paths: local_state::bind_sink(agents.clone()),
        measured: local_state::usage_source(agents, config.data_dir.clone(), config.sysfs.clone()),
    })
}

/// Opens the artifact store, if it is enabled on this node.
fn artifacts(config: &NodeConfig) -> Result<Option<Arc<Artifacts>>> {
    if !config.artifact_store {
        return Ok(None);
    }
    let dir = config.data_dir.join("artifacts");
    let store =
        Artifacts::open(&dir).with_context(|| format!("failed to open {}", dir.display()))?;
    Ok(Some(Arc::new(store)))
}

/// Returns the address at which local processes can reach a socket bound to `bound`.
fn local_connect_address(bound: SocketAddr) -> SocketAddr {
    // The IPv6 wildcard covers IPv4, and a host that has disabled IPv6 lacks `::1`.
    let ip = if bound.ip().is_unspecified() { Ipv4Addr::LOCALHOST.into() } else { bound.ip() };
    SocketAddr::new(ip, bound.port())
}
