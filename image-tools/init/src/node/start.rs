//! One-time startup before the main loop: mounts, data partition, drivers, hostname and services.

use super::{BrambleStage, ClusterPoll, Node};
use crate::console::{self, log};
use crate::disk::Disk;
use crate::events::Events;
use crate::identity::MachineId;
use crate::liveness::Liveness;
use crate::modules::Modules;
use crate::net::Network;
use crate::power_button::PowerButtons;
use crate::service::Services;
use crate::settings::Settings;
use crate::slots::Slots;
use crate::status::StatusReporter;
use crate::storage::Storage;
use crate::watchdog::Watchdog;
use crate::{
    bramble, clock, control, data, devices, entropy, identity, journal, self_update, ssh, sys, tree,
};
use bramble_image_format::Slot;
use bramble_image_format::boot::argument;
use bramble_image_format::config::Token;
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use std::fs;
use std::io;
use std::sync::Arc;

/// The signals that the main loop handles; others have no effect on PID 1.
const SIGNALS: [Signal; 6] = [
    Signal::SIGCHLD,
    Signal::SIGHUP,
    Signal::SIGINT,
    Signal::SIGTERM,
    Signal::SIGUSR1,
    Signal::SIGUSR2,
];
/// Kernel argument that sends bramble's full log to the console.
const LOG_ARGUMENT: &str = "bramble.log";
const MOVED_CARD_WARNING: &str = "this card was last used in another machine. If it is a clone, reflash it: the cluster \
     treats two nodes with the same key as one";
const INVALID_TOKEN_WARNING: &str = "bramble was not started: the token in bramble.toml is invalid, and without it this \
     node would create a new cluster. Correct the token and reboot";

const ERASED_TOKEN_WARNING: &str = "The token in bramble.toml was erased after use, and this node no longer belongs to a \
     cluster. Replace it with a new token from `bramble token` or Add node, or remove the line to create a new \
     cluster. Then reboot";

impl Node {
    pub(super) fn start(disk: Disk, slot: Slot) -> io::Result<Node> {
        console::open();
        // Before any thread starts. From here on, the main loop reaps all children.
        let signals = take_signals()?;
        sys::catch_ctrl_alt_del();
        tree::mount_all();
        crate::writeback::limit();
        bramble::read_ahead();
        let slots = Slots::open(disk, slot);
        let mut warnings = Vec::new();
        let attached = data::attach(slots.disk()).map_err(|error| error.to_string());
        entropy::gather();
        clock::restore();
        // Subscribe to uevents before scanning for devices, so that none are missed. A USB network
        // adapter may appear during the scan.
        let events = Events::listen().map_err(|error| log(&format!("uevents: {error}"))).ok();
        let mut modules = Modules::open();
        modules.coldplug();
        devices::create_static_nodes(&modules.device_names());
        clock::restore();
        let settings = Settings::read();
        let hostname = name(&settings, &mut warnings);
        tree::trust(&settings.config.ca_certificates);
        let watchdog = Watchdog::start(&mut modules);
        let mut network = Network::start(&settings.config);
        let mut services = Services::default();
        network.reconcile(&settings.config, &hostname, &mut services);
        let storage = attached.and_then(|()| {
            Storage::start(
                slots.disk().clone(),
                &settings.config,
                slots.trial_seconds_left().is_some(),
            )
            .map_err(|error| error.to_string())
        });
        let storage = storage.map_err(|problem| warnings.push(problem)).ok();
        journal::collect_panic();
        devices::link_serial_ports();
        let mut power_buttons = PowerButtons::default();
        power_buttons.scan();
        match ssh::server(&settings.config.ssh_keys) {
            Ok(server) => {
                if let Some(spec) = server {
                    services.add(spec);
                }
            }
            Err(reason) => warnings.push(format!("SSH keys are configured, but {reason}")),
        }
        let (wake, wake_writer) = io::pipe()?;
        let requests = control::listen(wake_writer)?;
        clock::start_sync(settings.config.network.ntp.clone());
        Ok(Node {
            settings,
            storage,
            power_buttons,
            liveness: Liveness::listen()?,
            warnings,
            hostname,
            slots,
            services,
            network,
            modules,
            watchdog,
            reporter: StatusReporter::new(),
            cluster_poll: ClusterPoll::default(),
            bramble_stage: BrambleStage::NoData,
            self_confirm_slot: self_update::pending_slot(),
            loading: None,
            failed_loads: 0,
            staging: Arc::default(),
            signals,
            events,
            requests,
            wake,
            pending_shutdown: None,
        })
    }

    /// Starts bramble once its data directory is mounted.
    pub(super) fn start_bramble(&mut self) {
        if let Err(problem) = bramble::reset_if_requested() {
            self.warnings.push(format!("the node was not reset: {problem}"));
        }
        self.warnings.extend(bramble::check(&mut self.settings.config));
        self.bramble_stage = if self.settings.config.token == Token::Invalid {
            self.warnings.push(INVALID_TOKEN_WARNING.into());
            BrambleStage::InvalidToken
        } else if bramble::needs_new_token(&self.settings) {
            self.warnings.push(ERASED_TOKEN_WARNING.into());
            BrambleStage::NeedsToken
        } else {
            self.services.add(bramble::prepare(&self.settings, logs_to_console()));
            BrambleStage::Supervised
        };
    }
}

/// Sets and returns the node's hostname.
fn name(settings: &Settings, warnings: &mut Vec<String>) -> String {
    let machine_id = MachineId::load_or_create();
    if machine_id.moved {
        warnings.push(MOVED_CARD_WARNING.into());
    }
    let configured = settings.config.hostname.clone();
    let hostname = configured.unwrap_or_else(|| identity::hostname(&machine_id));
    tree::set_hostname(&hostname, &machine_id.id);
    hostname
}

fn logs_to_console() -> bool {
    let arguments = fs::read_to_string("/proc/cmdline").unwrap_or_default();
    argument(&arguments, LOG_ARGUMENT) == Some("console")
}

/// Blocks the signals in this thread and all threads spawned later, so that the main loop receives
/// them through the signalfd.
fn take_signals() -> io::Result<SignalFd> {
    let mut mask = SigSet::empty();
    for signal in SIGNALS {
        mask.add(signal);
    }
    mask.thread_block()?;
    Ok(SignalFd::with_flags(&mask, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?)
}
