//! Tests the check `tasks`, its causes, and the health of a service.

use crate::world::{DAY, START, World, at};
use swarm_health::{CleanExit, Health, Reason, Tally};
use swarm_state::{Object, Service, Task};
use swarm_types::{
    CauseKind, PortConfig, PortProtocol, RestartCondition, TaskState, UpdateState, UpdateStatus,
    causes::{Filter, TakenPort},
    readiness::READY_TIMEOUT_LABEL,
};

const OUTAGE: &str = "Error tasks: shop_web runs 0 of 1 task";

fn world_with_task(state: TaskState, edit: impl FnOnce(&mut Task)) -> (World, Service) {
    let mut world = World::new();
    let web = world.add_service("shop_web", |_| {});
    world.add_task(&web, state, edit);
    (world, web)
}

#[test]
fn the_health_of_a_service_follows_its_tasks() {
    for (first, second, health) in [
        (TaskState::Running, TaskState::Running, Health::Healthy),
        (TaskState::Running, TaskState::Starting, Health::Starting),
        (TaskState::Running, TaskState::Failed, Health::Degraded),
        (TaskState::Failed, TaskState::Failed, Health::Down),
    ] {
        let mut world = World::new();
        let web = world.add_service("shop_web", |spec| {
            spec.mode.replicated.get_or_insert_default().replicas = Some(2)
        });

        world.add_task(&web, first, |_| {});
        world.add_task(&web, second, |task| task.slot = 2);

        assert_eq!(Tally::new(&world.admin(), START).services[&web.id].health, health);
    }
}

#[test]
fn a_failing_check_degrades_a_service_at_once_and_is_a_problem_after_a_minute() {
    let (world, web) = world_with_task(TaskState::Running, |task| {
        task.record_status(swarm_fixtures::check_failing(task.status.clone()), START);
    });

    assert_eq!(Tally::new(&world.admin(), START).services[&web.id].health, Health::Degraded);
    assert_eq!(world.report(59), "");
    assert_eq!(world.report(60), "Error tasks: shop_web has an unhealthy task");
    world.assert_cause(60, "fails its health check");
}

#[test]
fn a_missing_port_is_a_warning_after_ten_seconds_and_an_error_at_the_timeout() {
    let warning = "Warning tasks: shop_web runs 0 of 1 task";

    // The stop grace period of 10 s comes on top.
    for (label, timeout) in [(None, 610), (Some("1m"), 70)] {
        let mut world = World::new();
        let web = world.add_service("shop_web", |spec| {
            if let Some(value) = label {
                spec.labels.insert(READY_TIMEOUT_LABEL.into(), value.into());
            }
        });

        world.add_task(&web, TaskState::Starting, |task| {
            task.record_status(swarm_fixtures::listening(81, 80, task.status.clone()), START);
        });

        assert_eq!(world.report(10), "");
        assert_eq!(world.report(11), warning);
        world.assert_cause(11, "listens on 80, not on 81");
        assert_eq!(world.report(timeout - 1), warning);
        assert_eq!(world.report(timeout), OUTAGE);
    }
}

#[test]
fn a_port_that_opens_after_the_timeout_ends_the_problem() {
    let (world, _) = world_with_task(TaskState::Starting, |task| {
        task.record_status(swarm_fixtures::listening(81, 80, task.status.clone()), START);
        task.record_status(swarm_fixtures::listening(81, 81, task.status.clone()), at(700));
    });

    assert_eq!(world.report(700), "");
}

#[test]
fn an_old_task_gets_the_whole_timeout_for_its_port_after_a_restart_in_place() {
    let (world, _) = world_with_task(TaskState::Running, |task| {
        task.running_since = Some(START);
        let restarted = swarm_fixtures::healed(swarm_fixtures::crashed(task.status.clone()));
        task.record_status(swarm_fixtures::listening(81, 80, restarted), at(DAY));
    });

    assert_eq!(world.report(DAY + 609), "Warning tasks: shop_web runs 0 of 1 task");
    assert_eq!(world.report(DAY + 610), OUTAGE);
}

#[test]
fn a_port_of_another_program_degrades_a_service_whose_tasks_run() {
    let (mut world, mut web) = world_with_task(TaskState::Running, |task| {
        task.running_since = Some(START);
    });
    let id = web.id;
    web.endpoint.ports = vec![PortConfig { published_port: 8080, ..PortConfig::default() }];
    world.put(Object::Service(web.into()));

    let mut node = world.node("n2");
    let taken = TakenPort { protocol: PortProtocol::Tcp, port: 8080, program: None };
    node.causes.taken_ports.push(taken);
    world.put(Object::Node(node.into()));

    assert_eq!(world.report(60), "Warning tasks: shop_web does not get all its connections");
    world.assert_cause(60, "answers on port 8080/tcp of node n2");
    assert_eq!(Tally::new(&world.admin(), at(60)).services[&id].health, Health::Degraded);
}

#[test]
fn a_start_becomes_a_warning_after_a_minute() {
    let (world, _) = world_with_task(TaskState::Preparing, |_| {});

    assert_eq!(world.report(60), "");
    assert_eq!(world.report(61), "Warning tasks: shop_web runs 0 of 1 task");
    world.assert_cause(61, "for its image");
}

#[test]
fn a_task_without_a_node_is_an_error_at_once_except_in_an_update() {
    for (by_update, first_report) in [(false, OUTAGE), (true, "")] {
        let (world, _) = world_with_task(TaskState::Pending, |task| {
            task.node_id = None;
            if by_update {
                task.join_update();
            }
            let kind = CauseKind::NoNode { filters: vec![Filter::Resource] };
            task.status.set_error(kind, "no suitable node (insufficient resources on 2 nodes)");
        });

        assert_eq!(world.report(10), first_report);
        assert_eq!(world.report(11), OUTAGE);
    }
}

#[test]
fn a_crash_loop_lasts_until_the_task_has_run_twice_as_long_as_its_predecessor() {
    let (mut world, web) = world_with_task(TaskState::Failed, |task| {
        task.running_since = Some(START);
        task.updated_at = at(20);
        task.desired_state = TaskState::Shutdown;
        task.give_up_slot();
    });

    world.add_task(&web, TaskState::Running, |task| {
        task.created_at = at(20);
        task.running_since = Some(at(20));
    });

    assert_eq!(world.report(34), OUTAGE);
    assert_eq!(world.report(59), "Warning tasks: shop_web keeps restarting");
    assert_eq!(world.report(60), "");
}

#[test]
fn a_final_exit_with_zero_is_a_fault_only_for_a_server() {
    for (label, report) in [("team", ""), ("swarm.route", OUTAGE)] {
        let mut world = World::new();
        let web = world.add_service("shop_web", |spec| {
            spec.labels.insert(label.into(), "a.test".into());
            spec.task_template.restart_policy.get_or_insert_default().condition =
                RestartCondition::OnFailure;
        });

        world.add_task(&web, TaskState::Complete, |task| task.desired_state = TaskState::Shutdown);

        assert_eq!(world.report(0), report);
    }
}

#[test]
fn the_meaning_of_an_exit_with_zero_depends_on_the_restart_policy_and_the_clients() {
    for (condition, delay_seconds, label, expected) in [
        (RestartCondition::Any, 59, "team", CleanExit::Fault),
        (RestartCondition::Any, 60, "team", CleanExit::EndOfPeriod),
        (RestartCondition::Any, 60, "swarm.route", CleanExit::EndOfPeriod),
        (RestartCondition::None, 5, "team", CleanExit::Completion),
        (RestartCondition::OnFailure, 5, "swarm.route", CleanExit::Fault),
        (RestartCondition::OnFailure, 60, "swarm.route", CleanExit::Fault),
    ] {
        let mut world = World::new();
        let web = world.add_service("shop_web", |spec| {
            spec.labels.insert(label.into(), "a.test".into());
            let policy = spec.task_template.restart_policy.get_or_insert_default();
            policy.condition = condition;
            policy.delay = Some(delay_seconds * 1_000_000_000);
        });

        let meaning = CleanExit::of_service(&world.state, &web);

        assert_eq!(meaning, expected, "{condition} {delay_seconds} {label}");
    }
}

#[test]
fn a_periodic_program_is_not_told_to_keep_running() {
    let mut world = World::new();
    let backup = world.add_service("shop_backup", |spec| {
        let policy = spec.task_template.restart_policy.get_or_insert_default();
        policy.condition = RestartCondition::Any;
        policy.delay = Some(60_000_000_000);
    });
    world.add_task(&backup, TaskState::Complete, |_| {});
    let task = world.state.tasks().next().unwrap();

    let reason = Reason::of_fault(&world.state, task, task.updated_at);

    assert!(reason.text.ends_with("the failure action continue"), "{}", reason.text);
}

#[test]
fn the_cause_explains_the_error_of_the_engine() {
    let exit = |code| CauseKind::Exit { code, detail: String::new() };

    for (kind, oom_killed, cause) in [
        (exit(127), false, "a command was not found"),
        (exit(137), false, "it was killed (SIGKILL)"),
        (exit(137), true, "killed it for lack of memory"),
        (CauseKind::Unhealthy, false, "failed its health check"),
        (CauseKind::MissingImage { detail: "nginx".into() }, false, "is not available: nginx"),
        (CauseKind::Command { detail: "not found".into() }, false, "could not start: not found"),
        (CauseKind::Other, false, "Any words"),
    ] {
        let (world, _) = world_with_task(TaskState::Failed, |task| {
            task.status.set_error(kind, "any words");
            task.status.cause.get_or_insert_default().oom_killed = oom_killed;
        });

        world.assert_cause(0, cause);
    }
}

#[test]
fn a_viewer_reads_neither_a_quoted_value_nor_the_output_of_a_health_check() {
    let (world, _) = world_with_task(TaskState::Failed, |task| {
        let kind = CauseKind::Command { detail: "A=hidden".into() };
        task.status.set_error(kind, "expanding env A=hidden");
        task.status.cause.get_or_insert_default().health_output = "hidden".into();
    });

    for (view, is_shown) in [(world.admin(), true), (world.viewer("shop"), false)] {
        let problem = &world.problems(&view, 0)[0];

        assert_eq!(problem.cause.contains("hidden"), is_shown);
        assert_eq!(problem.health_output.contains("hidden"), is_shown);
    }
}

#[test]
fn a_paused_update_stays_a_problem_and_an_automatic_rollback_for_fifteen_minutes() {
    let paused = "Error tasks: The update of shop_web is paused";
    let rolled_back = "Warning tasks: The update of shop_web was rolled back";

    for (state, seconds, report) in [
        (UpdateState::Updating, 0, ""),
        (UpdateState::Paused, DAY, paused),
        (UpdateState::RollbackCompleted, 899, rolled_back),
        (UpdateState::RollbackCompleted, 900, ""),
    ] {
        let (mut world, mut web) = world_with_task(TaskState::Running, |_| {});
        web.update = Some(UpdateStatus { state, completed_at: Some(START), ..Default::default() });
        world.put(Object::Service(web.into()));

        assert_eq!(world.report(seconds), report);
    }
}

#[test]
fn a_global_service_without_a_task_is_a_problem_after_five_seconds() {
    let mut world = World::new();

    world.add_service("shop_web", |spec| {
        spec.mode.replicated = None;
        spec.mode.global = Some(Default::default());
    });

    assert_eq!(world.report(5), "");
    assert_eq!(world.report(6), "Warning tasks: shop_web runs on no node");
}

#[test]
fn a_crash_loop_in_place_is_the_same_problem_as_one_of_new_tasks() {
    let (world, _) = world_with_task(TaskState::Running, |task| {
        let mut status = swarm_fixtures::crashed(task.status.clone());
        status.restarts.get_or_insert_default().cause.oom_killed = true;
        task.running_since = Some(START);
        task.record_status(swarm_fixtures::healed(status), at(20));
    });

    assert_eq!(world.report(34), OUTAGE);
    world.assert_cause(34, "for lack of memory");
    assert_eq!(world.report(59), "Warning tasks: shop_web keeps restarting");
    assert_eq!(world.report(60), "");
}

#[test]
fn the_third_crash_in_place_of_a_day_is_a_problem_unless_the_engine_has_stopped() {
    let repeated = "Warning tasks: shop_web fails again and again";

    for (interval, engine_stopped, report) in
        [(DAY / 6, false, repeated), (DAY / 6, true, ""), (DAY, false, "")]
    {
        let (world, _) = world_with_task(TaskState::Running, |task| {
            task.running_since = Some(START);
            for number in 1..=3 {
                let mut status = swarm_fixtures::crashed(task.status.clone());
                status.restarts.get_or_insert_default().cause.engine_stopped = engine_stopped;
                task.record_status(swarm_fixtures::healed(status), at(number * interval));
            }
        });

        assert_eq!(world.report(4 * interval), report);
        assert_eq!(world.report(6 * interval), "");
    }
}
