//! Plays a database that elects its primary through a lease, as Patroni does.
//!
//! For example, a partition cuts the host of the primary off from most hosts. Its lease expires,
//! and a replica is promoted. The former primary still passes the probe until a second after the
//! partition, so the managers see two claims.

use super::MEMBER_VOLUME;
use crate::{
    topology::{NODES, host_ip},
    world::World,
};
use std::{collections::BTreeMap, sync::atomic::Ordering::Relaxed, time::Duration};
use swarm_tasks::executor::{Health, ProbeOutcome};
use swarm_types::TaskId;

const LEASE: Duration = Duration::from_secs(1);
const START_MS_MAX: usize = 1000;
const SICKNESS_MS_MAX: usize = 5000;
/// Each member falls sick in one of this many ticks. With more relapses the agents would report few
/// recoveries, and no update would advance.
const SICKNESS_EVERY: usize = 300;

#[derive(Default)]
pub(in crate::world) struct Database {
    processes: BTreeMap<TaskId, MemberProcess>,
    /// The process that holds the lease. It may have ended.
    elected: Option<TaskId>,
    lease_ends_at: Duration,
    pub(super) promotions: usize,
    /// The promotions that a hook has caused.
    pub(super) handovers: usize,
}

struct MemberProcess {
    host_index: usize,
    pid: i64,
    starts_until: Duration,
    sick_until: Duration,
    /// It passes the probe until then. Only a process that reaches most hosts notices the time.
    leads_until: Option<Duration>,
    is_stopping: bool,
}

impl MemberProcess {
    fn health(&self, now: Duration) -> Health {
        if now < self.starts_until {
            Health::Starting
        } else if now < self.sick_until {
            Health::Unhealthy
        } else {
            Health::Healthy
        }
    }
}

impl Database {
    /// Returns the elected process while it runs.
    pub(super) fn primary(&self) -> Option<TaskId> {
        let elected = self.elected?;
        self.processes.get(&elected)?.leads_until?;
        Some(elected)
    }

    pub(super) fn is_healthy(&self, task: TaskId, now: Duration) -> bool {
        self.processes.get(&task).is_some_and(|process| process.health(now) == Health::Healthy)
    }

    /// Does nothing if the process has ended.
    pub(super) fn fail_check(&mut self, task: TaskId, until: Duration) {
        self.processes.entry(task).and_modify(|process| process.sick_until = until);
    }

    /// `connected` has the hosts that reach most others.
    fn elect(&mut self, connected: &[bool], now: Duration) {
        let primary = self.primary().map(|task| &self.processes[&task]);
        let holder = primary.filter(|process| connected[process.host_index]);
        let is_handover = holder.is_some_and(|process| process.is_stopping);
        if holder.is_some() {
            self.lease_ends_at = now + LEASE;
        }

        let successor = self.processes.iter().find(|(_, process)| {
            let is_current = process.health(now) == Health::Healthy;
            is_current && connected[process.host_index] && !process.is_stopping
        });
        if let Some((&successor, _)) = successor
            && (is_handover || now >= self.lease_ends_at)
        {
            self.promote(successor, is_handover, now);
        }

        for (task, process) in &mut self.processes {
            let Some(leads_until) = process.leads_until else { continue };
            if self.elected == Some(*task) || !connected[process.host_index] {
                process.leads_until = Some(now + LEASE);
            } else if now >= leads_until {
                process.leads_until = None;
            }
        }
    }

    fn promote(&mut self, successor: TaskId, is_handover: bool, now: Duration) {
        tracing::debug!(%successor, is_handover, "the database promotes a member");
        if is_handover && let Some(former) = self.elected {
            self.processes.entry(former).and_modify(|process| process.leads_until = None);
            self.handovers += 1;
        }

        self.elected = Some(successor);
        self.lease_ends_at = now + LEASE;
        self.processes.entry(successor).and_modify(|process| process.leads_until = Some(now));
        self.promotions += 1;
    }
}

pub(super) fn run(world: &mut World) {
    observe_processes(world);
    if !world.operator.heal.load(Relaxed) {
        draw_sickness(world);
    }

    let connected = Vec::from_iter((0..NODES).map(|host_index| reaches_most(world, host_index)));
    world.database.elect(&connected, world.now);

    for (task, process) in &world.database.processes {
        let outcome = match process.leads_until {
            Some(_) => ProbeOutcome::Passed,
            None => ProbeOutcome::Failed,
        };
        let engine = &world.hosts[process.host_index].agent_setup.engine;
        engine.set_responses(*task, process.health(world.now), outcome);
    }
    world.volumes.fill(MEMBER_VOLUME);
}

/// Only the members have a health check.
fn observe_processes(world: &mut World) {
    let mut earlier = std::mem::take(&mut world.database.processes);

    for (host_index, host) in world.hosts.iter().enumerate() {
        for checked in host.agent_setup.engine.list_checked_processes() {
            let mut process = match earlier.remove(&checked.task) {
                Some(process) if process.pid == checked.pid => process,
                _ => MemberProcess {
                    host_index,
                    pid: checked.pid,
                    starts_until: world.now
                        + Duration::from_millis(world.rng.below(START_MS_MAX) as u64),
                    sick_until: Duration::ZERO,
                    leads_until: None,
                    is_stopping: false,
                },
            };

            process.is_stopping = checked.has_begun_hook;
            world.database.processes.insert(checked.task, process);
        }
    }
}

fn draw_sickness(world: &mut World) {
    for task in Vec::from_iter(world.database.processes.keys().copied()) {
        if world.rng.below(SICKNESS_EVERY) == 0 {
            let until = world.now + Duration::from_millis(world.rng.below(SICKNESS_MS_MAX) as u64);
            world.record_event(format!("member {task} fails its check until {until:?}"));
            world.database.fail_check(task, until);
        }
    }
}

fn reaches_most(world: &World, host_index: usize) -> bool {
    if world.hosts[host_index].stalled_until > world.now {
        return false;
    }

    let own = host_ip(host_index);
    let reached = (0..NODES).map(host_ip).filter(|other| {
        *other == own || !world.net.is_cut(&own, other) && !world.net.is_cut(other, &own)
    });
    reached.count() > NODES / 2
}
