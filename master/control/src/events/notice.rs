//! An event and its wire formats.

use super::translate::TranslatedEvent;
use bramble_core::model::{AppId, Deployment, MASKED_VALUE, Permissions, Time};
use bramble_protocol::rest::app::canonical;
use bramble_protocol::rest::event::{EventBody, EventJson};
use bytes::Bytes;
use std::sync::{Arc, OnceLock};

/// How much of a deployment plan an event includes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PlanFormat {
    #[default]
    Light,
    /// Includes the original and target groups.
    Heavy,
}

/// An event and its time.
pub struct Notice {
    body: EventBody,
    at: Time,
    deployment: Option<Arc<Deployment>>,
    /// The light frame, encoded once and shared by all streams. Heavy frames are rare and large, so
    /// they are not cached.
    frame: OnceLock<Bytes>,
}

impl Notice {
    pub(super) fn new(translated: TranslatedEvent, at: Time) -> Self {
        Self {
            body: translated.body,
            at,
            deployment: translated.deployment,
            frame: OnceLock::new(),
        }
    }

    /// Creates an event that does not come from the log.
    pub(super) fn of(body: EventBody, at: Time) -> Self {
        Self::new(TranslatedEvent { body, deployment: None }, at)
    }

    /// Returns the name of the event type.
    pub fn event_type(&self) -> &'static str {
        self.body.event_type()
    }

    /// Returns whether the event type is specific to bramble and does not exist in Marathon.
    pub(super) fn is_native(&self) -> bool {
        self.body.is_native()
    }

    /// Encodes the event as a single line of JSON.
    pub fn json(&self, format: PlanFormat) -> Vec<u8> {
        let heavy = match (&self.deployment, format) {
            (Some(deployment), PlanFormat::Heavy) => Some(self.body.heavy(deployment)),
            _ => None,
        };
        let body = heavy.as_ref().unwrap_or(&self.body);
        serde_json::to_vec(&EventJson::new(body, self.at)).unwrap_or_else(|error| {
            tracing::error!(%error, "failed to encode event as JSON");
            b"{}".to_vec()
        })
    }

    /// Encodes the event as a server-sent event frame.
    pub fn frame(&self, format: PlanFormat) -> Bytes {
        if format == PlanFormat::Heavy && self.deployment.is_some() {
            return self.write(format);
        }
        self.frame.get_or_init(|| self.write(PlanFormat::Light)).clone()
    }

    /// Like [`Notice::frame`], without commands, the values of variables and the addresses of clients. A definition that no deployment has is left out.
    pub fn masked_frame(&self, format: PlanFormat) -> Option<Bytes> {
        let has_plan = format == PlanFormat::Heavy && self.deployment.is_some();
        let masked_deployment = || {
            let mut deployment = Deployment::clone(self.deployment.as_ref()?);
            deployment.mask_variables(&Permissions::new());
            Some(deployment)
        };
        let mut body = self.body.clone();
        match &mut body {
            EventBody::Subscribe { client_ip: address, .. }
            | EventBody::Unsubscribe { client_ip: address, .. }
            | EventBody::PodCreated { client_ip: address, .. }
            | EventBody::PodUpdated { client_ip: address, .. }
            | EventBody::PodDeleted { client_ip: address, .. }
            | EventBody::StreamAttached { remote_address: address }
            | EventBody::StreamDetached { remote_address: address } => address.clear(),
            EventBody::ApiPost { app_definition, client_ip, .. } => {
                client_ip.clear();
                let id = AppId::new(&*app_definition.id);
                **app_definition = canonical(masked_deployment()?.target.apps.get(&id)?);
            }
            EventBody::AddHealthCheck { health_check, .. }
            | EventBody::FailedHealthCheck { health_check, .. } => {
                health_check
                    .command
                    .iter_mut()
                    .for_each(|command| command.value = MASKED_VALUE.into());
            }
            _ if has_plan => {}
            _ => return Some(self.frame(format)),
        }
        let deployment = masked_deployment().map(Into::into);
        Some(Self::new(TranslatedEvent { body, deployment }, self.at).write(format))
    }

    fn write(&self, format: PlanFormat) -> Bytes {
        let json = self.json(format);
        let kind = self.event_type().as_bytes();
        [b"event: ", kind, b"\r\ndata: ", &json, b"\r\n\r\n"].concat().into()
    }
}
