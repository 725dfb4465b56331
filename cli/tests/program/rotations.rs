//! Tests when the wait for a rotation of the root certificate ends.

use crate::support::FakeDaemon;
use crate::support::cluster::{node, swarm};
use serde_json::{Value, json};

/// `h1` has the new certificate and the new root. `h2` is down, and has neither.
fn daemon_with_down_node(is_in_progress: bool) -> FakeDaemon {
    let tls = json!({"TrustRoot": "PEM", "CertIssuerPublicKey": "bmV3"});
    let mut cluster = swarm();
    cluster["TLSInfo"] = tls.clone();
    cluster["RootRotationInProgress"] = is_in_progress.into();
    let mut renewed = node('x', "h1", Value::Null);
    renewed["Description"]["TLSInfo"] = tls;
    let mut down = node('y', "h2", Value::Null);
    down["Status"]["State"] = "down".into();

    FakeDaemon::new(move |request| {
        let response = match request.route.as_str() {
            "GET /swarm" => cluster.clone(),
            "GET /nodes" => json!([renewed, down]),
            _ => json!({}),
        };
        Some((200, response.to_string()))
    })
}

#[test]
fn a_rotation_that_a_down_node_holds_up_fails_with_its_name() {
    let run = daemon_with_down_node(true).run("ca --rotate --quiet");

    assert_eq!((run.out.as_str(), run.code), ("", 1));
    assert!(run.err.contains("because these nodes are down: h2\n"), "{run:?}");
}

#[test]
fn a_complete_rotation_only_warns_of_a_down_node() {
    let run = daemon_with_down_node(false).run("ca --rotate --quiet");

    assert_eq!((run.out.as_str(), run.code), ("PEM\n", 0));
    assert!(run.err.ends_with("still trust the old root: h2\n"), "{run:?}");
}
