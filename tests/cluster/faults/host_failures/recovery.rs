//! Tests that the tasks of the worker keep serving, or get no requests, while its agent, its
//! firewall or its engine recovers.

use std::net::TcpListener;

use anyhow::{Context, Result, ensure};
use swarm_testkit::{Cluster, WEB_1};
use swarm_tests::services::{create, inspect, remove, swarm, swarm_stdout, wait_for_container};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT, task_containers};

use super::{expect_no_restarts, wait_for_node_state, while_frozen};

const ON_WORKER: &str = "--constraint node.hostname==h2";
const QUERY_FROM_ONE_PORT: &str = r"import socket
client = socket.socket(type=socket.SOCK_DGRAM)
client.bind(('', 5353))
client.connect(('127.0.0.11', 53))
client.send(b'id\1\0\0\1\0\0\0\0\0\0\5named\0\0\1\0\1')
client.recv(512)";

pub(crate) fn set_up() -> Result<Cluster> {
    let cluster = Cluster::formed(1, 1)?;
    swarm_stdout(&cluster, "network create --driver overlay --attachable back")?;
    Ok(cluster)
}

pub(crate) fn agent_restarts(cluster: &Cluster) -> Result<()> {
    let agent = cluster.agent(2);
    create(cluster, &format!("--name named --network back {ON_WORKER} {WEB_1}"))?;
    let task = wait_for_container(cluster, "named")?.id()?;
    agent.docker(&["run", "--detach", "--name", "later", WEB_1])?.ok()?;
    agent.docker(&["network", "connect", "back", "later"])?.ok()?;
    let fetch = |container: &str| {
        cluster
            .host(2)
            .docker(&["exec", container, "wget", "-qO-", "http://named:8080/"])?
            .ok()
            .map(drop)
    };
    // Some resolvers send all queries from one port.
    let pid = agent.docker(&["inspect", "--format", "{{.State.Pid}}", "later"])?.ok()?;
    let query = || {
        cluster
            .host(2)
            .exec(
                "nsenter",
                &["--net", "--target", &pid, "/usr/bin/python3", "-c", QUERY_FROM_ONE_PORT],
            )?
            .ok()
            .map(drop)
    };
    let fetch_in_both = || [&task, "later"].into_iter().try_for_each(fetch);
    cluster.until("the name", TIMEOUT, fetch_in_both)?;
    query()?;
    // A running manager would declare the node down on a busy machine.
    while_frozen(cluster, 1, "swarm-manager", || {
        agent.stop()?;
        let fetched = fetch_in_both().context("without the agent");
        agent.start_again()?;
        fetched?;
        cluster.until("the exit of the standby", TIMEOUT, || {
            let fetched = fetch_in_both();
            ensure!(
                fetched.is_err()
                    || cluster.host(2).exec("pgrep", &["--full", "dns-standby"])?.code() == Some(1),
                "it runs"
            );
            Ok(fetched)
        })??;
        fetch_in_both()?;
        query()?;
        // After a crash a query gets no refusal, so the resolver of the task keeps waiting.
        agent.kill()?;
        let waited = cluster.host(2).docker(&[
            "exec",
            &task,
            "timeout",
            "1",
            "wget",
            "-qO-",
            "http://named:8080/",
        ]);
        agent.start_again()?;
        ensure!(waited?.code() == Some(143), "the query has failed at once");
        Ok(())
    })?;
    cluster.wait_ready(1, 1)?;
    agent.docker(&["rm", "--force", "later"])?.ok()?;
    remove(cluster, &["named"])
}

pub(crate) fn firewall_is_flushed(cluster: &Cluster) -> Result<()> {
    let host = cluster.host(2);
    create(cluster, &format!("--name attached --network back {ON_WORKER} {WEB_1}"))?;
    create(cluster, &format!("--name plain {ON_WORKER} {WEB_1}"))?;
    let tasks = [wait_for_container(cluster, "attached")?, wait_for_container(cluster, "plain")?];
    let server = cluster
        .testbed()
        .run_outside(|| Ok(TcpListener::bind((cluster.testbed().outside_address(), 0))?))?;
    let connect =
        format!("nc -w 2 {} {} -e true", server.local_addr()?.ip(), server.local_addr()?.port());
    let connect_all =
        || tasks.iter().try_for_each(|task| task.exec(cluster, &["sh", "-c", &connect]).map(drop));
    let wait_for_doctor = |is_reported: bool| {
        cluster.until("the doctor", TIMEOUT, || {
            let findings = swarm(cluster, "doctor")?.stdout;
            ensure!(findings.contains("lacks the rules of dockerd") == is_reported, "{findings}");
            Ok(())
        })
    };
    connect_all()?;
    // The second command covers the legacy backend of iptables.
    host.sh("nft flush ruleset && iptables -t nat -F")?.ok()?;
    cluster.until("the way out", TIMEOUT, connect_all)?;
    wait_for_doctor(true)?;
    remove(cluster, &["attached", "plain"])?;
    host.stop_dockerd()?;
    host.start_dockerd()?;
    wait_for_doctor(false)
}

pub(crate) fn job_completes_unobserved(cluster: &Cluster) -> Result<()> {
    let host = cluster.host(2);
    let program =
        format!("--entrypoint sh {WEB_1} -c 'until test -e /www/done; do sleep 0.1; done'");
    create(cluster, &format!("--name once --mode replicated-job {ON_WORKER} {program}"))?;
    let wait_for_task = |state: &str| {
        cluster.until(state, TIMEOUT, || {
            cluster
                .tasks("once")?
                .pop()
                .filter(|task| task["Status"]["State"] == state)
                .context("not yet")
        })
    };
    let task = wait_for_task("running")?;
    cluster
        .until("the standby", TIMEOUT, || host.exec("pgrep", &["--full", "job-standby"])?.ok())?;
    cluster.agent(2).kill()?;
    let restart_engine_after_job = || {
        host.sh(&format!(
            "touch /proc/{}/root/www/done",
            task["Status"]["ContainerStatus"]["PID"]
        ))?
        .ok()?;
        cluster.until("the exit of the job and of its standby", TIMEOUT, || {
            ensure!(
                host.exec("pgrep", &["--full", "job-standby|www/done"])?.code() == Some(1),
                "one runs"
            );
            Ok(())
        })?;
        host.stop_dockerd()?;
        host.start_dockerd()
    };
    let restarted = restart_engine_after_job();
    cluster.agent(2).start_again()?;
    restarted?;
    cluster.wait_ready(1, 1)?;
    ensure!(wait_for_task("complete")?["ID"] == task["ID"], "the job ran again");
    remove(cluster, &["once"])
}

pub(crate) fn node_returns(cluster: &Cluster) -> Result<()> {
    let host = cluster.host(2);
    // A task becomes healthy only when the test creates this file in it.
    let health = "--health-cmd 'test -e /tmp/ready' --health-interval 1s --health-start-period 1h";
    let run_one_on = |number: u8| {
        let host = cluster.host(number);
        cluster.until("one task", TIMEOUT, || {
            for id in task_containers(host)?.keys() {
                host.docker(&["exec", id, "touch", "/tmp/ready"])?.ok()?;
            }
            cluster.running_tasks("last")?.pop().context("none runs")
        })
    };
    create(cluster, &format!("--name last --publish 8081:8080 {health} {ON_WORKER} {WEB_1}"))?;
    run_one_on(2)?;
    swarm_stdout(cluster, "service update --detach --constraint-rm node.hostname==h2 last")?;
    let before = task_containers(host)?;

    host.disconnect()?;
    wait_for_node_state(cluster, 2, "down")?;
    let started = cluster.until("the successor", TIMEOUT, || {
        cluster.containers("last")?.get(1).map(drop).context("it has not started")
    });
    host.reconnect()?;
    started?;
    wait_for_node_state(cluster, 2, "ready")?;

    wait_for_mesh(cluster, 8081)?;
    expect_no_restarts(cluster, &[2], &before)?;
    run_one_on(1)?;
    ensure!(
        !before.contains_key(&wait_for_container(cluster, "last")?.id()?),
        "the old task has stayed"
    );
    remove(cluster, &["last"])
}

pub(crate) fn absence_ends_no_task(cluster: &Cluster) -> Result<()> {
    let sticky = "--label swarm.volume.sticky=true --mount src=kept,dst=/data --publish 8083:8080";
    let services = [("kept", sticky), ("waits", "--label swarm.restart=in-place")];
    for (name, flags) in services {
        create(cluster, &format!("--name {name} {flags} {ON_WORKER} {WEB_1}"))?;
        cluster.wait_running(name, 1, TIMEOUT)?;
        let release = format!("service update --detach --constraint-rm node.hostname==h2 {name}");
        swarm_stdout(cluster, &release)?;
    }
    let before = task_containers(cluster.host(2))?;

    cluster.agent(2).kill()?;
    let explained = cluster.until("no replica, and the reason", LONG_TIMEOUT, || {
        for (name, _) in services {
            let tasks = swarm_stdout(cluster, &format!("service ps --no-trunc {name}"))?;
            ensure!(tasks.contains("node h2, which is down"), "{tasks}");
            let row = swarm_stdout(cluster, &format!("service ls --filter name={name}"))?;
            ensure!(row.contains("0/1"), "{row}");
        }
        Ok(())
    });
    cluster.agent(2).start_again()?;
    explained?;

    for (name, _) in services {
        cluster.wait_running(name, 1, LONG_TIMEOUT)?;
        let ids = swarm_stdout(cluster, &format!("service ps --quiet {name}"))?;
        ensure!(ids.lines().count() == 1, "{name} has the tasks {ids}");
    }
    wait_for_mesh(cluster, 8083)?;
    expect_no_restarts(cluster, &[2], &before)?;
    remove(cluster, &["kept", "waits"])
}

pub(crate) fn exit_is_unreported(cluster: &Cluster) -> Result<()> {
    create(cluster, &format!("--name pair --replicas 2 --publish 8082:8080 {ON_WORKER} {WEB_1}"))?;
    let stopped = inspect(cluster, &cluster.wait_running("pair", 2, TIMEOUT)?[0])?;
    wait_for_mesh(cluster, 8082)?;
    // Both tasks are on this node, so its going down would not pass the check.
    while_frozen(cluster, 2, "dockerd", || {
        let pid = &stopped.task["Status"]["ContainerStatus"]["PID"];
        cluster.host(2).sh(&format!("kill -KILL {pid}"))?.ok()?;
        wait_for_mesh(cluster, 8082)
    })?;
    remove(cluster, &["pair"])
}

/// Waits until many requests in a row succeed through the manager's host.
fn wait_for_mesh(cluster: &Cluster, port: u16) -> Result<()> {
    let get = |_| {
        cluster.testbed().http_get_from_outside((cluster.host(1).ip(), port), "/")?.ok().map(drop)
    };
    cluster.until("only good responses", TIMEOUT, || (0..20).try_for_each(get))
}
