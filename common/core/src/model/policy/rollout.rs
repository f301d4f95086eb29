//! The kind of rollout that an app's labels select.

use super::{LABEL_CANARY, LABEL_DEVICES, LABEL_SINGLE_INSTANCE};
use crate::model::{App, RolloutKind};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CanarySize {
    Count(u32),
    Percent(u32),
}

pub(super) fn canary_size(text: &str) -> Result<CanarySize, String> {
    let text = text.trim();
    let number = |text: &str| {
        let is_numeric = !text.is_empty() && text.bytes().all(|c| c.is_ascii_digit());
        text.parse::<u32>().ok().filter(|number| is_numeric && *number > 0)
    };
    let canary_size = match text.strip_suffix('%') {
        Some(percent) => number(percent).filter(|n| *n <= 100).map(CanarySize::Percent),
        None => number(text).map(CanarySize::Count),
    };
    canary_size.ok_or_else(|| {
        "must be a percentage from 1% to 100% or an instance count of at least 1, for \
         example 10% or 2"
            .to_string()
    })
}

impl App {
    pub fn rollout_kind(&self) -> RolloutKind {
        match self.policy().canary() {
            Some(CanarySize::Count(count)) => RolloutKind::Canary { count },
            Some(CanarySize::Percent(percent)) => {
                let part = (u64::from(self.instances) * u64::from(percent)).div_ceil(100);
                RolloutKind::Canary { count: u32::try_from(part).unwrap_or(u32::MAX) }
            }
            None if self.policy().blue_green() && self.blue_green_conflict().is_none() => {
                RolloutKind::BlueGreen
            }
            None => RolloutKind::Rolling,
        }
    }

    /// Returns why the app cannot have blue/green deployments.
    pub(crate) fn blue_green_conflict(&self) -> Option<String> {
        if self.policy().canary().is_some() {
            return Some(format!(
                "cannot be used together with {LABEL_CANARY}: choose one of them"
            ));
        }
        if self.is_resident() || self.stops_before_start() {
            let reason = "the new instances would need the data that the old ones hold";
            return Some(format!("cannot be used with persistent volumes: {reason}"));
        }
        if self.wants_devices() {
            let reason = "the new instances would need the devices that the old ones hold";
            return Some(format!("cannot be used with {LABEL_DEVICES}: {reason}"));
        }
        self.is_single_instance().then(|| {
            let reason = "blue/green would start a second instance";
            format!("cannot be used with {LABEL_SINGLE_INSTANCE}: {reason}")
        })
    }
}
