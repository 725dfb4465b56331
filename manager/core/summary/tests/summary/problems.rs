use crate::world::{World, columns, replicas};
use serde_json::json;
use swarm_planner::task_reports::record_statuses;
use swarm_summary::{services, tasks};
use swarm_types::{Actor, Availability, Finding, NodeState, TaskCause, access::UserRole};

fn health(world: &World) -> Vec<String> {
    columns(&world.get(services::list, ""), "Health Running Desired")
}

#[test]
fn starts_updates_and_drains_are_no_problem() {
    let mut world = World::with_nodes(3);
    for image in ["app:1", "app:2"] {
        world.deploy("a", image, replicas(3));
        world.deploy("b", image, json!({"UpdateConfig": {"Order": "start-first"}}));
        world.deploy(
            "c",
            image,
            json!({"Mode": {"Global": {}}, "TaskTemplate": {"Resources": {"Reservations": {"MemoryBytes": 5_u64 << 30}}}}),
        );
        assert_eq!(world.run(20), [""]);
    }
    world.edit_node("n1", |node| node.spec.availability = Availability::Drain);
    assert_eq!(world.run(5), [""]);
    assert_eq!(health(&world), ["healthy | 3 | 3", "healthy | 1 | 1", "healthy | 2 | 2"]);
}

#[test]
fn a_crash_loop_is_one_steady_problem_until_it_ends() {
    for spec in [replicas(1), json!({"Mode": {"Global": {}}})] {
        let mut world = World::with_nodes(1);
        world.deploy("web", "crash", spec);
        let first = "web runs 0 of 1 task | The container exited with code 3.";
        assert_eq!(world.run(60), ["", first, &format!("{first} The task keeps failing.")]);
        let id = columns(&world.problems(""), "TaskID").remove(0);
        assert_eq!(world.get(tasks::detail, &format!("task={id}"))["Phase"], "failed");
        world.error = None;
        assert_eq!(world.run(25)[1..], [""]);
    }
}

#[test]
fn one_failure_after_a_long_run_ends_with_the_restart() {
    let mut world = World::with_nodes(1);
    let error = world.error.take();
    world.deploy("web", "crash", replicas(1));
    world.run(70);
    world.error = error;
    assert_eq!(world.run(7), ["", "web runs 0 of 1 task | The container exited with code 3.", ""]);
}

#[test]
fn each_cause_has_plain_words_and_a_fix_ends_it() {
    for (image, error, cause) in [
        ("crash", "task: non-zero exit (137)", "code 137: it was killed (SIGKILL)."),
        (
            "crash",
            "task: non-zero exit (137): dockerexec: unhealthy container",
            "The container failed its health check.",
        ),
        ("crash", "task: non-zero exit (127)", "code 127: a command was not found."),
        (
            "crash",
            "invalid environment variable: KEY=hunter2",
            "Invalid environment variable <redacted>.",
        ),
        ("missing", "", "The image missing is not available: manifest unknown."),
        ("exit", "", "exited with code 0, but a service must keep running."),
        ("huge", "", "has waited more than 60 seconds for its image."),
    ] {
        let mut world = World::with_nodes(1);
        world.view.principal.rights.role = UserRole::Viewer;
        world.error = Some(error);
        world.deploy(
            "web",
            image,
            json!({"TaskTemplate": {"Resources": {"Limits": {"MemoryBytes": 64 << 20}}}}),
        );

        let texts = world.run(65);
        assert!(
            texts.len() > 1 && texts[1..].iter().all(|text| text.contains(cause)),
            "{texts:#?}"
        );

        world.deploy("web", "app", replicas(1));
        world.run(8);
        assert_eq!(world.problem_text(""), "");
    }
}

#[test]
fn an_unusable_image_keeps_the_remedy_of_its_task() {
    for (error, end) in [
        (
            "denied: No such image: a; an admin can allow it: swarm stack grant blog --image a (pull failed: denied)",
            "denied; an admin can allow it: swarm stack grant blog --image a.",
        ),
        (
            "wrong architecture: only for arm64; constrain the service: No such image: a (pull failed: denied)",
            "; constrain the service.",
        ),
        (
            "--image-sharing is not on; load it on a manager: No such image: a (pull failed: denied)",
            "; load it on a manager.",
        ),
        (
            "denied; log in: No such image: a (pull failed: denied; no other node offers the image)",
            "the login to its registry.",
        ),
    ] {
        let mut world = World::with_nodes(1);
        world.error = Some(error);

        world.deploy("web", "crash", replicas(1));
        world.run(60);

        let problem = world.find_problems().remove(0);
        let text = format!("{} {}", problem.cause, problem.advice);
        assert!(
            text.contains(end) && text.contains("registry") == end.contains("registry"),
            "{text}"
        );
    }
}

#[test]
fn an_exit_with_0_is_an_error_for_a_server_and_after_a_stop() {
    let port = json!([{"PublishMode": "host", "TargetPort": 80}]);
    for (ports, client_stopped, errors) in
        [(json!([]), false, 0), (json!([]), true, 1), (port, false, 1)]
    {
        let mut world = World::with_nodes(1);
        world.cause.client_stopped = client_stopped;
        world.deploy(
            "db",
            "exit",
            json!({"TaskTemplate": {"RestartPolicy": {"Condition": "on-failure"}}, "EndpointSpec": {"Ports": ports}}),
        );
        world.run(20);
        let problems = Vec::from_iter(
            world.find_problems().into_iter().map(|problem| (problem.severity, problem.title)),
        );
        assert_eq!(
            problems,
            vec![(swarm_types::Severity::Error, "db runs 0 of 1 task".to_owned()); errors]
        );
    }
}

#[test]
fn a_problem_names_what_dockers_text_omits() {
    let oom_killed = TaskCause { oom_killed: true, ..TaskCause::default() };
    let engine_stopped = TaskCause { engine_stopped: true, ..TaskCause::default() };
    let limited = json!({"Limits": {"MemoryBytes": 64 << 20}});
    let large =
        json!({"Reservations": {"NanoCPUs": 4_500_000_000_u64, "MemoryBytes": 9_u64 << 30}});
    for (cause, resources, expected) in [
        (
            oom_killed,
            limited,
            "code 137: the kernel killed it for lack of memory, with a limit of 64MiB.",
        ),
        (engine_stopped, json!({}), "The container ended because its engine or its host stopped."),
        (
            TaskCause::default(),
            large,
            "(insufficient resources on 1 node): the best node lacks 0.5 CPUs and 1GiB of memory.",
        ),
    ] {
        let mut world = World::with_nodes(1);
        world.error = Some("task: non-zero exit (137)");
        world.cause = cause;
        world.deploy("web", "crash", json!({"TaskTemplate": {"Resources": resources}}));
        let texts = world.run(20);
        assert!(texts.iter().any(|text| text.contains(expected)), "{texts:#?}");
    }
}

#[test]
fn the_output_of_a_health_check_needs_the_right_to_logs_and_is_no_part_of_the_cause() {
    let mut world = World::with_nodes(1);
    world.error = Some("task: non-zero exit (137): dockerexec: unhealthy container");
    world.cause.health_output = "wrong\npassword".into();
    world.deploy("web", "crash", replicas(1));
    world.run(20);
    for (role, expected) in [(UserRole::Operator, "wrong password"), (UserRole::Viewer, "")] {
        world.view.principal.rights.role = role;
        let problem = world.find_problems().remove(0);
        let task = world.view.state.task(problem.task_id.unwrap()).unwrap();
        assert_eq!(
            world.get(tasks::detail, &format!("task={}", task.id))["HealthOutput"],
            expected
        );
        assert!(
            problem.health_output == expected && !problem.cause.contains("password"),
            "{problem:?}"
        );
        let mut status = task.status.clone();
        world.view.redact_status(&mut status);
        for text in [
            problem.into_finding().message,
            swarm_health::explain_cause(&world.view, task),
            json!(status).to_string(),
        ] {
            assert_eq!(text.contains("password"), !expected.is_empty(), "{text}");
        }
    }
}

#[test]
fn only_a_failure_of_a_job_is_a_problem() {
    let mut world = World::with_nodes(2);
    let once = json!({"RestartPolicy": {"Condition": "none"}});
    world.deploy("a", "exit", json!({"Mode": {"ReplicatedJob": {"TotalCompletions": 3}}}));
    world.deploy("b", "exit", json!({"Mode": {"GlobalJob": {}}}));
    world.deploy("c", "exit", json!({"TaskTemplate": once}));
    world.deploy(
        "d",
        "exit",
        json!({"TaskTemplate": {"RestartPolicy": {"Delay": 60_000_000_000_u64}}}),
    );
    assert_eq!(world.run(70), [""]);
    assert_eq!(health(&world)[..3], ["complete | 3 | 3", "complete | 2 | 2", "complete | 0 | 1"]);
    world.deploy("a", "crash", json!({"Mode": {"ReplicatedJob": {}}, "TaskTemplate": once}));
    world.run(5);
    assert_eq!(
        world.problem_text(""),
        "The job a has failed | The container exited with code 3. The restart policy allows no further attempt."
    );
}

#[test]
fn a_global_service_without_a_node_is_a_problem() {
    let mut world = World::with_nodes(1);
    for (node, titles) in [("n2", &["web runs on no node"][..]), ("n1", &[])] {
        let placement = json!({"Constraints": [format!("node.hostname=={node}")]});
        world.deploy(
            "web",
            "app",
            json!({"Mode": {"Global": {}}, "TaskTemplate": {"Placement": placement}}),
        );
        world.run(10);
        assert_eq!(columns(&world.problems(""), "Title"), titles);
    }
}

#[test]
fn a_paused_update_suggests_a_rollback() {
    let mut world = World::with_nodes(1);
    for image in ["app", "missing"] {
        let mut spec = replicas(3);
        spec["UpdateConfig"] = json!({"Parallelism": 1, "FailureAction": "pause"});
        world.deploy("web", image, spec);
        world.run(10);
    }
    assert_eq!(
        columns(&world.problems(""), "Title Repair/Action"),
        ["The update of web is paused | roll-back-service"]
    );
    assert!(world.problem_text("").contains("The image missing is not available"));
}

#[test]
fn an_automatic_rollback_is_reported_for_a_while() {
    let mut world = World::with_nodes(1);
    for image in ["app", "crash"] {
        world.deploy("web", image, json!({"UpdateConfig": {"FailureAction": "rollback"}}));
        world.run(15);
    }
    assert_eq!(
        world.problem_text(""),
        "The update of web was rolled back | The container exited with code 3."
    );
    world.now = world.now.after(std::time::Duration::from_secs(900));
    assert_eq!(world.problem_text(""), "");
}

#[test]
fn the_rollback_of_a_canary_names_the_failure_of_its_task() {
    let mut world = World::with_nodes(1);
    let spec = json!({
        "Labels": {"swarm.canary": "1"},
        "Mode": {"Replicated": {"Replicas": 2}},
        "UpdateConfig": {"FailureAction": "rollback"},
    });

    for image in ["app", "crash"] {
        world.deploy("web", image, spec.clone());
        world.run(15);
    }

    assert_eq!(
        world.problem_text(""),
        "The update of web was rolled back | The container exited with code 3."
    );
}

#[test]
fn a_node_that_is_down_explains_its_services() {
    let mut world = World::with_nodes(2);
    world.deploy("web", "app", replicas(2));
    world.deploy(
        "db",
        "app",
        json!({"TaskTemplate": {"Placement": {"Constraints": ["node.hostname==n2"]}}}),
    );
    world.run(2);
    world.edit_node("n2", |node| node.status.state = NodeState::Down);
    world.run(2);
    assert_eq!(columns(&world.problems(""), "Title"), ["n2 is down", "db runs 0 of 1 task"]);
    assert!(world.problem_text("stack=db").ends_with("A task ran on n2, which is down."));
    assert_eq!(world.problem_text("service=web") + &world.problem_text("node=n1"), "");
}

#[test]
fn equal_findings_merge_and_only_an_admin_sees_them() {
    let mut world = World::with_nodes(12);
    let finding = Finding::warning("disk", "/data has 9 MiB free", "Remove files");
    world.findings =
        world.view.state.nodes().map(|node| finding.clone().on_node(Some(node.id()), "")).collect();
    assert_eq!(
        world.problem_text(""),
        "12 nodes are short of disk space | /data has 9 MiB free. This affects n1, n2, n3, n4, n5 and 7 more."
    );
    assert_eq!(world.problem_text("node=n7"), "n7 is short of disk space | /data has 9 MiB free.");
    world.view.principal.rights.role = UserRole::Deployer;
    assert_eq!(world.problem_text(""), "");
}

#[test]
fn a_clean_exit_without_attempts_left_and_a_global_job_without_a_node_are_problems() {
    let mut world = World::with_nodes(1);
    for condition in ["any", "on-failure"] {
        let mut spec = replicas(1);
        spec["TaskTemplate"]["RestartPolicy"] = json!({"Condition": condition, "MaxAttempts": 1});
        world.deploy(condition, "exit", spec);
    }
    world.deploy("job", "exit", json!({"Mode": {"GlobalJob": {}}, "TaskTemplate": {"Placement": {"Constraints": ["node.hostname==n2"]}}}));
    world.run(30);
    assert_eq!(
        columns(&world.problems(""), "Title"),
        ["any runs 0 of 1 task", "job runs on no node"]
    );
}

#[test]
fn a_problem_keeps_its_key_and_its_start_until_it_ends() {
    let mut world = World::with_nodes(1);
    let mut starts = swarm_health::StartTimes::default();
    let mut list_after = |world: &mut World, seconds| {
        world.run(seconds);
        let mut problems = world.find_problems();
        starts.backdate(&mut problems, world.now);
        Vec::from_iter(problems.into_iter().map(|problem| (problem.key, problem.since)))
    };
    let disk = |world: &World, text| {
        Finding::warning("disk", text, "").on_node(Some(world.node_id("n1")), "")
    };
    world.deploy("web", "crash", replicas(1));
    world.findings = vec![disk(&world, "9 MiB are free")];
    let first = list_after(&mut world, 20);
    assert_eq!(first[1], (format!("disk/{}", world.node_id("n1")), world.now));
    assert!(
        world.now.since(first[0].1).as_secs() > 15,
        "the state has the time of the first crash"
    );
    world.findings = vec![disk(&world, "3 MiB are free")];
    for _ in 0..8 {
        assert_eq!(list_after(&mut world, 60), first);
    }
    let findings = std::mem::take(&mut world.findings);
    assert_eq!(list_after(&mut world, 100).len(), 1);
    world.findings = findings;
    assert_eq!(list_after(&mut world, 1)[1].1, world.now);
}

#[test]
fn the_reason_for_a_deployment_can_still_be_redacted() {
    let mut world = World::with_nodes(1);
    world.view.principal.rights.role = UserRole::Viewer;
    world.error = Some("invalid environment variable: SCRIPT=exec: \"hunter2\"");
    world.deploy("web", "crash", replicas(1));
    world.run(5);
    assert_eq!(
        world.problem_text(""),
        "web runs 0 of 1 task | Invalid environment variable <redacted>."
    );
}

#[test]
fn a_full_disk_is_an_error_and_explains_a_waiting_task() {
    let mut world = World::with_nodes(1);
    world.deploy("web", "app:1", replicas(1));
    world.run(5);
    world.edit_node("n1", |node| node.description.engine.disk_full = true);
    world.deploy("web", "app:2", replicas(1));
    world.run(20);
    let problems = world.find_problems();
    assert_eq!(
        (problems[0].severity, &*problems[0].cause),
        (swarm_types::Severity::Error, "The disk is full, so new tasks avoid the node.")
    );
    assert!(
        problems[1].cause.contains("disk full on 1 node")
            && problems[1].advice.starts_with("Free some disk space"),
        "{problems:?}"
    );
    world.edit_node("n1", |node| node.description.engine.disk_full = false);
    assert_eq!(world.run(10).last().map(String::as_str), Some(""));
}

#[test]
fn the_stop_of_an_engine_is_no_problem_once_the_successor_runs() {
    for engine_stopped in [false, true] {
        let mut world = World::with_nodes(1);
        world.cause.engine_stopped = engine_stopped;
        world.deploy("web", "crash", replicas(1));
        world.run(13);
        world.error = None;
        world.run(8);
        assert_eq!(world.problem_text("").is_empty(), engine_stopped);
    }
}

#[test]
fn a_task_shows_its_restarts_and_keeps_the_output_of_its_health_check_private() {
    let mut world = World::with_nodes(1);
    world.deploy("web", "app:1", replicas(1));
    world.run(5);
    let task = world.view.state.tasks().next().unwrap().clone();
    let mut status = swarm_fixtures::crashed(task.status.clone());
    status.restarts.get_or_insert_default().cause.health_output = "password".into();

    let reports = [(task.id, status.clone())];
    let recorded = record_statuses(&world.view.state, world.node_id("n1"), &reports, world.now);
    world.commit(Actor::Agent, recorded.changes);

    for (role, is_shown) in [(UserRole::Operator, true), (UserRole::Viewer, false)] {
        world.view.principal.rights.role = role;
        let detail = world.get(tasks::detail, &format!("task={}", task.id));
        let mut redacted = status.to_api();
        world.view.redact_status(&mut redacted);

        assert_eq!(detail["Restarts"], 1);
        assert_eq!(detail["Phase"], "starting");
        for text in [detail.to_string(), json!(redacted).to_string()] {
            assert_eq!(text.contains("password"), is_shown, "{text}");
        }
    }
}
