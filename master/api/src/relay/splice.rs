//! Relays data in both directions between two upgraded connections.

use crate::limits::{LINGER_TIMEOUT, RELAY_BYTES};
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Copies bytes in both directions until both sides close or either side fails. After the leader
/// closes, the client has [`LINGER_TIMEOUT`] to close its side.
pub(super) async fn splice(
    client: impl AsyncRead + AsyncWrite,
    leader: impl AsyncRead + AsyncWrite,
) -> io::Result<()> {
    let (mut from_client, mut to_client) = tokio::io::split(client);
    let (mut from_leader, mut to_leader) = tokio::io::split(leader);
    let upstream = copy_one_way(&mut from_client, &mut to_leader);
    let downstream = copy_one_way(&mut from_leader, &mut to_client);
    tokio::pin!(upstream, downstream);
    tokio::select! {
        // A leader that no longer reads may still have output in transit.
        sent = &mut upstream => match sent {
            Ok(()) => downstream.await,
            Err(error) => tokio::time::timeout(LINGER_TIMEOUT, downstream).await.unwrap_or(Err(error)),
        },
        result = &mut downstream => {
            result?;
            tokio::time::timeout(LINGER_TIMEOUT, upstream).await.unwrap_or(Ok(()))
        }
    }
}

async fn copy_one_way(
    from: &mut (impl AsyncRead + Unpin),
    to: &mut (impl AsyncWrite + Unpin),
) -> io::Result<()> {
    let mut buffer = vec![0; RELAY_BYTES];
    loop {
        let count = from.read(&mut buffer).await?;
        if count == 0 {
            return to.shutdown().await;
        }
        to.write_all(&buffer[..count]).await?;
        to.flush().await?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::duplex;

    #[tokio::test]
    async fn bytes_and_eof_are_relayed_both_ways() {
        let (mut client, a) = duplex(16);
        let (mut leader, b) = duplex(16);
        let spliced = tokio::spawn(splice(a, b));
        let payload = vec![7u8; 100_000];
        let (sent, received) = tokio::join!(
            async {
                client.write_all(&payload).await.unwrap();
                client.shutdown().await.unwrap();
            },
            async {
                let mut received = Vec::new();
                leader.read_to_end(&mut received).await.unwrap();
                leader.write_all(b"done").await.unwrap();
                drop(leader);
                received
            }
        );
        let () = sent;
        assert_eq!(received, payload);
        let mut response = Vec::new();
        client.read_to_end(&mut response).await.unwrap();
        assert_eq!(response, b"done");
        spliced.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn output_arrives_although_the_leader_takes_no_more_input() {
        let (mut client, a) = duplex(16);
        let (mut leader, b) = duplex(1000);
        leader.write_all(&[7; 1000]).await.unwrap();
        drop(leader);
        client.write_all(b"late").await.unwrap();
        let spliced = tokio::spawn(splice(a, b));
        let mut received = Vec::new();
        client.read_to_end(&mut received).await.unwrap();
        assert_eq!(received, [7; 1000]);
        spliced.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn a_disconnected_client_ends_the_splice() {
        let (client, a) = duplex(16);
        let (mut leader, b) = duplex(16);
        let spliced = tokio::spawn(splice(a, b));
        drop(client);
        // The EOF is propagated, and data sent afterwards has no reader.
        assert_eq!(leader.read(&mut [0; 8]).await.unwrap(), 0);
        leader.write_all(b"x").await.unwrap();
        assert!(spliced.await.unwrap().is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_lingering_client_times_out() {
        let (mut client, a) = duplex(16);
        let (leader, b) = duplex(16);
        let spliced = tokio::spawn(splice(a, b));
        drop(leader);
        assert_eq!(client.read(&mut [0; 8]).await.unwrap(), 0);
        spliced.await.unwrap().unwrap();
    }
}
