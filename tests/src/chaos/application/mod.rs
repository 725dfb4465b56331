//! Takes an application through random operations and incidents, on two sites with encryption.
//!
//! `shop.yml` has a web tier with a route, PostgreSQL, a migration, a sidecar and a nightly job. A
//! deployer owns `blog.yml`. An operation may fail during an incident. Three verdicts must hold:
//!
//! 1. The database has every row whose commit a client has seen, also after a restore from the
//!    bucket.
//! 2. After the last incident everything works without a command. Each operation then succeeds.
//! 3. Each lasting outage of a host or a stack has sent an alert.
//!
//! A reboot kills all processes and keeps the page cache, so it does not test syncs.

mod alerts;
mod incidents;
mod installation;
mod operator;
mod plan;
mod restarts;
mod traffic;
mod verdicts;

use super::paths::wait_for_leader;
use crate::{LONG_TIMEOUT, shell::admin};
use alerts::Outage;
use anyhow::{Context, Result, anyhow, ensure};
use installation::Installation;
use operator::{Operator, find_database};
use plan::{INCIDENTS, Incident, Operation, Round, Target};
use restarts::DatabaseRestarts;
use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};
use traffic::{STACKS, Traffic};

const MANAGERS: u8 = 3;
const HOSTS: [u8; 5] = [1, 2, 3, 4, 5];
/// This site also has the clients, the registry, the bucket and the webhook.
const NEAR_SITE: [u8; 3] = [1, 2, 4];
const FAR_SITE: [u8; 2] = [3, 5];
const DATABASE: &str = "shop_db";
/// A run of this length continues until it has had every incident, however slow the machine is.
const FULL_RUN: Duration = Duration::from_secs(20 * 60);
/// The operator waits for a command this much longer than the incident lasts.
const COMMAND_GRACE: Duration = Duration::from_secs(30);

#[derive(Default)]
struct History {
    incidents: BTreeMap<Incident, usize>,
    /// Whether each attempt has succeeded.
    operations: BTreeMap<Operation, Vec<bool>>,
    outages: Vec<Outage>,
    restarts: DatabaseRestarts,
}

/// Runs rounds for `duration`, and prints what happens. The error names each failed verdict.
pub fn run(duration: Duration, seed: u64) -> Result<()> {
    swarm_testkit::back_off_slow_probes();
    let installation = Installation::set_up()?;
    installation
        .log(&format!("the cluster is ready at {}", admin(&installation.cluster, "date -u +%T")?));
    let result = run_application(&installation, duration, seed);
    result
        .and(installation.collect_logs())
        .map_err(|error| anyhow!("{error:#}\n{}", installation.describe()))
}

fn run_application(installation: &Installation, duration: Duration, seed: u64) -> Result<()> {
    let operator = Operator::new(installation)?;
    // A rollback needs a second revision.
    for operation in [Operation::DeployShop, Operation::DeployBlog].repeat(2) {
        operator.run(operation, 1, 1, LONG_TIMEOUT)?;
    }
    let traffic = Traffic::default();
    verdicts::wait_until_served(&installation.cluster, &traffic)?;
    let mut history = History::default();
    let stop = AtomicBool::new(false);
    let visit = |stack| traffic.visit(installation, stack, &stop);
    let recovery = thread::scope(|scope| {
        let visitors = STACKS.map(|stack| scope.spawn(move || visit(stack)));
        let recovery = run_rounds(installation, &operator, duration, seed, &mut history)
            .and_then(|()| {
                verdicts::check_recovery(installation, &traffic)
                    .context("the cluster needs an operator")
            })
            .and_then(|()| log_restarts(installation, &mut history.restarts))
            .and_then(|()| verdicts::check_operations(installation, &operator, &traffic));
        stop.store(true, Ordering::Relaxed);
        history.outages.extend(
            visitors
                .into_iter()
                .flat_map(|visitor| visitor.join().expect("a visitor does not panic")),
        );
        recovery
    });
    let results = [
        verdicts::check_rows(installation, &traffic),
        alerts::check_alerts(installation, &history.outages),
        recovery,
    ];
    let errors = Vec::from_iter(
        results.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")),
    );
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    verdicts::check_restore(installation, &traffic)
}

fn log_restarts(installation: &Installation, restarts: &mut DatabaseRestarts) -> Result<()> {
    restarts.observe(installation)?;

    let DatabaseRestarts { all, needless, .. } = restarts;
    installation.log(&format!("{needless} of {all} restarts of the database were needless"));
    Ok(())
}

fn run_rounds(
    installation: &Installation,
    operator: &Operator<'_>,
    duration: Duration,
    seed: u64,
    history: &mut History,
) -> Result<()> {
    let started_at = Instant::now();
    let rounds_min = if duration >= FULL_RUN { INCIDENTS.len() } else { 0 };
    for (_, round) in plan::plan_rounds(seed)
        .enumerate()
        .take_while(|(index, _)| *index < rounds_min || started_at.elapsed() < duration)
    {
        run_round(installation, operator, &round, history).with_context(|| format!("{round:?}"))?;
        thread::sleep(round.pause);
    }
    installation.log(&format!("the incidents are over: {:?}", history.incidents));
    for (operation, attempts) in &history.operations {
        installation.log(&format!(
            "{operation:?}: {} of {} succeeded",
            attempts.iter().filter(|is_ok| **is_ok).count(),
            attempts.len()
        ));
    }
    Ok(())
}

fn run_round(
    installation: &Installation,
    operator: &Operator<'_>,
    round: &Round,
    history: &mut History,
) -> Result<()> {
    let leader = wait_for_leader(&installation.cluster)?;
    let database = find_database(&installation.cluster)?;
    let incidents =
        Vec::from_iter(round.incidents.iter().map(|&(incident, target)| match target {
            Target::Leader => (incident, leader),
            Target::Database => (incident, database),
            Target::Host(host) => (incident, host),
        }));
    history.restarts.observe(installation)?;
    history.restarts.record_reasons(round, &incidents, database);

    let affected = Vec::from_iter(
        incidents.iter().flat_map(|(incident, target)| incident.affected_hosts(*target)),
    );
    let manager = (1..=MANAGERS).find(|manager| !affected.contains(manager)).unwrap_or(MANAGERS);
    installation.log(&format!(
        "h{leader} leads, h{database} has the database, and a drain or a move takes h{}",
        round.operated_host
    ));
    let operate = |operation| {
        let is_home = operation == Operation::MoveDatabase && round.operated_host == database;
        let host = if is_home { next_host(database) } else { round.operated_host };
        operator.run(operation, manager, host, round.duration + COMMAND_GRACE).is_ok()
    };
    thread::scope(|scope| {
        let first = scope.spawn(|| operate(round.operations[0]));
        thread::sleep(round.head_start);
        for &(incident, target) in &incidents {
            installation.log(&format!(
                "{incident:?} begins on the hosts {:?}",
                incident.affected_hosts(target)
            ));
            incident.begin(installation, target)?;
            *history.incidents.entry(incident).or_default() += 1;
        }
        let since = Instant::now();
        let second = scope.spawn(|| operate(round.operations[1]));
        thread::sleep(round.duration);
        let period = since..Instant::now();
        for &(incident, target) in &incidents {
            incident.end(installation, target)?;
            installation.log(&format!("{incident:?} has ended"));
        }
        for (operation, client) in round.operations.into_iter().zip([first, second]) {
            history
                .operations
                .entry(operation)
                .or_default()
                .push(client.join().expect("an operation does not panic"));
        }
        let was_drained = round.operations.contains(&Operation::Drain)
            && operator.end_drain(round.operated_host)?;
        let drained = was_drained.then_some(round.operated_host);
        for &(incident, target) in &incidents {
            let hosts = incident.affected_hosts(target).into_iter();
            history.outages.extend(hosts.filter_map(|host| {
                Outage::of_host(incident, host, drained == Some(host), period.clone())
            }));
        }
        Ok(())
    })
}

fn next_host(host: u8) -> u8 {
    HOSTS[usize::from(host) % HOSTS.len()]
}
