//! Traefik's labels, deployed with Docker's client and with ours.

use anyhow::{Result, ensure};
use swarm_testkit::{Cluster, WEB_1};
use swarm_tests::TIMEOUT;
use swarm_tests::services::{expect_failure, remove, swarm, swarm_stdout};

use super::client::{OK, curl, expect_response, wait_for, wait_on_all_nodes};
use super::{FILES, NODES, create_server};

const WIKI: &str = "https://wiki.example.com";

pub(super) fn stack_works_unchanged(cluster: &Cluster) -> Result<()> {
    swarm_stdout(cluster, "network create --driver overlay accounts")?;
    create_server(cluster, "--name accounts --network accounts")?;
    let deploy = [
        "stack",
        "deploy",
        "--resolve-image",
        "never",
        "--compose-file",
        &format!("{FILES}/traefik.yml"),
        "wiki",
    ];
    cluster.docker(1, &deploy)?.ok()?;
    // Docker's client prints the warnings of a stack's service only when it updates the service.
    for output in [cluster.docker(1, &deploy)?, cluster.swarm(1, &deploy)?] {
        ensure!(output.status.success() && output.stderr.contains("staff-only"), "{output}");
    }
    cluster.wait_running("wiki_web", 2, TIMEOUT)?;
    let member = format!("--header 'X-Token: valid' {WIKI}/members/cgi-bin/env");
    wait_on_all_nodes(cluster, &member, "HTTP_X_USER=ada")?;
    for (request, text) in [
        ("http://wiki.example.com".to_owned(), "HTTP/1.1 301"),
        (WIKI.to_owned(), "strict-transport-security: max-age=600"),
        (format!("{WIKI}/admin"), "HTTP/2 401"),
        (
            format!("--user admin:example {WIKI}/admin/cgi-bin/env"),
            "HTTP_X_FORWARDED_PREFIX=/admin",
        ),
        (format!("{WIKI}/members"), "sign in first"),
        (format!("{WIKI}/office"), "HTTP/2 403"),
        (format!("{WIKI}/staff"), "HTTP/2 503"),
    ] {
        expect_response(cluster, 2, &request, &[text])?;
    }
    expect_sticky_cookie(cluster)?;
    swarm_stdout(cluster, &format!("route import --yes {FILES}/dynamic.toml"))?;
    wait_for(cluster, 2, &format!("{WIKI}/staff"), "HTTP/2 403")?;
    swarm_stdout(cluster, "update --proxy-import-rm staff-only@file")?;
    wait_for(cluster, 2, &format!("{WIKI}/staff"), "HTTP/2 503")?;

    remove(cluster, &["accounts"])?;
    wait_for(cluster, 2, &member, "HTTP/2 503")?;
    expect_response(cluster, 2, WIKI, &[OK])?;
    cluster.docker(1, &["stack", "rm", "wiki"])?.ok()?;
    wait_for(cluster, 2, "http://wiki.example.com", "HTTP/1.1 404").map(drop)
}

/// The cookie of one node selects the same task on all nodes.
fn expect_sticky_cookie(cluster: &Cluster) -> Result<()> {
    let jar = cluster.testbed().dir().join("cookies");
    let task =
        curl(cluster, 1, &format!("--fail --cookie-jar '{}' {WIKI}", jar.display()))?.ok()?;
    for node in NODES {
        wait_for(cluster, node, WIKI, &task)?;
        let tasks =
            curl(cluster, node, &format!("--cookie '{}' {WIKI}/?[1-4]", jar.display()))?.lines()?;
        ensure!(tasks == [task.as_str(); 4], "the cookie of {task} led h{node} to {tasks:?}");
    }
    Ok(())
}

pub(super) fn mistakes_are_reported_at_deploy(cluster: &Cluster) -> Result<()> {
    let create = |flags: &str| {
        format!(
            "service create --detach --no-resolve-image --name draft --replicas 0 {flags} {WEB_1}"
        )
    };
    let router = "--label traefik.enable=true --label traefik.http.services.draft.loadbalancer.server.port=8080 \
        --label traefik.http.routers.draft.tls=true --label traefik.http.routers.draft";
    for (flags, text) in [
        ("--route shop.example.com".to_owned(), "service shop"),
        (format!("{router}.rule=Host(`shop.example.com`)"), "service shop"),
        (format!("{router}.rule=Hots(`draft.example.com`)"), "Hots"),
        (format!("{router}.rulle=Host(`draft.example.com`)"), "rulle"),
        ("--label swarm.route=draft.example.com:http".to_owned(), "swarm.route"),
        ("--route draft.example.com --network host".to_owned(), "host"),
    ] {
        expect_failure(cluster, &create(&flags), 1, text)?;
    }
    let warned = swarm(
        cluster,
        &create("--route draft.example.com --label swarm.route.middlewares=undefined-guard"),
    )?;
    ensure!(warned.status.success() && warned.stderr.contains("undefined-guard"), "{warned}");
    let routes = swarm_stdout(cluster, "route ls --format '{{.Error}}'")?;
    ensure!(routes.contains("undefined-guard"), "{routes}");
    remove(cluster, &["draft"])
}
