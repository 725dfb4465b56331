//! Tests that a stack cannot shorten the retention, and that the number of snapshots stays bounded.

use super::*;
use swarm_state::{LimitedClient, Requester};
use swarm_types::access::{Grant, GrantKind, Rights, StackPolicy};
use swarm_types::backups::policy::RETENTION_GRANT;

const DEFAULT: &str = "last=7,daily=7,weekly=4,monthly=6";

type Attack = fn(&mut Leader);

/// The restricted stack `shop` has the service `db` with the volume `data`.
pub(super) fn shop(retention: &str) -> Leader {
    let world =
        World::with_nodes(1).service_with("db", 1, both(mount("data"), label(STACK_LABEL, "shop")));
    let mut leader = Leader::new(world, retention);
    edit_policy(&mut leader, |policy| policy.restricted = true);
    leader
}

pub(super) fn edit_policy(leader: &mut Leader, edit: impl FnOnce(&mut StackPolicy)) {
    let stored =
        leader.world.state.access().policy("shop").map(|policy| StackPolicy::clone(policy));
    let mut policy =
        stored.unwrap_or_else(|| StackPolicy::new(StackPolicyId::from_random([1; 16]), "shop"));
    edit(&mut policy);
    leader
        .world
        .commit(Actor::Operator, vec![Change::update(Object::StackPolicy(Arc::new(policy)))]);
}

fn edit_settings(leader: &mut Leader, edit: impl FnOnce(&mut BackupSettings)) {
    let mut settings = BackupSettings::clone(
        leader.world.state.backups().settings().expect("backups are enabled"),
    );
    edit(&mut settings);
    leader
        .world
        .commit(Actor::Operator, vec![Change::update(Object::BackupSettings(Arc::new(settings)))]);
}

pub(super) fn edit_source(leader: &mut Leader, name: &str, edit: impl FnOnce(&mut BackupSource)) {
    let mut source = BackupSource::clone(&leader.source(name));
    edit(&mut source);
    leader
        .world
        .commit(Actor::Planner, vec![Change::update(Object::BackupSource(Arc::new(source)))]);
}

/// Starts backups of `data` as a user of its stack, one per minute.
fn run_by_hand(leader: &mut Leader, count: usize) -> Result<(), BackupError> {
    for _ in 0..count {
        let world = &mut leader.world;
        world.advance(60);
        let selects = |source: &BackupSource| source.name() == "data";
        let requester = Requester::Limited {
            client: LimitedClient::User("ci".to_owned()),
            rights: Rights::default(),
        };
        let (_, changes) = backups::request_run(
            &world.state,
            BackupRunKind::Backup,
            requester,
            &selects,
            world.now,
            &mut world.ids,
        )?;
        world.commit(Actor::Operator, changes);
        leader.work_after(0);
    }
    Ok(())
}

fn list_times(leader: &Leader, name: &str) -> Vec<Timestamp> {
    leader.source(name).snapshots.iter().map(|snapshot| snapshot.time).collect()
}

fn work_until_midnight(leader: &mut Leader) {
    let midnight = backups::next_run_at(
        leader.world.state.backups().settings().expect("backups are enabled"),
        leader.world.now,
    )
    .expect("the schedule recurs");
    leader.work_after(midnight.since(leader.world.now).as_secs());
}

fn remove_keep_label(spec: &mut ServiceSpec) {
    spec.labels.remove(KEEP_LABEL);
}

#[test]
fn each_snapshot_of_a_quiet_cluster_stays_as_long_beside_a_hostile_stack() {
    let attacks: [(&str, Attack); 5] = [
        ("a short label", |leader| leader.world.update("db", label(KEEP_LABEL, "last=1"))),
        ("only runs", |_| {}),
        ("a dense schedule", |leader| {
            leader.world.update("db", label(SCHEDULE_LABEL, "* * * * *"))
        }),
        ("a rare schedule", |leader| leader.world.update("db", label(SCHEDULE_LABEL, "@yearly"))),
        ("an empty volume that is filled again", |leader| {
            let bytes = std::mem::take(&mut leader.bytes);
            run_by_hand(leader, 1).unwrap();
            leader.bytes = bytes;
        }),
    ];

    for (name, attack) in attacks {
        let [mut quiet, mut attacked] = [(); 2].map(|()| shop("last=3,daily=4,weekly=2,monthly=2"));
        for leader in [&mut quiet, &mut attacked] {
            leader.nights(20);
            run_by_hand(leader, 1).unwrap();
        }
        let start = quiet.world.now;

        attack(&mut attacked);
        for night in 0..16 {
            run_by_hand(&mut attacked, 4).unwrap();
            work_until_midnight(&mut attacked);
            work_until_midnight(&mut quiet);

            for source in ["data", "state", "images"] {
                let remaining = list_times(&attacked, source);
                let lost = list_times(&quiet, source)
                    .into_iter()
                    .find(|time| *time <= start && !remaining.contains(time));
                assert_eq!(lost, None, "{name}: {source} in night {night}");
            }
        }
    }
}

#[test]
fn the_snapshots_of_manual_runs_leave_with_the_scheduled_one_before_them() {
    let mut leader = shop("last=2");
    leader.nights(2);

    run_by_hand(&mut leader, 5).unwrap();

    assert_eq!(leader.stored().len(), 7);
    assert_eq!([(); 2].map(|()| leader.nights(1)), [7, 2]);
}

#[test]
fn a_removed_label_holds_until_its_dates_or_until_an_admin_accepts_it() {
    for is_accepted in [false, true] {
        let mut leader = shop("last=1");
        leader.nights(1);
        leader.world.update("db", label(KEEP_LABEL, "daily=5"));
        leader.nights(4);
        let promised = list_times(&leader, "data");

        leader.world.update("db", remove_keep_label);
        if is_accepted {
            leader
                .world
                .commit(Actor::Operator, backups::accept_shrinkage(&leader.world.state, &|_| true));
        }
        leader.nights(1);

        let kept = list_times(&leader, "data");
        assert_eq!(kept[..kept.len() - 1], promised[if is_accepted { 5 } else { 1 }..]);
        assert_eq!(leader.nights(4), 1);
    }
}

#[test]
fn a_grant_shortens_the_retention_down_to_the_minimum_age() {
    let mut leader = shop(DEFAULT);
    edit_settings(&mut leader, |settings| settings.min_age = Duration::from_secs(2 * DAY));
    leader.nights(6);
    leader.world.update("db", label(KEEP_LABEL, "last=1"));

    edit_policy(&mut leader, |policy| {
        _ = policy.grants.0.insert(Grant::new(GrantKind::Field, RETENTION_GRANT))
    });
    run_by_hand(&mut leader, 3).unwrap();

    assert_eq!(leader.stored().len(), 2 + 3);
    assert_eq!(leader.source("state").snapshots.len(), 6 + 3);
}

#[test]
fn a_lower_retention_of_the_cluster_applies_with_the_next_backup() {
    let mut leader = shop(DEFAULT);
    leader.nights(6);

    edit_settings(&mut leader, |settings| settings.retention = "last=2".parse().unwrap());

    assert_eq!(leader.nights(1), 2);
}

#[test]
fn the_snapshots_of_the_last_release_get_the_dates_of_their_labels() {
    let mut leader = shop("last=1");
    leader.world.update("db", label(KEEP_LABEL, "daily=5"));
    leader.nights(5);
    edit_source(&mut leader, "data", |source| {
        source.dated_under = None;
        source.usage = swarm_state::upgrade::unmeasured_usage();
        source.snapshots.iter_mut().for_each(|snapshot| snapshot.kept_until = Timestamp::default());
    });

    leader.work_after(0);
    leader.world.update("db", remove_keep_label);
    run_by_hand(&mut leader, 2).unwrap();

    assert_eq!(leader.stored().len(), 5 + 2);
}

#[test]
fn data_that_returns_after_a_year_loses_one_snapshot_per_night() {
    let mut leader = shop("last=4");
    leader.nights(4);
    let before = list_times(&leader, "data");
    leader.world.update("db", label(EXCLUDE_LABEL, "/data"));
    leader.work_after(365 * DAY);

    leader.world.update("db", both(label(EXCLUDE_LABEL, ""), label(SCHEDULE_LABEL, "* * * * *")));
    run_by_hand(&mut leader, 10).unwrap();

    assert_eq!(list_times(&leader, "data")[..3], before[1..]);
}

#[test]
fn the_retention_of_a_reader_in_another_stack_does_not_count() {
    let mut leader = shop("last=2");
    let read_only = |spec: &mut ServiceSpec| {
        spec.task_template.container_spec.get_or_insert_default().mounts[0].read_only = true
    };
    let labels = both(label(STACK_LABEL, "blog"), label(KEEP_LABEL, "last=400"));

    leader.world = leader
        .world
        .service_with("reader", 1, both(both(mount("data"), read_only), labels))
        .settled();

    assert_eq!(leader.nights(4), 2);
}

/// Gives the source that many snapshots, as if its newest one had been repeated.
fn multiply_snapshots(leader: &mut Leader, name: &str, count: usize) {
    let source = leader.source(name);
    let newest = source.snapshots.last().expect("the source has a snapshot");
    let snapshots = Vec::from_iter(
        (0..count).map(|number| BackupSnapshot { id: format!("copy {number}"), ..newest.clone() }),
    );

    leader.repositories.insert(source.repository.clone(), snapshots.clone());
    edit_source(leader, name, |source| source.snapshots = snapshots);
}

#[test]
fn a_source_with_many_snapshots_pauses_and_loses_none() {
    let mut leader = shop(DEFAULT);
    leader.nights(1);
    leader.world.update("db", label(SCHEDULE_LABEL, "* * * * *"));

    multiply_snapshots(&mut leader, "data", 650);

    assert!(matches!(run_by_hand(&mut leader, 1), Err(BackupError::Paused { .. })));
    assert_eq!([6 * 60, 60].map(|seconds| leader.work_after(seconds)), ["", "data, state"]);
    assert_eq!(leader.stored().len(), 651);
    assert_eq!(leader.request("data"), Ok(()));
}

#[test]
fn a_state_with_many_snapshots_follows_a_run_within_an_hour() {
    let mut leader = shop(DEFAULT);
    leader.nights(1);
    multiply_snapshots(&mut leader, "state", 1200);

    run_by_hand(&mut leader, 2).unwrap();

    assert_eq!(leader.source("state").snapshots.len(), 1200);
    assert_eq!([HOUR, HOUR].map(|seconds| leader.work_after(seconds)), ["state", ""]);
}
