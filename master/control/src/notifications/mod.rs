//! Reports alerts to the journal and the webhook, and sends heartbeats.

mod format;
mod http;
mod outbox;
mod tracker;

pub use http::DeliveryError;
pub use tracker::{AlertTracker, delay};

use crate::journal::Journal;
use crate::leader::LeaderStateSource;
use crate::store::Store;
use crate::vault::Vault;
use bramble_core::alerts::{Alert, AlertKind, AlertSubject};
use bramble_core::model::AppId;
use bramble_core::remedy::{Operation, Remedy};
use bramble_protocol::native::AlertView;
use bramble_protocol::settings::{HEARTBEAT_URL, Setting, WEBHOOK, WEBHOOK_FORMAT, WebhookFormat};
use format::Notice;
use outbox::Outbox;
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(60);
const WEBHOOK_REMEDY: &str = "check the settings webhook and webhook-format, and test them";
const HEARTBEAT_REMEDY: &str = "check the setting heartbeat-url, and test it";

#[derive(Debug, Error)]
pub enum NotificationError {
    #[error("neither webhook nor heartbeat-url is set")]
    NotConfigured,
    #[error(
        "the request to the webhook failed: {0}. Check the settings webhook and webhook-format"
    )]
    Webhook(DeliveryError),
    #[error("the heartbeat failed: {0}. Check the setting heartbeat-url")]
    Heartbeat(DeliveryError),
}

#[derive(PartialEq)]
struct Webhook {
    url: String,
    format: WebhookFormat,
}

#[derive(Clone)]
pub struct Notifier {
    pub store: Arc<Store>,
    pub vault: Arc<Vault>,
    pub leader_state: LeaderStateSource,
}

impl Notifier {
    /// Runs on every master. `alerts` returns `None` on a follower. A new leader, URL or format delivers the
    /// active alerts again.
    pub async fn report_alerts<F: Future<Output = Option<Vec<Alert>>>>(
        &self,
        journal: &Journal,
        alerts: impl Fn() -> F,
    ) {
        let (mut tracker, mut outbox) = (AlertTracker::default(), Outbox::default());
        let mut webhook = self.webhook();
        let scope_of = |name: &str| {
            self.store
                .read(|state| state.volume_named(name).map(|(_, volume)| AppId::new(&volume.scope)))
        };
        loop {
            if std::mem::replace(&mut webhook, self.webhook()) != webhook {
                outbox = Outbox::default();
            }
            let changes = alerts()
                .await
                .map(|active| tracker.update(journal, active, scope_of, Instant::now()));
            if changes.is_none() {
                (tracker, outbox) = <_>::default();
                let _sent_by_the_leader = journal.take_incidents();
            }
            match webhook.as_ref().zip(changes) {
                Some((webhook, changes)) => {
                    if let Some(batch) = outbox.next_batch(webhook.format, changes, Instant::now())
                    {
                        let (count, result) =
                            self.post(webhook, &batch.alerts, batch.have_ended()).await;
                        outbox.conclude(&batch, count, &result, Instant::now());
                    }
                }
                None => (self.leader_state)().alerts.set(AlertKind::WebhookFailed, Vec::new()),
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Runs on the leader, so that a cluster without a quorum counts as down.
    pub async fn send_heartbeats(&self) {
        loop {
            let (url, began) = (self.url(HEARTBEAT_URL), Instant::now());
            let _raised_as_alert = self.send_heartbeat().await;
            while began.elapsed() + POLL_INTERVAL < HEARTBEAT_INTERVAL
                && self.url(HEARTBEAT_URL) == url
            {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Sends a test alert and a heartbeat, and returns the names of the settings that were tested.
    ///
    /// # Errors
    /// Nothing is configured, or a request fails.
    pub async fn test(&self) -> Result<Vec<&'static str>, NotificationError> {
        let mut tested = Vec::new();
        let heartbeat = self.send_heartbeat().await;
        if let Some(webhook) = self.webhook() {
            let what = "this is a test notification".into();
            let test = AlertView::new(
                "test",
                "cluster".into(),
                what,
                Remedy::outside("no action is needed"),
            );
            let (_, result) = self.post(&webhook, &[test], false).await;
            result.map_err(NotificationError::Webhook)?;
            tested.push(WEBHOOK.name);
        }
        heartbeat.map_err(NotificationError::Heartbeat)?;
        tested.extend(self.url(HEARTBEAT_URL).map(|_| HEARTBEAT_URL.name));
        if tested.is_empty() { Err(NotificationError::NotConfigured) } else { Ok(tested) }
    }

    async fn send_heartbeat(&self) -> Result<(), DeliveryError> {
        let result = match self.url(HEARTBEAT_URL) {
            Some(url) => async { http::send(http::get(&url)?).await }.await,
            None => Ok(()),
        };
        self.set_alert(
            AlertKind::HeartbeatFailed,
            "the last heartbeat failed",
            HEARTBEAT_REMEDY,
            &result,
        );
        result
    }

    /// Sends one request, and returns the number of alerts in it.
    async fn post(
        &self,
        Webhook { url, format }: &Webhook,
        alerts: &[AlertView],
        have_ended: bool,
    ) -> (usize, Result<(), DeliveryError>) {
        let store = &self.store;
        let cluster = store.read(|state| state.cluster.as_ref().map(|record| record.id.clone()));
        let notice = Notice { cluster, alerts, ended_at: have_ended.then(|| store.date()) };
        let (count, result) =
            match http::post(url).map(|request| notice.fill(request, *format, url)) {
                Ok((request, count)) => (count, http::send(request).await),
                Err(error) => (0, Err(error)),
            };
        if let Err(error) = &result {
            tracing::warn!(%error, "failed to deliver alerts to the webhook");
        }
        self.set_alert(
            AlertKind::WebhookFailed,
            "the last request to the webhook failed",
            WEBHOOK_REMEDY,
            &result,
        );
        (count, result)
    }

    fn set_alert(
        &self,
        kind: AlertKind,
        what: &str,
        purpose: &str,
        result: &Result<(), DeliveryError>,
    ) {
        let remedy = Remedy::run(purpose, Operation::TestNotification);
        let alert = result
            .as_ref()
            .err()
            .map(|error| AlertSubject::Cluster.alert(kind, format!("{what}: {error}"), remedy));
        (self.leader_state)().alerts.set(kind, Vec::from_iter(alert));
    }

    fn webhook(&self) -> Option<Webhook> {
        let store = &self.store;
        let format = store.read(|state| {
            let settings = store.settings(state);
            // The cluster's format belongs to the cluster's URL.
            let applies = !settings.is_own(&WEBHOOK) || settings.is_own(&WEBHOOK_FORMAT);
            if applies { settings.get(WEBHOOK_FORMAT) } else { WebhookFormat::Generic }
        });
        Some(Webhook { url: self.url(WEBHOOK)?, format })
    }

    fn url(&self, setting: Setting<Option<String>>) -> Option<String> {
        let Self { store, vault, .. } = self;
        store.read(|state| {
            let settings = store.settings(state);
            if settings.is_own(&setting) {
                return settings.get(setting);
            }
            state.settings.masters.get(setting.name)?;
            let secret = vault.open(state, &setting.secret_name()).ok()??;
            String::from_utf8(secret.expose().to_vec()).ok()
        })
    }
}
