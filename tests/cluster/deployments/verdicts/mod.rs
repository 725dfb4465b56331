//! Crosses broken programs and files with each way to deploy them. The exit code, `service ls`, the
//! doctor and the web UI must agree with what a client of the site sees.
//!
//! For example, an update makes a server listen on port 80, while its published port leads to 81.
//! The command does not succeed, and the doctor and the page of the service name both ports.
//!
//! `faults` has the rows of the table, `ways` its columns, and `site` compares the reports.

mod faults;
mod site;
mod ways;

use std::thread;

use anyhow::{Result, ensure};
use serde_json::json;
use swarm_testkit::{Cluster, WEB_1, WEB_2, until};
use swarm_tests::TIMEOUT;
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::services::{remove, swarm, swarm_stdout};

use super::{TestStack, expect_exit};
use faults::{Detection, Fault};
use site::request_page;
use ways::Way;

const FIRST_PORT: u16 = 9100;
const LATE_PORT: u16 = 9099;
const RENAMED_PORT: u16 = 9098;

const CHECKS: &[Check<Cluster>] = &[
    ("each report agrees with the site", reports_agree_with_the_site),
    ("an update of servers that listen late drops no request", late_servers_drop_no_request),
    ("a renamed service gets the port only if it works", only_a_working_successor_gets_the_port),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("verdicts", CheckOrder::Independent, || Cluster::formed(1, 1), CHECKS)]
}

/// The crash loops run first and alone, because they would delay the starts of the other cases
/// beyond their timeouts.
fn reports_agree_with_the_site(cluster: &Cluster) -> Result<()> {
    let table = Way::ALL.into_iter().flat_map(|way| Fault::ALL.map(|fault| (way, fault)));
    let (waiting, failing): (Vec<_>, Vec<_>) = table
        .zip(FIRST_PORT..)
        .partition(|((_, fault), _)| fault.detection() == Detection::Timeout);

    let mut failures = check_at_once(cluster, failing);
    failures.extend(check_at_once(cluster, waiting));

    ensure!(failures.is_empty(), "{}\n{}", failures.join("\n"), cluster.logs());
    Ok(())
}

/// Returns the failures. Each case has its own service and port.
fn check_at_once(cluster: &Cluster, cases: Vec<((Way, Fault), u16)>) -> Vec<String> {
    thread::scope(|scope| {
        let mut running = Vec::new();
        for ((way, fault), port) in cases {
            running.push((way, fault, scope.spawn(move || way.check(cluster, fault, port))));
        }

        let mut failures = Vec::new();
        for (way, fault, case) in running {
            if let Err(error) = case.join().expect("no case panics") {
                failures.push(format!("== {way:?} with {fault:?}: {error:#}"));
            }
        }
        failures
    })
}

fn late_servers_drop_no_request(cluster: &Cluster) -> Result<()> {
    let flags = format!("--no-resolve-image --name late --replicas 2 --publish {LATE_PORT}:8080");
    let entrypoint = "--entrypoint \"sh -c 'sleep 2; exec web'\"";
    swarm_stdout(cluster, &format!("service create {flags} {entrypoint} {WEB_1}"))?;
    let mut page = request_page(cluster, LATE_PORT, TIMEOUT)?.ok()?;

    let line = format!("service update --no-resolve-image --image {WEB_2} late");
    thread::scope(|scope| {
        let update = scope.spawn(|| swarm(cluster, &line));
        while !update.is_finished() {
            page = request_page(cluster, LATE_PORT, TIMEOUT)?.ok()?;
        }
        update.join().expect("the command does not panic")?.ok()
    })?;

    ensure!(page.ends_with(" 2"), "the old version still responds: {page}");
    remove(cluster, &["late"])
}

fn only_a_working_successor_gets_the_port(cluster: &Cluster) -> Result<()> {
    let stack = TestStack::new(cluster, "renamed")?;
    let deploy = |name: &str, image: &str, entrypoint: &str| {
        let file = json!({"services": {name: {
            "image": image,
            "entrypoint": entrypoint,
            "stop_grace_period": "1s",
            "ports": [format!("{RENAMED_PORT}:8080")],
        }}});
        stack.deploy(&file.to_string(), "--prune")
    };
    deploy("web", WEB_1, "web")?.ok()?;

    expect_exit(&deploy("front", WEB_2, "exit-after")?, 1, &["renamed_front"])?;
    let page = request_page(cluster, RENAMED_PORT, TIMEOUT)?.ok()?;
    ensure!(page.ends_with(" 1"), "the old service does not respond: {page}");

    deploy("front", WEB_2, "web")?.ok()?;
    until("the successor to respond", TIMEOUT, || {
        let page = request_page(cluster, RENAMED_PORT, TIMEOUT)?.ok()?;
        ensure!(page.ends_with(" 2"), "the old service still responds: {page}");
        Ok(())
    })
}
