//! Adopts the real Docker swarm of `examples/migrate` under traffic, returns it, and adopts it for
//! good.

mod application;
mod mesh;

use std::fs::{self, File};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use swarm_testkit::{Cluster, repository_root, run_with_timeout, target_dir};
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::services::{create, expect_lines, swarm_stdout};
use swarm_tests::walkthrough::build_images;
use swarm_tests::{TIMEOUT, swarm_info, task_containers_on};

use application::{
    Orchestrator, SERVICES, expect_intact, expect_no_loss, expect_secret, read_traffic, sh,
};

const COMMAND_TIMEOUT: Duration = Duration::from_secs(900);
const SIGINT_MASK: u64 = 0b10;

const CHECKS: &[Check<Cluster>] = &[
    ("the plan lists everything and changes nothing", the_plan_changes_nothing),
    ("the services move under traffic", services_move_under_traffic),
    ("undo returns everything to Docker", undo_returns_everything),
    ("a run that is killed in a switch continues", a_killed_run_continues),
    ("finish restarts no task and leaves nothing of Docker's swarm", finish_leaves_nothing),
    ("the old stack files still deploy", old_stack_files_deploy),
    (
        "a promoted worker uses port 2377 too, and the doctor finds nothing",
        the_doctor_finds_nothing,
    ),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("adoption", CheckOrder::Sequence, set_up, CHECKS)]
}

fn set_up() -> Result<Cluster> {
    build_images(&["postgres"])?;
    let cluster = Cluster::up(3)?;
    cluster.testbed().move_behind_nat(cluster.host(3), [192, 168, 3, 10].into())?;
    cluster.start_sshd()?;
    let mut command = cluster.host(1).command("sh");
    command
        .arg(repository_root().join("examples/migrate/up.sh"))
        .env("CARGO_TARGET_DIR", target_dir());
    run_with_timeout(command, COMMAND_TIMEOUT, None)?.ok()?;
    mesh::start_stand_in(&cluster)?;
    let format = "{{.Actor.Attributes.name}} {{.Actor.Attributes.exitCode}}";
    on_each_host(
        &cluster,
        &format!("docker events --filter event=die --format '{format}' >/run/exits 2>&1 &"),
    )?;
    on_each_host(&cluster, "docker volume ls --quiet >/run/volumes")?;
    sh(&cluster, 1, &format!("({DOCKER_OBJECTS}) >/run/objects"))?;
    Ok(cluster)
}

/// Prints what an operator sees of Docker's swarm.
const DOCKER_OBJECTS: &str = "docker service ls --format '{{.ID}} {{.Name}} {{.Ports}}'
    docker service inspect --format '{{json .Spec.Mode}} {{.Spec.Labels}} {{.Spec.TaskTemplate.Placement.Constraints}}' $(docker service ls -q)
    docker node inspect --format '{{json .Spec}}' h1 h2 h3
    docker secret ls -q; docker config ls -q; docker network ls -q --filter scope=swarm";

fn the_plan_changes_nothing(cluster: &Cluster) -> Result<()> {
    let observe = || {
        on_each_host(
            cluster,
            "docker ps -aq; docker volume ls -q; docker network ls -q; ls /var/lib /var/lib/swarm /var/tmp",
        )
    };
    let before = observe()?;
    let plan = adopt(cluster, &["plan"])?;
    let objects = "h1 h2 h3 seed shop_default shop_private ledger_default key spare shop_page ledger_data legacy";
    for name in objects.split(' ').chain(SERVICES.map(|(name, _)| name)) {
        ensure!(plan.split_whitespace().any(|word| word == name), "the plan lacks {name}:\n{plan}");
    }
    let command = "--label-add swarm.volume.sticky=false ledger_db";
    ensure!(plan.contains(command), "the plan does not say what frees the database:\n{plan}");

    let after = observe()?;
    ensure!(before == after, "the hosts changed from {before:?} to {after:?}");
    expect_only_dockers_swarm(cluster)
}

fn services_move_under_traffic(cluster: &Cluster) -> Result<()> {
    // A new caller of Docker may start before the service that it calls. One of ours must not.
    let early_before = read_traffic(cluster, "early")?;
    mesh::with_client(cluster, || adopt(cluster, &["--yes"]))?;
    expect_adopted(cluster)?;
    // The standalone container needs an active node.
    let nodes = sh(cluster, 1, "docker node inspect --format '{{.Spec.Availability}}' h1 h2 h3")?;
    ensure!(nodes == "pause\npause\nactive", "a deploy in Docker could start tasks: {nodes}");
    let early = read_traffic(cluster, "early")?;
    ensure!(early == early_before, "the first requests of the new caller failed: {early:?}");
    let networks = "network ls --filter scope=swarm --format {{.Name}}";
    expect_lines(
        cluster,
        networks,
        &["ingress", "ledger_default", "shop_default", "shop_private"],
    )?;
    Ok(())
}

fn undo_returns_everything(cluster: &Cluster) -> Result<()> {
    mesh::with_client(cluster, || adopt(cluster, &["undo", "--yes"]))?;
    expect_intact(cluster, Orchestrator::Docker)?;
    mesh::expect_page(cluster, 1, mesh::PORT)?;
    expect_only_dockers_swarm(cluster)?;
    expect_orderly_stops(cluster)
}

fn a_killed_run_continues(cluster: &Cluster) -> Result<()> {
    // A stopped process cannot exit, so the switch of the database cannot end before the kill.
    let database = sh(
        cluster,
        3,
        "docker inspect --format '{{.State.Pid}}' $(docker ps --quiet --filter name=ledger_db)",
    )?;
    sh(cluster, 3, &format!("kill -STOP {database}"))?;
    let log_path = cluster.host(1).dir().join("adopt.log");
    let log = File::create(&log_path)?;
    let mut child = adopt_command(cluster, &["--yes"])
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .spawn()?;
    cluster.until("the stop of the database", COMMAND_TIMEOUT, || {
        let pending = u64::from_str_radix(
            &sh(cluster, 3, &format!("sed -n 's/^ShdPnd:.//p' /proc/{database}/status"))?,
            16,
        )?;
        ensure!(
            pending & SIGINT_MASK != 0 || child.try_wait()?.is_some(),
            "it has not received its stop signal"
        );
        Ok(())
    })?;
    let process =
        cluster.host(1).processes().into_iter().find(|process| process.parent == child.id());
    let output = fs::read_to_string(log_path)?;
    process.with_context(|| format!("the command ended early:\n{output}"))?.kill()?;
    child.wait()?;
    let containers = cluster.containers("ledger_db")?;
    ensure!(containers.len() == 1, "the database runs twice: {containers:?}");
    sh(cluster, 3, &format!("kill -CONT {database}"))?;

    run_with_timeout(adopt_command(cluster, &["finish", "--yes"]), COMMAND_TIMEOUT, None)?
        .fails_with("swarm adopt")?;
    mesh::with_client(cluster, || adopt(cluster, &["--yes"]))?;
    expect_adopted(cluster)
}

fn finish_leaves_nothing(cluster: &Cluster) -> Result<()> {
    mesh::stop_stand_in(cluster)?;
    let before = task_containers_on(cluster, 1..=3)?;
    mesh::with_client(cluster, || adopt(cluster, &["finish", "--yes"]))?;
    let after = task_containers_on(cluster, 1..=3)?;
    ensure!(before == after, "the tasks changed from {before:?} to {after:?}");
    expect_adopted(cluster)?;

    let leftovers = "docker info --format '{{.Swarm.LocalNodeState}}' | sed /^inactive$/d
        docker ps --all --format '{{.Names}}' | sed -E '/^(shop_|ledger_|legacy$)/d'
        iptables-save | sed -n '/--dport 4789 .*-m \\(u32\\|bpf\\)/p'
        ip -oneline link show type vxlan | sed -n '/: vx-00/p'
        ss -Hltn 'sport = 2378'
        find /var/lib -maxdepth 2 -path '/var/lib/swarm-adopt/*.json'";
    let leftovers = on_each_host(cluster, leftovers)?;
    ensure!(leftovers.iter().all(String::is_empty), "left on the hosts: {leftovers:?}");
    [1, 2].into_iter().try_for_each(|number| {
        cluster.testbed().connect_from_outside((cluster.host(number).ip(), 2377)).map(drop)
    })
}

fn old_stack_files_deploy(cluster: &Cluster) -> Result<()> {
    let unchanged = || {
        ["shop_api", "shop_caller", "ledger_db"]
            .into_iter()
            .map(|name| cluster.containers(name))
            .collect::<Result<Vec<_>>>()
    };
    let before = unchanged()?;
    let deploy = "xargs -P 2 -I NAME swarm stack deploy --detach=false --resolve-image never --compose-file NAME.yml NAME";
    sh(
        cluster,
        1,
        &format!(
            "cd '{}/examples/migrate'; printf '%s\\n' shop ledger | {deploy}",
            repository_root().display()
        ),
    )?;
    let after = unchanged()?;
    ensure!(before == after, "the deploy replaced {before:?} with {after:?}");
    let server = "--init --constraint node.hostname==h2 --publish mode=host,published=8082,target=80 swarm-test/httpd:latest /httpd -f";
    create(cluster, &format!("--name spare --secret spare {server} -h /run/secrets"))?;
    expect_secret(cluster, 8082, "spare")?;
    // The files lack the changes that the plan asks for, so the anonymous volume and our socket are
    // no longer mounted.
    expect_no_loss(cluster)?;
    expect_orderly_stops(cluster)
}

fn the_doctor_finds_nothing(cluster: &Cluster) -> Result<()> {
    // The doctor warns about two managers.
    swarm_stdout(cluster, "node promote h3")?;
    cluster.wait_ready(3, 0)?;
    for host in cluster.testbed().hosts() {
        let address = &cluster.node(host.number())?["ManagerStatus"]["Addr"];
        ensure!(
            *address == format!("{}:2377", host.ip()),
            "{} has the address {address}",
            host.hostname()
        );
    }
    cluster.until("a clean report of the doctor", TIMEOUT, || {
        let report = swarm_stdout(cluster, "doctor")?;
        ensure!(report.ends_with("warnings: 0, errors: 0"), "{report}");
        Ok(())
    })
}

fn expect_adopted(cluster: &Cluster) -> Result<()> {
    expect_intact(cluster, Orchestrator::Swarm)?;
    mesh::expect_served_by_tasks(cluster)?;
    let nodes = "node inspect --format '{{.Spec.Role}} {{.Spec.Availability}} {{index .Spec.Labels \"zone\"}}' h1 h2";
    expect_lines(cluster, nodes, &["manager active east", "manager active west"])?;
    expect_lines(
        cluster,
        "node inspect --format '{{.Spec.Role}} {{.Spec.Availability}}' h3",
        &["worker active"],
    )?;
    expect_lines(
        cluster,
        "info --format {{.Swarm.Cluster.Spec.Orchestration.TaskHistoryRetentionLimit}}",
        &["3"],
    )?;
    expect_lines(cluster, "secret inspect --format {{.Spec.Labels.owner}} spare", &["ops"])?;
    let options =
        swarm_stdout(cluster, "network inspect --format '{{json .Options}}' shop_private")?;
    ensure!(options.contains("\"encrypted\""), "the network has the options {options}");
    expect_orderly_stops(cluster)
}

fn expect_only_dockers_swarm(cluster: &Cluster) -> Result<()> {
    sh(cluster, 1, &format!("({DOCKER_OBJECTS}) | diff /run/objects -"))?;
    for agent in cluster.agents() {
        let info = swarm_info(agent)?;
        ensure!(
            info["LocalNodeState"] == "inactive",
            "{} is in a swarm of ours: {info}",
            agent.host().hostname()
        );
    }
    Ok(())
}

/// Checks that no container of the application ended by SIGKILL, and that every volume still
/// exists.
fn expect_orderly_stops(cluster: &Cluster) -> Result<()> {
    let script = "xargs -r docker volume inspect </run/volumes >/dev/null; sed -En '/^(shop_|ledger_|legacy).* 137$/p' /run/exits";
    let killed = on_each_host(cluster, script)?;
    ensure!(killed.iter().all(String::is_empty), "killed: {killed:?}");
    Ok(())
}

fn adopt(cluster: &Cluster, args: &[&str]) -> Result<String> {
    let output = run_with_timeout(adopt_command(cluster, args), COMMAND_TIMEOUT, None)?;
    println!("{output}");
    output.ok()
}

fn adopt_command(cluster: &Cluster, args: &[&str]) -> Command {
    let mut command = cluster.host(1).command("swarm");
    command.arg("adopt").args(args).args(["--ssh-user", "ops"]);
    command
}

fn on_each_host(cluster: &Cluster, script: &str) -> Result<Vec<String>> {
    (1..=3).map(|number| sh(cluster, number, script)).collect()
}
