//! Tests names, ids and filters that are unknown, ambiguous or malformed.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use swarm_testkit::{AgentOptions, AgentProcess, Request, Role, SLEEP};
use swarm_tests::{
    LONG_TIMEOUT, create_service, error_message, expect_api_error, expect_daemon_error,
    expect_stderr, expect_stdout, node_id, service_spec, text_at,
};

use super::Setup;

pub(crate) fn unknown_names(setup: &Setup) -> Result<()> {
    let cluster = &setup.cluster;
    setup.expect_no_change(|| {
        for kind in ["service", "node", "task"] {
            let message = format!("{kind} nothing not found");
            expect_api_error(&setup.get(&format!("/{kind}s/nothing"))?, 404, &message)?;
            if kind != "task" {
                let removed =
                    cluster.api(1, &Request::new("DELETE", &format!("/{kind}s/nothing")))?;
                expect_api_error(&removed, 404, &message)?;
                let spec = &setup
                    .get(if kind == "node" { "/nodes/h2" } else { "/services/web" })?
                    .json()?["Spec"];
                let updated = setup.post(&format!("/{kind}s/nothing/update?version=1"), spec)?;
                expect_api_error(&updated, 404, &message)?;
            }
        }
        // These names are longer than an id or have characters that no id has.
        for odd in ["%2e%2e", "web%20", "a%2Fb", &"a".repeat(5000)] {
            let response = setup.get(&format!("/services/{odd}"))?;
            ensure!(
                response.status == 404 && !error_message(&response)?.is_empty(),
                "{odd}: {response}"
            );
        }
        for args in [
            &["node", "update", "--availability", "drain", "nothing"][..],
            &["node", "rm", "nothing"],
        ] {
            expect_daemon_error(&cluster.swarm(1, args)?, "node nothing not found")?;
        }
        expect_daemon_error(
            &cluster.swarm(1, &["service", "rm", "nothing"])?,
            "service nothing not found",
        )?;
        expect_daemon_error(
            &cluster.swarm(1, &["service", "update", "--force", "nothing"])?,
            "service nothing not found",
        )?;
        expect_stderr(
            &cluster.swarm(1, &["service", "ps", "nothing"])?,
            1,
            "no such service: nothing",
        )?;
        let output = cluster.swarm(1, &["service", "scale", "nothing=3"])?;
        ensure!(output.code() == Some(1) && output.stdout.is_empty(), "{output}");
        output.fails_with("service nothing not found")?;
        for (args, message) in [
            (["service", "inspect", "nothing"], "no such service: nothing"),
            (["node", "inspect", "nothing"], "node nothing not found"),
        ] {
            let output = cluster.swarm(1, &args)?;
            ensure!(output.code() == Some(1) && output.stdout == "[]\n", "{output}");
            output.fails_with(message)?;
        }
        Ok(())
    })
}

pub(crate) fn ambiguous_names(setup: &Setup) -> Result<()> {
    let cluster = &setup.cluster;
    // Creates services until two ids have the same first character.
    let mut by_first: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let web = setup.web_id()?;
    by_first.insert(web[..1].to_owned(), vec![web]);
    let mut number = 0;
    let (letter, same) = loop {
        if let Some(found) = by_first.iter().find(|(_, ids)| ids.len() > 1) {
            break found;
        }
        number += 1;
        ensure!(number < 37, "no two ids have the same first character: {by_first:?}");
        let id = create_service(cluster, 1, &service_spec(&format!("many-{number}"), SLEEP, 0))?;
        by_first.entry(id[..1].to_owned()).or_default().push(id);
    };
    setup.expect_no_change(|| {
        let message = format!("service {letter} is ambiguous (2 matches found)");
        expect_api_error(&setup.get(&format!("/services/{letter}"))?, 400, &message)?;
        let removed = cluster.api(1, &Request::new("DELETE", &format!("/services/{letter}")))?;
        expect_api_error(&removed, 400, &message)?;
        expect_daemon_error(&cluster.swarm(1, &["service", "rm", letter])?, &message)?;
        let output = cluster.swarm(1, &["service", "ps", letter])?;
        output.fails_with(&format!("multiple services found with provided prefix: {letter}"))
    })?;
    // A longer prefix is unambiguous, and a name takes precedence over any prefix.
    let longer = (1..=25).map(|end| &same[0][..end]).find(|prefix| !same[1].starts_with(prefix));
    let found = setup.get(&format!("/services/{}", longer.context("two equal ids")?))?.json()?;
    ensure!(found["ID"] == same[0], "{found}");
    let named = create_service(cluster, 1, &service_spec(letter, SLEEP, 0))?;
    let found = setup.get(&format!("/services/{letter}"))?.json()?;
    ensure!(found["ID"] == named, "{found}");
    expect_stdout(cluster.swarm(1, &["service", "rm", letter])?, letter)?;

    // Two nodes have the same hostname.
    let twin = AgentOptions {
        name: "twin".to_owned(),
        hostname: Some("h2".to_owned()),
        ..AgentOptions::default()
    };
    let twin = AgentProcess::start(cluster.host(2), twin)?;
    let token = cluster.join_token(Role::Worker)?.1;
    twin.swarm(&["join", "--token", &token, &format!("{}:2377", cluster.host(1).ip())])?.ok()?;
    cluster.wait_ready(1, 2)?;
    setup.expect_no_change(|| {
        let message = "node h2 is ambiguous (2 matches found)";
        expect_api_error(&setup.get("/nodes/h2")?, 400, message)?;
        for args in [
            &["node", "update", "--availability", "drain", "h2"][..],
            &["node", "rm", "--force", "h2"],
        ] {
            expect_daemon_error(&cluster.swarm(1, args)?, message)?;
        }
        cluster.swarm(1, &["node", "inspect", "h2"])?.fails_with(message)
    })?;
    let id = node_id(&twin)?;
    twin.swarm(&["leave"])?.ok()?;
    cluster.until("the twin down", LONG_TIMEOUT, || {
        let node = setup.get(&format!("/nodes/{id}"))?.json()?;
        ensure!(node["Status"]["State"] == "down", "{node}");
        Ok(())
    })?;
    expect_stdout(cluster.swarm(1, &["node", "rm", &id])?, &id)?;
    let node = setup.get("/nodes/h2")?.json()?;
    ensure!(text_at(&node, "/ID") == Some(node_id(cluster.agent(2))?), "{node}");
    twin.stop()
}

pub(crate) fn bad_filters_are_refused(setup: &Setup) -> Result<()> {
    let with = |path: &str, filters: &str| {
        setup.cluster.api(1, &Request::get(path).query("filters", filters))
    };
    for path in ["/nodes", "/services", "/tasks"] {
        expect_api_error(
            &with(path, &json!({"colour": {"red": true}}).to_string())?,
            400,
            "invalid filter 'colour'",
        )?;
        for malformed in ["x", "[]", "{", "{\"id\": 5}"] {
            let response = with(path, malformed)?;
            ensure!(
                response.status == 400 && error_message(&response)?.contains("filter"),
                "{malformed}: {response}"
            );
        }
        // Clients send both forms.
        for known in ["{}", "", "{\"id\":{\"x\":true}}", "{\"id\":[\"x\"]}"] {
            ensure!(with(path, known)?.status == 200, "{known}");
        }
    }
    for (path, filters, word) in [
        ("/nodes", json!({"role": ["king"]}), "king"),
        ("/nodes", json!({"membership": ["half"]}), "half"),
        ("/tasks", json!({"desired-state": ["asleep"]}), "asleep"),
    ] {
        let response = with(path, &filters.to_string())?;
        ensure!(
            response.status == 400 && error_message(&response)?.contains(word),
            "{filters}: {response}"
        );
    }
    let output = setup.cluster.swarm(1, &["node", "ls", "--filter", "role"])?;
    ensure!(output.code() == Some(125), "{output}");
    output.fails_with("bad format of filter (expected name=value)")?;
    expect_daemon_error(
        &setup.cluster.swarm(1, &["service", "ls", "--filter", "colour=red"])?,
        "invalid filter 'colour'",
    )
}
