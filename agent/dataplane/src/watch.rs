//! Detects external changes to this agent's kernel objects through netlink notifications.
//!
//! In a network's namespace almost every event is relevant. In the host namespace only events that
//! contain the agent's names or addresses are. The watcher signals only that something changed; a
//! full pass finds the difference.
//!
//! The agent discards the events that arrive during its own changes. It runs a full pass a few
//! seconds later to cover that gap.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use futures_util::FutureExt as _;
use netlink_sys::Socket;
use nix::libc::{NETLINK_NETFILTER, NETLINK_ROUTE};
use tokio::io::{Interest, unix::AsyncFd};
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::desired::Family;
use crate::devices::netns::Netns;
use crate::error::Error;
use crate::forwarding::DROP_CHAIN;
use crate::names::{Prefix, UPLINK, VXLAN, node_hop, node_mac};
use crate::netfilter::firewall::DOCKER_USER;
use crate::netlink::{messages, octets};

/// The rtnetlink groups for links, neighbours, and IPv4 and IPv6 addresses, routes and rules
/// (linux/rtnetlink.h).
const ROUTE_GROUPS: [u32; 8] = [1, 3, 5, 7, 8, 9, 11, 19];
/// The group of nftables (linux/netfilter/nfnetlink.h).
const NFTABLES_GROUP: u32 = 7;
/// The `RTM_NEW*` and `RTM_DEL*` message types.
const LINKS: [u16; 2] = [16, 17];
const NEIGHBOURS: [u16; 2] = [28, 29];
const RULES: [u16; 2] = [32, 33];
/// `NFNL_SUBSYS_NFTABLES << 8 | NFT_MSG_NEWGEN`, which ends every transaction.
const GENERATION: u16 = 0x0a0f;
/// `AF_BRIDGE`, the family of FDB entries.
const BRIDGE: u8 = 7;
/// `AF_INET6`, and the link-local and multicast prefixes.
const INET6: u8 = 10;
const LINK_SCOPE_PREFIXES: [&[u8]; 2] =
    [&[0xfe, 0x80, 0, 0, 0, 0, 0, 0], &[0xff, 0, 0, 0, 0, 0, 0, 0]];
/// `RTA_GATEWAY`.
const GATEWAY: u16 = 5;
/// firewalld's nftables table. A new firewalld process has forgotten the zone of the uplink.
const FIREWALLD_TABLE: &str = "firewalld";
/// Larger than any notification, which has at most two pages.
const PACKET_BYTES: usize = 1 << 14;

/// Watches the host namespace and the namespaces of the networks.
#[derive(Debug)]
pub struct KernelWatch {
    prefix: Prefix,
    host: Netns,
    /// Keyed by namespace id.
    subscriptions: BTreeMap<u64, Subscription>,
    changed: Arc<Notify>,
}

/// The sockets of one namespace.
#[derive(Debug)]
struct Subscription {
    filter: EventFilter,
    sockets: Vec<Arc<AsyncFd<Socket>>>,
    loops: JoinSet<()>,
}

/// Selects the events that concern this agent.
#[derive(Debug, Clone)]
enum EventFilter {
    Network,
    /// Matches the messages that contain one of these byte patterns.
    Host(Arc<[Vec<u8>]>),
}

impl KernelWatch {
    pub(crate) fn new(prefix: Prefix, host: Netns) -> Self {
        Self { prefix, host, subscriptions: BTreeMap::new(), changed: Arc::default() }
    }

    /// Waits for a possible external change. Cancel-safe.
    pub fn changed(&self) -> impl Future<Output = ()> + Send + use<> {
        let changed = Arc::clone(&self.changed);
        async move { changed.notified().await }
    }

    /// Watches the namespaces of the host, the tunnel and `networks`, and closes all other sockets
    /// so that their namespaces can be freed. Discards pending events, so call it after each pass.
    /// Needs a tokio runtime and blocks briefly.
    ///
    /// # Errors
    /// Returns the first failure. Only the periodic pass detects changes in that namespace.
    pub fn set_networks<'a>(
        &mut self,
        networks: impl Iterator<Item = &'a str>,
    ) -> Result<(), Error> {
        let mut namespaces =
            vec![(self.host.clone(), EventFilter::Host(self.host_patterns().into()))];
        let mut result = Ok(());
        let names =
            networks.map(|network| self.prefix.namespace(network)).chain([self.prefix.tunnel()]);
        for name in names {
            match Netns::find(&name) {
                Ok(Some(namespace)) => namespaces.push((namespace, EventFilter::Network)),
                Ok(None) => {}
                Err(error) => result = result.and(Err(error)),
            }
        }

        let mut subscriptions = BTreeMap::new();
        for (namespace, filter) in namespaces {
            let opened = namespace.id().and_then(|id| match self.subscriptions.remove(&id) {
                Some(open) => Ok((id, open)),
                None => Ok((id, open(&namespace, &filter, &self.changed)?)),
            });
            match opened {
                Ok((id, open)) => drop(subscriptions.insert(id, open)),
                Err(error) => result = result.and(Err(error)),
            }
        }

        self.subscriptions = subscriptions;
        self.discard_events();
        result
    }

    /// Consumes the pending events and returns whether any indicates an external change.
    pub fn take_changed(&self) -> bool {
        let mut has_changed = self.changed.notified().now_or_never().is_some();
        for subscription in self.subscriptions.values() {
            for socket in &subscription.sockets {
                while let Ok(packet) = receive(socket.get_ref()) {
                    has_changed |= subscription.filter.matches_packet(packet.as_deref());
                }
            }
        }
        has_changed
    }

    pub fn discard_events(&self) {
        for socket in self.subscriptions.values().flat_map(|subscription| &subscription.sockets) {
            while receive(socket.get_ref()).is_ok() {}
        }

        // Also consume a pending wake-up.
        let _ = self.changed.notified().now_or_never();
    }

    pub fn close(&mut self) {
        self.subscriptions.clear();
    }

    fn host_patterns(&self) -> Vec<Vec<u8>> {
        let ends = [Family::V4, Family::V6].map(|family| self.prefix.uplink_addresses(family));
        let names = [
            self.prefix.uplink().into_bytes(),
            self.prefix.mesh_device().into_bytes(),
            terminated(&self.prefix.to_string()),
            self.prefix.isolation_table().into_bytes(),
            self.prefix.forward_chain().into_bytes(),
            DOCKER_USER.into(),
            DROP_CHAIN.into(),
            // Another program may change the policy, or append a rule behind the jump to the drop
            // chain.
            terminated("FORWARD"),
            terminated(FIREWALLD_TABLE),
        ];

        // Route messages contain the next hop but not the device name.
        let hops = [Family::V4, Family::V6].map(|family| {
            let hop = octets(node_hop(0, family));
            let length = u16::try_from(4 + hop.len()).unwrap_or_default();
            [&length.to_ne_bytes()[..], &GATEWAY.to_ne_bytes(), &hop[..hop.len() - 2]].concat()
        });

        // FDB messages contain a node's MAC. Neighbour removals contain nothing distinctive, so
        // only the periodic pass finds them.
        let macs = [node_mac(0)[..4].to_vec()];

        let ends = ends.into_iter().flat_map(|(here, there)| [octets(here), octets(there)]);
        names.into_iter().chain(ends).chain(hops).chain(macs).collect()
    }
}

fn terminated(name: &str) -> Vec<u8> {
    [name.as_bytes(), &[0]].concat()
}

fn open(
    namespace: &Netns,
    filter: &EventFilter,
    changed: &Arc<Notify>,
) -> Result<Subscription, Error> {
    let failed = |source| Error::Watch { source };
    let sockets = namespace.enter(|| {
        let open = || {
            io::Result::Ok([
                listen(NETLINK_ROUTE, &ROUTE_GROUPS)?,
                listen(NETLINK_NETFILTER, &[NFTABLES_GROUP])?,
            ])
        };
        open().map_err(failed)
    })?;

    let mut subscription =
        Subscription { filter: filter.clone(), sockets: Vec::new(), loops: JoinSet::new() };
    for socket in sockets {
        // SAFETY: the socket owns the same open descriptor for its whole lifetime and never gives
        // it up.
        let socket = unsafe { AsyncFd::register_with_interest(socket, Interest::READABLE) };
        let socket = Arc::new(socket.map_err(|error| failed(error.into()))?);
        subscription.sockets.push(Arc::clone(&socket));
        subscription.loops.spawn(forward_events(socket, filter.clone(), Arc::clone(changed)));
    }
    Ok(subscription)
}

fn listen(protocol: i32, groups: &[u32]) -> io::Result<Socket> {
    let socket = Socket::new(protocol)?;
    socket.set_nonblocking(true)?;
    socket.bind_auto()?;
    groups.iter().try_for_each(|group| socket.add_membership(*group))?;
    Ok(socket)
}

async fn forward_events(socket: Arc<AsyncFd<Socket>>, filter: EventFilter, changed: Arc<Notify>) {
    while let Ok(mut ready) = socket.readable().await {
        match ready.try_io(|socket| receive(socket.get_ref())) {
            Ok(Ok(packet)) => {
                if filter.matches_packet(packet.as_deref()) {
                    changed.notify_one();
                }
            }
            Ok(Err(error)) => {
                tracing::warn!(
                    %error,
                    "stopped watching for external changes; the periodic pass still repairs them"
                );
                return;
            }
            // The other reader took the packet.
            Err(_) => {}
        }
    }
}

/// Returns the next packet, or `None` if it was truncated or the socket's buffer overflowed.
fn receive(socket: &Socket) -> io::Result<Option<Vec<u8>>> {
    // Do not peek at the length first: the socket has two readers, so the next read may return
    // another packet.
    let mut packet = vec![0; PACKET_BYTES];
    match socket.recv(&mut packet, nix::libc::MSG_TRUNC) {
        Ok(length) if length > packet.len() => Ok(None),
        Ok(length) => {
            packet.truncate(length);
            Ok(Some(packet))
        }
        Err(error) if error.raw_os_error() == Some(nix::libc::ENOBUFS) => Ok(None),
        Err(error) => Err(error),
    }
}

impl EventFilter {
    /// `None` represents lost events and always matches.
    fn matches_packet(&self, packet: Option<&[u8]>) -> bool {
        packet.is_none_or(|packet| {
            messages(packet).any(|(kind, body)| self.matches_message(kind, body))
        })
    }

    fn matches_message(&self, kind: u16, body: &[u8]) -> bool {
        if kind == GENERATION {
            return false;
        }

        let contains = |part: &[u8]| body.windows(part.len()).any(|window| window == part);
        match self {
            // The policy rule of another program may precede that of the routing mesh.
            Self::Host(_) if RULES.contains(&kind) => true,
            Self::Host(patterns) => patterns.iter().any(|pattern| contains(pattern)),
            // Ignore the links of containers and their dynamic neighbours.
            Self::Network if LINKS.contains(&kind) => {
                [VXLAN, UPLINK].iter().any(|name| contains(&terminated(name)))
            }
            Self::Network if NEIGHBOURS.contains(&kind) => {
                body.first() == Some(&BRIDGE) || contains(&hop_attribute())
            }
            // Ignore the link-local addresses and routes that the kernel adds for each link.
            Self::Network => {
                body.first() != Some(&INET6)
                    || !LINK_SCOPE_PREFIXES.iter().any(|begin| contains(begin))
            }
        }
    }
}

/// The start of the `NDA_DST` attribute of a node's next hop, which is in 169.254.0.0/16.
fn hop_attribute() -> [u8; 6] {
    let [l0, l1] = 8_u16.to_ne_bytes();
    let [k0, k1] = 1_u16.to_ne_bytes();
    [l0, l1, k0, k1, 169, 254]
}
