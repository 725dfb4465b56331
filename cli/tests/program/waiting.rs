//! Tests when the wait for a service or for a drain ends.

use crate::support::FakeDaemon;
use crate::support::cluster::{id, node};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

const CHANGED_AT: &str = "2024-01-02T00:00:00Z";
const SERVICE_VERSION: u32 = 10;

/// `number` is the id and the version. The task is in slot 1.
fn task(number: u32, state: &str, desired: &str) -> Value {
    json!({"ID": format!("{number:0>25}"), "Version": {"Index": number}, "CreatedAt": CHANGED_AT, "UpdatedAt": CHANGED_AT, "Spec": {},
        "ServiceID": id('s'), "Slot": 1, "NodeID": id('x'), "DesiredState": desired, "Status": {"State": state}})
}

/// Serves one node, and the service `web` with a monitoring period of an hour. `tasks` maps the
/// poll number to the tasks. The fiftieth poll fails, so that no test hangs. The first reads of the
/// tasks meet an election and a slow manager.
fn daemon(
    node_state: &str,
    availability: &str,
    tasks: impl Fn(u32) -> Vec<Value> + Send + Sync + 'static,
) -> FakeDaemon {
    daemon_with(&[], node_state, availability, tasks)
}

/// `extra` holds further responses by the end of their path.
fn daemon_with(
    extra: &[(&'static str, Value)],
    node_state: &str,
    availability: &str,
    tasks: impl Fn(u32) -> Vec<Value> + Send + Sync + 'static,
) -> FakeDaemon {
    let extra = extra.to_vec();
    let polls = AtomicU32::new(0);
    let has_leader = AtomicBool::new(false);
    let has_manager = AtomicBool::new(false);
    let mut node = node('x', "h1", Value::Null);
    node["Status"]["State"] = node_state.into();
    node["Spec"]["Availability"] = availability.into();
    let service = json!({"ID": id('s'), "Version": {"Index": SERVICE_VERSION}, "CreatedAt": CHANGED_AT, "UpdatedAt": CHANGED_AT,
        "Spec": {"Name": "web", "Mode": {"Replicated": {"Replicas": 1}}, "UpdateConfig": {"Monitor": 3_600_000_000_000_u64}}});
    FakeDaemon::new(move |request| {
        if let Some((_, response)) = extra.iter().find(|(end, _)| request.route.ends_with(end)) {
            return Some((200, response.to_string()));
        }
        let response = match request.route.as_str() {
            "GET /tasks" if !has_leader.swap(true, Ordering::SeqCst) => {
                return Some((
                    500,
                    json!({"message": "The swarm does not have a leader."}).to_string(),
                ));
            }
            "GET /tasks" if !has_manager.swap(true, Ordering::SeqCst) => {
                return Some((503, json!({"message": "This node is not a swarm manager. Manager is being prepared."}).to_string()));
            }
            "GET /tasks" => Some(polls.fetch_add(1, Ordering::SeqCst))
                .filter(|poll| *poll < 50)
                .map(&tasks)?
                .into(),
            "GET /nodes" => json!([node]),
            "GET /services" => json!([service]),
            "GET /swarm/volume-uses" => json!([]),
            route if route.contains(" /nodes/") => node.clone(),
            _ => service.clone(),
        };
        Some((200, response.to_string()))
    })
}

#[test]
fn old_tasks_need_no_verification_and_old_failures_do_not_count() {
    let daemon = daemon("ready", "active", |poll| {
        let mut current = task(9, if poll == 0 { "starting" } else { "running" }, "running");
        current["UpdatedAt"] = "2024-01-01T00:00:00Z".into();
        (1..5).map(|number| task(number, "failed", "shutdown")).chain([current]).collect()
    });
    let run = daemon.run("service scale web=1");
    assert!(
        run.out.ends_with("1 out of 1 tasks\nverify: Service web converged\n") && run.code == 0,
        "{run:?}"
    );
}

#[test]
fn three_failures_end_the_wait_even_without_a_task_history() {
    let rejected = daemon("ready", "active", |poll| vec![task(11 + poll, "rejected", "ready")]);
    let deleted = daemon("ready", "active", |poll| vec![task(11 + poll, "ready", "ready")]);
    for (daemon, report) in [(rejected, "web.1 on h1: rejected"), (deleted, "--task-history-limit")]
    {
        let run = daemon.run("service scale web=1");
        assert!(
            run.code == 1 && run.err.contains("a task failed 3 times") && run.err.contains(report),
            "{run:?}"
        );
        assert_eq!(
            run.out.contains("\nweb.1 on h1: rejected\n"),
            report.starts_with("web"),
            "the progress shows a known failure: {run:?}"
        );
    }
}

#[test]
fn the_wait_for_a_drain_fails_if_the_node_cannot_become_empty() {
    for (state, availability, flags, error) in [
        ("down", "drain", "", "node h1 is down and cannot confirm that its tasks have stopped\n"),
        (
            "ready",
            "active",
            "--availability drain",
            "the availability of node h1 changed to active\n",
        ),
        ("ready", "active", "", "--wait requires --availability drain\n"),
    ] {
        let run = daemon(state, availability, |_| vec![task(1, "running", "shutdown")])
            .run(&format!("node update --wait {flags} h1"));
        assert_eq!((run.err.as_str(), run.code), (error, 1));
    }
}

#[test]
fn a_drain_succeeds_only_if_the_replacement_works() {
    for (state, error, expected) in [
        ("running", "", ""),
        ("failed", "task: non-zero exit (1)", "web.1 does not run: task: non-zero exit (1)\n"),
        ("pending", "no suitable node", "web.1 does not run: no suitable node\n"),
    ] {
        let daemon = daemon("ready", "drain", move |poll| {
            let mut new = task(2, state, "running");
            new["NodeID"] = id('y').into();
            new["Status"] =
                json!({"State": state, "Err": error, "ContainerStatus": {"Healthy": true}});
            match poll {
                0 => vec![task(1, "running", "running")],
                1 => vec![task(1, "shutdown", "shutdown")],
                _ => vec![new],
            }
        });
        let run = daemon.run("node update --wait h1");
        assert!(run.err.ends_with(expected) && (run.code == 0) == expected.is_empty(), "{run:?}");
    }
}

#[test]
fn an_update_that_is_rolled_back_fails() {
    let service = json!({"ID": id('s'), "Version": {"Index": 1}, "CreatedAt": CHANGED_AT, "UpdatedAt": CHANGED_AT,
        "Spec": {"Name": "web"}, "UpdateStatus": {"State": "rollback_completed", "Message": "rollback completed"}});
    let run = FakeDaemon::new(move |_| Some((200, service.to_string())))
        .run("service update --env-add A=1 web");
    assert_eq!(
        (run.err.as_str(), run.code),
        ("service web was not updated: rollback completed\n", 1)
    );
}

#[test]
fn a_repeated_drain_fails_while_a_moved_slot_is_down() {
    let mut failed = task(7, "failed", "shutdown");
    failed["NodeID"] = id('y').into();
    let daemon = daemon_with(
        &[("/drain", json!({"MovedSlots": {"web": [1]}}))],
        "ready",
        "drain",
        move |_| vec![failed.clone()],
    );
    let run = daemon.run("node drain h1");
    assert!(run.code == 1 && run.err.contains("web.1 does not run"), "{run:?}");
}

#[test]
fn a_drain_needs_a_flag_for_a_slot_that_waits_for_its_data() {
    let uses =
        json!([{"Volume": "/srv", "Service": "web", "Slot": 1, "Node": "h1", "Sticky": true}]);
    let extra = [("/volume-uses", uses), ("/drain", json!({"ImmovableData": ["/srv"]}))];

    for (flags, code) in [("", 1), ("--move-volumes", 1), ("--move-volumes --leave-data", 0)] {
        let daemon =
            daemon_with(&extra, "ready", "drain", |_| vec![task(1, "shutdown", "shutdown")]);

        let run = daemon.run(&format!("node drain {flags} h1"));

        let is_refused = run.err.contains("--leave-data") && run.err.contains("h1 is unchanged");
        assert_eq!((run.code, is_refused), (code, code == 1), "{run:?}");
        assert_eq!(run.out.contains("Node h1 is drained."), code == 0, "{run:?}");
    }
}

#[test]
fn a_drain_waits_for_the_report_that_a_new_volume_is_empty() {
    let mut node = node('x', "h1", Value::Null);
    node["Status"]["State"] = "ready".into();
    node["Spec"]["Availability"] = "drain".into();
    let unchecked = json!([{"Volume": "data", "Service": "web", "Slot": 1, "Node": "h1",
        "Sticky": true, "Unchecked": true}]);
    let polls = AtomicU32::new(0);
    let daemon = FakeDaemon::new(move |request| {
        let response = match request.route.as_str() {
            "GET /swarm/volume-uses" if polls.fetch_add(1, Ordering::SeqCst) < 2 => {
                unchecked.clone()
            }
            "GET /nodes" => json!([node]),
            route if route.contains(" /nodes/") => node.clone(),
            "GET /swarm/volume-uses" | "GET /tasks" | "GET /services" => json!([]),
            _ => json!({}),
        };
        Some((200, response.to_string()))
    });

    let run = daemon.run("node drain h1");

    assert!(run.code == 0 && run.out.contains("Node h1 is drained."), "{run:?}");
}

#[test]
fn an_update_fails_if_its_constraint_excludes_the_data() {
    let mut pending = task(11, "pending", "ready");
    pending["Status"]["Err"] = "volume rows is on node h1".into();
    let obstacles = json!({"TaskApartFromData": pending["ID"]});
    let daemon = daemon_with(&[("/obstacles", obstacles)], "ready", "active", move |_| {
        vec![pending.clone()]
    });

    let run = daemon.run("service update --constraint-add node.hostname==h2 web");

    let error = "service web did not converge: volume rows is on node h1\n";
    assert_eq!((run.err.as_str(), run.code), (error, 1));
}

#[test]
fn each_command_fails_beside_a_stopped_dependency() {
    let obstacles =
        json!({"Dependencies": [{"Message": "web depends on db", "IsStarting": false}]});
    let mut running = task(9, "running", "running");
    running["Status"]["ContainerStatus"] = json!({"Healthy": true});
    let daemon = daemon_with(&[("/obstacles", obstacles)], "ready", "active", move |_| {
        vec![running.clone()]
    });
    for line in ["service update --env-add A=1 web", "service scale web=1", "service rollback web"]
    {
        let run = daemon.run(line);
        assert_eq!((run.err.lines().last(), run.code), (Some("web depends on db"), 1), "{line}");
    }
}

/// Serves `web` with a healthy task for each replica, and its sidecar `logs`. `status` maps the
/// number of a read to the status of the sidecar's task.
fn daemon_with_sidecar(replicas: u32, status: fn(u32) -> Value) -> FakeDaemon {
    let service = |letter, name: &str, labels: Value| {
        json!({
            "ID": id(letter), "Version": {"Index": SERVICE_VERSION},
            "CreatedAt": CHANGED_AT, "UpdatedAt": CHANGED_AT,
            "Spec": {"Name": name, "Labels": labels, "Mode": {"Replicated": {"Replicas": replicas}}},
        })
    };
    let web = service('s', "web", json!({}));
    let logs = service('c', "logs", json!({"swarm.sidecar-of": "web"}));
    let reads = AtomicU32::new(0);

    FakeDaemon::new(move |request| {
        let mut running = task(11, "running", "running");
        running["Status"]["ContainerStatus"] = json!({"Healthy": true});

        let response = match request.route.as_str() {
            "GET /tasks" if request.query.contains(&id('c')) => {
                running["Status"] = status(reads.fetch_add(1, Ordering::SeqCst));
                json!([running])
            }
            "GET /tasks" if replicas == 0 => json!([]),
            "GET /tasks" => json!([running]),
            "GET /nodes" => json!([node('x', "h1", Value::Null)]),
            "GET /services" => json!([web, logs]),
            _ => web.clone(),
        };
        Some((200, response.to_string()))
    })
}

fn crash_after_start(read: u32) -> Value {
    match read {
        0 => json!({"State": "running", "ContainerStatus": {"Healthy": true}}),
        _ => json!({"State": "failed", "Err": "task: non-zero exit (3)"}),
    }
}

#[test]
fn an_update_that_crashes_a_sidecar_fails() {
    let daemon = daemon_with_sidecar(1, crash_after_start);

    let run = daemon.run("service update --env-add A=1 web");

    let error = "a sidecar does not work: logs.1 does not run: task: non-zero exit (3)\n";
    assert_eq!((run.err.as_str(), run.code), (error, 1));
}

#[test]
fn an_update_succeeds_with_a_healthy_sidecar_or_without_replicas() {
    let healthy = daemon_with_sidecar(
        1,
        |_| json!({"State": "running", "ContainerStatus": {"Healthy": true}}),
    );
    let scaled_to_zero = daemon_with_sidecar(0, crash_after_start);

    for daemon in [healthy, scaled_to_zero] {
        let run = daemon.run("service update --env-add A=1 web");

        assert_eq!(run.code, 0, "{run:?}");
    }
}

#[test]
fn a_scaling_waits_for_the_old_replica_that_an_update_keeps() {
    let service = |state: &str| {
        json!({
            "ID": id('s'), "Version": {"Index": SERVICE_VERSION},
            "CreatedAt": CHANGED_AT, "UpdatedAt": CHANGED_AT,
            "Spec": {
                "Name": "web", "Mode": {"Replicated": {"Replicas": 1}},
                "UpdateConfig": {"Monitor": 1},
            },
            "UpdateStatus": {"State": state, "Message": "the new task has failed"},
        })
    };
    // The crash of the new task ends the surplus, and the next poll shows the pause.
    let listings = AtomicU32::new(0);
    let daemon = FakeDaemon::new(move |request| {
        let new = task(11, "running", "running");
        let mut old = task(9, "running", "running");
        old["Slot"] = 2.into();

        let response = match request.route.as_str() {
            "GET /tasks" if request.query.contains("up-to-date") => json!([new]),
            "GET /tasks" if listings.fetch_add(1, Ordering::SeqCst) == 0 => json!([new, old]),
            "GET /tasks" => json!([old]),
            "GET /nodes" => json!([node('x', "h1", Value::Null)]),
            "GET /services" => json!([]),
            _ if listings.load(Ordering::SeqCst) > 1 => service("paused"),
            _ => service("updating"),
        };
        Some((200, response.to_string()))
    });

    let run = daemon.run("service scale web=1");

    assert!(run.code == 1 && run.err.contains("paused"), "{run:?}");
    assert!(!run.out.contains("converged"), "{run:?}");
}

#[test]
fn a_dead_slot_ends_the_wait() {
    let dead = task(9, "orphaned", "shutdown");
    let obstacles =
        json!({"DeadSlots": [{"Service": "web", "LastTask": dead["ID"], "IsCanary": false}]});
    let extra = [("/obstacles", obstacles), ("009", dead.clone())];
    let run = daemon_with(&extra, "ready", "active", move |_| vec![dead.clone()])
        .run("service scale web=1");
    assert!(
        run.code == 1
            && run.err.ends_with("--force web` starts it again.\nweb.1 on h1: orphaned\n"),
        "{run:?}"
    );
}

#[test]
fn an_update_guesses_about_an_exit_with_0_only_if_the_manager_does_not_answer() {
    for (condition, obstacles, code) in [
        ("any", json!({"MayExit": true}), 0),
        ("none", json!({"MayExit": false}), 1),
        ("none", json!({}), 0),
        ("any", json!({}), 1),
    ] {
        let service = json!({
            "ID": id('s'), "Version": {"Index": 1},
            "CreatedAt": CHANGED_AT, "UpdatedAt": CHANGED_AT,
            "Spec": {"Name": "web", "TaskTemplate": {"RestartPolicy": {"Condition": condition}}},
            "UpdateStatus": {"State": "completed"},
        });
        let extra = [("/web", service), ("/obstacles", obstacles)];
        let daemon =
            daemon_with(&extra, "ready", "active", |_| vec![task(11, "complete", "shutdown")]);

        let run = daemon.run("service update --label-add a=1 web");

        assert_eq!(run.code, code, "{condition}: {run:?}");
    }
}

#[test]
fn a_running_update_reports_an_exit_with_0_only_if_it_is_a_fault() {
    for may_exit in [true, false] {
        let service = json!({
            "ID": id('s'), "Version": {"Index": 1},
            "CreatedAt": CHANGED_AT, "UpdatedAt": CHANGED_AT,
            "Spec": {"Name": "web"},
            "UpdateStatus": {"State": "updating"},
        });
        let extra = [("/web", service), ("/obstacles", json!({"MayExit": may_exit}))];
        let daemon = daemon_with(&extra, "ready", "active", |poll| match poll {
            0 | 1 => vec![task(11, "complete", "shutdown")],
            // This update never ends, so a malformed task ends the wait.
            _ => vec![json!("no task")],
        });

        let run = daemon.run("service update --label-add a=1 web");

        let is_reported = format!("{run:?}").contains("needs --mode replicated-job");
        assert_eq!(is_reported, !may_exit, "{run:?}");
    }
}

#[test]
fn an_exit_after_docker_stop_fails_an_update_although_the_service_may_exit() {
    let service = json!({
        "ID": id('s'), "Version": {"Index": 1},
        "CreatedAt": CHANGED_AT, "UpdatedAt": CHANGED_AT,
        "Spec": {"Name": "web", "TaskTemplate": {"RestartPolicy": {"Condition": "none"}}},
        "UpdateStatus": {"State": "completed"},
    });
    let extra = [("/web", service), ("/obstacles", json!({"MayExit": true}))];
    let daemon = daemon_with(&extra, "ready", "active", |_| {
        let mut stopped = task(11, "complete", "shutdown");
        stopped["Status"]["Cause"] = json!({"ClientStopped": true});
        vec![stopped]
    });

    let run = daemon.run("service update --label-add a=1 web");

    assert_eq!(run.code, 1, "{run:?}");
}

#[test]
fn a_global_service_needs_no_task_on_a_node_that_it_has_left() {
    let service = json!({"ID": id('s'), "Version": {"Index": 1}, "CreatedAt": CHANGED_AT, "UpdatedAt": CHANGED_AT,
        "Spec": {"Name": "web", "Mode": {"Global": {}}, "UpdateConfig": {"Monitor": 1}}});
    let mut left = task(8, "shutdown", "shutdown");
    left["NodeID"] = id('y').into();
    let daemon = daemon_with(&[("/web", service)], "ready", "active", move |_| {
        vec![left.clone(), task(9, "running", "running")]
    });
    assert_eq!(daemon.run("service update --label-add a=1 web").code, 0);
}

#[test]
fn the_same_secret_fails_after_its_rejection() {
    let object = |letter, spec| json!({"ID": id(letter), "Version": {"Index": 1}, "CreatedAt": CHANGED_AT, "UpdatedAt": CHANGED_AT, "Spec": spec});
    let service = object(
        's',
        json!({"Name": "web", "TaskTemplate": {"ContainerSpec": {"Secrets": [{"SecretID": id('k')}]}}}),
    );
    let extra = [
        ("/key", object('k', json!({"Name": "key"}))),
        ("versions", json!([{"ID": id('k'), "Current": 2, "Services": {"web": [1]}}])),
        ("/services", json!([service])),
        ("/obstacles", json!({"RejectedPayloads": [id('k')]})),
    ];
    let run = daemon_with(&extra, "ready", "active", |_| Vec::new())
        .run("secret update key /proc/version");
    assert!(
        run.code == 1
            && run.err.starts_with("service web keeps an older version")
            && !run.out.contains("converged"),
        "{run:?}"
    );
}
