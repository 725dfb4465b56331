//! Runs tasks on engines with a company's `daemon.json`.
//!
//! `differential` gives generated settings to Docker's swarm mode and to Swarm, and compares what
//! `observe.sh` prints on both. Each fact that has differed is a line of `cases.txt`, which the
//! scenario here checks without Docker's swarm.

mod differential;
mod hosts;

use anyhow::{Result, ensure};
use hosts::{EngineSetup, NameServer, script_command};
use serde_json::json;
use swarm_testkit::{Cluster, DockerRelease, Testbed, run_with_timeout};
use swarm_tests::LONG_TIMEOUT;
use swarm_tests::scenario::{Check, CheckOrder, Scenario};

const CHECKS: &[Check<Cluster>] = &[
    ("a task sees what it sees in Docker's swarm", known_cases_hold),
    ("files keep their owners between two ranges of userns-remap", files_keep_their_owners),
    ("the doctor names a setting that does not hold", doctor_names_the_rest),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    let mut scenarios = differential::scenarios();
    scenarios.push(Scenario::new("engine settings", CheckOrder::Independent, set_up, CHECKS));
    scenarios
}

/// On host 2, the user 1000 of a container is in the second range.
fn set_up() -> Result<Cluster> {
    let testbed = Testbed::up(2)?;
    let config = json!({
        "dns": [testbed.outside_address()],
        "dns-search": ["corp.example"],
        "dns-opts": ["ndots:2"],
        "userns-remap": hosts::REMAP_USER,
        "icc": false,
    });

    let newest = EngineSetup { release: DockerRelease::Newest, config, ranges: &["100000:65536"] };
    newest.apply(testbed.host(1))?;
    let ranges = &["500000:500", "200000:65036"];
    EngineSetup { release: DockerRelease::Oldest, ranges, ..newest }.apply(testbed.host(2))?;

    Cluster::on(testbed)?.form(1, 1)
}

fn known_cases_hold(cluster: &Cluster) -> Result<()> {
    let _name_server = NameServer::start(cluster.testbed())?;

    let facts = hosts::observe(cluster.host(1), &cluster.agent(1).url(), "overlay named")?;

    let cases = include_str!("cases.txt").lines().filter(|line| !line.starts_with('#'));
    let missing = Vec::from_iter(cases.filter(|case| !facts.contains(*case)));
    ensure!(missing.is_empty(), "{missing:#?} are not among {facts:#?}");
    Ok(())
}

fn files_keep_their_owners(cluster: &Cluster) -> Result<()> {
    let script = script_command(cluster.host(1), &cluster.agent(1).url(), "owners.sh");
    run_with_timeout(script, LONG_TIMEOUT, None)?.ok().map(drop)
}

fn doctor_names_the_rest(cluster: &Cluster) -> Result<()> {
    let output = cluster.swarm(2, &["doctor"])?;

    let named =
        Vec::from_iter(output.stdout.lines().filter(|line| line.contains("engine-settings")));
    ensure!(matches!(named[..], [only] if only.contains(r#"setting "icc""#)), "{output}");
    Ok(())
}
