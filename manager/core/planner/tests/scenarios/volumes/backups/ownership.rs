//! Tests which of several swarms writes to a shared target, and which state a restore takes.

use super::*;
use swarm_data::backups::{FormerHosts, OwnershipDecision};
use swarm_state::{Cluster, Object, TargetOwnership};
use swarm_types::backups::epochs::{EpochRecord, NoSavedState, SavedState, TargetSurvey};

impl Leader {
    fn ownership(&self) -> TargetOwnership {
        self.world.state.backups().settings().expect("they are enabled").ownership.clone()
    }

    /// Returns whether the swarm owns the target afterwards.
    fn survey(&mut self, target: &mut TargetSurvey) -> bool {
        let ownership = self.ownership();
        let world = &mut self.world;
        let decision = backups::decide_ownership(&world.state, &ownership, target, world.now);
        world.commit(Actor::Planner, backups::record_ownership(&world.state, &decision, world.now));
        if let Some(record) = decision.to_record() {
            target.add(record);
        }

        match decision {
            OwnershipDecision::Claim(_) => self.survey(target),
            OwnershipDecision::Keep { .. } => true,
            OwnershipDecision::Stop { .. } => false,
        }
    }

    /// Returns the time of the saved state.
    fn save_night(&mut self, target: &mut TargetSurvey) -> Timestamp {
        assert_eq!(self.work_after(DAY), "data, state");

        let state = &self.world.state;
        let run = state.backups().runs().max_by_key(|run| run.started_at);
        target.states.push(SavedState {
            id: format!("state-{}", target.states.len()),
            time: self.world.now,
            epoch: state.cluster().expect("it exists").epoch,
            run: run.map(|run| run.id.to_string()),
        });
        self.world.now
    }

    fn force_epoch(&mut self, epoch: u64) {
        let old = Cluster::clone(self.world.state.cluster().expect("it exists"));
        let change = Change::update(Object::Cluster(Arc::new(Cluster { epoch, ..old })));
        self.world.commit(Actor::Operator, vec![change]);
    }
}

/// Returns a swarm and its target after one night. Each call returns an identical copy.
fn first_site() -> (Leader, TargetSurvey) {
    let mut site = Leader::new(database(), "last=1");
    let mut target = TargetSurvey::default();
    assert!(site.survey(&mut target));
    site.save_night(&mut target);
    (site, target)
}

/// Restores the state of [`first_site`].
fn restore(target: &TargetSurvey, epoch: u64) -> Leader {
    restore_with(target, epoch, FormerHosts::Gone)
}

/// The only manager of the backup is n9, which is down afterwards.
fn restore_with(target: &TargetSurvey, epoch: u64, hosts: FormerHosts) -> Leader {
    let (mut site, _) = first_site();
    let world = &mut site.world;
    world.add_node("n9");
    world.edit_node("n9", |node| {
        node.role = swarm_types::Role::Manager;
        node.raft_id = Some(1);
        node.manager_addr = Some("10.0.0.9:2377".parse().expect("it is an address"));
    });
    world.down("n9");

    world.commit(Actor::Planner, backups::plan_succession(&world.state, target, world.now, hosts));
    world.commit(Actor::Planner, backups::plan_wait_for_managers(&world.state, hosts));
    site.force_epoch(epoch);
    site
}

fn choose(target: &TargetSurvey, at: Option<Timestamp>) -> Result<Timestamp, NoSavedState> {
    target.choose_state(at).map(|saved| saved.time)
}

#[test]
fn an_old_site_stops_before_the_first_backup_of_the_new_one() {
    let (mut old, mut target) = first_site();
    let mut new = restore(&target, 10);
    old.save_night(&mut target);
    assert!(new.survey(&mut target));
    old.request("data").unwrap();

    assert!(!old.survey(&mut target));

    old.world.advance(DAY);
    assert_eq!(old.steps(), []);
    assert_eq!(old.request("data"), Err(BackupError::TargetLost));
    assert!(new.survey(&mut target) && new.ownership().former_owner.is_some());

    new.world.advance(4 * DAY);
    assert!(new.survey(&mut target) && new.ownership().former_owner.is_none());
}

#[test]
fn a_trial_leaves_the_target_alone() {
    let (mut production, mut target) = first_site();
    let before = target.clone();
    let mut trial = restore_with(&target, 10, FormerHosts::MayReturn);

    trial.world.advance(DAY);

    assert_eq!(trial.steps(), []);
    assert!(trial.request("data").is_err());
    assert!(!trial.survey(&mut target));
    assert_eq!(target, before);
    assert!(production.survey(&mut target));
}

#[test]
fn a_restored_swarm_owns_the_target_once_its_former_manager_is_removed_or_has_joined() {
    for has_joined in [false, true] {
        let (mut old, mut target) = first_site();
        let mut new = restore_with(&target, 10, FormerHosts::MayReturn);

        if has_joined {
            new.world.node_state("n9", NodeState::Ready);
        } else {
            new.world.remove_node("n9");
        }

        assert!(new.survey(&mut target) && !old.survey(&mut target));
        assert!(new.ownership().former_managers.is_empty());
    }
}

#[test]
fn a_late_removal_hides_no_newer_backup_of_production() {
    let (mut production, mut target) = first_site();
    let mut trial = restore_with(&target, 10, FormerHosts::MayReturn);
    let saved_at = production.save_night(&mut target);

    trial.world.remove_node("n9");

    assert!(!trial.survey(&mut target) && production.survey(&mut target));
    assert_eq!(choose(&target, None), Ok(saved_at));
}

#[test]
fn a_forced_cluster_keeps_its_target_but_takes_none_from_a_restored_swarm() {
    let (mut old, mut target) = first_site();
    old.force_epoch(5);
    assert!(old.survey(&mut target));
    let mut new = restore(&target, 10);
    assert!(new.survey(&mut target));

    old.force_epoch(20);

    assert!(!old.survey(&mut target));
    assert!(new.survey(&mut target));
}

#[test]
fn the_later_restore_wins_whatever_its_clock_says() {
    let (_, mut target) = first_site();
    let mut never_claimed = restore(&target, 30);
    let mut earlier = restore(&target, 20);
    assert!(earlier.survey(&mut target));
    earlier.save_night(&mut target);
    earlier.save_night(&mut target);

    let mut later = restore(&target, 10);
    assert!(later.survey(&mut target));
    let saved_at = later.save_night(&mut target);

    assert!(!earlier.survey(&mut target) && !never_claimed.survey(&mut target));
    assert_eq!(choose(&target, None), Ok(saved_at));
}

#[test]
fn a_deleted_claim_does_not_return_the_target_to_the_old_site() {
    let (mut old, mut target) = first_site();
    let mut new = restore(&target, 10);
    assert!(new.survey(&mut target));
    let saved_at = new.save_night(&mut target);

    target.claims.retain(|claim| claim.epoch != 10);

    assert_eq!(choose(&target, None), Ok(saved_at));
    assert!(!old.survey(&mut target));
    assert!(new.survey(&mut target));
}

#[test]
fn a_copy_of_the_managers_stops_until_it_takes_over() {
    let (mut original, mut target) = first_site();
    let (mut copy, _) = first_site();
    original.save_night(&mut target);
    assert!(!copy.survey(&mut target) && original.survey(&mut target));

    let claim = backups::next_claim(&copy.world.state, &copy.ownership(), &target, copy.world.now);
    target.add(EpochRecord::Claim(claim.clone()));
    let decision = OwnershipDecision::Keep { claim, former_owner: None };
    let changes = backups::record_ownership(&copy.world.state, &decision, copy.world.now);
    copy.world.commit(Actor::Operator, changes);

    assert!(copy.survey(&mut target) && !original.survey(&mut target));
}

#[test]
fn a_site_that_saves_without_a_claim_is_reported_and_hides_no_state() {
    let (old, _) = first_site();
    let of_old_site = |time| SavedState { time, ..SavedState::default() };
    let first = old.world.now;
    let mut target = TargetSurvey { states: vec![of_old_site(first)], ..Default::default() };
    let mut new = restore(&target, 10);
    assert!(new.survey(&mut target) && new.ownership().former_owner.is_none());
    let own = new.save_night(&mut target);

    let hour = Duration::from_secs(HOUR);
    let stale = own.after(hour);
    target.states.push(of_old_site(stale));

    assert!(new.survey(&mut target) && new.ownership().former_owner.is_some());
    assert_eq!(choose(&target, None), Ok(own));
    assert_eq!(choose(&target, Some(stale.after(hour))), Ok(own));
    assert_eq!(choose(&target, Some(stale)), Ok(stale));
    assert_eq!(choose(&target, Some(first.after(hour))), Ok(first));
    let at = Timestamp::from_nanos(1);
    assert_eq!(choose(&target, Some(at)), Err(NoSavedState::TooEarly { at, oldest: first }));
}

#[test]
fn an_unrecorded_state_of_the_own_epoch_counts() {
    let (mut site, mut target) = first_site();

    let time = site.world.now.after(Duration::from_secs(HOUR));
    target.states.push(SavedState { time, ..SavedState::default() });

    assert!(site.survey(&mut target) && site.ownership().former_owner.is_none());
    assert_eq!(choose(&target, None), Ok(time));
}

#[test]
fn an_earlier_state_forgets_expired_snapshots_but_not_the_one_that_it_needs() {
    let mut site = Leader::new(database(), "last=3");
    site.nights(3);
    let before = site.source("data");
    let listed = [before.snapshots[1].id.clone()].into();

    let change = backups::forget_missing_snapshots(&before, &listed, site.world.now);
    site.world.commit(Actor::Planner, vec![change]);

    let after = site.source("data");
    assert_eq!(after.snapshots, before.snapshots[1..]);
    assert!(after.last_verification.as_ref().is_some_and(|attempt| attempt.failure.is_some()));
}
