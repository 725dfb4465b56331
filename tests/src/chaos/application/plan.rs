//! Draws the rounds of a run from its seed.

use super::{HOSTS, alerts::LASTING_OUTAGE};
use crate::chaos::SeededRng;
use std::{iter, time::Duration};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Operation {
    DeployShop,
    RollBackShop,
    DeployBlog,
    RollBackBlog,
    RotateSecret,
    RotateCa,
    Drain,
    MoveDatabase,
    BackUp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Incident {
    ManagerCrash,
    /// The manager of the host crashes too.
    AgentCrash,
    EngineCrash,
    /// SIGKILL to all containers of the host.
    ContainerCrash,
    HostPartition,
    SitePartition,
    HostReboot,
    /// The site with the quorum loses its power.
    SiteReboot,
    FullDisk,
    RegistryRefuses,
    RegistrySilent,
}

/// Names a host at the start of a round. The incidents of a site or of the registry ignore it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Target {
    Leader,
    Database,
    Host(u8),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Round {
    /// The first one starts `head_start` before the incidents, and the second one during them.
    pub(super) operations: [Operation; 2],
    pub(super) head_start: Duration,
    /// The host that is drained, or that gets the database.
    pub(super) operated_host: u8,
    pub(super) incidents: Vec<(Incident, Target)>,
    pub(super) duration: Duration,
    pub(super) pause: Duration,
}

pub(super) const OPERATIONS: [Operation; 9] = {
    use Operation::*;
    [
        DeployShop,
        RollBackShop,
        DeployBlog,
        RollBackBlog,
        RotateSecret,
        RotateCa,
        Drain,
        MoveDatabase,
        BackUp,
    ]
};

/// Each row has a target, unless that is random, and whether the incident lasts until an alert is
/// due.
pub(super) const INCIDENTS: [(Incident, Option<Target>, bool); 15] = [
    (Incident::ManagerCrash, Some(Target::Leader), false),
    (Incident::AgentCrash, None, false),
    (Incident::EngineCrash, None, false),
    (Incident::ContainerCrash, Some(Target::Database), false),
    (Incident::HostPartition, None, false),
    (Incident::HostPartition, None, true),
    (Incident::SitePartition, None, false),
    (Incident::SitePartition, None, true),
    (Incident::HostReboot, None, false),
    (Incident::HostReboot, Some(Target::Database), true),
    (Incident::SiteReboot, None, true),
    (Incident::FullDisk, Some(Target::Leader), false),
    (Incident::FullDisk, Some(Target::Database), true),
    (Incident::RegistryRefuses, None, false),
    (Incident::RegistrySilent, None, false),
];

/// Never ends. No operation and no row of [`INCIDENTS`] repeats before all others have occurred.
pub(super) fn plan_rounds(seed: u64) -> impl Iterator<Item = Round> {
    let mut rng = SeededRng::new(seed);
    let mut operations_left = Vec::new();
    let mut incidents_left = Vec::new();
    iter::repeat_with(move || {
        let (incident, target, is_lasting) = draw(&mut rng, &mut incidents_left, &INCIDENTS);
        let host = Target::Host(rng.choose(&HOSTS));
        let mut incidents = vec![(
            incident,
            target.unwrap_or(rng.choose(&[Target::Leader, Target::Database, host])),
        )];
        let additional = rng.choose(&[Incident::ManagerCrash, Incident::RegistryRefuses]);
        if rng.below(3) == 0 && additional != incident {
            incidents.insert(0, (additional, Target::Leader));
        }
        Round {
            operations: [(); 2].map(|()| draw(&mut rng, &mut operations_left, &OPERATIONS)),
            head_start: rng.duration(0..=8_000),
            operated_host: rng.choose(&HOSTS),
            incidents,
            duration: if is_lasting {
                LASTING_OUTAGE + rng.duration(2_000..=10_000)
            } else {
                rng.duration(2_000..=25_000)
            },
            pause: rng.duration(2_000..=15_000),
        }
    })
}

fn draw<T: Copy>(rng: &mut SeededRng, remaining: &mut Vec<T>, all: &[T]) -> T {
    if remaining.is_empty() {
        remaining.extend(all);
        remaining.sort_by_cached_key(|_| rng.below(u64::MAX));
    }
    remaining.pop().expect("the list was just filled")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_repeats_and_its_first_rounds_have_every_kind() {
        let plan = |seed| Vec::from_iter(plan_rounds(seed).take(INCIDENTS.len()));
        assert_eq!(plan(7), plan(7));
        assert_ne!(plan(7), plan(8));
        for rounds in (0..20).map(plan) {
            assert!(
                OPERATIONS
                    .iter()
                    .all(|kind| rounds.iter().any(|round| round.operations.contains(kind)))
            );
            assert!(INCIDENTS.iter().all(|row| {
                rounds.iter().flat_map(|round| &round.incidents).any(|(kind, _)| *kind == row.0)
            }));
        }
    }
}
