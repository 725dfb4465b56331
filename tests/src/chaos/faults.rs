//! Draws faults from a seed, injects them into hosts and undoes them.

use anyhow::Result;
use nix::sys::signal::Signal;
use std::{fmt, time::Duration};
use swarm_testkit::{Cluster, Process};

/// SplitMix64. Its output depends only on the seed, not on the version of a library.
#[derive(Debug)]
pub struct Dice(u64);

impl Dice {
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
        items[usize::try_from(self.below(items.len() as u64)).expect("is below a length")]
    }

    /// Returns a duration between two bounds in milliseconds.
    pub fn span(&mut self, (least, most): (u64, u64)) -> Duration {
        Duration::from_millis(least + self.below(most - least + 1))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// SIGKILL to the manager. The agent restarts it.
    ManagerKilled,
    /// SIGKILL to the agent, which is restarted when the fault ends. Its containers and manager keep running.
    AgentKilled,
    /// SIGKILL to the agent and then to the manager, so that the agent cannot restart it.
    BothKilled,
    /// SIGSTOP to the manager.
    ManagerStopped,
    /// The host is disconnected from the switch.
    Cut,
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
const OF_MANAGERS: [Kind; 4] = [Kind::ManagerKilled, Kind::ManagerTerminated, Kind::BothKilled, Kind::ManagerStopped];
const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;
/// A wrong time zone, shortly before the certificates expire, after they expire, and decades before they are valid.
const CLOCK_OFFSETS: [i64; 5] = [-2 * HOUR, 2 * HOUR, 80 * DAY, 365 * DAY, -50 * 365 * DAY];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Fault {
    host: u8,
    kind: Kind,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.kind {
            Kind::ManagerKilled => "manager killed",
            Kind::AgentKilled => "agent killed",
            Kind::BothKilled => "agent and manager killed",
            Kind::ManagerStopped => "manager stopped",
            Kind::Cut => "cut off",
            Kind::AgentTerminated => "agent terminated",
            Kind::ManagerTerminated => "manager terminated",
            Kind::DiskFull => "disk full",
            Kind::DiskSlow(delay) => &format!("syncs take {delay:?}"),
            Kind::ClockWrong(seconds) => &format!("clock off by {seconds} s"),
        };
        write!(f, "h{}: {what}", self.host)
    }
}

impl Fault {
    /// Draws a fault that applies to this host.
    pub(super) fn draw(dice: &mut Dice, host: u8, managers: u8) -> Self {
        let (slow, wrong) = (Kind::DiskSlow(dice.span((130, 2_000))), Kind::ClockWrong(dice.choose(&CLOCK_OFFSETS)));
        let mut kinds = vec![Kind::AgentKilled, Kind::AgentTerminated, Kind::Cut, Kind::DiskFull, slow, wrong];
        if host <= managers {
            kinds.extend(OF_MANAGERS);
        }
        Self { host, kind: dice.choose(&kinds) }
    }

    /// Injects the fault. Returns the paused process, if any.
    pub(super) fn begin(self, cluster: &Cluster) -> Result<Option<Process>> {
        let agent = cluster.agent(self.host);
        // There may be no manager yet after the last fault.
        let manager = agent.manager();
        match self.kind {
            Kind::ManagerKilled => manager.map_or(Ok(()), |manager| manager.kill())?,
            Kind::AgentKilled => agent.kill()?,
            Kind::BothKilled => {
                agent.kill()?;
                // The agent may have started a manager in the meantime.
                agent.manager().map_or(Ok(()), |manager| manager.kill())?;
            }
            Kind::ManagerStopped => {
                if let Some(manager) = manager {
                    manager.signal(Signal::SIGSTOP)?;
                    return Ok(Some(manager));
                }
            }
            Kind::Cut => cluster.host(self.host).cut()?,
            Kind::AgentTerminated => agent.stop()?,
            Kind::ManagerTerminated => manager.map_or(Ok(()), |manager| manager.signal(Signal::SIGTERM))?,
            // `cat` fails when the disk is full.
            Kind::DiskFull => self.in_state_dir(cluster, "! cat /dev/zero >filler")?,
            Kind::DiskSlow(delay) => cluster.faults(self.host).set_sync_delay(delay)?,
            Kind::ClockWrong(seconds) => cluster.faults(self.host).set_clock_offset(seconds)?,
        }
        Ok(None)
    }

    /// Undoes the fault. `stopped` is the result of [`Fault::begin`].
    pub(super) fn end(self, cluster: &Cluster, stopped: Option<Process>) -> Result<()> {
        match self.kind {
            Kind::ManagerKilled | Kind::ManagerTerminated => Ok(()),
            Kind::AgentKilled | Kind::BothKilled | Kind::AgentTerminated => cluster.agent(self.host).start_again(),
            // The agent may have killed the unresponsive manager.
            Kind::ManagerStopped => stopped.filter(Process::alive).map_or(Ok(()), |manager| manager.signal(Signal::SIGCONT)),
            Kind::Cut => cluster.host(self.host).heal(),
            Kind::DiskFull => self.in_state_dir(cluster, "rm filler"),
            Kind::DiskSlow(_) => cluster.faults(self.host).set_sync_delay(Duration::ZERO),
            Kind::ClockWrong(_) => cluster.faults(self.host).set_clock_offset(0),
        }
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
            let mut dice = Dice::new(seed);
            (0..50).map(|n| Fault::draw(&mut dice, 1 + n % 5, 3)).collect::<Vec<_>>()
        };
        assert_eq!(draw(7), draw(7));
        assert_ne!(draw(7), draw(8));
        let of_workers = draw(7).into_iter().filter(|fault| fault.host > 3).map(|fault| fault.kind);
        assert!(of_workers.into_iter().all(|kind| !OF_MANAGERS.contains(&kind)));
    }
}
