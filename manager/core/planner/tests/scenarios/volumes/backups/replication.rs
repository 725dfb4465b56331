//! Tests which member a backup reads, and for how long it may freeze that member.

use super::*;
use crate::sidecars::sidecar_of;
use crate::volumes::members::{add_probe, claim, peers, replicas, resign};
use swarm_types::backups::BackupFault;
use swarm_types::backups::policy::{DEFAULT_FREEZE_LIMIT, FREEZE_LABEL, LEADER_FREEZE_LIMIT};

fn freeze_limits(world: &World) -> Vec<Duration> {
    Coverage::of(&world.state).covered.iter().map(|data| data.freeze_limit).collect()
}

fn data_steps(leader: &mut Leader) -> Vec<BackupStep> {
    let mut steps = leader.steps();
    steps.retain(|step| matches!(step.action, StepAction::SaveData(..)));
    steps
}

/// Returns for each source of data whether it is retired, and the number of its snapshots.
fn histories(leader: &Leader) -> Vec<(bool, usize)> {
    let sources = leader.world.state.backups().sources();
    let of_data = sources.filter(|source| source.location().is_some());
    let mut all = Vec::from_iter(of_data.map(|source| (source.is_retired, source.snapshots.len())));
    all.sort_unstable();
    all
}

#[test]
fn one_history_and_one_retention_follow_the_chosen_replica() {
    for (source, before, after) in
        [("data", "data@n2", "data@n1"), ("d{{.Task.Slot}}", "d2@n2", "d1@n1")]
    {
        let mut leader = Leader::new(replicas(source), "last=3");
        leader.work_after(DAY);
        leader.work_after(DAY);
        assert_eq!(coverage(&leader.world), before);

        resign(&mut leader.world, "db.1");
        claim(&mut leader.world, "db.2");
        leader.work_after(DAY);
        leader.work_after(DAY);

        assert_eq!(coverage(&leader.world), after);
        assert_eq!(histories(&leader), [(false, 3)]);
    }
}

#[test]
fn a_late_label_continues_one_history_and_deletes_none() {
    let mut leader = Leader::new(peers("data"), "last=3");
    leader.work_after(DAY);

    add_probe(&mut leader.world);
    leader.work_after(DAY);

    assert_eq!(histories(&leader), [(false, 2), (true, 1), (true, 1)]);
}

#[test]
fn the_primary_is_frozen_only_without_a_current_replica_and_only_briefly() {
    let mut world = replicas("data wal");
    world.down("n2");
    world.settle();
    assert_eq!(coverage(&world), "data@n3 wal@n3");
    assert_eq!(freeze_limits(&world), [DEFAULT_FREEZE_LIMIT; 2]);

    world.update("db", label(FREEZE_LABEL, "60s"));
    world.down("n3");
    world.settle();

    assert_eq!(coverage(&world), "data@n1 wal@n1");
    assert_eq!(freeze_limits(&world), [LEADER_FREEZE_LIMIT; 2]);
}

#[test]
fn an_overrun_on_the_primary_asks_for_a_replica() {
    let mut world = replicas("data");
    world.down("n2");
    world.down("n3");
    let mut leader = Leader::new(world, "last=3");
    leader.request("data").unwrap();
    let step = data_steps(&mut leader).remove(0);

    let fault = Some(BackupFault::FreezeOverrun);
    let overrun = Err(backups::StepError { text: "too slow".to_owned(), fault });
    let changes = backups::record_step(&leader.world.state, &step, &overrun, leader.world.now);
    leader.world.commit(Actor::Planner, changes);

    let failure = leader.source("data").last_backup.clone().unwrap().failure.unwrap();
    assert!(failure.error.starts_with("no replica is current"), "{failure:?}");
}

#[test]
fn a_backup_without_a_primary_waits_and_then_fails() {
    let mut leader = Leader::new(replicas("data"), "last=3");
    resign(&mut leader.world, "db.1");

    assert_eq!(leader.work_after(DAY), "");
    assert!(leader.work_after(600).contains("data: the service has no primary"));
}

#[test]
fn a_promotion_moves_the_running_step_to_another_replica() {
    let mut leader = Leader::new(replicas("data"), "last=3");
    leader.request("data").unwrap();
    let step = data_steps(&mut leader).remove(0);

    resign(&mut leader.world, "db.1");
    claim(&mut leader.world, "db.2");

    assert!(!step.is_current(&leader.world.state));
    let next = data_steps(&mut leader).remove(0);
    assert_eq!(Vec::from_iter(next.frozen_replicas()), [leader.world.newest("db.1").id]);
}

#[test]
fn a_dump_runs_once_in_the_chosen_replica() {
    let mut world = replicas("data");

    world.update("db", label(DUMP_LABEL, "/data:dump"));

    let dumps = Coverage::of(&world.state).covered.into_iter().filter_map(|data| data.dump);
    assert_eq!(Vec::from_iter(dumps.map(|dump| dump.task)), [world.newest("db.2").id]);
}

#[test]
fn members_without_a_primary_are_frozen_briefly_and_one_at_a_time() {
    let mut leader = Leader::new(peers("data"), "last=3");

    leader.request("data").unwrap();

    assert_eq!(data_steps(&mut leader).len(), 1);
    assert_eq!(freeze_limits(&leader.world), [LEADER_FREEZE_LIMIT; 3]);
    leader.world.update("db", label(FREEZE_LABEL, "3s"));
    assert_eq!(freeze_limits(&leader.world), [Duration::from_secs(3); 3]);
}

#[test]
fn members_that_are_sidecars_are_frozen_briefly_and_one_at_a_time() {
    let member = both(mount("votes"), label("swarm.quorum", "majority"));
    let world = World::with_nodes(3)
        .service("app", 3)
        .settled()
        .service_with("etcd", 1, both(sidecar_of("app", 0), member))
        .settled();
    let mut leader = Leader::new(world, "last=3");

    leader.request("votes").unwrap();

    assert_eq!(freeze_limits(&leader.world), [LEADER_FREEZE_LIMIT; 3]);
    assert_eq!(data_steps(&mut leader).len(), 1);
}
