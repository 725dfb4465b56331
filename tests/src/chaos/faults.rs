//! Draws faults from a seed, injects them into hosts and undoes them.

use anyhow::Result;
use nix::sys::signal::Signal;
use std::{fmt, ops::RangeInclusive, time::Duration};
use swarm_testkit::{Cluster, Host, Process};

/// SplitMix64. Its output depends only on the seed, not on the version of a library.
#[derive(Debug)]
pub struct SeededRng(u64);

impl SeededRng {
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Returns a number below `bound`. Bounds are small, so the modulo bias does not matter.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ (z >> 31)) % bound.max(1)
    }

    pub fn choose<T: Copy>(&mut self, items: &[T]) -> T {
        items[usize::try_from(self.below(items.len() as u64))
            .expect("the index is below the length")]
    }

    /// Returns a duration within a range of milliseconds.
    pub fn duration(&mut self, range_ms: RangeInclusive<u64>) -> Duration {
        Duration::from_millis(range_ms.start() + self.below(range_ms.end() - range_ms.start() + 1))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FaultKind {
    /// SIGKILL to the manager. The agent restarts it.
    ManagerKilled,
    /// SIGKILL to the agent, which is restarted when the fault ends. Its containers and manager
    /// keep running.
    AgentKilled,
    /// SIGKILL to the agent and then to the manager, so that the agent cannot restart it.
    BothKilled,
    /// SIGSTOP to the manager.
    ManagerStopped,
    /// The host is disconnected from the switch.
    Partition,
    /// The frames from the host to all other hosts are lost.
    CannotSend,
    /// The frames from all other hosts to the host are lost.
    CannotReceive,
    /// SIGTERM to the agent, as in an upgrade. The agent is restarted when the fault ends.
    AgentTerminated,
    /// SIGTERM to the manager. The agent restarts it.
    ManagerTerminated,
    /// The disk of the state directory is full.
    DiskFull,
    /// Each sync of the agent and the manager takes this much longer.
    DiskSlow(Duration),
    /// The wall clock is off by this many seconds.
    ClockWrong(i64),
}

/// The faults that only hosts with a manager can have.
const MANAGER_FAULTS: [FaultKind; 4] = [
    FaultKind::ManagerKilled,
    FaultKind::ManagerTerminated,
    FaultKind::BothKilled,
    FaultKind::ManagerStopped,
];
const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;
/// A wrong time zone, shortly before the certificates expire, after they expire, and decades before
/// they are valid.
const CLOCK_OFFSETS: [i64; 5] = [-2 * HOUR, 2 * HOUR, 80 * DAY, 365 * DAY, -50 * 365 * DAY];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Fault {
    pub(super) host: u8,
    pub(super) kind: FaultKind,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "h{}: {}", self.host, self.kind)
    }
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self {
            FaultKind::ManagerKilled => "manager killed",
            FaultKind::AgentKilled => "agent killed",
            FaultKind::BothKilled => "agent and manager killed",
            FaultKind::ManagerStopped => "manager stopped",
            FaultKind::Partition => "cut off",
            FaultKind::CannotSend => "cannot send",
            FaultKind::CannotReceive => "cannot receive",
            FaultKind::AgentTerminated => "agent terminated",
            FaultKind::ManagerTerminated => "manager terminated",
            FaultKind::DiskFull => "disk full",
            FaultKind::DiskSlow(delay) => &format!("syncs take {delay:?}"),
            FaultKind::ClockWrong(seconds) => &format!("clock off by {seconds} s"),
        };
        f.write_str(what)
    }
}

impl Fault {
    /// Draws a fault that applies to this host.
    pub(super) fn draw(rng: &mut SeededRng, host: u8, managers: u8) -> Self {
        let slow = FaultKind::DiskSlow(rng.duration(130..=2_000));
        let wrong = FaultKind::ClockWrong(rng.choose(&CLOCK_OFFSETS));
        let mut kinds = vec![
            FaultKind::AgentKilled,
            FaultKind::AgentTerminated,
            FaultKind::Partition,
            FaultKind::DiskFull,
            slow,
            wrong,
        ];
        kinds.push(rng.choose(&[FaultKind::CannotSend, FaultKind::CannotReceive]));
        if host <= managers {
            kinds.extend(MANAGER_FAULTS);
        }
        Self { host, kind: rng.choose(&kinds) }
    }

    /// Injects the fault. Returns the paused process, if any.
    pub(super) fn inject(self, cluster: &Cluster) -> Result<Option<Process>> {
        let agent = cluster.agent(self.host);
        // There may be no manager yet after the last fault.
        let manager = agent.manager();
        match self.kind {
            FaultKind::ManagerKilled => manager.map_or(Ok(()), |manager| manager.kill())?,
            FaultKind::AgentKilled => agent.kill()?,
            FaultKind::BothKilled => {
                agent.kill()?;
                // The agent may have started a manager in the meantime.
                agent.manager().map_or(Ok(()), |manager| manager.kill())?;
            }
            FaultKind::ManagerStopped => {
                if let Some(manager) = manager {
                    manager.signal(Signal::SIGSTOP)?;
                    return Ok(Some(manager));
                }
            }
            FaultKind::Partition => cluster.host(self.host).disconnect()?,
            FaultKind::CannotSend | FaultKind::CannotReceive => {
                self.change_links(cluster, Host::block_to)?
            }
            FaultKind::AgentTerminated => agent.stop()?,
            FaultKind::ManagerTerminated => {
                manager.map_or(Ok(()), |manager| manager.signal(Signal::SIGTERM))?
            }
            // `cat` fails when the disk is full.
            FaultKind::DiskFull => self.in_state_dir(cluster, "! cat /dev/zero >filler")?,
            FaultKind::DiskSlow(delay) => cluster.faults(self.host).set_sync_delay(delay)?,
            FaultKind::ClockWrong(seconds) => {
                cluster.faults(self.host).set_clock_offset(seconds)?
            }
        }
        Ok(None)
    }

    /// Undoes the fault. `stopped` is the result of [`Fault::inject`].
    pub(super) fn undo(self, cluster: &Cluster, stopped: Option<Process>) -> Result<()> {
        match self.kind {
            FaultKind::ManagerKilled | FaultKind::ManagerTerminated => Ok(()),
            FaultKind::AgentKilled | FaultKind::BothKilled | FaultKind::AgentTerminated => {
                cluster.agent(self.host).start_again()
            }
            // The agent may have killed the unresponsive manager.
            FaultKind::ManagerStopped => stopped
                .filter(Process::alive)
                .map_or(Ok(()), |manager| manager.signal(Signal::SIGCONT)),
            FaultKind::Partition => cluster.host(self.host).reconnect(),
            FaultKind::CannotSend | FaultKind::CannotReceive => {
                self.change_links(cluster, Host::unblock_to)
            }
            FaultKind::DiskFull => self.in_state_dir(cluster, "rm filler"),
            FaultKind::DiskSlow(_) => cluster.faults(self.host).set_sync_delay(Duration::ZERO),
            FaultKind::ClockWrong(_) => cluster.faults(self.host).set_clock_offset(0),
        }
    }

    /// Calls `change` with the sender and the receiver of each link of a one-way partition.
    fn change_links(self, cluster: &Cluster, change: fn(&Host, &Host) -> Result<()>) -> Result<()> {
        let host = cluster.host(self.host);
        let mut others =
            cluster.testbed().hosts().iter().filter(|other| other.number() != self.host);
        others.try_for_each(|other| {
            if self.kind == FaultKind::CannotSend {
                change(host, other)
            } else {
                change(other, host)
            }
        })
    }

    fn in_state_dir(self, cluster: &Cluster, script: &str) -> Result<()> {
        let dir = cluster.agent(self.host).state_dir();
        cluster.host(self.host).sh(&format!("cd '{}' && {script}", dir.display()))?.ok().map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_repeats_and_workers_have_no_manager_to_kill() {
        let draw = |seed| {
            let mut rng = SeededRng::new(seed);
            (0..50).map(|n| Fault::draw(&mut rng, 1 + n % 5, 3)).collect::<Vec<_>>()
        };
        assert_eq!(draw(7), draw(7));
        assert_ne!(draw(7), draw(8));
        let of_workers = draw(7).into_iter().filter(|fault| fault.host > 3).map(|fault| fault.kind);
        assert!(of_workers.into_iter().all(|kind| !MANAGER_FAULTS.contains(&kind)));
    }
}
