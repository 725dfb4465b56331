//! Tests that a slow step delays neither another stack nor the state, and that it ends.

use super::backups::{describe, settings};
use super::*;
use swarm_access::ClientGroup;
use swarm_data::backups::{
    self, BackupStep, Coverage, ProgressWatch, RunningStep, StepAction, StepOutput, WorkKind,
    WorkVerdict, find_long_waits,
};
use swarm_state::{BackupRunKind, BackupSnapshot, BackupSource, Requester};
use swarm_types::{StackPolicyId, access::StackPolicy, backups::policy::DUMP_LABEL};

const TURN: u64 = 30;
const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;

/// A leader whose steps end at once, except those for the volumes with `slow` in their name.
struct Leader {
    world: World,
    running: Vec<(BackupStep, Timestamp)>,
}

impl Leader {
    /// Each volume `STACK_NAME` has a service on the only node. One with `dump` in its name has a
    /// dump command. Starts at midnight.
    fn with_volumes(volumes: &str) -> Self {
        let mut world = World::with_nodes(1);
        for volume in volumes.split(' ') {
            world = world.service_with(volume, 1, |spec| {
                mount(volume)(spec);
                label(STACK_LABEL, volume.split('_').next().expect("a name has a stack"))(spec);
                if volume.contains("dump") {
                    label(DUMP_LABEL, &format!("/{volume}:sleep 600"))(spec);
                }
            });
        }
        // This creates the cluster object.
        world.history_limit(5);
        world.settle();

        let settings = settings("s3://a", "last=2");
        world.now = backups::next_run_at(&settings, world.now).expect("the schedule recurs");
        world.commit(
            Actor::Operator,
            backups::enable(&world.state, settings, &[], world.now).expect("the target is empty"),
        );

        let mut leader = Self { world, running: Vec::new() };
        assert_eq!(leader.work_after(0), "");
        leader
    }

    /// Returns the backups that have started, without those of the images.
    fn work_after(&mut self, seconds: u64) -> String {
        self.world.advance(seconds);

        let mut log = Vec::new();
        loop {
            let steps = self.next_steps();
            if steps.is_empty() {
                return log.join(", ");
            }

            for step in steps {
                log.extend(
                    describe(&step)
                        .strip_prefix("save ")
                        .filter(|name| *name != "images")
                        .map(str::to_owned),
                );
                if step.sources[0].name().contains("slow") && step.action != StepAction::Prune {
                    self.running.push((step, self.world.now));
                } else {
                    self.succeed(&step);
                }
            }
        }
    }

    fn next_steps(&mut self) -> Vec<BackupStep> {
        let world = &mut self.world;
        let plan = backups::plan_backups(
            &world.state,
            &Coverage::of(&world.state),
            world.now,
            &mut world.ids,
        );
        world.commit(Actor::Planner, plan.changes);

        let state = &self.world.state;
        let group_of = |stack: &str| ClientGroup::of_stack(state, stack).to_string();
        backups::next_steps(
            state,
            &Coverage::of(state),
            &self.list_running(),
            &group_of,
            Timestamp::default(),
            self.world.now,
        )
    }

    fn list_running(&self) -> Vec<RunningStep<'_>> {
        self.running
            .iter()
            .map(|(step, started_at)| RunningStep {
                step,
                elapsed: self.world.now.since(*started_at),
            })
            .collect()
    }

    fn succeed(&mut self, step: &BackupStep) {
        let state = &self.world.state;
        let snapshots = match step.action {
            StepAction::Prune | StepAction::Verify(_) => step.sources[0].snapshots.clone(),
            _ => vec![BackupSnapshot {
                id: state.applied().to_string(),
                time: self.world.now,
                ..BackupSnapshot::default()
            }],
        };
        self.record(
            step,
            &Ok(StepOutput {
                snapshots,
                saved_records: state.backups().clone(),
                ..StepOutput::default()
            }),
        );
    }

    fn record(&mut self, step: &BackupStep, outcome: &Result<StepOutput, backups::StepError>) {
        self.world.commit(
            Actor::Planner,
            backups::record_step(&self.world.state, step, outcome, self.world.now),
        );
        assert_eq!(backups::record_step(&self.world.state, step, outcome, self.world.now), []);
    }

    fn finish_oldest_step(&mut self) {
        self.world.advance(1);
        let (step, _) = self.running.remove(0);
        self.succeed(&step);
    }

    /// Starts a backup of the sources whose names start with `prefix`.
    fn request(&mut self, prefix: &str) -> bool {
        let world = &mut self.world;
        let selects = |source: &BackupSource| source.name().starts_with(prefix);
        let Ok((_, changes)) = backups::request_run(
            &world.state,
            BackupRunKind::Backup,
            Requester::Cluster,
            &selects,
            world.now,
            &mut world.ids,
        ) else {
            return false;
        };
        world.commit(Actor::Operator, changes);
        true
    }

    fn active_runs(&self) -> usize {
        self.world.state.backups().active_runs().count()
    }
}

#[test]
fn a_slow_copy_has_its_node_for_one_turn_and_holds_up_only_its_own_stack() {
    let mut leader = Leader::with_volumes("a_slow a_small b_small");

    leader.request("");

    assert_eq!(
        [0, TURN - 1, 1].map(|seconds| leader.work_after(seconds)),
        ["a_slow", "", "state, b_small"]
    );
    leader.finish_oldest_step();
    assert_eq!(leader.work_after(0), "a_small, state");
    assert_eq!(leader.active_runs(), 0);
}

#[test]
fn a_run_that_drags_on_saves_the_state_meanwhile_and_at_its_end() {
    let mut leader = Leader::with_volumes("a_slowdump b_slow");

    leader.request("");

    assert_eq!(
        [0, TURN, 600].map(|seconds| leader.work_after(seconds)),
        ["a_slowdump, b_slow", "state", ""]
    );
    leader.finish_oldest_step();
    assert_eq!([0, HOUR].map(|seconds| leader.work_after(seconds)), ["state", ""]);
    leader.finish_oldest_step();
    assert_eq!(leader.work_after(0), "state");
    assert_eq!(leader.active_runs(), 0);
}

#[test]
fn a_run_that_drags_on_stops_neither_the_schedule_nor_the_requests_of_others() {
    let mut alone = Leader::with_volumes("a_slow");
    assert_eq!(
        [DAY, TURN, DAY].map(|seconds| alone.work_after(seconds)),
        ["a_slow", "state", "state"]
    );

    let mut leader = Leader::with_volumes("a_slowdump b_small");
    for _ in 0..3 {
        assert!(leader.request(""));
    }
    leader.work_after(0);
    leader.work_after(TURN);

    assert_eq!(["a", "b", "state"].map(|prefix| leader.request(prefix)), [false, true, true]);
    leader.work_after(0);
    assert!(leader.work_after(DAY).contains("b_small, state"));
}

#[test]
fn a_stack_with_many_volumes_and_runs_alternates_with_another() {
    let mut leader = Leader::with_volumes("a_slow1 a_slow2 a_slow3 b_slow1 b_slow2");
    for prefix in ["a", "a", "a", "b"] {
        leader.request(prefix);
        leader.world.advance(1);
    }

    let mut order = Vec::new();
    for _ in 0..4 {
        order.push(leader.work_after(0));
        leader.finish_oldest_step();
    }

    assert_eq!(order, ["a_slow1", "b_slow1", "a_slow2", "b_slow2"]);
}

#[test]
fn the_stacks_that_one_client_can_multiply_have_one_share() {
    let mut leader = Leader::with_volumes("a_slow b_slow c_slow d_slow z_small");
    for (number, stack) in (1..).zip(["a", "b", "c", "d"]) {
        let policy = StackPolicy {
            restricted: true,
            ..StackPolicy::new(StackPolicyId::from_random([number; 16]), stack)
        };
        leader
            .world
            .commit(Actor::Operator, vec![Change::create(Object::StackPolicy(Arc::new(policy)))]);
    }
    leader.world.advance(1);

    leader.request("");

    assert_eq!(
        [0, TURN, TURN].map(|seconds| leader.work_after(seconds)),
        ["a_slow", "state, z_small, b_slow", ""]
    );
}

#[test]
fn one_backup_of_the_state_serves_all_runs_that_wait_for_it() {
    let mut leader = Leader::with_volumes("a_small");
    for _ in 0..3 {
        leader.request("state");
    }

    assert_eq!(leader.work_after(0), "state");
    assert_eq!(leader.active_runs(), 0);
}

#[test]
fn a_copy_that_lacked_space_waits_until_it_has_the_node_alone() {
    let mut leader = Leader::with_volumes("a_slow b_slow");
    leader.request("");
    leader.work_after(0);
    leader.work_after(TURN);

    let (second, _) = leader.running.remove(1);
    let fault = Some(swarm_types::backups::BackupFault::LackOfSpace);
    leader.record(&second, &Err(backups::StepError { text: "no room".to_owned(), fault }));

    assert!(!leader.work_after(600).contains("b_slow"));
    leader.finish_oldest_step();
    assert!(leader.work_after(0).contains("b_slow"));
}

#[test]
fn a_long_wait_is_reported_while_it_lasts() {
    let mut leader = Leader::with_volumes("a_slow a_small");
    let list_waits = |leader: &Leader| {
        let state = &leader.world.state;
        let waits = find_long_waits(state, &leader.list_running(), leader.world.now);
        Vec::from_iter(
            waits
                .keys()
                .filter_map(|id| state.backups().source(*id))
                .map(|source| source.name().to_owned()),
        )
        .join(" ")
    };
    leader.request("");
    leader.work_after(0);

    leader.work_after(HOUR - 1);
    assert_eq!(list_waits(&leader), "");
    leader.work_after(1);
    assert_eq!(list_waits(&leader), "a_small");

    leader.finish_oldest_step();
    leader.work_after(0);
    assert_eq!(list_waits(&leader), "");
}

/// Returns the minutes at which the work is first overdue and at which it ends, and the reason for
/// the end.
fn watch_until_end(kind: WorkKind, bytes_at: impl Fn(u64) -> u64) -> (u64, u64, String) {
    let mut watch = ProgressWatch::new(kind, 0);
    let mut overdue_at = None;
    for minute in 0..30 * 24 * 60 {
        match watch.observe(Duration::from_secs(60 * minute), bytes_at(minute)) {
            WorkVerdict::InTime => {}
            WorkVerdict::Overdue(_) => overdue_at = overdue_at.or(Some(minute)),
            WorkVerdict::Exceeded(reason) => {
                return (overdue_at.expect("a warning precedes the end"), minute, reason);
            }
        }
    }
    panic!("{kind:?} never ends");
}

#[test]
fn work_ends_when_it_is_silent_trickles_stalls_or_never_stops() {
    let stalled =
        |noun: &str, span: &str| format!("the {noun} has made almost no progress for {span}");
    let endless = |noun: &str, span: &str| format!("the {noun} has not ended within {span}");

    assert_eq!(watch_until_end(WorkKind::Dump, |_| 0), (5, 60, stalled("dump", "1h")));
    assert_eq!(
        watch_until_end(WorkKind::Dump, |minute| minute * 1000),
        (5, 60, stalled("dump", "1h"))
    );
    assert_eq!(
        watch_until_end(WorkKind::Dump, |minute| minute << 30),
        (180, 360, endless("dump", "6h"))
    );
    assert_eq!(watch_until_end(WorkKind::Files, |_| 0), (30, 360, stalled("backup", "6h")));
    assert_eq!(
        watch_until_end(WorkKind::Files, |minute| minute.min(10) << 30),
        (15, 70, stalled("backup", "1h"))
    );
    // The frozen copy follows a preload of ten minutes.
    assert_eq!(
        watch_until_end(WorkKind::Files, |minute| if minute < 10 { minute << 30 } else { 0 }),
        (40, 370, stalled("backup", "6h"))
    );
    assert_eq!(
        watch_until_end(WorkKind::Files, |minute| minute << 30),
        (36 * 60, 72 * 60, endless("backup", "72h"))
    );
    assert_eq!(
        watch_until_end(WorkKind::Restore, |minute| minute << 30).2,
        endless("restore", "168h")
    );
}
