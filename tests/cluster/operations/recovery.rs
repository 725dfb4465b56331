//! Tests that the recovery from wrong clocks, a long shutdown, a forced cluster and a restore loses
//! no node and no state.

use anyhow::{Context, Result, ensure};
use swarm_testkit::{Cluster, Role, SLEEP, Testbed, run_with_input};
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::services::{create, swarm_stdout};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT, swarm_info, task_containers_on};

use crate::faults::failover::writer::{config_names, write_one};
use crate::operations::doctor::expect_findings;

const DAY: i64 = 24 * 3600;
const HOSTS: u8 = 4;

pub(crate) fn scenarios() -> Vec<Scenario> {
    let checks: &[Check<Cluster>] = &[
        ("clocks that are all 120 days behind cost no certificate", all_clocks_behind),
        ("one command revives a swarm that was off for 100 days", off_for_100_days),
        ("a cluster that was forced in a partition supersedes the old one", forced_in_a_partition),
        ("a restore leaves the state of a locked manager alone", restore_beside_a_locked_manager),
        ("a state that was set aside runs again", set_aside_state_runs_again),
        ("a manager exits when its state directory is deleted", manager_exits_without_its_state),
        ("a wrong clock does not defeat a restore", restore_after_a_wrong_clock),
    ];
    vec![Scenario::new(
        "recovery",
        CheckOrder::Sequence,
        || Cluster::with_faults(Testbed::up(HOSTS)?)?.form(3, 1),
        checks,
    )]
}

fn kill_daemons(cluster: &Cluster, number: u8) -> Result<()> {
    cluster.agent(number).kill()?;
    cluster.agent(number).manager().map_or(Ok(()), |manager| manager.kill())
}

fn restart_all_with_clock(cluster: &Cluster, offset: i64) -> Result<()> {
    (1..=HOSTS).try_for_each(|number| kill_daemons(cluster, number))?;
    (1..=HOSTS).try_for_each(|number| cluster.faults(number).set_clock_offset(offset))?;
    (1..=HOSTS).try_for_each(|number| cluster.agent(number).start_again())
}

/// The state lists a node as ready for a while after a restart, so this asks the agents.
fn wait_for_sessions(cluster: &Cluster) -> Result<()> {
    cluster.until("a session on each host", LONG_TIMEOUT, || {
        (1..=HOSTS).try_for_each(|number| {
            let info = swarm_info(cluster.agent(number))?;
            ensure!(info["LocalNodeState"] == "active" && info["Error"] == "", "h{number}: {info}");
            Ok(())
        })
    })
}

fn wait_for_role(cluster: &Cluster, number: u8, is_manager: bool) -> Result<()> {
    cluster.until("the role of the host", TIMEOUT, || {
        let info = swarm_info(cluster.agent(number))?;
        ensure!(
            info["LocalNodeState"] == "active" && info["ControlAvailable"] == is_manager,
            "h{number}: {info}"
        );
        Ok(())
    })
}

fn wait_for_refused_writes(cluster: &Cluster, number: u8, successor: u8) -> Result<()> {
    let advice = format!("run `swarm reconnect {}:2377`", cluster.host(successor).ip());
    let hostname = cluster.host(number).hostname();
    cluster.until("a refused write", TIMEOUT, || {
        cluster
            .docker(number, &["node", "update", "--label-add", "a=b", hostname])?
            .fails_with(&advice)
    })
}

fn wait_for_sealed_key(cluster: &Cluster, number: u8, is_sealed: bool) -> Result<()> {
    cluster.until("the effect of autolock", TIMEOUT, || {
        let text = std::fs::read_to_string(
            cluster.agent(number).state_dir().join("certificates/swarm-node.key"),
        )?;
        ensure!(
            text.contains("BEGIN PRIVATE KEY") != is_sealed,
            "the key of h{number} is unchanged"
        );
        Ok(())
    })
}

fn unlock(cluster: &Cluster, number: u8, key: &str) -> Result<()> {
    cluster.until("a locked manager", TIMEOUT, || {
        let info = swarm_info(cluster.agent(number))?;
        ensure!(info["LocalNodeState"] == "locked", "{info}");
        Ok(())
    })?;
    let mut command = cluster.agent(number).swarm_command()?;
    command.arg("unlock");
    run_with_input(command, key.as_bytes())?.ok().map(drop)
}

fn all_clocks_behind(cluster: &Cluster) -> Result<()> {
    restart_all_with_clock(cluster, -120 * DAY)?;
    wait_for_sessions(cluster)?;
    // A rotation replaces every certificate under the wrong clocks.
    swarm_stdout(cluster, "ca --rotate --quiet")?;
    restart_all_with_clock(cluster, 0)?;
    wait_for_sessions(cluster)
}

fn off_for_100_days(cluster: &Cluster) -> Result<()> {
    cluster.until("a leader", TIMEOUT, || swarm_stdout(cluster, "update --autolock"))?;
    let key = swarm_stdout(cluster, "unlock-key --quiet")?;
    (1..=3).try_for_each(|number| wait_for_sealed_key(cluster, number, true))?;
    restart_all_with_clock(cluster, 100 * DAY)?;
    (1..=3).try_for_each(|number| unlock(cluster, number, &key))?;
    cluster.until("the command in the error", TIMEOUT, || {
        let info = cluster.docker(2, &["info"])?.to_string();
        ensure!(info.contains("run `swarm ca --renew-expired` on a manager"), "{info}");
        cluster.swarm(2, &["ca", "--renew-expired"])?.ok()
    })?;
    wait_for_sessions(cluster)?;
    cluster.wait_ready(3, 1)?;
    cluster.until("a write", TIMEOUT, || swarm_stdout(cluster, "update --autolock=false"))?;
    (1..=3).try_for_each(|number| wait_for_sealed_key(cluster, number, false))
}

fn forced_in_a_partition(cluster: &Cluster) -> Result<()> {
    let wait_for_containers = |count| {
        cluster.until("the containers of the service", LONG_TIMEOUT, || {
            let containers = task_containers_on(cluster, 1..=HOSTS)?;
            ensure!(containers.len() == count, "{containers:?}");
            Ok(())
        })
    };
    create(
        cluster,
        &format!("--name single --constraint node.hostname==h1 --stop-grace-period 0s {SLEEP}"),
    )?;
    cluster.wait_running("single", 1, TIMEOUT)?;
    // The old side replaces the task within seconds. The new side would wait a minute, because it
    // loses most of its nodes.
    swarm_stdout(cluster, "service update --detach --constraint-rm node.hostname==h1 single")?;
    cluster.host(1).disconnect()?;
    cluster.docker(1, &["swarm", "init", "--force-new-cluster"])?.ok()?;
    cluster
        .until("a write on the old side", TIMEOUT, || write_one(cluster, 2, "old-side")?.ok())?;
    wait_for_containers(2)?;
    cluster.host(1).reconnect()?;

    wait_for_refused_writes(cluster, 3, 1)?;
    wait_for_containers(1)?;
    ensure!(config_names(cluster, 2)?.contains("old-side"), "the old side lost a write");
    expect_findings(cluster, 2, 1, &["ERROR: h2: epoch: this swarm accepts no writes"])?;
    let still_runs = format!(
        "the manager at {}:2377 still runs the swarm that this one replaced",
        cluster.host(3).ip()
    );
    cluster.until("the warning on the new side", TIMEOUT, || {
        let info = cluster.docker(1, &["info"])?.to_string();
        ensure!(info.contains(&still_runs), "{info}");
        Ok(())
    })?;
    for number in [2, 3] {
        cluster.swarm(number, &["reconnect", "h1"])?.ok()?;
        wait_for_role(cluster, number, false)?;
    }
    cluster.wait_ready(1, 3)?;
    expect_findings(
        cluster,
        1,
        2,
        &["WARNING: h2: epoch: ", "WARNING: h3: epoch: ", "set-aside-1 holds the state"],
    )
    .map(drop)
}

fn restore_beside_a_locked_manager(cluster: &Cluster) -> Result<()> {
    let home = cluster.testbed().dir().join("home");
    let [backup, passphrase] =
        ["backup", "passphrase"].map(|name| home.join(name).display().to_string());
    std::fs::write(&passphrase, "passphrase")?;
    swarm_stdout(cluster, &format!("backup --passphrase-file {passphrase} {backup}"))?;
    write_one(cluster, 1, "after-the-backup")?.ok()?;
    swarm_stdout(cluster, "update --autolock")?;
    let key = swarm_stdout(cluster, "unlock-key --quiet")?;
    wait_for_sealed_key(cluster, 1, true)?;
    cluster.agent(1).manager().context("no manager runs")?.kill()?;
    cluster.swarm(3, &["leave"])?.ok()?;
    cluster.swarm(3, &["restore", "--passphrase-file", &passphrase, &backup])?.ok()?;

    let advice = format!("run `swarm reconnect {}:2377`", cluster.host(3).ip());
    cluster.until("the refused hint", TIMEOUT, || {
        ensure!(
            cluster.agent(1).log_tail(100).contains(&advice),
            "the agent has not met the restored swarm"
        );
        Ok(())
    })?;
    unlock(cluster, 1, &key)?;
    wait_for_refused_writes(cluster, 1, 3)?;
    ensure!(
        config_names(cluster, 1)?.contains("after-the-backup"),
        "the locked manager lost a write"
    );

    // The operator keeps the state of h1, which supersedes the restored swarm in turn.
    cluster
        .swarm(1, &["init", "--force-new-cluster"])?
        .fails_with("run `swarm unlock` to finish")?;
    unlock(cluster, 1, &key)?;
    cluster.until("a write", TIMEOUT, || write_one(cluster, 1, "kept")?.ok())?;
    expect_findings(cluster, 3, 1, &["epoch: this swarm accepts no writes"])?;
    wait_for_worker_of(cluster, 1)
}

fn wait_for_worker_of(cluster: &Cluster, manager: u8) -> Result<()> {
    cluster.until("the worker in the swarm that was kept", LONG_TIMEOUT, || {
        let managers = &swarm_info(cluster.agent(HOSTS))?["RemoteManagers"];
        ensure!(
            managers[0]["Addr"] == format!("{}:2377", cluster.host(manager).ip()),
            "{managers}"
        );
        Ok(())
    })
}

/// Follows `docs/concepts/recovery.md` with the state that h2 had before the forced cluster.
fn set_aside_state_runs_again(cluster: &Cluster) -> Result<()> {
    cluster.host(2).disconnect()?;
    cluster.agent(2).stop()?;
    let dir = cluster.agent(2).state_dir();
    cluster.host(2).sh(&format!("cd '{}' && cp -a set-aside-1/. .", dir.display()))?.ok()?;
    cluster.agent(2).start_again()?;
    cluster.swarm(2, &["init", "--force-new-cluster"])?.ok()?;
    ensure!(config_names(cluster, 2)?.contains("old-side"), "the state lacks its last write");
    Ok(())
}

/// The manager outlives its agent, and would keep the port from the next one.
fn manager_exits_without_its_state(cluster: &Cluster) -> Result<()> {
    let agent = cluster.agent(2);
    let manager = agent.manager().context("no manager runs")?;
    agent.stop()?;

    agent.delete_state()?;
    cluster.until("the end of the manager", TIMEOUT, || {
        ensure!(!manager.alive(), "it still runs");
        Ok(())
    })?;

    agent.start_again()?;
    cluster.init(2)
}

fn restore_after_a_wrong_clock(cluster: &Cluster) -> Result<()> {
    let home = cluster.testbed().dir().join("home");
    let [backup, passphrase] =
        ["older-backup", "passphrase"].map(|name| home.join(name).display().to_string());
    let restore =
        |number| cluster.swarm(number, &["restore", "--passphrase-file", &passphrase, &backup]);
    let leave = |number| cluster.swarm(number, &["leave", "--force"])?.ok().map(drop);
    cluster.host(2).reconnect()?;
    (1..=HOSTS).rev().try_for_each(leave)?;
    restart_all_with_clock(cluster, 0)?;
    cluster.init(1)?;
    cluster.join(HOSTS, Role::Worker)?;
    create(
        cluster,
        &format!("--name kept --constraint node.hostname!=h1 --stop-grace-period 0s {SLEEP}"),
    )?;
    cluster.wait_running("kept", 1, TIMEOUT)?;
    let containers = task_containers_on(cluster, 1..=HOSTS)?;
    swarm_stdout(cluster, &format!("backup --passphrase-file {passphrase} {backup}"))?;

    let read_certificate =
        || std::fs::read(cluster.agent(HOSTS).state_dir().join("certificates/swarm-node.crt"));
    let certificate = read_certificate()?;
    cluster.faults(1).set_clock_offset(30 * 60)?;
    swarm_stdout(cluster, "init --force-new-cluster")?;
    cluster.until("a certificate of the forced cluster", TIMEOUT, || {
        ensure!(read_certificate()? != certificate, "the worker has its first certificate");
        Ok(())
    })?;
    cluster.faults(2).set_clock_offset(365 * DAY)?;
    restore(2)?.fails_with("a manager still runs at")?;
    cluster.faults(2).set_clock_offset(0)?;
    leave(1)?;
    restore(2)?.ok()?;
    wait_for_worker_of(cluster, 2)?;

    // The worker misses a second restore. A restarted manager no longer corrects its epoch.
    cluster.agent(HOSTS).stop()?;
    leave(2)?;
    restore(3)?.ok()?;
    cluster.agent(3).manager().context("no manager runs")?.kill()?;
    cluster.agent(HOSTS).start_again()?;
    expect_findings(
        cluster,
        3,
        1,
        &["epoch: node h4 gets no session", "run `swarm init --force-new-cluster`"],
    )?;
    cluster.swarm(3, &["init", "--force-new-cluster"])?.ok()?;
    wait_for_worker_of(cluster, 3)?;
    let remaining = task_containers_on(cluster, 1..=HOSTS)?;
    ensure!(remaining.keys().eq(containers.keys()), "{containers:?} became {remaining:?}");
    Ok(())
}
