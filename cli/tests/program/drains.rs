//! Tests when the wait for a drain ends.

use crate::support::FakeDaemon;
use crate::support::cluster::{id, node};
use crate::support::scripted::{
    CRASH_REPORT, ScriptedCluster, blame, crashed_task, list_verdict_queries, success, task,
    verdict,
};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicU32, Ordering};

const NOT_REPLACED: &str = "node h1 is empty, but not all of its tasks work elsewhere:\n";

/// `web.1` stops on `h1`, and `successor` follows on `h2`. The first reads of the tasks meet an
/// election and a slow manager.
fn draining(mut cluster: ScriptedCluster, mut successor: Value) -> ScriptedCluster {
    successor["NodeID"] = id('y').into();

    cluster.node["Spec"]["Availability"] = "drain".into();
    cluster.outage = Some("/tasks");
    cluster.listings = vec![
        vec![task(1, "running", "running")],
        vec![task(1, "shutdown", "shutdown")],
        vec![successor],
    ];
    cluster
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
        let mut cluster = ScriptedCluster::with_verdicts(&[success("done")]);
        cluster.node["Status"]["State"] = state.into();
        cluster.node["Spec"]["Availability"] = availability.into();
        cluster.listings = vec![vec![task(1, "running", "shutdown")]];

        let run = cluster.serve().run(&format!("node update --wait {flags} h1"));

        assert_eq!((run.err.as_str(), run.code), (error, 1));
    }
}

#[test]
fn an_update_to_drain_waits_for_the_stops_and_only_names_a_down_node() {
    const DOWN: &str = "WARNING: node h1 is down and cannot confirm that its tasks have stopped\n";

    for (state, flags, listings, warning) in
        [("ready", "", 3, ""), ("ready", "--detach", 0, ""), ("down", "", 1, DOWN)]
    {
        let mut cluster = ScriptedCluster::with_verdicts(&[verdict("failed", "no node", "")]);
        cluster.node["Status"]["State"] = state.into();
        cluster.node["Spec"]["Availability"] = "drain".into();
        cluster.listings = vec![
            vec![task(1, "running", "running")],
            vec![task(1, "running", "shutdown")],
            vec![task(1, "shutdown", "shutdown")],
        ];
        let daemon = cluster.serve();

        let run = daemon.run(&format!("node update --availability drain {flags} h1"));

        let reads =
            daemon.requests().iter().filter(|request| request.route == "GET /tasks").count();
        assert_eq!((run.out.as_str(), run.err.as_str(), run.code), ("h1\n", warning, 0));
        assert_eq!(reads, listings, "{state} {flags}");
    }
}

#[test]
fn a_drain_waits_for_the_verdict_on_its_slots() {
    let mut unplaced = verdict("updating", "no node", "no suitable node");
    unplaced["Since"] = "2024-01-02T03:04:05Z".into();
    let cluster = ScriptedCluster::with_verdicts(&[unplaced, success("done")]);
    let daemon = draining(cluster, task(2, "running", "running")).serve();

    let run = daemon.run("node update --wait h1");

    assert_eq!((run.err.as_str(), run.code), ("", 0));
    assert_eq!(
        list_verdict_queries(&daemon),
        ["slots=1", "since=2024-01-02T03%3A04%3A05Z&slots=1"]
    );
}

#[test]
fn a_drain_fails_with_the_verdict_on_a_slot_that_does_not_work() {
    let crashed = crashed_task();
    for (last, expected) in [
        (
            blame(&crashed, verdict("failed", "crashing", "a task failed 3 times")),
            format!("web does not work: a task failed 3 times\nweb.1 on h2: {CRASH_REPORT}"),
        ),
        (
            blame(&crashed, verdict("failed", "sidecar", "logs: a task failed 3 times")),
            "a sidecar of web does not work: logs: a task failed 3 times\n".to_owned(),
        ),
        (verdict("failed", "dependency", "web depends on db"), "web depends on db\n".to_owned()),
        // The managers wait longer for a node than a drain does.
        (
            verdict("updating", "no node", "no suitable node"),
            "web does not work: no suitable node\n".to_owned(),
        ),
    ] {
        let cluster = draining(ScriptedCluster::with_verdicts(&[last]), crashed.clone());

        let run = cluster.serve().run("node update --wait h1");

        assert_eq!((run.err, run.code), (format!("{NOT_REPLACED}{expected}"), 1));
    }
}

#[test]
fn without_a_verdict_a_drain_succeeds_only_if_the_replacement_works() {
    let error = format!(
        "{NOT_REPLACED}web does not work: a task ended, and the restart policy allows no further \
         attempt\nweb.1 on h2: {CRASH_REPORT}"
    );

    for (successor, expected) in
        [(task(11, "running", "running"), ("", 0)), (crashed_task(), (error.as_str(), 1))]
    {
        let cluster = draining(ScriptedCluster::without_verdict(404), successor);

        let run = cluster.serve().run("node update --wait h1");

        assert_eq!((run.err.as_str(), run.code), expected);
    }
}

#[test]
fn a_repeated_drain_fails_while_a_moved_slot_is_down() {
    let failure = verdict("failed", "not restarted", "a task ended");
    let mut cluster = ScriptedCluster::with_verdicts(&[failure]);
    cluster.node["Spec"]["Availability"] = "drain".into();
    cluster.listings = vec![Vec::new()];
    cluster.extra = vec![("/drain".to_owned(), json!({"MovedSlots": {"web": [1, 3]}}))];
    let daemon = cluster.serve();

    let run = daemon.run("node drain h1");

    assert!(run.code == 1 && run.err.ends_with("web does not work: a task ended\n"), "{run:?}");
    assert_eq!(list_verdict_queries(&daemon), ["slots=1%2C3"]);
}

#[test]
fn a_drain_needs_a_flag_for_a_slot_that_waits_for_its_data() {
    let uses =
        json!([{"Volume": "/srv", "Service": "web", "Slot": 1, "Node": "h1", "Sticky": true}]);

    for (flags, code) in [("", 1), ("--move-volumes", 1), ("--move-volumes --leave-data", 0)] {
        let mut cluster = ScriptedCluster::with_verdicts(&[verdict("failed", "no node", "")]);
        cluster.node["Spec"]["Availability"] = "drain".into();
        cluster.listings = vec![vec![task(1, "shutdown", "shutdown")]];
        cluster.extra = vec![
            ("/volume-uses".to_owned(), uses.clone()),
            ("/drain".to_owned(), json!({"ImmovableData": ["/srv"]})),
        ];

        let run = cluster.serve().run(&format!("node drain {flags} h1"));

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
