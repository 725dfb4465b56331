//! Tests when the worker reports the role of a task.

use super::*;
use crate::executor::ProbeOutcome;
use swarm_protocol::AssignedProbe;
use swarm_types::members::{
    MemberRole::{self, Primary, Replica},
    PrimaryProbe,
};

fn probed(line: &str, recorded_role: Option<MemberRole>) -> AssignedTask {
    let probe = PrimaryProbe::Command(line.to_owned());
    let recorded_pass = if recorded_role == Some(Primary) { Some(checksum("ask")) } else { None };

    let assigned =
        AssignedProbe { probe, plain_volumes: Default::default(), recorded_role, recorded_pass };
    AssignedTask { probe: Some(Box::new(assigned)), ..task(1) }
}

fn checksum(line: &str) -> u32 {
    PrimaryProbe::Command(line.to_owned()).checksum()
}

impl Fixture {
    async fn with_claim() -> Self {
        let mut fixture = Self::new().await;
        fixture.assign(&[probed("ask", None)]).await;
        assert_eq!(fixture.roles_after(ProbeOutcome::Passed).await, [Some(Primary)]);
        fixture
    }

    /// Acknowledges the reports, and returns their roles.
    async fn roles_after(&self, outcome: ProbeOutcome) -> Vec<Option<MemberRole>> {
        self.engine.state().probe_outcomes.insert(task(1).id, outcome);
        self.settle().await;

        let reports = self.worker.unreported().await;
        let roles = reports.iter().map(|report| report.status.claimed_role).collect();
        self.worker.acknowledge(&reports).await;
        roles
    }
}

#[tokio::test(start_paused = true)]
async fn a_role_is_reported_only_if_it_changes_or_the_managers_have_another() {
    let mut fixture = Fixture::with_claim().await;

    assert!(fixture.roles_after(ProbeOutcome::Passed).await.is_empty());
    assert_eq!(fixture.roles_after(ProbeOutcome::Failed).await, [Some(Replica)]);

    fixture.assign(&[probed("ask", Some(Primary))]).await;
    assert_eq!(fixture.roles_after(ProbeOutcome::Failed).await, [Some(Replica)]);

    fixture.assign(&[task(1)]).await;
    assert_eq!(fixture.roles_after(ProbeOutcome::Passed).await, [None]);
}

#[tokio::test(start_paused = true)]
async fn neither_a_new_probe_nor_a_new_agent_withdraws_a_claim() {
    for keeps_records in [true, false] {
        let mut fixture = Fixture::with_claim().await;
        fixture.roles_after(ProbeOutcome::Skipped).await;
        let edited =
            [AssignedTask { recorded_state: TaskState::Running, ..probed("new", Some(Primary)) }];

        fixture.assign(&edited).await;
        assert!(fixture.roles_after(ProbeOutcome::Skipped).await.is_empty());

        fixture.restart(keeps_records).await;
        fixture.assign(&edited).await;
        assert!(fixture.roles_after(ProbeOutcome::Skipped).await.is_empty());
        assert_eq!(fixture.roles_after(ProbeOutcome::Passed).await, [Some(Primary)]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_pass_of_a_new_probe_is_reported() {
    let mut fixture = Fixture::with_claim().await;

    fixture.assign(&[probed("new", Some(Primary))]).await;
    fixture.settle().await;

    let reports = fixture.worker.unreported().await;
    assert_eq!(reports[0].status.passed_probe, Some(checksum("new")));
}
