//! Tests what the backups cover, when they run, and that no failure costs an earlier snapshot.

mod deletions;
pub(super) mod external;
mod first_run;
mod floor;
mod ownership;
mod replication;
mod share;

use super::*;
use std::collections::BTreeMap;
use swarm_data::backups::{self, BackupError, BackupStep, Coverage, StepAction, StepOutput};
use swarm_state::{BackupRunKind, BackupSettings, BackupSnapshot, BackupSource};
use swarm_types::backups::policy::{
    DUMP_LABEL, EXCLUDE_LABEL, INCLUDE_LABEL, KEEP_LABEL, SCHEDULE_LABEL,
};
use swarm_types::backups::{BackupKey, BackupTarget};

const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;

/// A leader that executes one step at a time on a target in memory.
struct Leader {
    world: World,
    repositories: BTreeMap<String, Vec<BackupSnapshot>>,
    /// The data that no snapshot needs, by repository. One prune retires it, and a prune on a later
    /// day deletes it.
    leftover_bytes: BTreeMap<String, u64>,
    retired_at: BTreeMap<String, Timestamp>,
    /// The size of the next snapshots, except those of the volume `config`.
    bytes: u64,
    /// The step with this description fails.
    failing: &'static str,
}

pub(super) fn settings(url: &str, retention: &str) -> BackupSettings {
    BackupSettings {
        version: Version::default(),
        target: BackupTarget { url: url.to_owned(), ..BackupTarget::default() },
        key: BackupKey::from_random([1; 32]),
        schedule: "@daily".to_owned(),
        timezone: "UTC".to_owned(),
        retention: retention.parse().expect("it is valid"),
        min_age: Duration::ZERO,
        enabled_at: None,
        ownership: Default::default(),
        deletion_effect: None,
    }
}

impl Leader {
    /// Starts at midnight.
    fn new(mut world: World, retention: &str) -> Self {
        // This creates the cluster object.
        world.history_limit(5);
        world.settle();
        let settings = settings("s3://a", retention);
        world.now = backups::next_run_at(&settings, world.now).expect("the schedule recurs");
        world.commit(
            Actor::Operator,
            backups::enable(&world.state, settings, &[], world.now).expect("the target is empty"),
        );
        let mut leader = Self {
            world,
            repositories: BTreeMap::new(),
            leftover_bytes: BTreeMap::new(),
            retired_at: BTreeMap::new(),
            bytes: 500 << 20,
            failing: "",
        };
        assert_eq!(leader.work_after(0), "");
        leader
    }

    fn steps(&mut self) -> Vec<BackupStep> {
        let world = &mut self.world;
        let plan = backups::plan_backups(
            &world.state,
            &Coverage::of(&world.state),
            world.now,
            &mut world.ids,
        );
        world.commit(Actor::Planner, plan.changes);
        let mut steps = backups::next_steps(
            &world.state,
            &Coverage::of(&world.state),
            &[],
            &str::to_owned,
            Timestamp::default(),
            world.now,
        );
        steps.sort_by_key(describe);
        steps
    }

    /// Returns the backups that were attempted, without those of the images.
    fn work_after(&mut self, seconds: u64) -> String {
        self.world.advance(seconds);
        let mut log = Vec::new();
        while let Some(step) = self.steps().first() {
            self.world.commit(
                Actor::Planner,
                backups::begin_steps(&self.world.state, std::slice::from_ref(step), self.world.now),
            );
            let outcome = if describe(step) == self.failing {
                Err("no space".to_owned())
            } else {
                self.execute(step)
            };
            let outcome = outcome.map_err(backups::StepError::from);
            self.world.commit(
                Actor::Planner,
                backups::record_step(&self.world.state, step, &outcome, self.world.now),
            );
            assert_eq!(backups::record_step(&self.world.state, step, &outcome, self.world.now), []);
            log.extend(
                describe(step)
                    .strip_prefix("save ")
                    .filter(|name| *name != "images")
                    .map(str::to_owned),
            );
        }
        log.join(", ")
    }

    fn execute(&mut self, step: &BackupStep) -> Result<StepOutput, String> {
        let mut output = StepOutput {
            saved_records: self.world.state.backups().clone(),
            ..StepOutput::default()
        };
        for source in &step.sources {
            let stored = self.repositories.entry(source.repository.clone()).or_default();
            match &step.action {
                StepAction::Fail(reason) => return Err(reason.clone()),
                StepAction::Verify(_) => output.snapshots.clone_from(stored),
                StepAction::Prune => {
                    output.snapshots.clone_from(stored);
                    let ids = backups::snapshots_to_delete(&self.world.state, source, stored);
                    stored.retain(|snapshot| !ids.contains(&snapshot.id));
                    output.has_retired_data = self.prune_leftovers(&source.repository);
                    output.stored_bytes = self.measure(&source.repository);
                }
                StepAction::Measure => output.stored_bytes = self.measure(&source.repository),
                _ => {
                    let id = self.world.state.applied().to_string();
                    let bytes = if source.name() == "config" { 1 } else { self.bytes };
                    stored.push(BackupSnapshot {
                        id,
                        time: self.world.now,
                        bytes,
                        ..BackupSnapshot::default()
                    });
                    output.snapshots.extend(stored.last().cloned());
                }
            }
        }
        Ok(output)
    }

    /// Returns whether some remain.
    fn prune_leftovers(&mut self, repository: &str) -> bool {
        if self.leftover_bytes.contains_key(repository) {
            let retired_at =
                *self.retired_at.entry(repository.to_owned()).or_insert(self.world.now);
            if self.world.now.since(retired_at).as_secs() >= DAY {
                self.leftover_bytes.remove(repository);
            }
        }
        self.leftover_bytes.contains_key(repository)
    }

    /// Each snapshot takes 1 MiB.
    fn measure(&self, repository: &str) -> u64 {
        let snapshots = self.repositories.get(repository).map_or(0, Vec::len) as u64;
        (snapshots << 20) + self.leftover_bytes.get(repository).unwrap_or(&0)
    }

    /// Returns how many snapshots of `data` the target has afterwards.
    fn nights(&mut self, count: usize) -> usize {
        (0..count).for_each(|_| drop(self.work_after(DAY)));
        self.stored().len()
    }

    fn stored(&mut self) -> &mut Vec<BackupSnapshot> {
        let repository = self.source("data").repository.clone();
        self.repositories.entry(repository).or_default()
    }

    fn source(&self, name: &str) -> Arc<BackupSource> {
        Arc::clone(
            self.world
                .state
                .backups()
                .sources()
                .find(|source| source.name() == name)
                .expect("the source exists"),
        )
    }

    fn request(&mut self, name: &str) -> Result<(), BackupError> {
        let world = &mut self.world;
        let (_, changes) = backups::request_run(
            &world.state,
            BackupRunKind::Backup,
            swarm_state::Requester::Cluster,
            &|it| it.name() == name,
            world.now,
            &mut world.ids,
        )?;
        world.commit(Actor::Operator, changes);
        Ok(())
    }

    fn is_overdue(&self) -> bool {
        let state = &self.world.state;
        backups::overdue_since(state, &Coverage::of(state), &self.source("data"), self.world.now)
            .is_some()
    }
}

pub(super) fn describe(step: &BackupStep) -> String {
    let mut names = Vec::from_iter(step.sources.iter().map(|source| source.name()));
    names.sort_unstable();
    let names = names.join("+");
    match &step.action {
        StepAction::Verify(part) => format!("verify {names} {}", part.unwrap_or(0)),
        StepAction::Prune => format!("prune {names}"),
        StepAction::Measure => format!("measure {names}"),
        StepAction::Fail(reason) => format!("save {names}: {reason}"),
        _ => format!("save {names}"),
    }
}

fn coverage(world: &World) -> String {
    let Coverage { covered, uncovered } = Coverage::of(&world.state);
    let covered = covered
        .into_iter()
        .map(|data| format!("{}@{}", data.location.name, data.location.hostname));
    Vec::from_iter(
        covered.chain(
            uncovered.into_iter().map(|data| format!("{}={:?}", data.location.name, data.gap)),
        ),
    )
    .join(" ")
}

#[test]
fn labels_exclude_a_volume_and_include_a_bind() {
    let mut world = World::with_nodes(1).service_with("db", 1, mount("data cache")).settled();
    world.update("db", |spec| {
        let bind = Mount {
            kind: MountType::Bind,
            source: "/srv/".into(),
            target: "/files".into(),
            ..Mount::default()
        };
        spec.task_template
            .container_spec
            .get_or_insert_default()
            .mounts
            .extend([bind, Mount { target: "/tmp".into(), ..Mount::default() }]);
    });
    world.settle_for(10);
    assert_eq!(coverage(&world), "cache@n1 data@n1 /srv=Bind db:/tmp=Anonymous");
    world.update("db", both(label(EXCLUDE_LABEL, "/cache"), label(INCLUDE_LABEL, "/files")));
    world.scale("db", 0);
    world.settle_for(10);
    assert_eq!(coverage(&world), "/srv@n1 data@n1 cache=Excluded");
    world.remove("db");
    assert_eq!(
        coverage(&world.service_with("other", 1, mount("cache")).settled()),
        "cache@n1 data=Unused"
    );
}

#[test]
fn a_label_with_a_mistake_is_rejected() {
    let world = database();
    let mistakes = [
        (INCLUDE_LABEL, "/dat"),
        (DUMP_LABEL, "/dat:x"),
        (SCHEDULE_LABEL, "0 0 30 2 *"),
        (SCHEDULE_LABEL, "* * * * * *"),
    ];
    for (name, value) in mistakes.into_iter().chain([(EXCLUDE_LABEL, "/data")]) {
        let mut spec = ServiceSpec::clone(&world.get("db").current.spec);
        label(name, value)(&mut spec);
        assert_eq!(
            backups::check_backup_spec(&spec, None).is_ok(),
            name == EXCLUDE_LABEL,
            "{value}"
        );
    }
}

#[test]
fn data_that_tasks_use_together_is_saved_together_and_before_the_state() {
    let world = World::with_nodes(1)
        .service_with("db", 1, mount("data wal"))
        .service_with("other", 1, mount("files"))
        .settled();
    let mut leader = Leader::new(
        world.service_with("log", 1, both(mount("logs"), label(sidecar::SIDECAR_LABEL, "db"))),
        "last=2",
    );
    leader.request("data").unwrap();
    assert_eq!(leader.work_after(0), "data+logs+wal, state");
    assert_eq!(leader.world.state.backups().active_runs().count(), 0);
    assert_eq!([(); 4].map(|()| leader.request("data").is_ok()), [true, true, true, false]);
    assert_eq!(leader.request("files"), Ok(()));
}

#[test]
fn a_run_fails_for_the_data_that_loses_its_backups_meanwhile() {
    let causes: [fn(&mut World); 2] = [
        |world| {
            world.remove("db");
        },
        |world| {
            world.update("db", label(EXCLUDE_LABEL, "/data"));
        },
    ];
    for cause in causes {
        let mut leader = Leader::new(database(), "last=1");
        leader.request("data").unwrap();

        cause(&mut leader.world);
        // The first pass retires the source.
        leader.steps();
        assert_eq!(leader.work_after(0), "state");
        leader.steps();

        let run = leader.world.state.backups().runs().next().unwrap();
        assert!(run.ended_at.is_some());
        assert!(matches!(run.results[&leader.source("data").id], Some(Err(_))), "{run:?}");

        leader.work_after(HOUR);
        assert_eq!(leader.world.state.backups().sources_of("data").count(), 0);
    }
}

#[test]
fn a_dump_does_not_delay_the_other_data_of_its_node() {
    let world = World::with_nodes(1).service_with(
        "db",
        1,
        both(mount("data"), label(DUMP_LABEL, "/data:dump")),
    );
    let mut leader = Leader::new(
        world.service_with("a", 1, mount("one")).service_with("b", 1, mount("two")),
        "last=2",
    );
    leader.world.advance(DAY);
    assert_eq!(
        Vec::from_iter(leader.steps().iter().map(describe)),
        ["save data", "save images", "save one"]
    );
}

#[test]
fn a_dump_waits_for_a_restart_in_place_and_then_fails() {
    let dumped = both(mount("data"), label(DUMP_LABEL, "/data:dump"));
    let mut leader = Leader::new(World::with_nodes(1).service_with("db", 1, dumped), "last=2");

    leader.world.report_crash("db.1");
    assert_eq!(leader.work_after(DAY), "");
    leader.world.report_healed("db.1");
    assert_eq!(leader.work_after(1), "data, state");

    leader.world.report_crash("db.1");
    assert_eq!(leader.work_after(DAY), "");
    assert_eq!(leader.work_after(600), "data: the task of the dump command is restarting, state");
}

#[test]
fn a_dead_node_fails_only_its_own_data_which_is_retried_and_becomes_overdue() {
    for world in [database(), World::with_nodes(1).global_with("agent", mount("data"))] {
        let mut leader = Leader::new(world, "last=1");
        assert_eq!(leader.work_after(DAY), "data, state");
        leader.world.down("n1");
        leader.world.settle();
        let failed = "data: node n1 is down, state";
        assert_eq!(
            [DAY, 599, 1, HOUR, HOUR].map(|seconds| leader.work_after(seconds)),
            [failed, "", failed, failed, ""]
        );
        assert!(!leader.is_overdue());
        assert_eq!((leader.nights(3), leader.is_overdue()), (1, true));
    }
}

#[test]
fn schedules_follow_labels_outages_and_a_clock_that_goes_back() {
    let mut leader = Leader::new(database(), "last=1");
    assert_eq!(
        [HOUR, 400 * DAY, HOUR].map(|seconds| leader.work_after(seconds)),
        ["", "data, state", ""]
    );
    leader.world.set_clock_back(390 * 24 * 3600);
    assert_eq!([0, HOUR].map(|seconds| leader.work_after(seconds)), ["data, state", ""]);
    leader.world.update("db", both(label(SCHEDULE_LABEL, "@hourly"), label(KEEP_LABEL, "last=3")));
    assert_eq!([HOUR; 3].map(|seconds| leader.work_after(seconds)), ["data, state"; 3]);
    // The two earlier snapshots have not reached their dates.
    assert_eq!(leader.stored().len(), 2 + 3);
    leader
        .world
        .commit(Actor::Operator, backups::disable(&leader.world.state, leader.world.now).unwrap());
    assert_eq!(
        (&*leader.work_after(DAY), leader.is_overdue(), leader.request("data")),
        ("", false, Err(BackupError::Disabled))
    );
}

#[test]
fn a_run_from_a_clock_that_was_ahead_keeps_its_place_in_the_queue() {
    let mut leader = Leader::new(database(), "last=1");
    leader.work_after(DAY);
    leader.request("data").expect("the backups are enabled");

    leader.world.set_clock_back(7200);
    leader.steps();

    let last_start = leader.world.state.backups().active_runs().map(|run| run.started_at).max();
    assert_eq!(last_start, Some(leader.world.now));
}

#[test]
fn retention_keeps_the_last_snapshot_of_each_period_and_outlived_strays_go() {
    let mut leader = Leader::new(database(), "daily=2,weekly=3,monthly=2");
    leader.world.now = Timestamp::parse("2100-01-24T00:00:00Z").unwrap();
    let stray = BackupSnapshot {
        id: "unrecorded".to_owned(),
        time: leader.world.now,
        ..BackupSnapshot::default()
    };
    leader.stored().push(stray);
    assert_eq!(leader.nights(2), 3);
    leader.nights(23);
    let days = Vec::from_iter(
        leader.stored().iter().map(|snapshot| snapshot.time.to_string()[5..10].to_owned()),
    );
    assert_eq!(days, ["01-31", "02-07", "02-14", "02-17", "02-18"]);
}

#[test]
fn no_snapshot_is_deleted_until_the_data_and_the_state_are_saved() {
    for (failing, count) in [("save data", 1), ("save state", 4), ("prune data", 4)] {
        let mut leader = Leader::new(database(), "last=1");
        leader.nights(1);
        let first = leader.stored()[0].clone();
        leader.failing = failing;
        assert_eq!((leader.nights(3), &leader.stored()[0]), (count, &first), "{failing}");
        leader.failing = "";
        assert_eq!(leader.nights(1), 1, "{failing}");
    }
}

#[test]
fn a_volume_that_is_suddenly_empty_pushes_out_nothing_until_it_is_back_or_accepted() {
    for (bytes, is_accepted) in [(0, true), (40 << 20, false)] {
        let mut leader = Leader::new(database(), "last=2");
        leader.nights(2);
        let good = leader.stored().clone();
        leader.bytes = bytes;
        assert_eq!((leader.nights(5), &leader.stored()[..2]), (4, &good[..]));
        assert_eq!(leader.source("data").shrunk_from().unwrap().id, good[1].id);
        if is_accepted {
            leader
                .world
                .commit(Actor::Operator, backups::accept_shrinkage(&leader.world.state, &|_| true));
        } else {
            leader.bytes = good[1].bytes;
        }
        assert_eq!((leader.nights(1), leader.source("data").shrunk_from()), (2, None));
    }
}

#[test]
fn a_held_snapshot_keeps_those_that_were_frozen_with_it() {
    let mut leader =
        Leader::new(World::with_nodes(1).service_with("db", 1, sticky("config data")), "last=1");
    leader.nights(1);
    let good = leader.source("config").snapshots[0].clone();
    leader.bytes = 0;
    leader.nights(3);
    assert_eq!(leader.source("config").snapshots[0], good);
    leader.world.commit(Actor::Operator, backups::accept_shrinkage(&leader.world.state, &|_| true));
    leader.nights(1);
    assert_eq!(leader.source("config").snapshots.len(), 1);
}

#[test]
fn each_day_verifies_the_next_part_and_a_failed_part_is_repeated() {
    let mut leader = Leader::new(database(), "last=9");
    let status = |leader: &Leader| {
        let source = leader.source("data");
        (source.next_part.unwrap(), source.last_verification.as_ref().unwrap().failure.is_some())
    };
    leader.failing = "verify data 3";
    leader.nights(5);
    assert_eq!(status(&leader), (3, true));
    leader.failing = "";
    leader.nights(1);
    assert_eq!(status(&leader), (4, false));
}

#[test]
fn a_lost_snapshot_is_a_problem_until_it_returns_or_is_forgotten() {
    let mut leader = Leader::new(database(), "last=9");
    let error = |leader: &Leader| {
        let failure = leader.source("data").last_verification.clone()?.failure;
        failure.map(|failure| failure.error)
    };
    leader.nights(2);

    let lost = leader.stored().remove(0);
    leader.nights(2);
    assert!(error(&leader).unwrap().ends_with("is missing in the target"));

    // The operator puts it back, and forgets it before any listing has shown that.
    leader.stored().insert(0, lost.clone());
    forget_missing(&mut leader);
    leader.nights(1);
    assert_eq!(error(&leader), None);
    assert_eq!(leader.source("data").snapshots[0].id, lost.id);

    leader.stored().remove(0);
    leader.nights(1);
    forget_missing(&mut leader);
    assert_eq!(leader.nights(1), leader.source("data").snapshots.len());
    assert_eq!(error(&leader), None);
}

#[test]
fn forgetting_a_lost_snapshot_gives_up_no_other() {
    let mut leader = Leader::new(database(), "last=9");
    leader.nights(2);
    leader.stored().remove(0);
    leader.nights(1);

    let mut source = (*leader.source("data")).clone();
    source.is_retired = true;
    source.snapshots[1].held_below_bytes = Some(u64::MAX);
    let change = swarm_state::Change::update(swarm_state::Object::BackupSource(Arc::new(source)));
    leader.world.commit(Actor::Operator, vec![change]);

    // The operator repeats the command, because the error stays until the next verification.
    forget_missing(&mut leader);
    forget_missing(&mut leader);

    assert!(leader.source("data").snapshots[1].held_below_bytes.is_some());
}

fn forget_missing(leader: &mut Leader) {
    let scope = backups::ForgetScope::MissingSnapshots;
    let changes = backups::forget_backups(&leader.world.state, scope, &|_| true);
    leader.world.commit(Actor::Operator, changes);
}

#[test]
fn a_repository_follows_a_move_and_outlives_its_service_but_not_for_another_stack() {
    let mut leader = Leader::new(database(), "last=9");
    leader.nights(1);
    leader.world.advance(DAY);
    start(&mut leader.world, "data", "n2").unwrap();
    assert_eq!(leader.work_after(0), "");
    advance_to(&mut leader.world, MovePhase::Completed);
    leader.world.settle();
    assert_eq!(leader.work_after(0), "data, state");
    assert_eq!(
        (leader.stored().len(), &*leader.source("data").location().unwrap().hostname),
        (2, "n2")
    );
    leader.world.remove("db");
    assert_eq!((leader.nights(2), leader.source("data").is_retired), (2, true));
    leader.world = leader.world.service_with("db", 1, sticky("data")).settled();
    assert_eq!(leader.nights(1), 3);
    leader.world.update("db", label(STACK_LABEL, "other"));
    leader.work_after(0);
    assert!(
        leader
            .world
            .state
            .backups()
            .sources_of("data")
            .all(|(source, _)| source.snapshots.is_empty() == source.stack().is_some())
    );
}

#[test]
fn records_stay_only_with_a_target_that_has_their_snapshots() {
    let mut leader = Leader::new(database(), "last=1");
    leader.nights(1);
    let own = [leader.source("state").snapshots[0].id.clone()];
    let deleted = |url, listed: &[String]| {
        let changes =
            backups::enable(&leader.world.state, settings(url, "last=1"), listed, leader.world.now);
        changes.map(|changes| {
            changes.iter().filter(|change| matches!(change, Change::Delete { .. })).count()
        })
    };
    assert_eq!(
        [deleted("s3://a", &own), deleted("s3://copy", &own), deleted("s3://a", &[])],
        [Ok(0), Ok(0), Ok(3)]
    );
    assert_eq!(
        deleted("s3://b", &["other".to_owned()]),
        Err(BackupError::ForeignTarget("s3://b".to_owned()))
    );
}

#[test]
fn a_restore_ends_only_the_failure_of_the_state_backup() {
    for (failing, name, is_kept) in [("save state", "state", false), ("save data", "data", true)] {
        let mut leader =
            Leader::new(World::with_nodes(1).service_with("db", 1, mount("data")), "last=2");
        let has_failed = |leader: &Leader| {
            leader
                .source(name)
                .last_backup
                .as_ref()
                .is_some_and(|attempt| attempt.failure.is_some())
        };
        leader.failing = failing;
        leader.work_after(DAY);
        assert!(has_failed(&leader), "{name}");
        let world = &mut leader.world;
        world.commit(
            Actor::Planner,
            backups::plan_after_restore(
                &world.state,
                settings("s3://a", "last=2").target,
                world.now,
            ),
        );
        assert_eq!(has_failed(&leader), is_kept, "{name}");
        leader.failing = "";
        assert_eq!(leader.work_after(DAY), "data, state");
    }
}

#[test]
fn a_bind_without_a_snapshot_can_fail_alone() {
    let world = World::with_nodes(1).service_with("db", 1, |spec| {
        mount("data")(spec);
        label(INCLUDE_LABEL, "/media")(spec);
        spec.task_template.container_spec.get_or_insert_default().mounts.push(Mount {
            kind: MountType::Bind,
            source: "/srv/media".into(),
            target: "/media".into(),
            ..Mount::default()
        });
    });
    let mut leader = Leader::new(world, "last=3");
    leader.world.advance(DAY);
    let step = leader.steps().into_iter().find(|step| step.sources.len() == 2).unwrap();
    let [bind] = step.find_optional_binds()[..] else { panic!("the bind is optional") };

    let mut output = leader.execute(&step).unwrap();
    output.snapshots.remove(bind);
    output.failures.insert(bind, "it is a link".to_owned().into());
    let changes = backups::record_step(&leader.world.state, &step, &Ok(output), leader.world.now);
    leader.world.commit(Actor::Planner, changes);

    let saved =
        leader.world.state.backups().sources().filter(|source| !source.snapshots.is_empty());
    assert_eq!(Vec::from_iter(saved.map(|source| source.name())), ["data"]);
}
