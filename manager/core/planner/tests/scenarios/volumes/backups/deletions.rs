//! Tests what the swarm remembers about the deletions in its target.

use super::*;
use swarm_state::DeletionEffect::{self, FreesSpace, KeepsVersions, Unknown};

impl Leader {
    fn deletion_effect(&self) -> Option<DeletionEffect> {
        self.world.state.backups().settings().expect("they are enabled").deletion_effect
    }

    fn observe_deletions(&mut self, observed: DeletionEffect) -> Option<DeletionEffect> {
        let settings = self.world.state.backups().settings().expect("they are enabled");
        let change = backups::record_deletion_effect(settings, observed);
        self.world.commit(Actor::Planner, Vec::from_iter(change));
        self.deletion_effect()
    }
}

#[test]
fn a_failed_look_up_keeps_what_is_known_about_deletions() {
    let mut leader = Leader::new(database(), "last=1");

    let recorded = [Unknown, KeepsVersions, Unknown, FreesSpace, Unknown]
        .map(|observed| leader.observe_deletions(observed));

    assert_eq!(recorded, [Unknown, KeepsVersions, KeepsVersions, FreesSpace, FreesSpace].map(Some));
}

#[test]
fn a_restore_from_a_copy_forgets_the_deletions_of_the_bucket() {
    let mut leader = Leader::new(database(), "last=1");
    leader.observe_deletions(KeepsVersions);

    let copy = BackupTarget { url: "file:///rescued".to_owned(), ..BackupTarget::default() };
    let changes = backups::plan_after_restore(&leader.world.state, copy, leader.world.now);
    leader.world.commit(Actor::Operator, changes);

    assert_eq!(leader.deletion_effect(), None);
}
