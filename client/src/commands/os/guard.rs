//! Checks whether a node may restart: no other node may have an unconfirmed image, and the
//! remaining masters must keep quorum.

use super::requests::{POLL_INTERVAL, read, retry};
use crate::api::Client;
use anyhow::{Result, bail};
use bramble_protocol::native::{MasterView, OsView};
use bramble_protocol::operations as op;
use std::time::{Duration, Instant};

/// Maximum time to wait for all masters to notice that the previously updated node is back.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Waits until the node with this ID may restart.
///
/// # Errors
/// The node still may not restart after the timeout, or an API request fails.
pub async fn check(client: &Client, id: &str) -> Result<()> {
    let deadline = Instant::now() + SETTLE_TIMEOUT;
    loop {
        let views: Vec<OsView> = retry(|| read(client.call(op::ListOs::new()))).await?;
        let masters: Vec<MasterView> = retry(|| read(client.call(op::ListMasters::new()))).await?;
        match restart_blocker(id, &views, &masters) {
            None => return Ok(()),
            Some(reason) if Instant::now() >= deadline => {
                bail!("cannot restart the node now: {reason}")
            }
            Some(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

fn restart_blocker(id: &str, views: &[OsView], masters: &[MasterView]) -> Option<String> {
    let is_unconfirmed = |view: &&OsView| {
        view.agent_id != id && view.slots.as_ref().is_some_and(|s| s.trial_seconds_left.is_some())
    };
    if let Some(other) = views.iter().find(is_unconfirmed) {
        let other = &other.host;
        return Some(format!(
            "{other} is running an unconfirmed image, which is confirmed or rolled back \
             within ten minutes"
        ));
    }
    MasterView::restart_blocker(masters, id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_protocol::message::OsSlots;

    fn master(name: &str, heard_seconds_ago: Option<u64>) -> MasterView {
        MasterView {
            id: name.into(),
            name: name.into(),
            standing: "voter".into(),
            leader: false,
            answers: name == "a",
            heard_seconds_ago,
            lag: None,
            addresses: Vec::new(),
            same_name: Vec::new(),
        }
    }

    #[test]
    fn restart_waits_for_unreachable_masters() {
        let (reachable, unreachable) = (Some(1), Some(60));
        type Row<'a> = (&'a [Option<u64>], &'a str, Option<&'a str>);
        let rows: [Row; 7] = [
            (&[None], "a", None),
            (&[None, reachable], "b", None),
            (&[None, reachable, reachable], "b", None),
            (&[None, reachable, unreachable], "b", Some("node rm c")),
            // The node is not a voter, or is itself the unreachable master.
            (&[None, reachable, unreachable], "agent", None),
            (&[None, reachable, None], "c", None),
            (&[None, reachable, reachable, reachable, unreachable], "b", None),
        ];
        for (last_seen, host, expected) in rows {
            let masters: Vec<_> = ["a", "b", "c", "d", "e"]
                .iter()
                .zip(last_seen)
                .map(|(n, h)| master(n, *h))
                .collect();
            let reason = restart_blocker(host, &[], &masters);
            assert_eq!(reason.is_some(), expected.is_some(), "{last_seen:?} {host}: {reason:?}");
            assert!(reason.unwrap_or_default().contains(expected.unwrap_or_default()));
        }
    }

    #[test]
    fn only_one_unconfirmed_image_at_a_time() {
        let unconfirmed = OsSlots { trial_seconds_left: Some(9), ..OsSlots::default() };
        let (agent_id, host) = ("b".into(), "b".into());
        let views = [OsView { agent_id, host, slots: Some(unconfirmed), ..OsView::default() }];
        assert!(
            restart_blocker("a", &views, &[])
                .is_some_and(|reason| reason.starts_with("b is running"))
        );
        assert_eq!(restart_blocker("b", &views, &[]), None);
    }
}
