//! Backs up three managers under write load, and restores the backup on another host. Also runs the
//! commands of `docs/guides/backup.md`.

use std::fs;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use swarm_testkit::{Cluster, Output, Request, WEB_1, run};
use swarm_tests::networks::wait_until_tasks_connect;
use swarm_tests::scenario::{CheckOrder, Scenario};
use swarm_tests::services::{create, swarm_stdout};
use swarm_tests::walkthrough::run_walkthrough;
use swarm_tests::{TIMEOUT, expect_not_in_swarm, state_files, swarm_info, task_containers_on};

use crate::faults::failover::expect_no_restarts;
use crate::faults::failover::writer::{WriteRecorder, config_names};

const WORKER: u8 = 4;
/// The hosts that start outside the swarm.
const NEW_MANAGER: u8 = 5;
const NEW_WORKER: u8 = 6;
const SECRET: &str = "the content of the secret";

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![
        Scenario::new(
            "backup",
            CheckOrder::Sequence,
            set_up,
            &[
                ("a rejected restore changes nothing", rejected_restore_changes_nothing),
                ("another host takes over", another_host_takes_over),
            ],
        ),
        Scenario::new(
            "backup guide",
            CheckOrder::Sequence,
            || Cluster::up(6)?.form(3, 2),
            &[("the walkthrough passes", |cluster| {
                run_walkthrough(cluster, "docs/guides/backup.md")
            })],
        ),
    ]
}

/// Runs a script in the home directory, which all hosts share.
fn shell(cluster: &Cluster, number: u8, script: &str) -> Result<Output> {
    let mut command = cluster.host(number).command("sh");
    command.env("DOCKER_HOST", cluster.agent(number).url()).args(["-ec", &format!("cd\n{script}")]);
    run(command)
}

fn set_up() -> Result<Cluster> {
    let cluster = Cluster::up(NEW_WORKER)?.form(3, 1)?;
    shell(&cluster, 1, &format!("echo {SECRET} | swarm secret create password -; echo right >passphrase; age-keygen -o key"))?.ok()?;
    swarm_stdout(&cluster, "network create --driver overlay front")?;
    swarm_stdout(&cluster, "node update --label-add zone=east h4")?;
    let placement = "--mode global --constraint node.labels.zone==east";
    create(&cluster, &format!("--name web {placement} --network front --secret password {WEB_1}"))?;
    cluster.wait_running("web", 1, TIMEOUT)?;
    Ok(cluster)
}

fn rejected_restore_changes_nothing(cluster: &Cluster) -> Result<()> {
    let script = r#"
        swarm backup --passphrase-file passphrase by-passphrase
        swarm backup --recipient "$(age-keygen -y key)" whole
        head -c -1 whole >short
        age -d -i key whole | zstd -d >plain
        encrypt() { zstd | age -e -i key; }
        sed '1s/"Version":"[^"]*"/"Version":"99.0.0"/' plain | encrypt >newer
        { head -c 900 plain; tail -c 100 plain; } | encrypt >bad-state
        echo wrong >wrong"#;
    shell(cluster, 2, script)?.ok()?;
    let home = cluster.testbed().dir().join("home");
    let mut bytes = fs::read(home.join("whole"))?;
    bytes[1000] ^= 1;
    fs::write(home.join("changed"), bytes)?;

    let files = state_files(cluster.agent(NEW_MANAGER))?;
    for (arguments, error) in [
        ("--identity key short", "damaged or incomplete"),
        ("--identity key changed", "damaged or incomplete"),
        ("--identity key bad-state", "damaged or incomplete"),
        ("--identity key newer", "newer version 99.0.0"),
        ("--passphrase-file wrong by-passphrase", "wrong passphrase"),
        ("--identity key --advertise-addr 0.0.0.0 whole", "advertise address must be"),
        ("--identity key whole", "a manager of this swarm still runs"),
    ] {
        let output = shell(cluster, NEW_MANAGER, &format!("swarm restore {arguments}"))?;
        output.fails_with(error)?;
        ensure!(output.stderr.lines().count() == 1, "{output}");
        expect_not_in_swarm(cluster.agent(NEW_MANAGER), &files).context(arguments)?;
    }
    shell(cluster, WORKER, "swarm restore --identity key whole")?
        .fails_with("already part of a swarm")?;
    shell(cluster, WORKER, "swarm backup --passphrase-file passphrase none")?
        .fails_with("not a swarm manager")
}

/// Returns the objects that the writers do not change.
fn objects(cluster: &Cluster, number: u8) -> Result<Value> {
    let get = |path| cluster.api(number, &Request::get(path))?.json();
    let swarm = get("/swarm")?;
    let swarm = ["ID", "Spec", "TLSInfo"].map(|field| swarm[field].clone());
    Ok(json!([
        swarm,
        get("/services")?,
        get("/secrets")?,
        get("/networks?filters=%7B%22name%22:%5B%22front%22%5D%7D")?,
        get("/nodes/h4")?["Spec"]
    ]))
}

fn another_host_takes_over(cluster: &Cluster) -> Result<()> {
    let expected = objects(cluster, 1)?;
    let containers = task_containers_on(cluster, [WORKER])?;
    let former_token = swarm_stdout(cluster, "join-token --quiet worker")?;
    let writes = WriteRecorder::default();
    let acknowledged = writes.during(cluster, "write", || {
        shell(cluster, 1, "swarm backup --passphrase-file passphrase last")?.ok()?;
        let acknowledged = writes.names();
        shell(cluster, 3, "swarm backup --passphrase-file passphrase last")?.ok()?;
        Ok(acknowledged)
    })?;
    // The worker gets an assignment that is newer than the backup.
    create(cluster, &format!("--name late --constraint node.hostname==h4 {WEB_1}"))?;
    cluster.wait_running("late", 1, TIMEOUT)?;
    (1..=3).try_for_each(|number| cluster.host(number).power_off())?;

    shell(
        cluster,
        NEW_MANAGER,
        "swarm restore last --passphrase-file passphrase --advertise-addr h5",
    )?
    .ok()?;
    let restored = objects(cluster, NEW_MANAGER)?;
    ensure!(restored == expected, "expected {expected}\nrestored {restored}");
    let lost = &acknowledged - &config_names(cluster, NEW_MANAGER)?;
    ensure!(lost.is_empty(), "the backup lacks writes that were acknowledged before it: {lost:?}");
    cluster.until("the worker in the restored swarm", TIMEOUT, || {
        let managers = &swarm_info(cluster.agent(WORKER))?["RemoteManagers"];
        ensure!(managers[0]["Addr"] == "h5:2377", "{managers}");
        ensure!(
            cluster.containers("late")?.is_empty(),
            "the service that is newer than the backup still runs"
        );
        Ok(())
    })?;

    // The restored state survives a crash, and replicates to a second manager.
    cluster.agent(NEW_MANAGER).manager().context("no manager runs")?.kill()?;
    cluster.until("the restarted manager", TIMEOUT, || config_names(cluster, NEW_MANAGER))?;
    cluster
        .swarm(NEW_WORKER, &["join", "--token", &former_token, "h5"])?
        .fails_with("valid join token")?;
    let token = cluster.swarm(NEW_MANAGER, &["join-token", "--quiet", "worker"])?.ok()?;
    cluster.swarm(NEW_WORKER, &["join", "--token", &token, "h5"])?.ok()?;
    cluster
        .swarm(
            NEW_MANAGER,
            &["node", "update", "--label-add", "zone=east", "--role", "manager", "h6"],
        )?
        .ok()?;
    cluster.until("a second manager", TIMEOUT, || config_names(cluster, NEW_WORKER))?;
    cluster.wait_running("web", 2, TIMEOUT)?;
    wait_until_tasks_connect(cluster, "web")?;
    let secret =
        shell(cluster, NEW_WORKER, "docker exec $(docker ps -q) cat /run/secrets/password")?
            .ok()?;
    ensure!(secret == SECRET, "the new task reads {secret:?}");
    expect_no_restarts(cluster, &containers)
}
