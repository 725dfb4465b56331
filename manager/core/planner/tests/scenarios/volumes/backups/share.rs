//! Tests that each byte in the target counts for its stack, and has a record until it is deleted.

use super::floor::{edit_policy, edit_source, shop};
use super::*;
use swarm_state::{BackupSubject, DataLocation};

const MIB: u64 = 1 << 20;

fn used_bytes(leader: &Leader) -> u64 {
    backups::share_of(&leader.world.state, "shop").used_bytes
}

/// Begins the backup of `data`, which writes 30 MiB and has no result yet.
fn begin_backup(leader: &mut Leader) -> BackupStep {
    leader.request("data").expect("no other run is active");
    let step = leader
        .steps()
        .into_iter()
        .find(|step| describe(step) == "save data")
        .expect("the step is due");
    leader.world.commit(
        Actor::Planner,
        backups::begin_steps(&leader.world.state, std::slice::from_ref(&step), leader.world.now),
    );

    leader.leftover_bytes.insert(leader.source("data").repository.clone(), 30 * MIB);
    step
}

#[test]
fn the_bytes_of_a_failed_dump_count_until_a_prune_deletes_them() {
    let mut leader = shop("last=1");
    leader.world.update("db", label(DUMP_LABEL, "/data:dump"));
    leader.failing = "save data";

    begin_backup(&mut leader);
    leader.work_after(0);
    assert_eq!(used_bytes(&leader), 30 * MIB);

    leader.nights(1);
    assert_eq!(used_bytes(&leader), 0);
}

#[test]
fn the_record_of_a_removed_service_stays_until_its_interrupted_backup_is_deleted() {
    let mut leader = shop("last=1");
    begin_backup(&mut leader);
    let unrecorded = BackupSnapshot {
        id: "unrecorded".to_owned(),
        time: leader.world.now,
        ..BackupSnapshot::default()
    };
    leader.stored().push(unrecorded);
    let repository = leader.source("data").repository.clone();

    leader.world.remove("db");
    leader.work_after(0);
    assert_eq!((used_bytes(&leader), leader.source("data").is_retired), (31 * MIB, true));

    for _ in 0..14 {
        leader.work_after(DAY);
    }
    assert_eq!(leader.world.state.backups().sources_of("data").count(), 0);
    assert_eq!(leader.measure(&repository), 0);
}

#[test]
fn a_step_gets_what_the_other_data_of_its_stack_leaves() {
    let mut leader = shop("last=9");
    leader.world = leader
        .world
        .service_with("files", 1, both(mount("files"), label(STACK_LABEL, "shop")))
        .settled();
    leader.work_after(0);
    leader.nights(3);
    edit_policy(&mut leader, |policy| policy.backup_bytes = Some(40 * MIB));

    let step = begin_backup(&mut leader);
    let state = &leader.world.state;
    let id = leader.source("data").id;
    let spare_bytes = |own_bytes| {
        backups::find_spare_shares(state, &step, &[(id, own_bytes)].into())
            .map(|spares| spares["shop"].bytes)
    };

    assert_eq!(
        Vec::from_iter(
            backups::list_unmeasured_sources(state, &step).iter().map(|source| source.id)
        ),
        [id]
    );
    assert_eq!(spare_bytes(33 * MIB), Ok(4 * MIB));
    assert!(spare_bytes(37 * MIB).unwrap_err().contains("swarm stack quota shop --backup-bytes"));
}

#[test]
fn a_stack_with_a_limit_writes_one_step_at_a_time() {
    for (quota, expected) in [(None, 1), (Some(u64::MAX), 2)] {
        let mut leader = shop("last=1");
        let labels = both(label(STACK_LABEL, "shop"), label(DUMP_LABEL, "/files:dump"));
        leader.world =
            leader.world.service_with("files", 1, both(mount("files"), labels)).settled();
        edit_policy(&mut leader, |policy| policy.backup_bytes = quota);
        leader.work_after(0);

        leader.world.advance(DAY);
        leader.steps();

        let steps = leader.steps();
        assert_eq!(
            steps.iter().filter(|step| matches!(step.action, StepAction::SaveData(..))).count(),
            expected
        );
    }
}

#[test]
fn the_default_limit_leaves_room_beyond_the_backups_of_the_last_release() {
    let mut leader = shop("last=1");
    leader.nights(1);
    assert_eq!(backups::share_of(&leader.world.state, "shop").limit_bytes, Some(100 << 30));

    leader.leftover_bytes.insert(leader.source("data").repository.clone(), (500 << 30) - MIB);
    edit_source(&mut leader, "data", |source| {
        source.usage = swarm_state::upgrade::unmeasured_usage()
    });
    leader.work_after(0);

    let share = backups::share_of(&leader.world.state, "shop");
    assert_eq!((share.used_bytes, share.limit_bytes), (500 << 30, Some(1100 << 30)));
}

#[test]
fn retired_volumes_push_out_no_record_and_end_new_repositories() {
    let mut leader = shop("last=1");
    leader.work_after(0);
    let location = leader.source("data").location().unwrap().clone();
    let retired = (0..1001_u128).map(|number| {
        let subject =
            BackupSubject::Data(DataLocation { name: format!("old{number}"), ..location.clone() });
        let source = BackupSource::new(
            BackupSourceId::from_random((number + 7000).to_le_bytes()),
            subject,
            leader.world.now,
        );
        let source =
            BackupSource { is_retired: true, snapshots: vec![BackupSnapshot::default()], ..source };
        Change::update(Object::BackupSource(Arc::new(source)))
    });
    let retired = retired.collect();
    leader.world.commit(Actor::Planner, retired);

    let step = begin_backup(&mut leader);

    let state = &leader.world.state;
    assert_eq!(state.backups().sources().filter(|source| source.is_retired).count(), 1001);
    assert!(
        backups::find_spare_shares(state, &step, &BTreeMap::new())
            .unwrap_err()
            .contains("retired volumes")
    );
}
