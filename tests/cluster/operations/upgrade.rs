//! Tests a rolling upgrade of three managers and two workers under writes and requests, in the
//! order of `docs/guides/upgrade.md`.
//!
//! `SWARM_UPGRADE_FROM` and `SWARM_UPGRADE_TO` name the directories of the old and the new
//! programs. Both default to the current build. `tests/system/upgrade.sh` runs this scenario with
//! two different builds. `SWARM_UPGRADE_LABEL` names a label that only the new one knows.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{env, fs, thread};

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use serde_json::json;
use swarm_testkit::{
    AgentOptions, Cluster, Process, SLEEP, Testbed, WEB_1, bin_dir, run_with_timeout,
};
use swarm_tests::networks::{get_from, task_endpoints};
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::services::{
    create, expect_failure, remove, service, swarm_stdout, update, wait_for_container,
    wait_for_no_containers, wait_for_replacement,
};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT, task_containers_on};

use crate::faults::failover::writer::{WriteRecorder, config_names, expect_on_all_managers};
use crate::faults::failover::{expect_no_restarts, leader};

const MANAGERS: u8 = 3;
const WORKERS: u8 = 2;
const HOSTS: u8 = MANAGERS + WORKERS;
/// The directories of the two builds in the testbed.
const OLD_BUILD: &str = "old-build";
const NEW_BUILD: &str = "new-build";
/// The link from a host's directory to its installed build.
const INSTALLED_BUILD: &str = "installed-build";
const PUBLISHED_PORT: u16 = 8080;
/// The names and the flags of the services with a volume.
const DATA_SERVICES: [(&str, &str); 2] = [("sticky", "--sticky-volumes"), ("unlabelled", "")];
const REQUEST_INTERVAL: Duration = Duration::from_millis(200);

const CHECKS: &[Check<Cluster>] = &[
    ("containers and writes survive", containers_and_writes_survive),
    (
        "agents replace their managers one at a time, and only with a quorum",
        agents_replace_their_managers,
    ),
    (
        "a clean-up leaves nothing running, and the next agent resumes",
        clean_up_keeps_the_membership,
    ),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("upgrade", CheckOrder::Sequence, set_up, CHECKS)]
}

fn set_up() -> Result<Cluster> {
    let testbed = Testbed::up(HOSTS)?;
    copy_build("SWARM_UPGRADE_FROM", &testbed.dir().join(OLD_BUILD))?;
    copy_build("SWARM_UPGRADE_TO", &testbed.dir().join(NEW_BUILD))?;
    for host in testbed.hosts() {
        symlink(testbed.dir().join(OLD_BUILD), host.dir().join(INSTALLED_BUILD))?;
    }
    Cluster::with_options(testbed, |host| AgentOptions {
        bin_dir: Some(host.dir().join(INSTALLED_BUILD)),
        ..AgentOptions::default()
    })?
    .form(MANAGERS, WORKERS)
}

fn copy_build(variable: &str, destination: &Path) -> Result<()> {
    let source = env::var_os(variable).map_or_else(bin_dir, |dir| Ok(dir.into()))?;
    fs::create_dir(destination)?;
    for program in ["swarm-agent", "swarm-manager"] {
        let from = source.join(program);
        let to = destination.join(program);
        fs::copy(&from, to).with_context(|| format!("could not copy {}", from.display()))?;
    }
    Ok(())
}

fn containers_and_writes_survive(cluster: &Cluster) -> Result<()> {
    swarm_stdout(cluster, "network create --driver overlay front")?;
    create(
        cluster,
        &format!(
            "--name steady --mode global --network front --publish {PUBLISHED_PORT}:8080 {WEB_1}"
        ),
    )?;
    cluster.wait_running("steady", HOSTS.into(), TIMEOUT)?;
    for (name, flags) in DATA_SERVICES {
        create(
            cluster,
            &format!(
                "--name {name} {flags} --mount src={name},dst=/data --constraint node.role==worker {SLEEP}"
            ),
        )?;
        wait_for_container(cluster, name)?.exec(cluster, &["touch", "/data/table"])?;
    }
    let containers = task_containers_on(cluster, 1..=HOSTS)?;
    create(
        cluster,
        &format!("--name changing --mode global --network front --update-parallelism 0 {SLEEP}"),
    )?;
    cluster.wait_running("changing", HOSTS.into(), TIMEOUT)?;

    let recorder = &WriteRecorder::default();
    recorder.during(cluster, "upgrade", || {
        with_requests(cluster, || upgrade_hosts(cluster, recorder))
    })?;
    if let Some(command) = command_with_new_label() {
        swarm_stdout(cluster, &command)?;
    }
    update_service(cluster, "upgraded")?;
    expect_on_all_managers(cluster, &recorder.names())?;
    expect_overlay_traffic(cluster)?;
    expect_no_restarts(cluster, &containers)?;
    DATA_SERVICES.iter().try_for_each(|(name, _)| expect_adopted_data(cluster, name))
}

/// The volume of a stopped service outlasts a prune, and its next task returns to it.
fn expect_adopted_data(cluster: &Cluster, name: &str) -> Result<()> {
    let old = wait_for_container(cluster, name)?;
    swarm_stdout(cluster, &format!("service scale --detach {name}=0"))?;
    wait_for_no_containers(cluster, &[name], TIMEOUT)?;
    cluster.docker(old.host, &["container", "prune", "--force"])?.ok()?;
    cluster.docker(old.host, &["volume", "prune", "--force"])?.ok()?;
    swarm_stdout(cluster, &format!("service scale --detach {name}=1"))?;
    wait_for_replacement(cluster, name, &old)?.exec(cluster, &["ls", "/data/table"])?;
    remove(cluster, &[name])
}

/// Sends requests to the published port of each host in turn while `action` runs. Fails if one of
/// them fails.
fn with_requests(cluster: &Cluster, action: impl FnOnce() -> Result<()>) -> Result<()> {
    let request = |number: u8| {
        let response = cluster
            .host(number % HOSTS + 1)
            .http_get((cluster.host(number).ip(), PUBLISHED_PORT), "/");
        response
            .and_then(|response| response.ok())
            .map(drop)
            .with_context(|| format!("a request through h{number} failed"))
    };
    // A task without a health check runs before it listens, so each host completes a whole turn
    // first.
    cluster.until("the routing mesh", TIMEOUT, || {
        (1..=HOSTS).flat_map(|number| [number; HOSTS as usize]).try_for_each(request)
    })?;
    thread::scope(|scope| {
        let (stop_tx, stop_rx) = mpsc::channel::<()>();
        let is_running =
            move |_: &u8| stop_rx.recv_timeout(REQUEST_INTERVAL) == Err(RecvTimeoutError::Timeout);
        let client =
            scope.spawn(move || (1..=HOSTS).cycle().take_while(is_running).try_for_each(request));
        let result = action();
        drop(stop_tx);
        result.and(client.join().expect("the client does not panic"))
    })
}

fn command_with_new_label() -> Option<String> {
    let label = env::var("SWARM_UPGRADE_LABEL").ok()?;
    Some(format!(
        "service create --detach --no-resolve-image --name gated --replicas 0 --label {label}=true {SLEEP}"
    ))
}

/// Checks the version gate while only the last manager runs the old build.
fn expect_rejected_label(cluster: &Cluster) -> Result<()> {
    let Some(command) = command_with_new_label() else { return Ok(()) };
    // An old leader would store the label as an ordinary one.
    while leader(cluster)?.0 == MANAGERS {
        restart_manager(cluster, MANAGERS, Signal::SIGTERM)?;
    }
    expect_failure(cluster, &command, 1, "or later on all managers")
}

fn agents_replace_their_managers(cluster: &Cluster) -> Result<()> {
    let manager_pids = || {
        Vec::from_iter(
            (1..=MANAGERS).map(|number| cluster.agent(number).manager().map(|manager| manager.pid)),
        )
    };
    let before = manager_pids();
    let containers = task_containers_on(cluster, 1..=HOSTS)?;
    // Each call of the doctor waits for the paused manager. The nodes with a session there must not
    // count as down meanwhile.
    swarm_stdout(cluster, "update --dispatcher-heartbeat 30s")?;
    // A package manager renames the new program over the old one.
    let program = cluster.testbed().dir().join(NEW_BUILD).join("swarm-manager");
    fs::copy(&program, program.with_extension("new"))?;
    fs::rename(program.with_extension("new"), &program)?;

    let paused = cluster.agent(3).manager().context("the manager does not run")?;
    paused.signal(Signal::SIGSTOP)?;
    let postponed = cluster.agent(1).restart().and_then(|()| {
        cluster.until("the reason for the delay", LONG_TIMEOUT, || {
            let findings = cluster.swarm(1, &["doctor", "--local"])?;
            ensure!(
                findings.stdout.contains(
                    "still runs its previous build: 1 other managers are up to date, and 2 are"
                ),
                "{findings}"
            );
            Ok(())
        })
    });
    let during = manager_pids();
    paused.signal(Signal::SIGCONT)?;
    postponed?;
    ensure!(during == before, "a manager restarted without a quorum");

    (2..=MANAGERS).try_for_each(|number| cluster.agent(number).restart())?;
    cluster.until("new manager processes", LONG_TIMEOUT, || {
        ensure!(
            manager_pids().iter().all(|pid| pid.is_some() && !before.contains(pid)),
            "some managers are old"
        );
        Ok(())
    })?;
    wait_for_cluster(cluster)?;
    expect_no_restarts(cluster, &containers)
}

fn clean_up_keeps_the_membership(cluster: &Cluster) -> Result<()> {
    let agent = cluster.agent(2);
    let host = cluster.host(2);
    let clean_up = || {
        let mut command = agent.command()?;
        command.arg("--clean-up");
        run_with_timeout(command, LONG_TIMEOUT, None)
    };
    ensure!(!clean_up()?.status.success(), "a clean-up ran beside the agent");
    swarm_stdout(cluster, "network create --driver overlay --attachable front-door")?;
    cluster
        .docker(
            2,
            &["run", "--detach", "--name", "disconnected", "--network", "front-door", SLEEP],
        )?
        .ok()?;
    cluster.docker(2, &["network", "disconnect", "front-door", "disconnected"])?.ok()?;
    agent.stop()?;
    clean_up()?.ok()?;
    ensure!(agent.manager().is_none(), "the manager runs");
    host.docker(&["rm", "--force", "disconnected"])?.ok()?;
    let objects =
        host.sh("{ ip -o link; ip netns; nft list ruleset; iptables-save; ls /run/docker/plugins; } | grep -E 'sw[0-9a-f]{6}' || true")?;
    let left = [
        objects,
        host.docker(&["ps", "--all", "--quiet"])?,
        host.docker(&["network", "ls", "--quiet", "--filter", "name=front"])?,
    ];
    ensure!(
        left.iter().all(|output| output.status.success() && output.stdout.is_empty()),
        "{left:?}"
    );
    agent.start_again()?;
    wait_for_cluster(cluster)?;
    update_service(cluster, "reinstalled")?;
    cluster.wait_running("steady", HOSTS.into(), TIMEOUT)?;
    expect_overlay_traffic(cluster)
}

fn upgrade_hosts(cluster: &Cluster, recorder: &WriteRecorder) -> Result<()> {
    for number in 1..=HOSTS {
        upgrade_agent(cluster, number)?;
        if number == 1 {
            update_service(cluster, "new-agent-with-old-managers")?;
        }
        if number <= MANAGERS {
            expect_build(cluster.agent(number).manager(), OLD_BUILD)?;
            restart_manager(cluster, number, Signal::SIGTERM)?;
            expect_build(cluster.agent(number).manager(), NEW_BUILD)?;
        }
        if number < MANAGERS {
            // The managers of both builds elect a leader.
            restart_manager(cluster, leader(cluster)?.0, Signal::SIGKILL)?;
        }
        if number == MANAGERS - 1 {
            update_service(cluster, "mixed-managers")?;
            expect_rejected_label(cluster)?;
        }
        if number == MANAGERS {
            update_service(cluster, "old-agents-with-new-managers")?;
        }
        recorder.wait_for_more(cluster, 10)?;
    }
    Ok(())
}

fn upgrade_agent(cluster: &Cluster, number: u8) -> Result<()> {
    let agent = cluster.agent(number);
    let link = cluster.host(number).dir().join(INSTALLED_BUILD);
    expect_build(agent.process(), OLD_BUILD)?;
    fs::remove_file(&link)?;
    symlink(cluster.testbed().dir().join(NEW_BUILD), &link)?;
    agent.restart()?;
    expect_build(agent.process(), NEW_BUILD)?;
    wait_for_cluster(cluster)
}

fn expect_build(process: Option<Process>, build: &str) -> Result<()> {
    let executable = process.and_then(|process| process.exe).context("the program does not run")?;
    ensure!(
        executable.parent().is_some_and(|dir| dir.ends_with(build)),
        "{} is not in {build}",
        executable.display()
    );
    Ok(())
}

/// Stops a manager, and waits until its agent has started the installed build.
fn restart_manager(cluster: &Cluster, number: u8, signal: Signal) -> Result<()> {
    let previous = cluster.agent(number).manager().context("the manager does not run")?;
    previous.signal(signal)?;
    cluster.until("a new manager process", TIMEOUT, || {
        cluster
            .agent(number)
            .manager()
            .filter(|manager| manager.pid != previous.pid)
            .context("the agent has not started one")
    })?;
    wait_for_cluster(cluster)
}

fn wait_for_cluster(cluster: &Cluster) -> Result<()> {
    for number in 1..=MANAGERS {
        cluster.until(&format!("a read through h{number}"), TIMEOUT, || {
            config_names(cluster, number)
        })?;
    }
    cluster.wait_ready(MANAGERS, WORKERS)
}

/// Replaces a task on every host, which needs every session to work in both directions.
fn update_service(cluster: &Cluster, stage: &str) -> Result<()> {
    let variable = format!("STAGE={stage}");
    update(cluster, "changing", &format!("--update-monitor 1ms --env-add {variable}"))?;
    cluster.until(&format!("the update to {variable}"), TIMEOUT, || {
        let mut tasks = cluster.running_tasks("changing")?;
        tasks.retain(|task| task["Spec"]["ContainerSpec"]["Env"] == json!([variable]));
        ensure!(tasks.len() == usize::from(HOSTS), "{} updated tasks run", tasks.len());
        let status = &service(cluster, "changing")?["UpdateStatus"];
        ensure!(status["State"] == "completed", "{status}");
        Ok(())
    })
}

/// Checks that a container of the new build reaches all containers of the old build.
fn expect_overlay_traffic(cluster: &Cluster) -> Result<()> {
    let client = task_endpoints(cluster, "changing")?.pop().context("no task runs")?;
    for server in task_endpoints(cluster, "steady")? {
        cluster.until("a response over the overlay network", TIMEOUT, || {
            get_from(cluster, &client, server.addresses[0].into(), 8080, "/")
        })?;
    }
    Ok(())
}
