//! Detects a peer that has stopped responding, before QUIC's idle timeout does.

use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The peer is silent after this many consecutive polls with an unacknowledged packet.
const SILENT_POLLS_MAX: u32 = 3;

/// Resolves when the peer has not responded to a keep-alive or to data for about three seconds.
/// A link that carries data, such as lease renewals, thus fails quickly with any heartbeat interval.
pub async fn wait_for_silence(connection: &quinn::Connection) {
    poll_until_silent(|| {
        let stats = connection.stats();
        let sent = stats.frame_tx.ping + stats.frame_tx.immediate_ack + stats.frame_tx.stream;
        Counters { sent, received: stats.udp_rx.datagrams }
    })
    .await;
}

struct Counters {
    /// Frames that the peer must acknowledge, including retransmissions.
    sent: u64,
    received: u64,
}

async fn poll_until_silent(read: impl Fn() -> Counters) {
    let (mut silent_polls, mut last_contact) = (0, read());
    // Count polls instead of elapsed time. A suspended node receives nothing, but that does not
    // mean that the peer was silent.
    while silent_polls < SILENT_POLLS_MAX {
        tokio::time::sleep(POLL_INTERVAL).await;
        let current = read();
        if current.received != last_contact.received {
            (silent_polls, last_contact) = (0, current);
        } else if current.sent != last_contact.sent {
            silent_polls += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn silence_counts_from_the_first_unacknowledged_packet() {
        // The peer responds for a minute.
        for (send_interval, detected_at) in [(1, 63), (2, 64), (15, 77)] {
            let start = Instant::now();
            poll_until_silent(|| {
                let now = start.elapsed().as_secs();
                Counters { sent: now / send_interval, received: now.min(60) / send_interval }
            })
            .await;
            assert_eq!(start.elapsed().as_secs(), detected_at);
        }
    }
}
