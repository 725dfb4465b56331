//! Lets new TCP connections wait while one program of a namespace hands its ports to the next.
//!
//! A client repeats a SYN that gets no response. The hold drops the SYNs until the old program has
//! ended, and then the resets of the closed ports. The next program therefore gets the connections
//! as soon as it listens.
//!
//! Invariant: the kernel ends each hold by a timeout, so a crash of the agent closes no port.

use super::nft;
use crate::{devices::netns::Netns, error::Error};
use std::{collections::BTreeSet, fs, path::PathBuf};

const TABLE: &str = "inet swarm-hold";
/// A program that still listens then gets connections again. Clients repeat a SYN after 7 s, and
/// the proxy gives up after 8 s.
const DRAIN_SECONDS: u32 = 6;
/// A port that is still closed then refuses connections.
const GAP_SECONDS: u32 = 60;
/// The states of `/proc/net/tcp`: established, SYN received, and closed only by the client.
const OPEN_STATES: [&str; 3] = ["01", "03", "08"];
const LISTEN_STATE: &str = "0A";

/// All methods block.
#[derive(Clone)]
pub struct PortHold {
    namespace: Netns,
    ports: BTreeSet<u16>,
}

impl PortHold {
    /// Holds the ports on which the sockets with these `inodes` listen. Returns `None` without such
    /// a port, and in the host's namespace.
    ///
    /// `processes` are the directories in `/proc` of one container. Some may have ended, or not
    /// have entered its namespace yet.
    pub fn begin(processes: &[PathBuf], inodes: &BTreeSet<u64>) -> Result<Option<Self>, Error> {
        let host = Netns::current()?.id()?;
        let mut namespaces =
            processes.iter().flat_map(|process| Netns::open(&process.join("ns/net")));
        let Some(namespace) =
            namespaces.find(|namespace| namespace.id().is_ok_and(|id| id != host))
        else {
            return Ok(None);
        };

        let listeners = list_sockets(&namespace, &[LISTEN_STATE])?;
        let ports: BTreeSet<_> = listeners
            .into_iter()
            .filter(|(_, inode)| inodes.contains(inode))
            .map(|(port, _)| port)
            .collect();
        if ports.is_empty() {
            return Ok(None);
        }

        let hold = Self { namespace, ports };
        // The chains precede conntrack. Only the reset for a SYN has the sequence number 0.
        let rules = format!(
            "table {TABLE}
            flush table {TABLE}
            table {TABLE} {{
                set draining {{ type inet_service; timeout {DRAIN_SECONDS}s; }}
                set closed {{ type inet_service; timeout {GAP_SECONDS}s; }}
                chain connects {{
                    type filter hook prerouting priority -310;
                    iifname != lo tcp dport @draining tcp flags & (syn | ack) == syn drop
                }}
                chain refusals {{
                    type filter hook output priority -310;
                    oifname != lo tcp sport @closed tcp flags & rst == rst tcp sequence 0 drop
                }}
            }}\n"
        );

        let script = rules + &hold.restart_timeouts("draining") + &hold.restart_timeouts("closed");
        hold.apply(&script)?;
        Ok(Some(hold))
    }

    pub fn has_open_connections(&self) -> Result<bool, Error> {
        let sockets = list_sockets(&self.namespace, &OPEN_STATES)?;
        Ok(sockets.iter().any(|(port, _)| self.ports.contains(port)))
    }

    /// Lets the next program that listens receive the connections.
    pub fn admit_successor(&self) -> Result<(), Error> {
        let end_drain = self.change_set("draining", &["add", "delete"]);
        self.apply(&(end_drain + &self.restart_timeouts("closed")))
    }

    fn restart_timeouts(&self, set: &str) -> String {
        self.change_set(set, &["add", "delete", "add"])
    }

    /// A deletion needs an addition before it, because it fails for a missing element.
    fn change_set(&self, set: &str, verbs: &[&str]) -> String {
        let ports = Vec::from_iter(self.ports.iter().map(u16::to_string)).join(", ");
        Vec::from_iter(
            verbs.iter().map(|verb| format!("{verb} element {TABLE} {set} {{ {ports} }}\n")),
        )
        .concat()
    }

    fn apply(&self, script: &str) -> Result<(), Error> {
        self.namespace.enter(|| nft::apply(script))
    }
}

/// Returns the local port and the inode of each TCP socket in one of the `states`.
fn list_sockets(namespace: &Netns, states: &[&str]) -> Result<Vec<(u16, u64)>, Error> {
    namespace.enter(|| {
        let mut sockets = Vec::new();
        for table in ["/proc/thread-self/net/tcp", "/proc/thread-self/net/tcp6"] {
            let text = swarm_files::ignore_not_found(fs::read_to_string(table));
            let text = text.map_err(|source| Error::Namespace {
                action: "inspect",
                path: namespace.path().into(),
                source,
            })?;
            sockets.extend(
                text.unwrap_or_default().lines().filter_map(|line| parse_socket(line, states)),
            );
        }
        Ok(sockets)
    })
}

fn parse_socket(line: &str, states: &[&str]) -> Option<(u16, u64)> {
    let fields = Vec::from_iter(line.split_whitespace());
    let [_, local, _, state, _, _, _, _, _, inode, ..] = fields[..] else { return None };
    if !states.contains(&state) {
        return None;
    }

    let (_, port) = local.split_once(':')?;
    Some((u16::from_str_radix(port, 16).ok()?, inode.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::sched::{CloneFlags, unshare};
    use std::{net::TcpListener, os::fd::OwnedFd, os::unix::fs::MetadataExt as _, sync::mpsc};

    /// After process ids have wrapped around, a health check or a child comes before the program
    /// that listens.
    #[test]
    #[ignore = "needs root"]
    fn a_hold_skips_the_processes_that_have_ended_or_are_still_on_the_host() {
        let (program_tx, program_rx) = mpsc::channel();
        let (end_tx, end_rx) = mpsc::channel::<()>();
        let program = std::thread::spawn(move || {
            unshare(CloneFlags::CLONE_NEWNET).expect("a namespace (this test needs root)");
            let listener = fs::File::from(OwnedFd::from(TcpListener::bind("0.0.0.0:80").unwrap()));
            program_tx
                .send((
                    fs::canonicalize("/proc/thread-self").unwrap(),
                    listener.metadata().unwrap().ino(),
                ))
                .unwrap();
            end_rx.recv().unwrap_err();
        });
        let (process, inode) = program_rx.recv().unwrap();
        let hold =
            PortHold::begin(&["/proc/0".into(), "/proc/self".into(), process], &[inode].into())
                .unwrap();
        assert_eq!(hold.map(|hold| hold.ports), Some([80].into()));
        drop(end_tx);
        program.join().unwrap();
    }
}
