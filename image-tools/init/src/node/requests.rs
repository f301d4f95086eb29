//! Handles the requests on PID 1's socket.

use super::{Node, RESPONSE_DELAY};
use crate::console::log;
use crate::control::PendingRequest;
use crate::journal;
use crate::process::spawn_thread;
use crate::self_update;
use crate::slots::{SlotError, carry_over_pi_settings};
use crate::sys::{self, ShutdownMode};
use crate::update;
use bramble_image_format::control::{Reply, Request};
use bramble_image_format::error_chain::chain;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

impl Node {
    pub(super) fn handle_request(&mut self, pending: PendingRequest) {
        let reject = |error: &dyn std::error::Error| Reply::Refused(chain(error));
        let busy = self.staging.load(Ordering::SeqCst);
        let reply = match pending.request {
            Request::Slots => Reply::Slots(self.slots.status(busy)),
            Request::Stage { .. } | Request::Try { .. } | Request::UseDisk { .. } if busy => {
                reject(&SlotError::Busy)
            }
            Request::Stage { ref path } => {
                let path = PathBuf::from(path);
                return self.stage(path, pending);
            }
            Request::Try { alone: standalone, drained } => match self.slots.try_spare() {
                Ok(mode) => {
                    if standalone {
                        self_update::record(self.slots.running().other(), drained);
                    }
                    self.shut_down_in(Duration::ZERO, mode);
                    Reply::Done
                }
                Err(error) => reject(&error),
            },
            Request::Confirm => match self.slots.confirm() {
                Ok(()) => Reply::Done,
                Err(error) => reject(&error),
            },
            Request::Reboot => {
                self.shut_down_in(RESPONSE_DELAY, ShutdownMode::Reboot);
                Reply::Done
            }
            Request::Poweroff => {
                self.shut_down_in(RESPONSE_DELAY, ShutdownMode::Poweroff);
                Reply::Done
            }
            Request::Clock { change } => crate::clock::handle(change),
            Request::Log { saved: true } => Reply::Log(journal::saved()),
            Request::Log { saved: false } => Reply::Log(journal::current()),
            // The release in the other slot may not know the change that the next boot must complete.
            Request::UseDisk { .. } if self.slots.trial_seconds_left().is_some() => {
                reject(&SlotError::OnTrial)
            }
            Request::Disks | Request::UseDisk { .. } | Request::Unmount { .. } => {
                match &self.storage {
                    Some(storage) => return storage.handle(pending),
                    None => Reply::Refused("the data partition is unusable".into()),
                }
            }
        };
        // The client may have disconnected.
        let _ = pending.reply.send(reply);
    }

    /// Writes the spare slot on a background thread, because SD cards can be slow.
    fn stage(&mut self, path: PathBuf, pending: PendingRequest) {
        if let Err(error) = self.slots.free_spare() {
            let _ = pending.reply.send(Reply::Refused(chain(&error)));
            return;
        }
        let (device, board) = (self.slots.spare_device(), self.slots.board().to_string());
        let staging = Arc::clone(&self.staging);
        staging.store(true, Ordering::SeqCst);
        let reply = pending.reply.clone();
        let write = move || {
            // At normal priority, the write would slow bramble down, and a busy node could become
            // unreachable.
            if let Err(error) = sys::lower_priority() {
                log(&format!("failed to lower the priority of the update writer: {error}"));
            }
            let response = match update::write(&path, &device, &board) {
                Ok(version) => {
                    log(&format!("wrote {version} to the spare slot"));
                    match carry_over_pi_settings(&device) {
                        Ok(()) => Reply::Done,
                        Err(error) => {
                            Reply::Refused(format!("failed to keep the boot settings: {error}"))
                        }
                    }
                }
                Err(error) => Reply::Refused(chain(&error)),
            };
            staging.store(false, Ordering::SeqCst);
            let _ = pending.reply.send(response);
        };
        if let Err(error) = spawn_thread(write) {
            self.staging.store(false, Ordering::SeqCst);
            let _ = reply.send(Reply::Refused(error.to_string()));
        }
    }
}
