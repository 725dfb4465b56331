//! Configures the kernel's WireGuard device over generic netlink.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};

use netlink_packet_core::{Emitable, NLM_F_ACK, NLM_F_DUMP, ParseableParametrized};
use netlink_packet_generic::ctrl::nlas::GenlCtrlAttrs;
use netlink_packet_generic::ctrl::{GenlCtrl, GenlCtrlCmd};
use netlink_packet_generic::{GenlFamily, GenlHeader, GenlMessage};
use netlink_packet_wireguard::{
    WireguardAddressFamily, WireguardAllowedIp, WireguardAllowedIpAttr, WireguardAttribute,
    WireguardCmd, WireguardDeviceFlags, WireguardMessage, WireguardPeer, WireguardPeerAttribute,
    WireguardPeerFlags,
};
use netlink_sys::Socket;
use nix::libc::NETLINK_GENERIC;
use rtnetlink::LinkWireguard;

use super::identity::TunnelIdentity;
use crate::desired::TunnelPeer;
use crate::devices::kernel::Kernel;
use crate::devices::netns::Netns;
use crate::error::Error;
use crate::names::{TUNNEL, tunnel_address};
use crate::netlink::send_request;

/// A netlink attribute holds at most 64 KiB.
const PEERS_PER_MESSAGE: usize = 256;
/// The discard port. A packet to it only triggers a handshake.
const DISCARD: u16 = 9;

#[derive(Debug, Default)]
pub(super) struct KernelTunnel {
    /// The endpoints that were last configured. The kernel's values can differ, because it follows
    /// roaming peers.
    configured: BTreeMap<[u8; 32], SocketAddr>,
}

#[derive(Debug, Default)]
struct DeviceState {
    public_key: Option<[u8; 32]>,
    port: Option<u16>,
    peers: BTreeMap<[u8; 32], PeerState>,
}

#[derive(Debug, Default)]
struct PeerState {
    endpoint: Option<SocketAddr>,
    has_keepalive: bool,
    /// The allowed IPs with their prefix lengths.
    allowed: BTreeSet<(IpAddr, u8)>,
}

impl KernelTunnel {
    /// Creates the device in `namespace`. Its socket is in the host namespace and listens on all
    /// addresses. Returns `None` if the kernel has no WireGuard.
    pub(super) fn start(
        host: &Netns,
        namespace: &Netns,
        identity: &TunnelIdentity,
    ) -> Result<Option<Self>, Error> {
        let created = host.enter(|| {
            Kernel::with_connection(async |kernel| {
                let message = LinkWireguard::new(TUNNEL).setns_by_fd(namespace.fd()).build();
                match kernel.handle.link().add(message).execute().await {
                    Err(rtnetlink::Error::NetlinkError(error))
                        if error.code.abs() == nix::libc::EOPNOTSUPP =>
                    {
                        Ok(false)
                    }
                    other => {
                        other.map(|()| true).map_err(Error::netlink("create a WireGuard device"))
                    }
                }
            })
        })?;
        if !created {
            return Ok(None);
        }

        let device = vec![
            WireguardAttribute::PrivateKey(identity.key.to_bytes()),
            WireguardAttribute::ListenPort(identity.port),
            WireguardAttribute::Flags(WireguardDeviceFlags::ReplacePeers),
        ];
        namespace.enter(|| {
            Wireguard::open()
                .and_then(|kernel| kernel.set(device))
                .map_err(Error::tunnel("set the tunnel's key"))
        })?;
        Ok(Some(Self::default()))
    }

    /// Whether the device has this key and port. Runs in the tunnel's namespace.
    pub(super) fn has_identity(identity: &TunnelIdentity) -> Result<bool, Error> {
        let observed = Wireguard::open()
            .and_then(|kernel| kernel.get())
            .map_err(Error::tunnel("inspect the tunnel"))?;
        Ok(observed.public_key == Some(identity.key.public())
            && observed.port == Some(identity.port))
    }

    /// Runs in the tunnel's namespace.
    pub(super) fn find_endpoint(node: u16) -> Result<Option<SocketAddr>, Error> {
        let observed = Wireguard::open()
            .and_then(|kernel| kernel.get())
            .map_err(Error::tunnel("inspect the tunnel"))?;

        let range = (IpAddr::V4(tunnel_address(node)), 32);
        let peer = observed.peers.values().find(|peer| peer.allowed.contains(&range));
        Ok(peer.and_then(|peer| peer.endpoint))
    }

    /// Replaces the peers and starts a handshake with the new ones. Returns the numbers of added or
    /// changed and of removed peers. Runs in the tunnel's namespace, with the device up.
    pub(super) fn set_peers(
        &mut self,
        own: Ipv4Addr,
        desired: &BTreeMap<u16, TunnelPeer>,
    ) -> Result<(usize, usize), Error> {
        let (added, removed) =
            self.sync_peers(desired).map_err(Error::tunnel("set the tunnel's peers"))?;

        if !added.is_empty() {
            // Otherwise a peer would keep using its session with the previous device for 15 s.
            let socket = UdpSocket::bind((own, 0)).map_err(Error::tunnel("open sessions"))?;
            for peer in &added {
                if let Err(error) = socket.send_to(&[], (*peer, DISCARD)) {
                    tracing::debug!(
                        %error,
                        %peer,
                        "could not start a handshake; the first packet will start it"
                    );
                }
            }
        }
        Ok((added.len(), removed))
    }

    fn sync_peers(
        &mut self,
        desired: &BTreeMap<u16, TunnelPeer>,
    ) -> io::Result<(Vec<Ipv4Addr>, usize)> {
        let kernel = Wireguard::open()?;
        let observed = kernel.get()?;
        let keys: BTreeSet<_> = desired.values().map(|peer| peer.public_key).collect();
        let removed: Vec<_> =
            observed.peers.keys().filter(|key| !keys.contains(*key)).copied().collect();

        let mut added = Vec::new();
        // Removals come first, because they free allowed IPs.
        let mut changes: Vec<_> = removed.iter().map(|key| peer_removal(*key)).collect();
        for (node, config) in desired {
            let address = tunnel_address(*node);
            let is_current = observed.peers.get(&config.public_key).is_some_and(|peer| {
                let has_endpoint = match self.configured.get(&config.public_key) {
                    Some(configured) => *configured == config.endpoint,
                    // The previous agent has configured this peer.
                    None => config.is_behind_nat || peer.endpoint == Some(config.endpoint),
                };
                has_endpoint
                    && peer.has_keepalive == config.needs_keepalive
                    && peer.allowed == BTreeSet::from([(address.into(), 32)])
            });
            if !is_current {
                added.push(address);
                changes.push(peer_update(*config, address));
            }
        }

        for changes in changes.chunks(PEERS_PER_MESSAGE) {
            kernel.set(vec![WireguardAttribute::Peers(changes.to_vec())])?;
        }
        self.configured =
            desired.values().map(|config| (config.public_key, config.endpoint)).collect();
        Ok((added, removed.len()))
    }
}

fn peer_removal(key: [u8; 32]) -> WireguardPeer {
    WireguardPeer(vec![
        WireguardPeerAttribute::PublicKey(key),
        WireguardPeerAttribute::Flags(WireguardPeerFlags::RemoveMe),
    ])
}

fn peer_update(config: TunnelPeer, address: Ipv4Addr) -> WireguardPeer {
    WireguardPeer(vec![
        WireguardPeerAttribute::PublicKey(config.public_key),
        WireguardPeerAttribute::Flags(WireguardPeerFlags::ReplaceAllowedIps),
        WireguardPeerAttribute::Endpoint(config.endpoint),
        WireguardPeerAttribute::PersistentKeepalive(config.keepalive_seconds().unwrap_or(0)),
        WireguardPeerAttribute::AllowedIps(vec![WireguardAllowedIp(vec![
            WireguardAllowedIpAttr::Family(WireguardAddressFamily::Ipv4),
            WireguardAllowedIpAttr::IpAddr(address.into()),
            WireguardAllowedIpAttr::Cidr(32),
        ])]),
    ])
}

/// A generic netlink client for WireGuard in the calling thread's namespace.
struct Wireguard {
    socket: Socket,
    family: u16,
}

impl Wireguard {
    fn open() -> io::Result<Self> {
        let socket = Socket::new(NETLINK_GENERIC)?;
        socket.bind_auto()?;

        let name = GenlCtrlAttrs::FamilyName(WireguardMessage::family_name().into());
        let lookup =
            GenlMessage::from_payload(GenlCtrl { cmd: GenlCtrlCmd::GetFamily, nlas: vec![name] });
        let responses = request(&socket, lookup, 0)?;

        let family = responses.iter().flat_map(|response| &response.nlas).find_map(|attribute| {
            match attribute {
                GenlCtrlAttrs::FamilyId(id) => Some(*id),
                _ => None,
            }
        });
        Ok(Self { socket, family: family.ok_or(io::ErrorKind::Unsupported)? })
    }

    fn call(
        &self,
        cmd: WireguardCmd,
        mut attributes: Vec<WireguardAttribute>,
        flags: u16,
    ) -> io::Result<Vec<WireguardMessage>> {
        attributes.insert(0, WireguardAttribute::IfName(TUNNEL.into()));
        let mut message = GenlMessage::from_payload(WireguardMessage { cmd, attributes });
        message.set_resolved_family_id(self.family);
        request(&self.socket, message, flags)
    }

    fn set(&self, attributes: Vec<WireguardAttribute>) -> io::Result<()> {
        self.call(WireguardCmd::SetDevice, attributes, 0).map(drop)
    }

    fn get(&self) -> io::Result<DeviceState> {
        let mut observed = DeviceState::default();
        let responses = self.call(WireguardCmd::GetDevice, Vec::new(), NLM_F_DUMP)?;
        for attribute in responses.into_iter().flat_map(|response| response.attributes) {
            match attribute {
                WireguardAttribute::PublicKey(key) => observed.public_key = Some(key),
                WireguardAttribute::ListenPort(port) => observed.port = Some(port),
                WireguardAttribute::Peers(peers) => {
                    for peer in &peers {
                        observed.merge_peer(peer);
                    }
                }
                _ => {}
            }
        }
        Ok(observed)
    }
}

impl DeviceState {
    /// The kernel may split one peer across several messages.
    fn merge_peer(&mut self, attributes: &[WireguardPeerAttribute]) {
        let key = attributes.iter().find_map(|attribute| match attribute {
            WireguardPeerAttribute::PublicKey(key) => Some(*key),
            _ => None,
        });
        let Some(key) = key else { return };

        let peer = self.peers.entry(key).or_default();
        for attribute in attributes {
            match attribute {
                WireguardPeerAttribute::Endpoint(endpoint) => peer.endpoint = Some(*endpoint),
                WireguardPeerAttribute::PersistentKeepalive(seconds) => {
                    peer.has_keepalive = *seconds != 0
                }
                WireguardPeerAttribute::AllowedIps(allowed) => {
                    peer.allowed.extend(allowed.iter().filter_map(|range| read_allowed(range)))
                }
                _ => {}
            }
        }
    }
}

fn read_allowed(attributes: &[WireguardAllowedIpAttr]) -> Option<(IpAddr, u8)> {
    let mut address = None;
    let mut bits = None;
    for attribute in attributes {
        match attribute {
            WireguardAllowedIpAttr::IpAddr(allowed) => address = Some(*allowed),
            WireguardAllowedIpAttr::Cidr(length) => bits = Some(*length),
            _ => {}
        }
    }

    Some((address?, bits?))
}

/// Sends a request and collects all parts of the response.
fn request<F>(socket: &Socket, message: GenlMessage<F>, flags: u16) -> io::Result<Vec<F>>
where
    F: GenlFamily + Emitable + ParseableParametrized<[u8], GenlHeader> + Debug,
{
    let responses: Vec<GenlMessage<F>> = send_request(socket, message, NLM_F_ACK | flags)?;
    Ok(responses.into_iter().map(|response| response.payload).collect())
}
