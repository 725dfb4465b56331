//! Hearing at once when others change what this node's kernel holds.
//!
//! The kernel tells of each change on netlink sockets, in the namespace where it happens. In the namespaces of networks nearly all
//! is ours, in the host's only what carries our names or addresses, and a mere word that something changed is passed on: what is
//! wrong, the comparison finds. What others change while we change something ourselves is not told apart from that, and is
//! found by the next comparison of everything, which the agent makes a few seconds after its own changes at the latest.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use futures_util::FutureExt as _;
use netlink_sys::{
    Socket,
    protocols::{NETLINK_NETFILTER, NETLINK_ROUTE},
};
use tokio::io::{Interest, unix::AsyncFd};
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::desired::Family;
use crate::error::Error;
use crate::names::{Prefix, UPLINK, VXLAN, node_hop, node_mac};
use crate::netlink::{messages, octets};
use crate::netns::Netns;

/// Groups of rtnetlink (linux/rtnetlink.h): links, neighbours, and addresses, routes and rules of both kinds of IP.
const ROUTE_GROUPS: [u32; 8] = [1, 3, 5, 7, 8, 9, 11, 19];
/// The group of nftables (linux/netfilter/nfnetlink.h).
const NFTABLES_GROUP: u32 = 7;
/// Kinds of messages of rtnetlink.
const LINKS: [u16; 2] = [16, 17];
const NEIGHBOURS: [u16; 2] = [28, 29];
/// `NFNL_SUBSYS_NFTABLES << 8 | NFT_MSG_NEWGEN`: said at the end of each transaction, whatever it changed.
const GENERATION: u16 = 0x0a0f;
/// Family of forwarding entries.
const BRIDGE: u8 = 7;
/// Family of IPv6, and how addresses begin there that links have by themselves, and those of multicast.
const INET6: u8 = 10;
const LINK_SCOPE_PREFIXES: [&[u8]; 2] = [&[0xfe, 0x80, 0, 0, 0, 0, 0, 0], &[0xff, 0, 0, 0, 0, 0, 0, 0]];
/// `RTA_GATEWAY`, the attribute of a route that says its hop.
const GATEWAY: u16 = 5;
/// Docker's chain for operators, behind which the mesh has rules.
const DOCKER_USER: &[u8] = b"DOCKER-USER";
/// More than the kernel puts into one packet of news, which is a page or two.
const PACKET_BYTES: usize = 1 << 14;

/// Listens in the host's namespace and in those of its networks.
#[derive(Debug)]
pub struct KernelWatch {
    prefix: Prefix,
    host: Netns,
    /// By the identity of the namespace.
    subscriptions: BTreeMap<u64, Subscription>,
    changed: Arc<Notify>,
}

/// The sockets of one namespace.
#[derive(Debug)]
struct Subscription {
    filter: EventFilter,
    sockets: Vec<Arc<AsyncFd<Socket>>>,
    /// Dropping them ends them.
    loops: JoinSet<()>,
}

/// What is ours in a namespace.
#[derive(Debug, Clone)]
enum EventFilter {
    /// The namespace of a network.
    Network,
    /// The host's: messages that hold one of these.
    Host(Arc<[Vec<u8>]>),
}

impl KernelWatch {
    /// Hears nothing yet.
    pub(crate) fn new(prefix: Prefix, host: Netns) -> Self {
        Self { prefix, host, subscriptions: BTreeMap::new(), changed: Arc::default() }
    }

    /// Waits until others may have changed something. Cancel-safe.
    pub fn changed(&self) -> impl Future<Output = ()> + Send + use<> {
        let changed = Arc::clone(&self.changed);
        async move { changed.notified().await }
    }

    /// Listens in the host's namespace, in those of these networks and in the tunnel's, and in no others, which would else live
    /// on. Forgets what was heard so far: to be called when this agent itself has changed something. Must be called from within
    /// a tokio runtime, and blocks for the time of some system calls.
    ///
    /// # Errors
    /// The first namespace that cannot be listened in; what others change there is found later.
    pub fn set_networks<'a>(&mut self, networks: impl Iterator<Item = &'a str>) -> Result<(), Error> {
        let mut namespaces = vec![(self.host.clone(), EventFilter::Host(self.host_patterns().into()))];
        let mut result = Ok(());
        let names = networks.map(|network| self.prefix.namespace(network)).chain([self.prefix.tunnel()]);
        for name in names {
            match Netns::find(&name) {
                Ok(namespace) => namespaces.extend(namespace.map(|namespace| (namespace, EventFilter::Network))),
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

    /// Whether others may have changed something that was neither told by [`Self::changed`] nor forgotten; it is told now.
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

    /// Forgets what was heard so far.
    pub fn discard_events(&self) {
        for socket in self.subscriptions.values().flat_map(|subscription| &subscription.sockets) {
            while receive(socket.get_ref()).is_ok() {}
        }
        // What a loop heard before.
        let _ = self.changed.notified().now_or_never();
    }

    /// Listens nowhere.
    pub fn close(&mut self) {
        self.subscriptions.clear();
    }

    /// What messages about our own things hold, in the host's namespace.
    fn host_patterns(&self) -> Vec<Vec<u8>> {
        let ends = [Family::V4, Family::V6].map(|family| self.prefix.uplink_addresses(family));
        let names = [
            self.prefix.uplink().into_bytes(),
            self.prefix.mesh_device().into_bytes(),
            terminated(&self.prefix.to_string()),
            DOCKER_USER.to_vec(),
        ];
        // Ways to tasks on other nodes say by which hop they go, and not the device's name.
        let hops = [Family::V4, Family::V6].map(|family| {
            let hop = octets(node_hop(0, family));
            let length = u16::try_from(4 + hop.len()).unwrap_or_default();
            [&length.to_ne_bytes()[..], &GATEWAY.to_ne_bytes(), &hop[..hop.len() - 2]].concat()
        });
        // Forwarding entries say a node's MAC. Neighbours that others remove say nothing that is ours alone, and are found later.
        let macs = [node_mac(0)[..4].to_vec()];
        let ends = ends.into_iter().flat_map(|(here, there)| [octets(here), octets(there)]);
        names.into_iter().chain(ends).chain(hops).chain(macs).collect()
    }
}

fn terminated(name: &str) -> Vec<u8> {
    [name.as_bytes(), &[0]].concat()
}

fn open(namespace: &Netns, filter: &EventFilter, changed: &Arc<Notify>) -> Result<Subscription, Error> {
    let failed = |source| Error::Watch { source };
    let sockets = namespace.enter(|| {
        let open = || io::Result::Ok([listen(NETLINK_ROUTE, &ROUTE_GROUPS)?, listen(NETLINK_NETFILTER, &[NFTABLES_GROUP])?]);
        open().map_err(failed)
    })?;
    let mut subscription = Subscription { filter: filter.clone(), sockets: Vec::new(), loops: JoinSet::new() };
    for socket in sockets {
        // SAFETY: the socket has the same open descriptor for as long as it lives, and nobody can take it out.
        let socket = unsafe { AsyncFd::register_with_interest(socket, Interest::READABLE) };
        let socket = Arc::new(socket.map_err(|error| failed(error.into()))?);
        subscription.sockets.push(Arc::clone(&socket));
        subscription.loops.spawn(forward_events(socket, filter.clone(), Arc::clone(changed)));
    }
    Ok(subscription)
}

fn listen(protocol: isize, groups: &[u32]) -> io::Result<Socket> {
    let mut socket = Socket::new(protocol)?;
    socket.set_non_blocking(true)?;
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
                tracing::warn!(%error, "changes of the kernel by others are noticed later");
                return;
            }
            // Somebody else has read it.
            Err(_) => {}
        }
    }
}

/// The next packet; `None` if it did not fit, or there were more than the kernel kept.
fn receive(socket: &Socket) -> io::Result<Option<Vec<u8>>> {
    // In one call: who looks how long it is first may then read another one, since two read here.
    let mut packet = Vec::with_capacity(PACKET_BYTES);
    match socket.recv(&mut packet, nix::libc::MSG_TRUNC) {
        Ok(length) => Ok((length == packet.len()).then_some(packet)),
        Err(error) if error.raw_os_error() == Some(nix::libc::ENOBUFS) => Ok(None),
        Err(error) => Err(error),
    }
}

impl EventFilter {
    /// Whether a packet tells of something of ours. `None` stands for some that nobody knows.
    fn matches_packet(&self, packet: Option<&[u8]>) -> bool {
        packet.is_none_or(|packet| messages(packet).any(|(kind, body)| self.matches_message(kind, body)))
    }

    fn matches_message(&self, kind: u16, body: &[u8]) -> bool {
        let contains = |part: &[u8]| body.windows(part.len()).any(|window| window == part);
        match self {
            _ if kind == GENERATION => false,
            Self::Host(patterns) => patterns.iter().any(|pattern| contains(pattern)),
            // Containers come and go with their links, and their neighbours with what they say.
            Self::Network if LINKS.contains(&kind) => [VXLAN, UPLINK].iter().any(|name| contains(&terminated(name))),
            Self::Network if NEIGHBOURS.contains(&kind) => body.first() == Some(&BRIDGE) || contains(&hop_attribute()),
            // With each link come an address and routes of its own.
            Self::Network => body.first() != Some(&INET6) || !LINK_SCOPE_PREFIXES.iter().any(|begin| contains(begin)),
        }
    }
}

/// How the address of a neighbour begins that stands for a node: `NDA_DST` of eight bytes, in 169.254.0.0/16.
fn hop_attribute() -> [u8; 6] {
    let ([l0, l1], [k0, k1]) = (8_u16.to_ne_bytes(), 1_u16.to_ne_bytes());
    [l0, l1, k0, k1, 169, 254]
}
