//! Tests the proof that two managers see the same target.

use super::Fixture;
use swarm_backup_job::Operation;

#[test]
fn only_the_storage_with_the_marker_passes_the_probe() {
    let shared = Fixture::new();
    let lookalike = Fixture::new();

    shared.run(Operation::PlaceMarker(7)).unwrap();

    shared.run(Operation::ProbeBesideMarker(7)).unwrap();
    let error = lookalike.run(Operation::ProbeBesideMarker(7)).unwrap_err();
    assert!(error.to_string().contains("the same storage"), "{error}");

    shared.run(Operation::RemoveMarker(7)).unwrap();
    assert!(shared.run(Operation::ProbeBesideMarker(7)).is_err());
}
