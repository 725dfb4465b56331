//! Sends probes and resets, and captures the answers, in the calling thread's namespace.

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};
use std::io::{self, Read as _};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use nix::libc;
use nix::sys::socket::{setsockopt, sockopt};
use socket2::{Domain, Protocol, SockFilter, Socket, Type};

use super::listing::{Connection, TcpEnd};
use super::segment::{ACK, FIN, RST, Segment};
use crate::desired::Family;

/// The second round confirms a reset, or repeats it if the sequence number has advanced meanwhile.
const ROUNDS_MAX: usize = 3;
/// A task answers at once. A late answer of an external client counts in a later round.
const ROUND_TIMEOUT: Duration = Duration::from_millis(100);
/// The capture holds the answers to this many probes, beside the other traffic.
const BATCH_MAX: usize = 2048;
/// Also holds the resets that wait in the kernel for a dead neighbour.
const BUFFER_BYTES: usize = 8 << 20;
/// Fits an ACK with Ethernet, IPv6 and all TCP options. The capture skips longer packets.
const ANSWER_BYTES_MAX: u32 = 114;

/// Opens its raw sockets on first use.
#[derive(Debug, Default)]
pub(super) struct Injector {
    sockets: BTreeMap<Family, Socket>,
}

impl Injector {
    /// Makes `end` send an ACK to its peer.
    pub(super) fn verify(&mut self, end: TcpEnd) -> io::Result<()> {
        self.send(end, ACK, 0)
    }

    /// Resets the connections, and returns the near ends that have answered. Blocks.
    pub(super) fn reset(&mut self, connections: &[Connection]) -> io::Result<BTreeSet<TcpEnd>> {
        let mut answered = BTreeSet::new();
        for batch in connections.chunks(BATCH_MAX) {
            let capture = open_capture()?;
            let mut open: Vec<&Connection> = batch.iter().collect();
            for _ in 0..ROUNDS_MAX {
                let answers = self.run_round(&capture, &open)?;
                open.retain(|connection| answers.get(&connection.near) != Some(&EndState::Closed));
                answered.extend(answers.into_keys());
            }
        }
        Ok(answered)
    }

    fn run_round(
        &mut self,
        capture: &Socket,
        connections: &[&Connection],
    ) -> io::Result<BTreeMap<TcpEnd, EndState>> {
        let mut by_addresses = BTreeMap::new();
        for connection in connections {
            let Connection { near, far, .. } = **connection;
            by_addresses.insert((near.local, near.peer), *connection);
            // The capture sees the answer of a process in this namespace only after the NAT.
            by_addresses.insert((far.peer, far.local), *connection);

            // Linux answers a probe without a FIN only twice per second.
            self.send(near, FIN | ACK, 0)?;
        }

        let mut answers = BTreeMap::new();
        let deadline = Instant::now() + ROUND_TIMEOUT;
        while answers.len() < connections.len()
            && let Some(answer) = receive(capture, deadline)?
        {
            let Some(connection) = by_addresses.get(&(answer.source, answer.destination)) else {
                continue;
            };

            if answer.flags & RST != 0 {
                answers.insert(connection.near, EndState::Closed);
            } else if answer.flags & ACK != 0 {
                answers.insert(connection.near, EndState::Open);
                self.send(connection.near, RST, answer.acknowledgement)?;
                // The task may still run, as a replica or on a host whose agent is stopped.
                if connection.far_task.is_some() || connection.has_local_server {
                    self.send(connection.far, RST, answer.sequence)?;
                }
            }
        }
        Ok(answers)
    }

    /// Sends a segment to `end` in the name of its peer.
    fn send(&mut self, end: TcpEnd, flags: u8, sequence: u32) -> io::Result<()> {
        let socket = match self.sockets.entry(Family::of(end.local.ip())) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(open_raw(Domain::for_address(end.local))?),
        };
        socket.set_mark(end.mark)?;

        // A missing route or a firewall concerns only this end, and must not spare the others.
        let packet = Segment::injected(end.peer, end.local, flags, sequence).encode();
        if let Err(error) = socket.send_to(&packet, &SocketAddr::new(end.local.ip(), 0).into()) {
            tracing::debug!(%error, address = %end.local, "an end of a connection is unreachable");
        }
        Ok(())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum EndState {
    Open,
    Closed,
}

fn open_raw(domain: Domain) -> io::Result<Socket> {
    let protocol = Protocol::from(libc::IPPROTO_RAW);
    let socket = Socket::new(domain, Type::RAW.nonblocking(), Some(protocol))?;

    // The root of a user namespace cannot exceed the system's limits.
    setsockopt(&socket, sockopt::SndBufForce, &BUFFER_BYTES)
        .or_else(|_| socket.set_send_buffer_size(BUFFER_BYTES))?;
    Ok(socket)
}

/// Captures the short packets of all devices, in both directions.
fn open_capture() -> io::Result<Socket> {
    let protocol = Protocol::from(i32::from((libc::ETH_P_ALL as u16).to_be()));
    let socket = Socket::new(Domain::PACKET, Type::DGRAM, Some(protocol))?;

    // `ld len`, `jgt #k`, `ret #k`, `ret #0`
    socket.attach_filter(&[
        SockFilter::new(0x80, 0, 0, 0),
        SockFilter::new(0x25, 1, 0, ANSWER_BYTES_MAX),
        SockFilter::new(0x06, 0, 0, ANSWER_BYTES_MAX),
        SockFilter::new(0x06, 0, 0, 0),
    ])?;
    setsockopt(&socket, sockopt::RcvBufForce, &BUFFER_BYTES)
        .or_else(|_| socket.set_recv_buffer_size(BUFFER_BYTES))?;
    Ok(socket)
}

/// Returns the next segment that a socket has sent, or `None` at the deadline.
fn receive(mut capture: &Socket, deadline: Instant) -> io::Result<Option<Segment>> {
    let mut packet = [0; ANSWER_BYTES_MAX as usize];
    while let Some(time_left) = deadline.checked_duration_since(Instant::now()) {
        // A timeout of zero would never end.
        capture.set_read_timeout(Some(time_left.max(Duration::from_millis(1))))?;
        let length = match capture.read(&mut packet) {
            Ok(length) => length,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(error),
        };

        if let Some(segment) = Segment::decode(&packet[..length])
            && !segment.is_injected()
        {
            return Ok(Some(segment));
        }
    }
    Ok(None)
}
