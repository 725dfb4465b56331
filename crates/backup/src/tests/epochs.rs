//! Tests that only the owner of a target changes it.

use super::*;
use swarm_types::backups::epochs::{EpochRecord, TargetClaim};

fn claim_target(fixture: &Fixture, sequence: u64, epoch: u64) {
    let state =
        Repository { path: STATE_REPOSITORY.to_owned(), epoch: None, ..fixture.location.clone() };
    let claim = TargetClaim { sequence, epoch, ..TargetClaim::default() };
    OpenRepository::open(&state).unwrap().record_epoch(&EpochRecord::Claim(claim)).unwrap();
}

#[test]
fn a_former_owner_only_reads() {
    let mut fixture = Fixture::new();
    fixture.location.epoch = Some(9);
    claim_target(&fixture, 0, 9);
    let snapshot = fixture.save_file(b"data");

    claim_target(&fixture, 1, 3);

    let before = describe_tree(&fixture.path("target"));
    assert_fails(fixture.save(), "another swarm owns");
    assert_fails(fixture.run(Operation::Forget(vec![snapshot.id.clone()])), "another swarm owns");
    fixture.assert_restores(&snapshot, b"data");
    assert_eq!(fixture.run(Operation::List).unwrap().snapshots[0].epoch, Some(9));
    assert_eq!(describe_tree(&fixture.path("target")), before);
}

#[test]
fn a_backup_that_loses_the_target_leaves_no_snapshot() {
    let mut fixture = Fixture::new();
    fixture.location.epoch = Some(0);
    let running = OpenRepository::open_or_create(&fixture.location).unwrap();

    claim_target(&fixture, 1, 3);

    let outcome = running.add_snapshot(Snapshot::default(), rustic_core::Id::default());
    assert_fails(outcome, "another swarm owns");
}
