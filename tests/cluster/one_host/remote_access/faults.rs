//! Tests that a stream which cannot continue ends with an error. The docker CLI would otherwise
//! report the success of an exec.

use anyhow::{Context, Result};
use nix::sys::signal::Signal;
use swarm_testkit::Cluster;
use swarm_tests::services::swarm_stdout;
use swarm_tests::{LONG_TIMEOUT, TIMEOUT, expect_stdout};

use super::{Client, cluster_socket::on_cluster, run_standalone, sh};

const BROKEN: &str = "broke during the exec";

fn start_session<'a>(cluster: &'a Cluster, number: u8, exec: &str) -> Result<Client<'a>> {
    let mut client = Client::start(cluster, number, &format!("{exec} cat"))?;
    client.send("first\n")?;
    client.wait_for("first")?;
    Ok(client)
}

fn wait_for_access(cluster: &Cluster) -> Result<()> {
    cluster.until("the access to the task", LONG_TIMEOUT, || {
        sh(cluster, "$SWARM service exec web true")?.ok().map(drop)
    })
}

pub(super) fn settings_forbid_the_access(cluster: &Cluster) -> Result<()> {
    run_standalone(cluster, 1, "private", &[], "exec sleep infinity")?;
    let hostname = cluster.host(1).hostname();
    sh(cluster, "$NEW_DOCKER exec private true")?
        .fails_with(&format!("node {hostname} forbids remote access"))?;

    let session = start_session(cluster, 2, "$DOCKER exec -i web.1")?;
    swarm_stdout(cluster, "update --remote-access=off")?;
    session.expect_exit(1, BROKEN)?;
    // Docker's client does not know the setting, and must not reset it.
    sh(cluster, "$DOCKER swarm update --task-history-limit 4")?.ok()?;
    sh(cluster, "$DOCKER exec web.1 true")?.fails_with("remote access is off in this swarm")?;
    expect_stdout(
        sh(cluster, "$DOCKER inspect -f '{{.Slot}}' $($DOCKER service ps -q web)")?,
        "1",
    )?;
    swarm_stdout(cluster, "update --remote-access=on")?;
    wait_for_access(cluster)
}

pub(super) fn a_killed_manager_breaks_only_its_streams(cluster: &Cluster) -> Result<()> {
    let mut surviving = start_session(cluster, 1, "$DOCKER exec -i web.1")?;
    let broken = [
        start_session(cluster, 2, "$NEW_DOCKER exec -i web.1")?,
        start_session(cluster, 2, "$DOCKER exec -i web.1")?,
    ];
    let follower = Client::start(cluster, 2, "$DOCKER logs --follow web.1")?;
    follower.wait_for("started")?;
    cluster.agent(2).manager().context("no manager")?.kill()?;
    broken.into_iter().try_for_each(|session| session.expect_exit(1, BROKEN))?;
    follower.expect_exit(1, "unexpected EOF")?;
    surviving.send("second\n")?;
    surviving.wait_for("second")?;
    cluster.wait_ready(2, 1)?;
    wait_for_access(cluster)?;
    drop(surviving.child.stdin.take());
    surviving.expect_exit(0, "first\nsecond\n")
}

pub(super) fn a_lost_node_ends_its_streams(cluster: &Cluster) -> Result<()> {
    let sessions = [
        start_session(cluster, 2, "$DOCKER exec -i web.1")?,
        start_session(cluster, 2, "$SWARM service exec -i web")?,
    ];
    cluster.host(3).disconnect()?;
    let hostname = cluster.host(3).hostname();
    expect_stdout(sh(cluster, &on_cluster(cluster, "$DOCKER ps -q -f name=web"))?, "")?;
    sh(cluster, "$NEW_DOCKER top nothing")?.fails_with("No such container: nothing")?;
    sessions.into_iter().try_for_each(|session| session.expect_exit(1, BROKEN))?;
    cluster.until("the error for the lost node", TIMEOUT, || {
        sh(cluster, "$DOCKER exec web.1 true")?.fails_with(&format!("node {hostname} is down"))
    })?;
    cluster.host(3).reconnect()?;
    wait_for_access(cluster)
}

pub(super) fn a_hung_engine_fails_its_requests(cluster: &Cluster) -> Result<()> {
    let dockerd = cluster.host(3).dockerd().context("no dockerd")?;
    dockerd.signal(Signal::SIGSTOP)?;
    let start = |script: &str| Client::start(cluster, 2, &on_cluster(cluster, script));
    let ended = (|| {
        let top = start("$SWARM service top web")?;
        let events = start("$DOCKER events --since 1s --until 0s")?;
        let removal = start("$DOCKER container prune -f")?;
        top.expect_exit(1, "Docker daemon does not respond")?;
        events.expect_exit(0, "")?;
        removal.expect_exit(0, "Total reclaimed space")
    })();
    dockerd.signal(Signal::SIGCONT)?;
    ended.and_then(|()| wait_for_access(cluster))
}
