//! Orders the steps that move a group from the source swarm to the target swarm.
//!
//! Each step is idempotent. After an interruption the steps of either direction run from the start.

use super::record::{Concurrency, ServiceRecord};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Side {
    Docker,
    Swarm,
}

impl Side {
    #[must_use]
    pub fn opposite(self) -> Self {
        match self {
            Self::Docker => Self::Swarm,
            Self::Swarm => Self::Docker,
        }
    }
}

impl fmt::Display for Side {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, formatter)
    }
}

/// The numbers are indexes of services.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Parks the services that an interrupted switch was stopping or placing, and then resumes the
    /// nodes.
    Recover,
    /// Unparks services in the target.
    Start(Vec<usize>),
    /// Waits until each service is healthy in the target, or seems to need a service that has not
    /// started there.
    AwaitStart(Vec<usize>),
    /// Defers signals until [`Step::EndSwitch`].
    BeginSwitch,
    /// Keeps Docker from assigning tasks.
    PauseNodes,
    /// Checks the source for the last time, and records where the data is.
    Verify,
    /// Stops Docker's containers at their engines. Docker's own shutdown of a task takes it out of
    /// service 2 s before the stop signal.
    StopContainers(Vec<usize>),
    /// Parks services in the source, and waits until none of their containers runs.
    Park(Vec<usize>),
    ResumeNodes,
    /// Passes the published ports and the standalone containers to the target.
    Redirect,
    EndSwitch,
    /// Waits until all services are healthy in the target.
    AwaitHealth,
    /// Passes the ports of the services that became healthy after the switch.
    PassPorts,
}

#[must_use]
pub fn plan_steps(services: &[ServiceRecord], has_containers: bool, target: Side) -> Vec<Step> {
    let overlapping = order_stops(services, Concurrency::Overlapping);
    let exclusive = order_stops(services, Concurrency::Exclusive);

    let mut steps = vec![Step::Recover];
    for batch in overlapping.iter().rev() {
        steps.extend([Step::Start(batch.clone()), Step::AwaitStart(batch.clone())]);
    }

    // The whole group runs in the target already, so the switch can wait for its health.
    let is_complete = exclusive.is_empty() && !has_containers;
    if is_complete {
        steps.push(Step::AwaitHealth);
    }

    steps.push(Step::BeginSwitch);
    if exclusive.is_empty() {
        steps.push(Step::Verify);
    } else {
        steps.extend([Step::PauseNodes, Step::Verify]);
        for batch in &exclusive {
            if target == Side::Swarm {
                steps.push(Step::StopContainers(batch.clone()));
            }
            steps.push(Step::Park(batch.clone()));
        }

        let start_order = exclusive.into_iter().rev().flatten().collect();
        steps.extend([Step::Start(start_order), Step::ResumeNodes]);
    }
    steps.extend([Step::Redirect, Step::EndSwitch]);

    if !is_complete {
        steps.extend([Step::AwaitHealth, Step::PassPorts]);
    }
    steps.extend(overlapping.into_iter().map(Step::Park));
    steps
}

/// Returns batches, callers first. An exclusive service with data stops last, so that the others
/// can write to it until they end.
fn order_stops(services: &[ServiceRecord], concurrency: Concurrency) -> Vec<Vec<usize>> {
    let mut batches: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for (index, service) in
        services.iter().enumerate().filter(|(_, service)| service.concurrency == concurrency)
    {
        let is_store = concurrency == Concurrency::Exclusive && !service.data_nodes.is_empty();
        batches.entry((is_store, service.rank)).or_default().push(index);
    }

    batches.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    const WEB: usize = 0;
    const API: usize = 1;
    /// Shares a volume with [`DB`].
    const BACKUP: usize = 2;
    const DB: usize = 3;

    fn shop() -> Vec<ServiceRecord> {
        use Concurrency::{Exclusive, Idle, Overlapping};
        let kinds = [Overlapping, Overlapping, Exclusive, Exclusive, Idle].into_iter().enumerate();
        kinds
            .map(|(rank, concurrency)| ServiceRecord {
                concurrency,
                rank,
                ..ServiceRecord::default()
            })
            .collect()
    }

    #[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
    struct World {
        /// The services that are not parked, by side.
        desired: [BTreeSet<usize>; 2],
        /// Docker replaces these on any active node.
        stopped: BTreeSet<usize>,
        is_paused: bool,
        port_side: usize,
    }

    impl World {
        fn settled(side: Side) -> Self {
            let mut world = Self { port_side: side as usize, ..Self::default() };
            world.desired[side as usize] = [WEB, API, BACKUP, DB].into();
            world
        }

        fn apply(&mut self, step: &Step, target: Side) {
            match step {
                Step::Recover => {
                    self.desired[Side::Docker as usize]
                        .retain(|service| !self.stopped.contains(service));
                    self.is_paused = false;
                }
                Step::Start(batch) => self.desired[target as usize].extend(batch),
                Step::PauseNodes | Step::ResumeNodes => self.is_paused = *step == Step::PauseNodes,
                Step::StopContainers(batch) => self.stopped.extend(batch),
                Step::Park(batch) => self.desired[target.opposite() as usize]
                    .retain(|service| !batch.contains(service)),
                Step::Redirect | Step::PassPorts => self.port_side = target as usize,
                Step::AwaitStart(_) => assert!(!self.is_paused, "no task starts on a paused node"),
                Step::AwaitHealth => assert!(
                    !self.is_paused && self.desired[target as usize].contains(&DB),
                    "the wait never ends"
                ),
                Step::BeginSwitch | Step::EndSwitch | Step::Verify => {}
            }
            self.stopped.retain(|service| self.desired[Side::Docker as usize].contains(service));
            assert!(
                self.is_paused || self.stopped.is_empty(),
                "Docker may restart a task on an empty volume"
            );
            assert!(
                !self.desired.iter().all(|side| side.contains(&DB) || side.contains(&BACKUP)),
                "both swarms write"
            );
            assert!(
                self.desired.iter().all(|side| !side.contains(&WEB) || side.contains(&API)),
                "a caller runs alone"
            );
            assert!(self.desired[self.port_side].contains(&WEB), "the port has no service");
        }
    }

    #[test]
    fn either_direction_completes_after_any_sequence_of_interruptions() {
        let mut visited = BTreeSet::new();
        let mut interrupted = vec![World::settled(Side::Docker)];
        while let Some(start) = interrupted.pop() {
            for target in [Side::Swarm, Side::Docker] {
                let mut world = start.clone();
                for step in plan_steps(&shop(), true, target) {
                    world.apply(&step, target);
                    interrupted.extend(visited.insert(world.clone()).then(|| world.clone()));
                }
                assert_eq!(world, World::settled(target), "from {start:?}");
            }
        }
    }

    #[test]
    fn a_group_that_only_overlaps_is_healthy_before_the_switch_and_pauses_no_node() {
        assert_eq!(
            format!("{:?}", plan_steps(&shop()[..1], false, Side::Swarm)),
            "[Recover, Start([0]), AwaitStart([0]), AwaitHealth, BeginSwitch, Verify, Redirect, EndSwitch, Park([0])]"
        );
    }
}
