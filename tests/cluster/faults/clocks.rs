//! Tests that hosts with a wrong clock report it, and recover when the clock is corrected.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use swarm_testkit::{Cluster, SLEEP, Testbed};
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::{
    LONG_TIMEOUT, TIMEOUT, create_service, remove_service, service_spec, swarm_info,
};

const DAY: i64 = 24 * 3600;
const MANAGER: u8 = 1;
const WORKER: u8 = 2;

pub(crate) fn scenarios() -> Vec<Scenario> {
    let checks: &[Check<Cluster>] = &[
        ("a worker in 1970 reports its clock and is not promoted", worker_behind),
        ("a worker that boots a year ahead reports its clock and recovers", worker_ahead),
        ("a warning ends when the manager's clock is corrected", manager_corrected),
        ("a single manager that boots a year ahead recovers", manager_ahead),
        ("a single manager that boots in 1970 recovers", manager_behind),
    ];
    vec![Scenario::new(
        "clocks",
        CheckOrder::Sequence,
        || Cluster::with_faults(Testbed::up(2)?)?.form(1, 1),
        checks,
    )]
}

fn worker_behind(cluster: &Cluster) -> Result<()> {
    restart_with_clock(cluster, WORKER, offset_to_1970()?)?;
    wait_for_clock_warning(cluster, WORKER)?;
    cluster.until("the clock in the node's status", TIMEOUT, || {
        expect_clock_warning(&cluster.node(WORKER)?["Status"].to_string())
    })?;
    crate::operations::doctor::expect_findings(
        cluster,
        MANAGER,
        1,
        &["ERROR: h2: clock: this host's clock says 1970"],
    )?;
    let promoted =
        cluster.docker(MANAGER, &["node", "promote", cluster.host(WORKER).hostname()])?;
    ensure!(promoted.code() == Some(1), "{promoted}");
    expect_clock_warning(&promoted.stderr)?;
    correct_clock(cluster, WORKER)
}

fn worker_ahead(cluster: &Cluster) -> Result<()> {
    restart_with_clock(cluster, WORKER, 365 * DAY)?;
    wait_for_clock_warning(cluster, WORKER)?;
    correct_clock(cluster, WORKER)
}

fn manager_corrected(cluster: &Cluster) -> Result<()> {
    restart_with_clock(cluster, MANAGER, -DAY / 12)?;
    cluster.until("the clock in the node's status", TIMEOUT, || {
        expect_clock_warning(&cluster.node(WORKER)?["Status"].to_string())
    })?;
    correct_clock(cluster, MANAGER)?;
    cluster.until("the end of the worker's warning", TIMEOUT, || {
        let status = &cluster.node(WORKER)?["Status"];
        ensure!(expect_clock_warning(&status.to_string()).is_err(), "{status}");
        Ok(())
    })
}

fn manager_ahead(cluster: &Cluster) -> Result<()> {
    let renewals =
        || cluster.agent(MANAGER).log_tail(10_000).matches("the certificate was renewed").count();
    let wait_for_renewal = |before| {
        cluster.until("a new certificate", TIMEOUT, || {
            ensure!(renewals() > before, "there is none");
            Ok(())
        })
    };
    let before = renewals();
    restart_with_clock(cluster, MANAGER, 365 * DAY)?;
    wait_for_renewal(before)?;
    correct_clock(cluster, MANAGER)
}

fn manager_behind(cluster: &Cluster) -> Result<()> {
    restart_with_clock(cluster, MANAGER, offset_to_1970()?)?;
    wait_for_clock_warning(cluster, MANAGER)?;
    correct_clock(cluster, MANAGER)
}

fn offset_to_1970() -> Result<i64> {
    Ok(60 - i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs())?)
}

/// Restarts the agent and the manager of a host with another clock.
fn restart_with_clock(cluster: &Cluster, number: u8, clock_offset: i64) -> Result<()> {
    let agent = cluster.agent(number);
    agent.kill()?;
    agent.manager().map_or(Ok(()), |manager| manager.kill())?;
    cluster.faults(number).set_clock_offset(clock_offset)?;
    agent.start_again()
}

fn expect_clock_warning(text: &str) -> Result<()> {
    ensure!(
        text.contains("this host's clock says ") && text.contains(": set the clock"),
        "should name the clock: {text}"
    );
    Ok(())
}

fn wait_for_clock_warning(cluster: &Cluster, number: u8) -> Result<()> {
    cluster.until("the clock in docker info", TIMEOUT, || {
        expect_clock_warning(&cluster.docker(number, &["info"])?.to_string())
    })
}

/// Corrects the clock. The warning must disappear, and both nodes must run new tasks.
fn correct_clock(cluster: &Cluster, number: u8) -> Result<()> {
    cluster.faults(number).set_clock_offset(0)?;
    cluster.until("the end of the warning", LONG_TIMEOUT, || {
        let info = swarm_info(cluster.agent(number))?;
        ensure!(
            info["LocalNodeState"] == "active" && expect_clock_warning(&info.to_string()).is_err(),
            "{info}"
        );
        Ok(())
    })?;
    cluster.wait_ready(1, 1)?;
    let mut spec = service_spec("everywhere", SLEEP, 0);
    spec["Mode"] = serde_json::json!({"Global": {}});
    create_service(cluster, MANAGER, &spec)?;
    cluster.wait_running("everywhere", 2, LONG_TIMEOUT)?;
    remove_service(cluster, MANAGER, "everywhere")
}
