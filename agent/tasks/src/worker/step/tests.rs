//! Tests the task state machine with examples and with random histories.

use super::*;
use crate::executor::{ContainerId, ExitStatus, RunningStatus};
use std::time::Duration;
use swarm_types::{ContainerStatus, PortProtocol, TaskStatus, Timestamp};

fn record(state: TaskState) -> TaskRecord {
    let container_status =
        ContainerStatus { container_id: "c0ffee".into(), pid: 7, ..ContainerStatus::default() };
    TaskRecord {
        status: TaskStatus {
            state,
            container_status: (state == TaskState::Running).then_some(container_status),
            ..TaskStatus::default()
        },
        container: None,
        unhealthy: false,
        stale_socket: false,
        health_output: String::new(),
        primary: None,
        primary_pid: None,
        name: "web.1.id".into(),
        grace: Duration::from_secs(10),
        devices: Vec::new(),
        written_data: [].into(),
        counted_exit: None,
        was_stopped_by_client: false,
        attempt_times: Vec::new(),
        boot_id: None,
        host_ports: vec![(PortProtocol::Tcp, 80)],
    }
}

fn present(phase: Phase) -> Observation {
    Observation::Present(Container {
        id: ContainerId::new("c0ffee"),
        phase,
        slot_volume_targets: Vec::new(),
        has_image_volume: false,
    })
}

fn running(health: Health) -> Observation {
    present(Phase::Running(RunningStatus { health, pid: 7, ..RunningStatus::default() }))
}

fn ended(exit_code: i64) -> Observation {
    present(Phase::Exited(ExitStatus { exit_code, ..ExitStatus::default() }))
}

fn input(goal: TaskGoal, observed: &Observation) -> StepInput<'_> {
    StepInput {
        goal,
        observed,
        reported_exit_code: None,
        image_ready: false,
        awaits_volumes: false,
        start_blocked: false,
        has_assignment: true,
        is_job: false,
        keeps_unhealthy: false,
        is_tolerated: false,
        restart: None,
    }
}

fn next(state: TaskState, goal: TaskGoal, observed: &Observation) -> Action {
    step(&record(state), &input(goal, observed))
}

fn moves(state: TaskState, message: &'static str) -> Action {
    Action::Transition(Transition::to(state, message))
}

fn fails_after_start(kind: CauseKind, text: &str) -> Action {
    let error = Some(TaskError { kind, text: text.into() });
    Action::Transition(Transition { state: TaskState::Failed, message: Some("started"), error })
}

fn fails(kind: CauseKind, text: &str) -> Action {
    let error = Some(TaskError { kind, text: text.into() });
    Action::Transition(Transition { state: TaskState::Failed, message: None, error })
}

fn exit_kind(code: i64, detail: &str) -> CauseKind {
    CauseKind::Exit { code, detail: detail.into() }
}

#[test]
fn a_failed_check_ends_a_first_start_on_new_data_only_after_its_timeout() {
    for (state, first_start_timeout, expected) in [
        (TaskState::Starting, Some(Duration::from_secs(600)), Action::Wait),
        (TaskState::Starting, None, Action::MarkUnhealthy),
        (TaskState::Running, Some(Duration::from_secs(600)), Action::MarkUnhealthy),
    ] {
        let health = Health::Unhealthy;
        let status =
            RunningStatus { health, pid: 7, first_start_timeout, ..RunningStatus::default() };
        let observed = present(Phase::Running(status));

        let action = step(&record(state), &input(TaskGoal::Running, &observed));

        assert_eq!(action, expected, "{state} {first_start_timeout:?}");
    }
}

#[test]
fn a_task_gets_its_image_but_no_container_before_its_volume_has_moved() {
    let awaiting = |image_ready| StepInput {
        image_ready,
        awaits_volumes: true,
        ..input(TaskGoal::Running, &Observation::Missing)
    };
    assert_eq!(step(&record(TaskState::Preparing), &awaiting(false)), Action::EnsureImage);
    assert_eq!(
        step(&record(TaskState::Preparing), &awaiting(true)),
        moves(TaskState::Ready, "waiting for its volumes")
    );
    assert_eq!(step(&record(TaskState::Ready), &awaiting(true)), Action::Wait);
}

#[test]
fn a_task_advances_from_assigned_to_complete() {
    use TaskState::{Accepted, Assigned, Complete, Preparing, Ready, Running as Up, Starting};
    let goal = TaskGoal::Running;
    assert_eq!(next(Assigned, goal, &Observation::Missing), moves(Accepted, "accepted"));
    assert_eq!(next(Accepted, goal, &Observation::Missing), moves(Preparing, "preparing"));
    assert_eq!(next(Preparing, goal, &Observation::Missing), Action::EnsureImage);
    let with_image = StepInput { image_ready: true, ..input(goal, &Observation::Missing) };
    assert_eq!(step(&record(Preparing), &with_image), Action::Create);
    let created = present(Phase::Created);
    assert_eq!(next(Preparing, goal, &created), moves(Ready, "prepared"));
    assert_eq!(next(Ready, goal, &created), moves(Starting, "starting"));
    assert_eq!(next(Starting, goal, &created), Action::Start);
    assert_eq!(next(Starting, goal, &Observation::Stale), Action::Inspect);
    assert_eq!(next(Starting, goal, &running(Health::Unchecked)), moves(Up, "started"));
    assert_eq!(next(Up, goal, &running(Health::Unchecked)), Action::Wait);
    assert_eq!(next(Up, goal, &ended(0)), moves(Complete, "finished"));
    assert_eq!(next(Complete, goal, &ended(0)), Action::Wait);
}

#[test]
fn a_prepared_task_waits_until_its_goal_is_running() {
    let created = present(Phase::Created);
    assert_eq!(next(TaskState::Ready, TaskGoal::Ready, &created), Action::Wait);
    assert_eq!(
        next(TaskState::Preparing, TaskGoal::Ready, &created),
        moves(TaskState::Ready, "prepared")
    );
}

#[test]
fn nothing_starts_while_a_task_that_stops_holds_the_port() {
    let created = present(Phase::Created);
    for state in [TaskState::Ready, TaskState::Starting] {
        let held = StepInput { start_blocked: true, ..input(TaskGoal::Running, &created) };
        assert_eq!(step(&record(state), &held), Action::Wait);
    }
}

#[test]
fn a_health_check_has_to_pass_before_a_task_runs() {
    let starting = TaskState::Starting;
    assert_eq!(next(starting, TaskGoal::Running, &running(Health::Starting)), Action::Wait);
    assert_eq!(
        next(starting, TaskGoal::Running, &running(Health::Healthy)),
        moves(TaskState::Running, "started")
    );
    // A running task keeps its state when another client restarts its container.
    assert_eq!(
        next(TaskState::Running, TaskGoal::Running, &running(Health::Starting)),
        Action::Wait
    );
}

#[test]
fn a_stale_socket_fails_the_task_once_a_manager_can_replace_it() {
    let mut record = record(TaskState::Running);
    let stale = running(Health::StaleSocket { fails_check: false });
    assert_eq!(
        step(&record, &StepInput { has_assignment: false, ..input(TaskGoal::Running, &stale) }),
        Action::Wait
    );
    assert_eq!(step(&record, &input(TaskGoal::Running, &stale)), Action::MarkUnhealthy);
    record.mark_unhealthy(stale.container());
    assert_eq!(step(&record, &input(TaskGoal::Running, &stale)), Action::Stop);
    let text = "the agent restarted and replaced the socket that the container mounts";
    assert_eq!(
        step(&record, &input(TaskGoal::Running, &ended(0))),
        fails_after_start(CauseKind::Other, text)
    );
}

#[test]
fn a_stale_socket_hides_no_failed_check_without_a_manager() {
    let sick = running(Health::StaleSocket { fails_check: true });
    let without_manager = StepInput { has_assignment: false, ..input(TaskGoal::Running, &sick) };

    assert_eq!(step(&record(TaskState::Running), &without_manager), Action::MarkUnhealthy);
}

#[test]
fn an_unhealthy_container_is_stopped_and_its_task_fails() {
    for state in [TaskState::Starting, TaskState::Running] {
        let mut record = record(state);
        assert_eq!(
            step(&record, &input(TaskGoal::Running, &running(Health::Unhealthy))),
            Action::MarkUnhealthy
        );
        record.unhealthy = true;
        for health in [Health::Unhealthy, Health::Healthy, Health::Starting] {
            assert_eq!(step(&record, &input(TaskGoal::Running, &running(health))), Action::Stop);
        }
        let text = "task: non-zero exit (137): dockerexec: unhealthy container";
        assert_eq!(
            step(&record, &input(TaskGoal::Running, &ended(137))),
            fails_after_start(CauseKind::Unhealthy, text)
        );
        // Docker reports this task as complete, so the restart condition `on-failure` does not
        // replace it.
        assert_eq!(
            step(&record, &input(TaskGoal::Running, &ended(0))),
            fails_after_start(CauseKind::Unhealthy, "dockerexec: unhealthy container")
        );
    }
}

#[test]
fn a_container_that_ended_or_vanished_fails_its_task() {
    for state in [TaskState::Starting, TaskState::Running] {
        assert_eq!(
            next(state, TaskGoal::Running, &ended(3)),
            fails_after_start(exit_kind(3, ""), "task: non-zero exit (3)")
        );
        assert_eq!(
            next(state, TaskGoal::Running, &Observation::Missing),
            fails(CauseKind::Other, "No such container: web.1.id")
        );
        let reported_exit_code = StepInput {
            reported_exit_code: Some(137),
            ..input(TaskGoal::Running, &Observation::Missing)
        };
        assert_eq!(
            step(&record(state), &reported_exit_code),
            fails(exit_kind(137, ""), "task: non-zero exit (137)")
        );
        let end =
            ExitStatus { exit_code: 128, error: "no space left".into(), ..ExitStatus::default() };
        let observed = present(Phase::Exited(end));
        assert_eq!(
            next(state, TaskGoal::Running, &observed),
            fails_after_start(
                exit_kind(128, "no space left"),
                "task: non-zero exit (128): no space left"
            )
        );
    }
}

#[test]
fn the_exit_code_0_completes_a_task_only_if_nothing_interrupted_it() {
    let finished = || moves(TaskState::Complete, "finished");
    let by_engine = || fails_after_start(CauseKind::Other, "the engine stopped the container");
    for (stopped_by, of_service, of_job) in [
        (None, finished(), finished()),
        (Some(StopOrigin::Engine), by_engine(), by_engine()),
        (
            Some(StopOrigin::Client),
            finished(),
            fails_after_start(CauseKind::Other, "another client stopped the container"),
        ),
    ] {
        let observed = present(Phase::Exited(ExitStatus { stopped_by, ..ExitStatus::default() }));
        for state in [TaskState::Starting, TaskState::Running] {
            let actions = [false, true].map(|is_job| {
                step(&record(state), &StepInput { is_job, ..input(TaskGoal::Running, &observed) })
            });
            assert_eq!(actions, [of_service.clone(), of_job.clone()], "{stopped_by:?}");
        }
    }
}

#[test]
fn a_stopped_task_keeps_its_container() {
    for state in [
        TaskState::Assigned,
        TaskState::Preparing,
        TaskState::Ready,
        TaskState::Starting,
        TaskState::Running,
    ] {
        assert_eq!(next(state, TaskGoal::Stopped, &Observation::Unknown), Action::Inspect);
        assert_eq!(next(state, TaskGoal::Stopped, &running(Health::Healthy)), Action::Stop);
        for over in [Observation::Missing, present(Phase::Created), ended(143)] {
            assert_eq!(
                next(state, TaskGoal::Stopped, &over),
                moves(TaskState::Shutdown, "shutdown")
            );
        }
    }
}

#[test]
fn a_forgotten_task_leaves_nothing() {
    for state in [TaskState::Assigned, TaskState::Running, TaskState::Failed, TaskState::Orphaned] {
        assert_eq!(next(state, TaskGoal::Removed, &Observation::Unknown), Action::Inspect);
        assert_eq!(next(state, TaskGoal::Removed, &running(Health::Healthy)), Action::Stop);
        assert_eq!(next(state, TaskGoal::Removed, &ended(0)), Action::Remove);
        assert_eq!(next(state, TaskGoal::Removed, &present(Phase::Created)), Action::Remove);
        assert_eq!(next(state, TaskGoal::Removed, &Observation::Missing), Action::Forget);
    }
}

#[test]
fn a_task_that_has_ended_in_the_state_is_stopped() {
    use TaskState::{Complete, Failed, Orphaned, Rejected, Shutdown};
    for state in [Complete, Shutdown, Failed, Rejected, Orphaned] {
        assert_eq!(next(state, TaskGoal::Running, &Observation::Unknown), Action::Wait);
        assert_eq!(next(state, TaskGoal::Running, &Observation::Stale), Action::Inspect);
        assert_eq!(next(state, TaskGoal::Running, &Observation::Missing), Action::Wait);
        assert_eq!(next(state, TaskGoal::Running, &running(Health::Unchecked)), Action::Stop);
    }
}

#[test]
fn an_agent_without_records_adopts_what_it_finds() {
    // The agent knows only that the managers recorded the task as running.
    let mut lost = record(TaskState::Running);
    lost.status.container_status = None;
    let observed = running(Health::Unchecked);
    assert_eq!(
        step(&lost, &input(TaskGoal::Running, &observed)),
        moves(TaskState::Running, "started")
    );
    // The managers have no report either, and `create` adopted the container.
    for (state, observed) in
        [(TaskState::Preparing, running(Health::Unchecked)), (TaskState::Ready, ended(1))]
    {
        assert_eq!(
            next(state, TaskGoal::Running, &observed),
            moves(TaskState::Starting, "starting")
        );
    }
    // A task that has run is never started again.
    assert_eq!(
        next(TaskState::Running, TaskGoal::Running, &present(Phase::Created)),
        fails(CauseKind::Other, "No such container: web.1.id")
    );
}

#[test]
fn refusals_reject_before_the_start_and_fail_after() {
    let text = || TaskError::of_refusal("No such image: x:latest".to_owned());
    assert_eq!(
        after_fatal_error(&record(TaskState::Preparing), None, text()).state,
        TaskState::Rejected
    );
    assert_eq!(
        after_fatal_error(&record(TaskState::Starting), None, text()).state,
        TaskState::Failed
    );
}

#[test]
fn desired_states_of_the_managers() {
    for state in TaskState::ALL {
        let goal = match state {
            state if *state <= TaskState::Ready => TaskGoal::Ready,
            state if *state <= TaskState::Complete => TaskGoal::Running,
            _ => TaskGoal::Stopped,
        };
        assert_eq!(TaskGoal::from_desired(*state), goal, "{state}");
    }
}

/// One task under random faults.
struct World {
    record: TaskRecord,
    goal: TaskGoal,
    observed: Observation,
    image_ready: bool,
    /// The container's real state.
    truth: Option<Phase>,
    starts: u32,
    seed: u64,
}

impl World {
    fn chance(&mut self, one_in: u64) -> bool {
        self.seed = self
            .seed
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.seed >> 33).is_multiple_of(one_in)
    }

    fn disturb(&mut self) {
        if self.chance(6) {
            self.truth = match self.truth.take() {
                Some(Phase::Running(_)) if self.chance(2) => {
                    Some(Phase::Exited(ExitStatus { exit_code: 1, ..ExitStatus::default() }))
                }
                Some(Phase::Running(running)) => {
                    let health = if self.chance(3) { Health::Unhealthy } else { Health::Healthy };
                    Some(Phase::Running(RunningStatus { health, ..running }))
                }
                Some(_) if self.chance(4) => None,
                other => other,
            };
            self.observed = Observation::Stale;
        }
        if self.chance(10) {
            self.goal = match self.goal {
                TaskGoal::Ready => TaskGoal::Running,
                TaskGoal::Running => TaskGoal::Stopped,
                TaskGoal::Stopped | TaskGoal::Removed => TaskGoal::Removed,
            };
        }
        if self.chance(15) {
            (self.observed, self.image_ready) = (Observation::Unknown, false); // The agent was restarted.
        }
    }

    /// Returns false when the task is removed.
    fn advance(&mut self) -> bool {
        let before = self.record.status.state;
        let fails = self.chance(8); // The engine does not respond.
        let input = StepInput { image_ready: self.image_ready, ..input(self.goal, &self.observed) };
        match step(&self.record, &input) {
            Action::Transition(step) => {
                assert!(step.state >= before, "{before} -> {}", step.state);
                assert!(!before.is_terminal(), "{before} is an end");
                self.record.apply(step, self.observed.container(), Timestamp::from_nanos(1));
            }
            Action::MarkUnhealthy => self.record.unhealthy = true,
            Action::ReportCheck(_) => panic!("the task is not kept"),
            Action::Restart(_) => panic!("the task has no permit"),
            Action::Forget => return false,
            Action::Wait => {}
            _ if fails => self.observed = Observation::Stale,
            Action::Inspect => {
                self.observed = self.truth.clone().map_or(Observation::Missing, present);
                self.record.set_container(self.observed.container());
            }
            Action::EnsureImage => self.image_ready = true,
            Action::Create => {
                assert!(before < TaskState::Starting, "a task that ran gets no second container");
                let phase = self.truth.get_or_insert(Phase::Created).clone();
                self.observed = present(phase);
                self.record.set_container(self.observed.container());
            }
            Action::Start => {
                assert_eq!(before, TaskState::Starting);
                if self.truth == Some(Phase::Created) {
                    self.starts += 1;
                    self.truth =
                        Some(Phase::Running(RunningStatus { pid: 7, ..RunningStatus::default() }));
                }
                self.observed = Observation::Stale;
            }
            Action::Stop => {
                if matches!(self.truth, Some(Phase::Running(_))) {
                    self.truth =
                        Some(Phase::Exited(ExitStatus { exit_code: 143, ..ExitStatus::default() }));
                }
                self.observed = Observation::Stale;
            }
            Action::Remove => {
                assert_eq!(self.goal, TaskGoal::Removed);
                (self.truth, self.observed) = (None, Observation::Missing);
            }
        }
        true
    }
}

#[test]
fn random_histories_start_at_most_once_and_clean_up() {
    for seed in 0..3_000 {
        let mut world = World {
            record: record(TaskState::Assigned),
            goal: if seed % 2 == 0 { TaskGoal::Ready } else { TaskGoal::Running },
            observed: Observation::Missing,
            image_ready: false,
            truth: None,
            starts: 0,
            seed,
        };
        let mut known = true;
        for _ in 0..60 {
            world.disturb();
            known = known && world.advance();
        }
        assert!(world.starts <= 1, "seed {seed}: started {} times", world.starts);
        // Without further faults the removal must complete.
        world.goal = TaskGoal::Removed;
        for _ in 0..60 {
            known = known && world.advance();
        }
        assert!(!known && world.truth.is_none(), "seed {seed}: something is left");
    }
}
