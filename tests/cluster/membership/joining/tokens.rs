//! Tests valid and invalid join tokens.

use std::thread;

use anyhow::{Context, Result, anyhow, ensure};
use serde_json::{Value, json};
use swarm_pki::JoinToken;
use swarm_testkit::{Cluster, Request, Response, Role};
use swarm_tests::{
    TIMEOUT, error_message, expect_api_error, expect_daemon_error, expect_joined_as, expect_stderr,
    expect_stdout, node_id, swarm_info, text,
};

use super::Setup;

pub(crate) fn join_token_prints_what_docker_prints(setup: &Setup) -> Result<()> {
    let cluster = &setup.cluster;
    for (role, word) in [(Role::Worker, "worker"), (Role::Manager, "manager")] {
        let (_, token) = cluster.join_token(role)?;
        let how = how_to_join(word, &token, &setup.remote(1));
        expect_stdout(cluster.swarm(1, &["join-token", word])?, &how)?;
        expect_stdout(cluster.swarm(1, &["join-token", "-q", word])?, &token)?;
        let parts: Vec<_> = token.split('-').map(str::len).collect();
        ensure!(token.starts_with("SWMTKN-1-") && parts == [6, 1, 50, 25], "{token}");
    }
    let worker = cluster.join_token(Role::Worker)?.1;
    let manager = cluster.join_token(Role::Manager)?.1;
    ensure!(worker[..60] == manager[..60] && worker != manager, "{worker} {manager}");
    expect_stderr(&cluster.swarm(1, &["join-token", "king"])?, 1, "unknown role king")?;
    cluster.swarm(1, &["join-token"])?.fails_with("swarm: 'swarm join-token' requires 1 argument")
}

/// The third host initializes a second swarm.
pub(crate) fn a_second_swarm_is_created(setup: &Setup) -> Result<()> {
    let address = format!("{}:2377", setup.cluster.host(3).ip());
    setup.cluster.swarm(3, &["init", "--advertise-addr", &address])?.ok()?;
    Ok(())
}

pub(crate) fn a_refused_join_leaves_nothing(setup: &Setup) -> Result<()> {
    let cluster = &setup.cluster;
    let (_, token) = cluster.join_token(Role::Worker)?;
    let foreign = swarm_token(cluster, 3)?;
    let invalid = "invalid join token";
    let mut cases = vec![
        (String::new(), text::INVALID_TOKEN.to_owned()),
        (with_other_secret(&token), text::INVALID_TOKEN.to_owned()),
        (foreign.clone(), mismatch(&foreign)?),
        (with_other_digest(&token), mismatch(&with_other_digest(&token))?),
    ];
    for malformed in [
        "x".to_owned(),
        "SWMTKN-1-abc-def".to_owned(),
        // An unlock key, a token of version 0, and a token of a cluster that requires FIPS.
        "SWMKEY-1-7c37Cc8654o6p38HnroywCi19pllOnGtbdZEgtKxZu8".to_owned(),
        token.replacen("SWMTKN-1-", "SWMTKN-0-", 1),
        token.replacen("SWMTKN-1-", "SWMTKN-2-1-", 1),
        token.to_uppercase(),
        token[..token.len() - 1].to_owned(),
        format!("{token}0"),
        format!("{token}-0"),
        token.replace('-', "_"),
    ] {
        cases.push((malformed, invalid.to_owned()));
    }
    for (wrong, message) in cases {
        let response = join(setup, 2, &setup.remote(1), &wrong)?;
        let checked =
            expect_api_error(&response, 400, &message).and_then(|()| expect_not_joined(setup));
        checked.with_context(|| format!("token {wrong:?}"))?;
    }
    expect_daemon_error(
        &cluster.swarm(2, &["join", "--token", &foreign, &setup.remote(1)])?,
        &mismatch(&foreign)?,
    )?;
    expect_not_joined(setup)?;

    // One port is closed, and a web server listens on the other.
    let host = cluster.host(3);
    host.sh("busybox httpd -p 8099 -h /tmp")?.ok()?;
    for (port, reason) in [(2399, "connection refused"), (8099, "")] {
        let response = join(setup, 2, &format!("{}:{port}", host.ip()), &token)?;
        let message = error_message(&response)?;
        ensure!(response.status >= 500 && message.contains(reason), "{response}");
        expect_not_joined(setup).with_context(|| format!("port {port}"))?;
    }
    // `leave` cancels a pending join at once.
    let closed_port = format!("{}:2399", host.ip());
    thread::scope(|scope| {
        let joined = scope.spawn(|| join(setup, 2, &closed_port, &token));
        cluster.until("a pending join", TIMEOUT, || {
            let info = swarm_info(cluster.agent(2))?;
            ensure!(info["LocalNodeState"] == "pending", "{info}");
            Ok(())
        })?;
        expect_stdout(cluster.swarm(2, &["leave"])?, "Node left the swarm.")?;
        let joined = joined.join().map_err(|_| anyhow!("the joining thread panicked"))??;
        ensure!(
            joined.status == 503 && error_message(&joined)?.contains("is leaving the swarm"),
            "{joined}"
        );
        expect_not_joined(setup)
    })?;
    let response = join(setup, 2, "", &token)?;
    expect_api_error(&response, 400, "invalid remoteAddr \"\": invalid empty address")?;
    cluster
        .swarm(2, &["join", "--token", &token])?
        .fails_with("swarm: 'swarm join' requires 1 argument")?;
    expect_not_joined(setup)
}

pub(crate) fn a_rotated_token_is_refused_and_the_new_one_works(setup: &Setup) -> Result<()> {
    let cluster = &setup.cluster;
    let (_, old) = cluster.join_token(Role::Worker)?;
    let (_, manager) = cluster.join_token(Role::Manager)?;
    let output = cluster.swarm(1, &["join-token", "--rotate", "worker"])?;
    let (_, new) = cluster.join_token(Role::Worker)?;
    let how = how_to_join("worker", &new, &setup.remote(1));
    expect_stdout(output, &format!("Successfully rotated worker join token.\n\n{how}"))?;
    ensure!(new != old && new[..60] == old[..60], "{old} {new}");
    ensure!(cluster.join_token(Role::Manager)?.1 == manager, "the manager token changed too");

    expect_api_error(&join(setup, 2, &setup.remote(1), &old)?, 400, text::INVALID_TOKEN)?;
    expect_not_joined(setup)?;
    let output = cluster.swarm(2, &["join", "--token", &new, &setup.remote(1)])?;
    expect_joined_as(output, "worker")?;
    cluster.wait_ready(1, 1)?;

    // A worker reports only part of the swarm's info.
    let info = swarm_info(cluster.agent(2))?;
    let manager = json!([{"NodeID": node_id(cluster.agent(1))?, "Addr": setup.remote(1)}]);
    ensure!(
        info["LocalNodeState"] == "active"
            && info["ControlAvailable"] == false
            && info["NodeID"] == cluster.node(2)?["ID"]
            && info["NodeAddr"] == cluster.host(2).ip().to_string()
            && info["RemoteManagers"] == manager
            && info.get("Cluster").is_none_or(Value::is_null),
        "{info}"
    );
    let ping = cluster.api(2, &Request::get("/_ping"))?;
    ensure!(ping.header("swarm") == Some("active/worker"), "{:?}", ping.headers);
    let node = cluster.node(2)?;
    ensure!(
        node["Spec"]["Role"] == "worker" && node.get("ManagerStatus").is_none_or(Value::is_null),
        "{node}"
    );
    ensure!(node["Status"]["Addr"] == cluster.host(2).ip().to_string(), "{node}");
    Ok(())
}

pub(crate) fn a_member_cannot_join_again(setup: &Setup) -> Result<()> {
    let cluster = &setup.cluster;
    let (_, token) = cluster.join_token(Role::Manager)?;
    for number in [1, 2] {
        expect_daemon_error(&cluster.swarm(number, &["init"])?, text::ALREADY_IN_SWARM)?;
        expect_daemon_error(
            &cluster.swarm(number, &["join", "--token", &token, &setup.remote(1)])?,
            text::ALREADY_IN_SWARM,
        )?;
        expect_api_error(
            &join(setup, number, &setup.remote(1), &token)?,
            503,
            text::ALREADY_IN_SWARM,
        )?;
    }
    expect_daemon_error(&cluster.swarm(2, &["node", "ls"])?, text::NOT_A_MANAGER)?;
    expect_daemon_error(&cluster.swarm(2, &["join-token", "worker"])?, text::NOT_A_MANAGER)?;
    cluster.wait_ready(1, 1)
}

/// The third host leaves its own swarm and joins the first as a manager. The manager token was not
/// rotated.
pub(crate) fn of_two_joins_at_once_one_wins(setup: &Setup) -> Result<()> {
    let cluster = &setup.cluster;
    expect_stdout(cluster.swarm(3, &["leave", "--force"])?, "Node left the swarm.")?;
    setup.expect_not_in_swarm(cluster.agent(3))?;
    let (_, token) = cluster.join_token(Role::Manager)?;
    let remote = setup.remote(1);
    let responses: Vec<Response> = thread::scope(|scope| {
        let both = [(); 2].map(|()| scope.spawn(|| join(setup, 3, &remote, &token)));
        both.into_iter()
            .map(|one| one.join().map_err(|_| anyhow!("a joining thread panicked"))?)
            .collect::<Result<_>>()
    })?;
    let (won, lost): (Vec<_>, Vec<_>) =
        responses.iter().partition(|response| response.status == 200);
    ensure!(won.len() == 1, "{responses:?}");
    expect_api_error(lost[0], 503, text::ALREADY_IN_SWARM)?;
    cluster.wait_ready(2, 1)?;
    let info = swarm_info(cluster.agent(3))?;
    ensure!(
        info["ControlAvailable"] == true && info["Nodes"] == 3 && info["Managers"] == 2,
        "{info}"
    );
    let warnings = info["Warnings"].to_string();
    ensure!(warnings.contains("two-manager configuration"), "{info}");
    Ok(())
}

fn how_to_join(word: &str, token: &str, address: &str) -> String {
    format!(
        "To add a {word} to this swarm, run the following command:\n\n    swarm join --token {token} {address}\n\n"
    )
}

fn join(setup: &Setup, number: u8, remote: &str, token: &str) -> Result<Response> {
    let request =
        json!({"ListenAddr": "0.0.0.0:2377", "RemoteAddrs": [remote], "JoinToken": token});
    setup.cluster.api(number, &Request::post("/swarm/join", &request))
}

/// Checks that the second host is in no swarm and that the first swarm has only one node.
fn expect_not_joined(setup: &Setup) -> Result<()> {
    setup.expect_not_in_swarm(setup.cluster.agent(2))?;
    let nodes = setup.cluster.api(1, &Request::get("/nodes"))?.json()?;
    ensure!(nodes.as_array().is_some_and(|nodes| nodes.len() == 1), "{nodes}");
    Ok(())
}

/// The worker token of the swarm of one host.
fn swarm_token(cluster: &Cluster, number: u8) -> Result<String> {
    let swarm = cluster
        .until("a swarm", TIMEOUT, || cluster.api(number, &Request::get("/swarm"))?.json())?;
    swarm_tests::text_at(&swarm, "/JoinTokens/Worker").context("no token")
}

fn mismatch(token: &str) -> Result<String> {
    let token: JoinToken = token.parse()?;
    Ok(format!("remote CA does not match fingerprint. Expected: {}", token.root_digest().hex()))
}

/// A token with another secret.
fn with_other_secret(token: &str) -> String {
    let (start, last) = token.split_at(token.len() - 1);
    format!("{start}{}", if last == "0" { "1" } else { "0" })
}

/// A token for another root certificate.
fn with_other_digest(token: &str) -> String {
    let (start, end) = token.split_at("SWMTKN-1-".len() + 49);
    format!("{start}{}{}", if end.starts_with('0') { "1" } else { "0" }, &end[1..])
}
