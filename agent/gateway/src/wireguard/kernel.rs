//! Configures a kernel WireGuard interface through generic netlink.
//!
//! The kernel handles a request while it is sent, so the blocking calls here return at once.

use super::{DeviceError, Peer, PublicKey, failed_to, failed_to_listen};
use netlink_packet_core::{
    NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NetlinkDeserializable, NetlinkHeader, NetlinkMessage,
    NetlinkPayload, NetlinkSerializable,
};
use netlink_packet_generic::ctrl::nlas::GenlCtrlAttrs;
use netlink_packet_generic::ctrl::{GenlCtrl, GenlCtrlCmd};
use netlink_packet_generic::{GenlFamily, GenlMessage};
use netlink_packet_wireguard::{
    WireguardAddressFamily, WireguardAllowedIp, WireguardAllowedIpAttr, WireguardAttribute,
    WireguardCmd, WireguardMessage, WireguardPeer, WireguardPeerAttribute, WireguardPeerFlags,
};
use netlink_sys::{Socket, protocols::NETLINK_GENERIC};
use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};

/// A netlink attribute holds at most 64 KiB, and a range takes 28 bytes.
const RANGES_PER_REQUEST: usize = 2000;

pub(super) struct KernelDevice {
    name: String,
    /// The ID that the kernel has assigned to WireGuard's generic netlink family.
    family: u16,
}

impl KernelDevice {
    /// Sets the key and port of an existing interface. Unchanged values do not affect sessions.
    pub fn open(name: &str, private_key: [u8; 32], port: u16) -> Result<Self, DeviceError> {
        let family = resolve_family().map_err(failed_to("find WireGuard's netlink family"))?;
        let device = KernelDevice { name: name.into(), family };
        device
            .set(WireguardAttribute::PrivateKey(private_key))
            .map_err(failed_to("set the WireGuard key"))?;
        device.set(WireguardAttribute::ListenPort(port)).map_err(failed_to_listen(port))?;
        Ok(device)
    }

    pub fn set_peer(&self, peer: &Peer) -> Result<(), DeviceError> {
        let mut chunks = peer.allowed.chunks(RANGES_PER_REQUEST).map(allowed_ips);
        let mut first = vec![WireguardPeerAttribute::Flags(WireguardPeerFlags::ReplaceAllowedIps)];
        first.extend(peer.endpoint.map(WireguardPeerAttribute::Endpoint));
        first.extend(chunks.next());
        std::iter::once(first)
            .chain(chunks.map(|ranges| vec![ranges]))
            .try_for_each(|attributes| self.set(peer_attribute(peer.key, attributes)))
            .map_err(failed_to("set a WireGuard peer"))
    }

    pub async fn remove_peer(&self, key: PublicKey) -> Result<(), DeviceError> {
        let flags = WireguardPeerAttribute::Flags(WireguardPeerFlags::RemoveMe);
        let message = self.message(WireguardCmd::SetDevice, Some(peer_attribute(key, vec![flags])));
        let removal = async {
            let socket = connect()?;
            // Unlike other requests, a removal waits for an RCU grace period.
            tokio::task::spawn_blocking(move || request(&socket, message, NLM_F_ACK)).await?
        };
        removal.await.map(drop).map_err(failed_to("remove a WireGuard peer"))
    }

    pub fn peers(&self) -> Result<BTreeMap<PublicKey, Option<SocketAddr>>, DeviceError> {
        let message = self.message(WireguardCmd::GetDevice, None);
        let responses = connect()
            .and_then(|socket| request(&socket, message, NLM_F_DUMP))
            .map_err(failed_to("list the WireGuard peers"))?;
        let mut peers = BTreeMap::new();
        for attribute in responses.into_iter().flat_map(|response| response.payload.attributes) {
            let WireguardAttribute::Peers(listed) = attribute else { continue };
            for WireguardPeer(attributes) in listed {
                let (mut key, mut endpoint) = (None, None);
                for attribute in attributes {
                    match attribute {
                        WireguardPeerAttribute::PublicKey(value) => key = Some(value),
                        WireguardPeerAttribute::Endpoint(value) => endpoint = Some(value),
                        _ => {}
                    }
                }
                // A peer with many ranges continues in the next response, without its endpoint.
                if let Some(key) = key {
                    peers.entry(key).or_insert(endpoint);
                }
            }
        }
        Ok(peers)
    }

    fn set(&self, attribute: WireguardAttribute) -> io::Result<()> {
        let message = self.message(WireguardCmd::SetDevice, Some(attribute));
        request(&connect()?, message, NLM_F_ACK).map(drop)
    }

    fn message(
        &self,
        cmd: WireguardCmd,
        attribute: Option<WireguardAttribute>,
    ) -> GenlMessage<WireguardMessage> {
        let mut attributes = vec![WireguardAttribute::IfName(self.name.clone())];
        attributes.extend(attribute);
        let mut message = GenlMessage::from_payload(WireguardMessage { cmd, attributes });
        message.set_resolved_family_id(self.family);
        message
    }
}

fn peer_attribute(key: PublicKey, mut rest: Vec<WireguardPeerAttribute>) -> WireguardAttribute {
    rest.insert(0, WireguardPeerAttribute::PublicKey(key));
    WireguardAttribute::Peers(vec![WireguardPeer(rest)])
}

fn allowed_ips(ranges: &[(Ipv4Addr, u8)]) -> WireguardPeerAttribute {
    let range = |&(address, length): &(Ipv4Addr, u8)| {
        WireguardAllowedIp(vec![
            WireguardAllowedIpAttr::Family(WireguardAddressFamily::Ipv4),
            WireguardAllowedIpAttr::IpAddr(address.into()),
            WireguardAllowedIpAttr::Cidr(length),
        ])
    };
    WireguardPeerAttribute::AllowedIps(ranges.iter().map(range).collect())
}

fn resolve_family() -> io::Result<u16> {
    let nlas = vec![GenlCtrlAttrs::FamilyName(WireguardMessage::family_name().into())];
    let message = GenlMessage::from_payload(GenlCtrl { cmd: GenlCtrlCmd::GetFamily, nlas });
    let responses = request(&connect()?, message, NLM_F_ACK)?;
    let mut attributes = responses.into_iter().flat_map(|response| response.payload.nlas);
    let id = attributes.find_map(|attribute| match attribute {
        GenlCtrlAttrs::FamilyId(id) => Some(id),
        _ => None,
    });
    id.ok_or_else(|| io::ErrorKind::NotFound.into())
}

/// Opens a socket for one request, so that a failed request leaves no responses for the next.
fn connect() -> io::Result<Socket> {
    let mut socket = Socket::new(NETLINK_GENERIC)?;
    socket.bind_auto()?;
    socket.connect(&netlink_sys::SocketAddr::new(0, 0))?;
    Ok(socket)
}

/// Sends a request, and collects the responses up to its acknowledgement or the end of the dump.
fn request<T>(socket: &Socket, payload: T, flags: u16) -> io::Result<Vec<T>>
where
    T: NetlinkSerializable + NetlinkDeserializable,
{
    let mut header = NetlinkHeader::default();
    header.flags = NLM_F_REQUEST | flags;
    let mut message = NetlinkMessage::new(header, NetlinkPayload::InnerMessage(payload));
    message.finalize();
    let mut bytes = vec![0; message.buffer_len()];
    message.serialize(&mut bytes);
    socket.send(&bytes, 0)?;

    let mut responses = Vec::new();
    loop {
        let (datagram, _) = socket.recv_from_full()?;
        let mut rest = &datagram[..];
        while !rest.is_empty() {
            let message = NetlinkMessage::<T>::deserialize(rest).map_err(io::Error::other)?;
            let code = match message.payload {
                NetlinkPayload::InnerMessage(response) => {
                    responses.push(response);
                    None
                }
                NetlinkPayload::Done(done) => Some(done.code),
                NetlinkPayload::Error(error) => Some(error.raw_code()),
                _ => None,
            };
            match code {
                Some(0) => return Ok(responses),
                Some(code) => return Err(io::Error::from_raw_os_error(code.saturating_abs())),
                None => {}
            }
            let length = (message.header.length as usize).next_multiple_of(4);
            rest = rest.get(length..).unwrap_or_default();
        }
    }
}
