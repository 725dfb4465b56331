//! Checks the application after the last incident.

use super::{
    DATABASE, HOSTS,
    alerts::open_alerts,
    installation::Installation,
    next_host,
    operator::{Operator, find_database},
    plan::{OPERATIONS, Operation},
    traffic::{STACKS, Traffic},
};
use crate::{
    LONG_TIMEOUT, chaos::recoveries::wait_until_healthy, postgres::query, shell::host_command,
};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::time::Instant;
use swarm_testkit::{Cluster, Request, run_with_timeout, until};

const REPLICAS: [(&str, usize); 4] =
    [(DATABASE, 1), ("shop_web", 2), ("shop_exporter", 2), ("blog_web", 2)];

/// Waits until everything works. It sends no command that changes the cluster.
pub(super) fn check_recovery(installation: &Installation, traffic: &Traffic) -> Result<()> {
    let cluster = &installation.cluster;
    wait_until_healthy(cluster)?;
    let backups = list_backup_times(cluster)?;
    let (_, reports) = query(cluster, DATABASE, "table reports")?;
    wait_until_served(cluster, traffic)?;
    installation.log("all hosts serve both stacks");
    until("a scheduled backup", LONG_TIMEOUT, || {
        let newest = list_backup_times(cluster)?;
        ensure!(
            newest.iter().zip(&backups).all(|(new, old)| new != old),
            "the last ones are {newest:?}"
        );
        Ok(())
    })?;
    until("a run of the nightly job", LONG_TIMEOUT, || {
        ensure!(
            query(cluster, DATABASE, "table reports")?.1.len() > reports.len(),
            "the job has written no row"
        );
        Ok(())
    })?;
    wait_for_all_clear(installation, is_failed_command)?;
    installation.log("the cluster has recovered without an operator");
    Ok(())
}

pub(super) fn wait_until_served(cluster: &Cluster, traffic: &Traffic) -> Result<()> {
    for (service, count) in REPLICAS {
        cluster.wait_running(service, count, LONG_TIMEOUT)?;
    }
    until("responses of all hosts and sidecars", LONG_TIMEOUT, || {
        for (host, id) in cluster.containers("shop_web")? {
            cluster
                .host(host)
                .docker(&["exec", &id, "busybox", "wget", "-qO-", "127.0.0.1:9100"])?
                .ok()?;
        }
        // Several requests in a row reach both tasks.
        let mut hosts = HOSTS.into_iter().flat_map(|host| [host; 4]);
        hosts.try_for_each(|host| {
            STACKS.iter().try_for_each(|stack| traffic.request(cluster, stack, host))
        })
    })
}

/// Returns the time of the last backup of the database and of the state.
fn list_backup_times(cluster: &Cluster) -> Result<[Value; 2]> {
    let status = cluster.query(&Request::get("/swarm/backups"))?;
    let sources =
        status["Sources"].as_array().with_context(|| format!("no sources in {status}"))?;
    Ok(["shop_data", "state"].map(|name| {
        sources
            .iter()
            .find(|source| source["Name"] == name)
            .map_or(Value::Null, |source| source["Snapshots"][0]["Time"].clone())
    }))
}

/// The cluster reports a failed command until the operator repeats it, even if the services work.
fn is_failed_command(problem: &Value) -> bool {
    let title = problem["Title"].as_str().unwrap_or_default();
    [
        "The last deployment of",
        "The update of",
        "The rollback of",
        "The job shop_migrate has failed",
        "The volume shop_data did not move",
    ]
    .iter()
    .any(|start| title.starts_with(start))
}

fn wait_for_all_clear(installation: &Installation, may_remain: fn(&Value) -> bool) -> Result<()> {
    until("the end of all problems and alerts", LONG_TIMEOUT, || {
        let page = installation.cluster.query(&Request::get("/swarm/summaries/problems"))?;
        let problems = page["Rows"].as_array().context("the list of problems has no rows")?;
        let alerts = installation.webhook.alerts();
        let now = Instant::now();

        // The faults of the run repeat, so their problems and alerts rightly outlast it.
        let status = installation.cluster.query(&Request::get("/swarm/alerts"))?;
        let repeated =
            status["Alerts"].as_array().into_iter().flatten().chain(problems).filter(|alert| {
                alert["EndedAt"].is_null()
                    && alert["Title"]
                        .as_str()
                        .is_some_and(|title| title.ends_with("again and again"))
            });
        let repeated_keys = Vec::from_iter(repeated.map(|alert| &alert["Key"]));

        let open = problems.iter().chain(open_alerts(&alerts, now));
        let open = open.filter(|problem| !repeated_keys.contains(&&problem["Key"]));
        let open =
            Vec::from_iter(open.filter(|problem| !may_remain(problem)).map(Value::to_string));
        ensure!(open.is_empty(), "\n{}", open.join("\n"));
        Ok(())
    })
}

/// Each operation must succeed at its first attempt, whatever the interrupted ones have left.
pub(super) fn check_operations(
    installation: &Installation,
    operator: &Operator<'_>,
    traffic: &Traffic,
) -> Result<()> {
    for operation in OPERATIONS {
        let database = find_database(&installation.cluster)?;
        let host = if operation == Operation::Drain { database } else { next_host(database) };
        operator
            .run(operation, 1, host, LONG_TIMEOUT)
            .with_context(|| format!("{operation:?} fails without a fault"))?;
        if operation == Operation::Drain {
            operator.end_drain(host)?;
        }
    }
    wait_until_served(&installation.cluster, traffic)?;
    wait_for_all_clear(installation, |_| false)
}

pub(super) fn check_rows(installation: &Installation, traffic: &Traffic) -> Result<()> {
    let committed = traffic.committed_rows();
    let (host, rows) = query(&installation.cluster, DATABASE, "select id from orders")?;
    let lost = Vec::from_iter(committed.difference(&rows));
    ensure!(
        lost.is_empty(),
        "the database on h{host} lacks {} of {} committed rows: {lost:?}",
        lost.len(),
        committed.len()
    );
    installation
        .log(&format!("the database on h{host} has all {} committed rows", committed.len()));
    Ok(())
}

/// The repository must have survived its interrupted backups. The traffic must have ended.
pub(super) fn check_restore(installation: &Installation, traffic: &Traffic) -> Result<()> {
    // A scheduled backup after the deletion would be the newest one.
    let stop_schedule = "swarm backup enable s3://bucket/prod --key-file prod.key --schedule \"0 $(date -ud '12 hours' +%-H) * * *\"";
    let delete_rows = "swarm service exec shop_db psql -c 'truncate orders'";
    for command in [
        stop_schedule,
        "swarm backup run",
        "swarm backup verify",
        delete_rows,
        "swarm volume restore shop_data",
    ] {
        run_with_timeout(host_command(&installation.cluster, 1, command), LONG_TIMEOUT, None)?
            .ok()?;
    }
    check_rows(installation, traffic).context("after a restore")
}
