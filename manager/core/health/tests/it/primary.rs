//! Tests the check `primary`.

use crate::world::{START, World};
use swarm_types::{
    TaskState,
    members::{
        MemberRole::{Primary, Replica},
        PRIMARY_LABEL,
    },
};

#[test]
fn two_claims_no_claim_and_a_silent_member_are_problems_if_they_last() {
    for (roles, expected) in [
        ([Some(Primary), Some(Replica)], ""),
        ([Some(Primary); 2], "Error primary: 2 tasks of shop_db claim to be the primary"),
        ([Some(Replica); 2], "Error primary: shop_db has no primary"),
        ([Some(Primary), None], "Warning primary: shop_db cannot probe task 2 on n1"),
    ] {
        let mut world = World::new();
        let db = world.add_service("shop_db", |spec| {
            spec.mode.replicated.get_or_insert_default().replicas = Some(2);
            spec.labels.insert(PRIMARY_LABEL.into(), "http:8008/primary".into());
        });

        for (slot, role) in (1..).zip(roles) {
            world.add_task(&db, TaskState::Running, |task| {
                task.slot = slot;
                task.running_since = Some(START);
                task.status.claimed_role = role;
            });
        }

        assert_eq!(world.report(1), "");
        assert_eq!(world.report(30), expected);
    }
}
