//! Progress messages logged while a node waits to join a cluster.

use std::time::{Duration, Instant};

/// Delay before the first hint, and the interval between repeats.
const PATIENCE: Duration = Duration::from_secs(30);
const SAY_AGAIN: Duration = Duration::from_secs(600);

const ALONE: &str = "a node with only a token never bootstraps a cluster. Start another node of the \
     cluster; for a new cluster, start the node that has the bootstrap file. If its disk was \
     lost before any node joined, use a copy of the file on another node, or create a new \
     cluster with `bramble cluster new`";
const STRANGERS: &str = "the responding nodes do not belong to this token's cluster. If they should, the token \
     is out of date, for example because a master was removed. Run `bramble token` on one of \
     them to get the current token";

/// Rate-limits the progress messages.
pub struct Waiting {
    next: Instant,
    said: bool,
    /// The last warning.
    warned: Option<&'static str>,
}

impl Waiting {
    pub fn begin() -> Waiting {
        Waiting { next: Instant::now() + PATIENCE, said: false, warned: None }
    }

    /// Logs why the node is waiting. `nobody`: no address is known. `strangers`: the responding
    /// nodes have a different CA than the token.
    pub fn say(&mut self, nobody: bool, strangers: bool) {
        if nobody && !self.said {
            self.said = true;
            tracing::info!(
                "waiting to discover a cluster node over mDNS; use --join HOST:PORT to \
                 specify one"
            );
        }
        let why = if strangers { STRANGERS } else { ALONE };
        // After a power cut, nodes may answer only after the first warning.
        let news = strangers && self.warned == Some(ALONE);
        if news || self.next <= Instant::now() {
            self.next = Instant::now() + SAY_AGAIN;
            self.warned = Some(why);
            tracing::warn!("still waiting: {why}");
        }
    }
}
