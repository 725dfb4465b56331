//! Counts the restarts of the database that nothing asked for and that gained nothing.
//!
//! For example, its host is cut off for 12 s, and afterwards a new container runs on the same host.
//! The count is a lower bound, because it looks once in each round.

use super::{
    DATABASE,
    installation::Installation,
    plan::{Incident, Operation, Round},
};
use anyhow::Result;

#[derive(Default)]
pub(super) struct DatabaseRestarts {
    /// The host and the id of the container that was last seen running.
    container: Option<(u8, String)>,
    /// An incident or an operation may end that container. It excuses the next restart, because an
    /// operation can take effect after its round.
    has_reason: bool,
    pub(super) all: usize,
    pub(super) needless: usize,
}

impl DatabaseRestarts {
    pub(super) fn observe(&mut self, installation: &Installation) -> Result<()> {
        let Some((host, id)) = installation.cluster.containers(DATABASE)?.pop() else {
            return Ok(());
        };
        let Some((old_host, old_id)) = self.container.replace((host, id.clone())) else {
            return Ok(());
        };
        if id == old_id {
            return Ok(());
        }

        self.all += 1;
        if host == old_host && !self.has_reason {
            self.needless += 1;
            installation.log(&format!("the database has restarted on h{host} without a need"));
        }
        self.has_reason = false;
        Ok(())
    }

    /// `incidents` holds each incident of the round with its target.
    pub(super) fn record_reasons(
        &mut self,
        round: &Round,
        incidents: &[(Incident, u8)],
        database_host: u8,
    ) {
        let is_asked = round.operations.iter().any(|operation| match operation {
            Operation::RotateSecret | Operation::MoveDatabase => true,
            Operation::Drain => round.operated_host == database_host,
            _ => false,
        });
        let is_hit = incidents.iter().any(|(incident, target)| {
            ends_containers(*incident) && incident.affected_hosts(*target).contains(&database_host)
        });

        self.has_reason |= is_asked || is_hit;
    }
}

fn ends_containers(incident: Incident) -> bool {
    use Incident::*;
    match incident {
        EngineCrash | ContainerCrash | HostReboot | SiteReboot | FullDisk => true,
        ManagerCrash | AgentCrash | HostPartition | SitePartition | RegistryRefuses
        | RegistrySilent => false,
    }
}
