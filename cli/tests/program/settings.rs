//! Tests when the wait of `swarm update` ends.

use crate::support::FakeDaemon;
use crate::support::cluster::{id, swarm};
use serde_json::json;
use std::sync::atomic::{AtomicUsize, Ordering};

const PROGRESS: &str = "GET /swarm/settings/progress";

/// The proxy of `h1` goes through the phases, and repeats the last. `h2` is down.
fn daemon_with_proxy(phases: &'static [&'static str]) -> FakeDaemon {
    let polls = AtomicUsize::new(0);
    FakeDaemon::new(move |request| {
        let response = match request.route.as_str() {
            "GET /swarm" => swarm(),
            "GET /nodes" => json!([]),
            PROGRESS => {
                let phase = phases[polls.fetch_add(1, Ordering::SeqCst).min(phases.len() - 1)];
                let down = json!({"Phase": "absent", "Message": "it is down"});
                json!([
                    {"NodeID": id('x'), "Name": "h1", "Encryption": {"Phase": "applied"},
                        "Proxy": {"Phase": phase, "Message": "port 80 is in use"}},
                    {"NodeID": id('y'), "Name": "h2", "Encryption": down, "Proxy": down},
                ])
            }
            _ => json!({}),
        };
        Some((200, response.to_string()))
    })
}

fn count_polls(daemon: &FakeDaemon) -> usize {
    daemon.requests().iter().filter(|request| request.route == PROGRESS).count()
}

#[test]
fn an_update_waits_for_the_nodes_and_names_one_that_is_down() {
    let daemon = daemon_with_proxy(&["pending", "failed", "applied"]);

    let run = daemon.run("update --proxy=on");

    assert_eq!((run.code, count_polls(&daemon)), (0, 3), "{run:?}");
    assert_eq!(run.err, "WARNING: h2: it is down, and applies the settings when it returns\n");
}

#[test]
fn a_new_ui_host_waits_for_the_proxies() {
    let daemon = daemon_with_proxy(&["pending", "applied"]);

    let run = daemon.run("update --ui-host ui.test");

    assert_eq!((run.code, count_polls(&daemon)), (0, 2), "{run:?}");
}

#[test]
fn an_update_fails_if_a_node_cannot_apply_it() {
    let run = daemon_with_proxy(&["failed"]).run("update --proxy=on");

    assert_eq!((run.out.as_str(), run.code), ("Swarm updated.\n", 1));
    assert!(run.err.contains("h1: port 80 is in use"), "{run:?}");
}

#[test]
fn an_update_waits_only_for_the_settings_of_its_flags() {
    for (flags, polls) in
        [("--encrypt=off", 1), ("--task-history-limit 9", 0), ("--proxy=on --detach", 0)]
    {
        let daemon = daemon_with_proxy(&["pending"]);

        let run = daemon.run(&format!("update {flags}"));

        assert_eq!((run.code, count_polls(&daemon)), (0, polls), "{flags}: {run:?}");
    }
}

#[test]
fn an_update_does_not_wait_for_a_server_without_the_endpoint() {
    for status in [403, 404] {
        let daemon = FakeDaemon::new(move |request| match request.route.as_str() {
            "GET /swarm" => Some((200, swarm().to_string())),
            "GET /nodes" => Some((200, json!([]).to_string())),
            PROGRESS => Some((status, json!({"message": "not supported"}).to_string())),
            _ => Some((200, json!({}).to_string())),
        });

        let run = daemon.run("update --proxy=on");

        assert_eq!((run.code, count_polls(&daemon)), (0, 1), "{status}: {run:?}");
    }
}
