//! Tests the limit of the audit log in a whole state.

use swarm_state::{Batch, Change, Object, State};
use swarm_types::{Actor, access::AuditRecord};

/// The size of a full log.
const BYTES_MAX: usize = 8 << 20;

#[test]
fn a_flood_displaces_only_its_own_records_and_a_snapshot_has_the_rest() {
    let mut state = State::default();
    let flood = (0..200).map(|n| format!("service:shop_{n}"));

    for (index, user) in (1..).zip(["ci".to_owned(), "ci".to_owned()].into_iter().chain(flood)) {
        let record =
            AuditRecord { user, detail: "x".repeat(BYTES_MAX / 100), ..AuditRecord::default() };
        let changes = vec![Change::create(Object::AuditRecord(record.into()))];
        state.apply(index, vec![Batch { by: Actor::Operator, guards: Vec::new(), changes }]);
    }

    let sequences: Vec<_> =
        state.access().audit_log().after(0).iter().map(|record| record.sequence).collect();
    assert_eq!(sequences, Vec::from_iter((1..=2).chain(106..=202)));

    let mut snapshot = Vec::new();
    state.write_to(&mut snapshot).unwrap();
    assert!(State::read_from(&mut &snapshot[..]).unwrap() == state);
}
