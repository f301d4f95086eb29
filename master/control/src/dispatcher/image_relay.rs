//! Passes the images of its own apps to a restricted agent. Other nodes refuse its requests, and may be behind NAT.

use super::restriction::AgentRights;
use super::{Dispatcher, holders};
use bramble_core::model::{AgentId, NodeId, qualified_name};
use bramble_net::{Alpn, Link, read_frame_within, write_frame};
use bramble_protocol::peer::{
    PEER_REPLY_BYTES_MAX, PEER_REQUEST_BYTES_MAX, PeerReply, PeerRequest,
};
use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use quinn::{RecvStream, SendStream};
use std::collections::VecDeque;
use std::sync::Arc;

const STREAMS_MAX: usize = 8;
/// The number of images on one link whose blobs can be requested.
const IMAGES_MAX: usize = 64;

struct Described {
    reference: String,
    holder: NodeId,
    blobs: Vec<String>,
}

struct Relay<'a> {
    dispatcher: &'a Dispatcher,
    agent: AgentId,
    images: Mutex<VecDeque<Described>>,
}

impl Dispatcher {
    pub async fn relay_images(self: Arc<Self>, link: Link) {
        let Some(peer) = &link.peer else { return };
        let relay =
            &Relay { dispatcher: &self, agent: peer.node_id.agent(), images: Mutex::default() };
        let streams = stream::unfold(&link.connection, |link| async move {
            Some((link.accept_bi().await.ok()?, link))
        });
        streams
            .for_each_concurrent(STREAMS_MAX, |(mut send, receive)| async move {
                if relay.serve(&mut send, receive).await.is_none() {
                    let _closed = send.reset(1u32.into());
                }
            })
            .await;
    }
}

impl Relay<'_> {
    async fn serve(&self, send: &mut SendStream, mut receive: RecvStream) -> Option<()> {
        let request = read_frame_within(&mut receive, PEER_REQUEST_BYTES_MAX).await.ok()??;
        for holder in self.holders(&request) {
            let Some((reply, mut data)) = self.forward(&holder, &request).await else { continue };
            if let (PeerRequest::Image { reference }, PeerReply::Image(image)) = (&request, &reply)
            {
                let blobs = image
                    .layers
                    .iter()
                    .map(|layer| &layer.blob)
                    .chain([&image.config])
                    .chain(&image.manifest)
                    .chain(&image.index);
                let mut images = self.images.lock();
                images.push_front(Described {
                    reference: reference.clone(),
                    holder,
                    blobs: blobs.map(|blob| blob.digest.clone()).collect(),
                });
                images.truncate(IMAGES_MAX);
            }
            write_frame(send, &reply).await.ok()?;
            return tokio::io::copy(&mut data, send).await.ok().map(drop);
        }
        write_frame(send, &PeerReply::NotFound).await.ok()
    }

    /// Returns the nodes to which a request may go.
    fn holders(&self, request: &PeerRequest) -> Vec<NodeId> {
        let dispatcher = self.dispatcher;
        let is_own = |reference: &str| {
            dispatcher.store.read(|state| AgentRights::of(state, &self.agent).uses_image(reference))
        };
        match request {
            PeerRequest::Image { reference } if is_own(reference) => {
                let digest = reference.split_once('@').map(|(_, digest)| digest);
                let found =
                    holders::of(dispatcher, &self.agent, &qualified_name(reference), digest);
                found.into_iter().map(|holder| holder.node_id).collect()
            }
            PeerRequest::Blob { digest, offset: _ } => {
                let images = self.images.lock();
                let found = images
                    .iter()
                    .find(|image| image.blobs.contains(digest) && is_own(&image.reference));
                Vec::from_iter(found.map(|image| image.holder.clone()))
            }
            PeerRequest::Image { .. }
            | PeerRequest::Node(_)
            | PeerRequest::Volume(_)
            | PeerRequest::VolumeHash(_)
            | PeerRequest::NewLeader => Vec::new(),
        }
    }

    async fn forward(
        &self,
        holder: &NodeId,
        request: &PeerRequest,
    ) -> Option<(PeerReply, RecvStream)> {
        let (mut send, mut receive) =
            self.dispatcher.links.as_ref()?.open(holder, Alpn::Peer).await.ok()?;
        write_frame(&mut send, request).await.ok()?;
        let reply = read_frame_within(&mut receive, PEER_REPLY_BYTES_MAX).await.ok()??;
        (reply != PeerReply::NotFound).then_some((reply, receive))
    }
}
