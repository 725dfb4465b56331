//! Tests that removals and demotions return only when they have taken effect.

use crate::support::cluster::{id, node};
use crate::support::{CliOutput, FakeDaemon, Request};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicU32, Ordering};

const TIME: &str = "2024-01-01T00:00:00Z";
/// Each command with its output.
const REMOVALS: [(&str, &str); 2] =
    [("service rm web", "web\n"), ("stack rm s", "Removing service web\n")];

fn task(letter: char, service: char, state: &str) -> Value {
    json!({
        "ID": id(letter), "Version": {"Index": 3}, "CreatedAt": TIME, "UpdatedAt": TIME,
        "Spec": {}, "ServiceID": id(service), "Slot": 1, "NodeID": id('y'),
        "Status": {"Timestamp": TIME, "State": state}, "DesiredState": "remove",
    })
}

/// The task of `web` runs on `host-2` for three listings. That of another stack never stops.
fn stopping_daemon(node_state: &'static str) -> FakeDaemon {
    let listings = AtomicU32::new(0);
    FakeDaemon::new(move |request: &Request| {
        let response = match request.route.as_str() {
            "GET /services/web" => json!({
                "ID": id('a'), "Version": {"Index": 1}, "CreatedAt": TIME, "UpdatedAt": TIME,
                "Spec": {"Name": "web", "TaskTemplate": {}}, "Endpoint": {"Spec": {}},
            }),
            "DELETE /services/web" | "GET /services" => json!([]),
            "POST /swarm/stacks/s/remove" => {
                json!([{"Kind": "service", "Name": "web", "ID": id('a'), "Action": "remove"}])
            }
            "POST /swarm/stacks/removed/remove" => json!([]),
            "GET /tasks" => {
                let has_stopped = listings.fetch_add(1, Ordering::SeqCst) >= 3;
                let state = if has_stopped { "shutdown" } else { "running" };
                if request.query.contains("namespace") {
                    json!([task('t', 'a', state)])
                } else {
                    json!([task('t', 'a', state), task('u', 'b', "running")])
                }
            }
            "GET /nodes" => {
                let mut worker = node('y', "host-2", Value::Null);
                worker["Status"]["State"] = node_state.into();
                json!([worker])
            }
            _ => return None,
        };
        Some((200, response.to_string()))
    })
}

fn count_requests(daemon: &FakeDaemon, route: &str) -> usize {
    daemon.requests().iter().filter(|request| request.route == route).count()
}

#[test]
fn a_removal_returns_when_its_own_tasks_have_stopped() {
    for (line, out) in REMOVALS {
        let daemon = stopping_daemon("ready");

        let run = daemon.run(line);

        assert_eq!(run, CliOutput::ok(out));
        assert_eq!(count_requests(&daemon, "GET /tasks"), 4, "{line}");
    }
}

#[test]
fn a_repeated_removal_of_a_stack_waits_for_the_tasks_that_are_left() {
    let daemon = stopping_daemon("ready");

    let run = daemon.run("stack rm removed");

    assert_eq!(run.code, 0, "{run:?}");
    assert_eq!(count_requests(&daemon, "GET /tasks"), 4);
}

#[test]
fn a_removal_names_the_task_of_a_node_that_is_down() {
    for (line, out) in REMOVALS {
        let daemon = stopping_daemon("down");

        let run = daemon.run(line);

        assert_eq!((run.out.as_str(), run.code), (out, 1), "{run:?}");
        assert!(run.err.contains("their node is down: web.1 on host-2\n"), "{run:?}");
    }
}

#[test]
fn a_detached_removal_reads_no_task() {
    for (line, out) in REMOVALS {
        let daemon = stopping_daemon("down");

        let run = daemon.run(&line.replace(" rm ", " rm --detach "));

        assert_eq!(run, CliOutput::ok(out));
        assert_eq!(count_requests(&daemon, "GET /tasks"), 0, "{line}");
    }
}

#[test]
fn a_demotion_returns_when_the_node_has_left_the_managers() {
    let reads = AtomicU32::new(0);
    let by_id = format!("GET /nodes/{}", id('y'));
    let polled = by_id.clone();
    let daemon = FakeDaemon::new(move |request: &Request| {
        let manager = node('y', "host-2", json!({"Reachability": "reachable"}));
        let response = match request.route.as_str() {
            "GET /info" => json!({"Swarm": {"NodeID": id('x'), "NodeAddr": "10.0.0.1",
                "LocalNodeState": "active", "ControlAvailable": true, "Error": "",
                "RemoteManagers": null}}),
            route if route == polled && reads.fetch_add(1, Ordering::SeqCst) >= 2 => {
                node('y', "host-2", Value::Null)
            }
            _ => manager,
        };
        Some((200, response.to_string()))
    });

    let run = daemon.run("node demote host-2");

    assert_eq!(run, CliOutput::ok("Manager host-2 demoted in the swarm.\n"));
    assert_eq!(count_requests(&daemon, &by_id), 3);
}
