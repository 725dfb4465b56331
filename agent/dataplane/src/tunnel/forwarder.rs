//! Forwards packets between a TUN device and a UDP socket, using boringtun's WireGuard
//! implementation.
//!
//! Three threads encrypt, decrypt and run the timers. They keep no queues; the kernel drops packets
//! under overload. A packet reaches the device only if a peer's key authenticates it and it goes
//! from that peer's tunnel address to this node's.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use boringtun::noise::handshake::parse_handshake_anon;
use boringtun::noise::rate_limiter::RateLimiter;
use boringtun::noise::{Packet, Tunn, TunnResult};
use boringtun::x25519::{PublicKey, StaticSecret};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use crate::desired::TunnelPeer;
use crate::names::tunnel_address;
use crate::private_key::PrivateKey;

/// Bytes of the largest IP packet, and of the largest datagram.
const PACKET_MAX: usize = 65_536;
/// Packets that a thread handles between two checks of the stop signal.
const BURST: usize = 256;
/// The resolution of WireGuard's timers.
const TICK: Duration = Duration::from_millis(250);
/// Above this rate, initiators must prove their address with a cookie.
const HANDSHAKES_PER_SECOND: u64 = 200;

/// Owns the threads of one tunnel and stops them on drop.
#[derive(Debug)]
pub(super) struct Forwarder {
    shared: Arc<ForwarderState>,
    /// Dropping this end wakes the threads, which poll the other end.
    stop: Option<UnixStream>,
    threads: Vec<JoinHandle<()>>,
}

struct ForwarderState {
    key: StaticSecret,
    public: PublicKey,
    own: Ipv4Addr,
    device: File,
    socket: UdpSocket,
    limiter: Arc<RateLimiter>,
    peers: RwLock<Peers>,
    next_index: AtomicU64,
    /// The device or the socket is gone.
    is_broken: AtomicBool,
}

impl std::fmt::Debug for ForwarderState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ForwarderState")
            .field("own", &self.own)
            .field("socket", &self.socket)
            .finish_non_exhaustive()
    }
}

#[derive(Default)]
struct Peers {
    by_address: HashMap<Ipv4Addr, Arc<Peer>>,
    by_key: HashMap<[u8; 32], Arc<Peer>>,
    by_index: HashMap<u32, Arc<Peer>>,
}

struct Peer {
    address: Ipv4Addr,
    config: TunnelPeer,
    index: u32,
    tunn: Mutex<Tunn>,
    /// The source of the latest authenticated packet, or else the configured endpoint.
    endpoint: Mutex<SocketAddr>,
}

impl Peer {
    fn endpoint(&self) -> MutexGuard<'_, SocketAddr> {
        self.endpoint.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn tunn(&self) -> MutexGuard<'_, Tunn> {
        self.tunn.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Forwarder {
    pub(super) fn start(
        key: &PrivateKey,
        own: Ipv4Addr,
        device: File,
        socket: UdpSocket,
    ) -> io::Result<Self> {
        let public = PublicKey::from(&key.secret());
        socket.set_nonblocking(true)?;
        let shared = Arc::new(ForwarderState {
            key: key.secret(),
            public,
            own,
            device,
            socket,
            limiter: Arc::new(RateLimiter::new(&public, HANDSHAKES_PER_SECOND)),
            peers: RwLock::default(),
            next_index: AtomicU64::new(1),
            is_broken: AtomicBool::new(false),
        });

        let (stop, stopped) = UnixStream::pair()?;
        let mut forwarder = Self { shared, stop: Some(stop), threads: Vec::new() };
        for (name, work) in [
            ("encrypt", encrypt as fn(&ForwarderState, &UnixStream)),
            ("decrypt", decrypt),
            ("tunnel-timer", run_timers),
        ] {
            let shared = Arc::clone(&forwarder.shared);
            let stopped = stopped.try_clone()?;
            forwarder.threads.push(
                thread::Builder::new().name(name.into()).spawn(move || work(&shared, &stopped))?,
            );
        }
        Ok(forwarder)
    }

    pub(super) fn is_healthy(&self) -> bool {
        !self.shared.is_broken.load(Ordering::Relaxed)
            && self.threads.iter().all(|thread| !thread.is_finished())
    }

    pub(super) fn find_endpoint(&self, node: u16) -> Option<SocketAddr> {
        let peers = self.shared.peers.read().unwrap_or_else(PoisonError::into_inner);
        peers.by_address.get(&tunnel_address(node)).map(|peer| *peer.endpoint())
    }

    /// Replaces the peers. Unchanged peers keep their sessions. Returns the numbers of added and of
    /// removed peers.
    pub(super) fn set_peers(&self, desired: &BTreeMap<u16, TunnelPeer>) -> (usize, usize) {
        let shared = &self.shared;
        let mut added = Vec::new();
        let mut peers = Peers::default();
        let mut known = shared.peers.write().unwrap_or_else(PoisonError::into_inner);
        for (node, config) in desired {
            let address = tunnel_address(*node);
            let peer = match known.by_address.get(&address) {
                Some(peer) if peer.config == *config => Arc::clone(peer),
                _ => {
                    let peer = Arc::new(shared.peer(address, *config));
                    added.push(Arc::clone(&peer));
                    peer
                }
            };

            peers.by_key.insert(config.public_key, Arc::clone(&peer));
            peers.by_index.insert(peer.index, Arc::clone(&peer));
            peers.by_address.insert(address, peer);
        }

        let removed = known.by_address.len() + added.len() - peers.by_address.len();
        *known = peers;
        drop(known);

        // After a restart the peers have stale sessions. A handshake replaces them immediately.
        let mut out = vec![0; PACKET_MAX];
        for peer in &added {
            let initiation = peer.tunn().format_handshake_initiation(&mut out, false);
            shared.send(initiation, peer);
        }
        (added.len(), removed)
    }
}

impl Drop for Forwarder {
    fn drop(&mut self) {
        drop(self.stop.take());
        for thread in self.threads.drain(..) {
            // A thread that panicked has already stopped.
            drop(thread.join());
        }
    }
}

impl ForwarderState {
    fn peer(&self, address: Ipv4Addr, config: TunnelPeer) -> Peer {
        // A peer index has 24 bits, which do not wrap within the lifetime of a process.
        let index = u32::try_from(self.next_index.fetch_add(1, Ordering::Relaxed) & 0x00ff_ffff)
            .expect("24 bits");

        let key = self.key.clone();
        let other = PublicKey::from(config.public_key);
        let tunn = Tunn::new(
            key,
            other,
            None,
            config.keepalive_seconds(),
            index,
            Some(Arc::clone(&self.limiter)),
        );

        Peer {
            address,
            config,
            index,
            tunn: Mutex::new(tunn),
            endpoint: Mutex::new(config.endpoint),
        }
    }

    fn find(&self, find: impl FnOnce(&Peers) -> Option<&Arc<Peer>>) -> Option<Arc<Peer>> {
        find(&self.peers.read().unwrap_or_else(PoisonError::into_inner)).cloned()
    }

    fn send(&self, result: TunnResult<'_>, peer: &Peer) {
        if let TunnResult::WriteToNetwork(packet) = result {
            let endpoint = *peer.endpoint();
            self.send_to(packet, endpoint);
        }
    }

    /// Drops the packet on failure. Higher layers retransmit.
    fn send_to(&self, packet: &[u8], to: SocketAddr) {
        if let Err(error) = self.socket.send_to(packet, to)
            && error.kind() != io::ErrorKind::WouldBlock
        {
            tracing::trace!(%error, %to, "could not send an encrypted packet");
        }
    }

    fn encrypt(&self, packet: &[u8], out: &mut [u8]) {
        let Some(IpAddr::V4(to)) = Tunn::dst_address(packet) else { return };
        let Some(peer) = self.find(|peers| peers.by_address.get(&to)) else { return };

        let encrypted = peer.tunn().encapsulate(packet, out);
        self.send(encrypted, &peer);
    }

    fn decrypt(&self, datagram: &[u8], from: SocketAddr, out: &mut [u8]) {
        let by_index = |index: u32| self.find(|peers| peers.by_index.get(&(index >> 8)));
        let peer = match Tunn::parse_incoming_packet(datagram) {
            Ok(Packet::HandshakeInit(_)) => self.find_initiator(datagram, from, out),
            Ok(Packet::HandshakeResponse(response)) => by_index(response.receiver_idx),
            Ok(Packet::PacketCookieReply(cookie)) => by_index(cookie.receiver_idx),
            Ok(Packet::PacketData(data)) => by_index(data.receiver_idx),
            Err(_) => None,
        };
        let Some(peer) = peer else { return };

        let mut tunn = peer.tunn();
        let result = tunn.decapsulate(Some(from.ip()), datagram, out);
        if is_authenticated(datagram, &result) {
            *peer.endpoint() = from;
        }

        match result {
            TunnResult::WriteToNetwork(response) => self.send_to(response, from),
            TunnResult::WriteToTunnelV4(packet, source) => {
                // A peer may send only from its own tunnel address, and only to that of this node.
                if source == peer.address && Tunn::dst_address(packet) == Some(self.own.into()) {
                    drop(tunn);
                    self.deliver(packet);
                }
                return;
            }
            // A handshake may have completed, so flush the packets that wait for it.
            TunnResult::Done => {}
            TunnResult::WriteToTunnelV6(..) | TunnResult::Err(_) => return,
        }

        while let waiting @ TunnResult::WriteToNetwork(_) = tunn.decapsulate(None, &[], out) {
            self.send(waiting, &peer);
        }
    }

    /// Identifies the peer that sent a handshake initiation. This is expensive and therefore
    /// rate-limited.
    fn find_initiator(
        &self,
        datagram: &[u8],
        from: SocketAddr,
        out: &mut [u8],
    ) -> Option<Arc<Peer>> {
        match self.limiter.verify_packet(Some(from.ip()), datagram, out) {
            Ok(Packet::HandshakeInit(init)) => {
                let half = parse_handshake_anon(&self.key, &self.public, &init).ok()?;
                self.find(|peers| peers.by_key.get(&half.peer_static_public))
            }
            Err(TunnResult::WriteToNetwork(cookie)) => {
                self.send_to(cookie, from);
                None
            }
            Ok(_) | Err(_) => None,
        }
    }

    fn deliver(&self, packet: &[u8]) {
        if let Err(error) = (&self.device).write(packet) {
            tracing::trace!(%error, "could not deliver a decrypted packet");
        }
    }
}

/// The exchange of a cookie proves no identity.
fn is_authenticated(datagram: &[u8], result: &TunnResult<'_>) -> bool {
    let is_cookie = |packet: &[u8]| {
        matches!(Tunn::parse_incoming_packet(packet), Ok(Packet::PacketCookieReply(_)))
    };
    match result {
        TunnResult::WriteToNetwork(response) => !is_cookie(response),
        TunnResult::Done => !is_cookie(datagram),
        TunnResult::WriteToTunnelV4(..) | TunnResult::WriteToTunnelV6(..) => true,
        TunnResult::Err(_) => false,
    }
}

/// Waits until there is something to read, and returns false when it is time to stop.
fn wait(readable: BorrowedFd<'_>, stopped: &UnixStream) -> bool {
    let mut fds =
        [PollFd::new(readable, PollFlags::POLLIN), PollFd::new(stopped.as_fd(), PollFlags::POLLIN)];
    loop {
        match poll(&mut fds, PollTimeout::NONE) {
            Ok(_) => return fds[1].revents().is_none_or(|events| events.is_empty()),
            Err(nix::errno::Errno::EINTR) => {}
            Err(error) => {
                tracing::warn!(%error, "the tunnel of encrypted networks cannot wait for packets");
                return false;
            }
        }
    }
}

fn encrypt(shared: &ForwarderState, stopped: &UnixStream) {
    let mut packet = vec![0; PACKET_MAX];
    let mut out = vec![0; PACKET_MAX + 256];

    while wait(shared.device.as_fd(), stopped) {
        for _ in 0..BURST {
            match (&shared.device).read(&mut packet) {
                Ok(length) => shared.encrypt(&packet[..length], &mut out),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => {
                    // The device was removed externally. The next pass recreates it.
                    tracing::warn!(%error, "the device of encrypted networks is gone");
                    return shared.is_broken.store(true, Ordering::Relaxed);
                }
            }
        }
    }
}

fn decrypt(shared: &ForwarderState, stopped: &UnixStream) {
    let mut datagram = vec![0; PACKET_MAX];
    let mut out = vec![0; PACKET_MAX + 256];

    while wait(shared.socket.as_fd(), stopped) {
        for _ in 0..BURST {
            match shared.socket.recv_from(&mut datagram) {
                Ok((length, from)) => shared.decrypt(&datagram[..length], from, &mut out),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                // An ICMP error for an earlier packet, such as port unreachable.
                Err(error) => tracing::trace!(%error, "could not receive an encrypted packet"),
            }
        }
    }
}

fn run_timers(shared: &ForwarderState, stopped: &UnixStream) {
    let mut out = vec![0; PACKET_MAX];
    let tick = PollTimeout::try_from(TICK).expect("a short time");
    loop {
        let mut fds = [PollFd::new(stopped.as_fd(), PollFlags::POLLIN)];
        match poll(&mut fds, tick) {
            Ok(0) | Err(nix::errno::Errno::EINTR) => {}
            Ok(_) | Err(_) => return,
        }

        shared.limiter.reset_count();
        let peers: Vec<_> = shared
            .peers
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .by_address
            .values()
            .cloned()
            .collect();
        for peer in peers {
            // Idle sessions expire here. The next packet starts a new one.
            let mut tunn = peer.tunn();
            shared.send(tunn.update_timers(&mut out), &peer);

            // boringtun gives up its keepalives with the session, and the peer cannot start a new
            // one.
            if peer.config.needs_keepalive && tunn.is_expired() {
                shared.send(tunn.format_handshake_initiation(&mut out, false), &peer);
            }
        }
    }
}
