//! Runs `make demo`, the commands that it suggests, and `make demo-down`.

use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use swarm_testkit::{bin_dir, run_with_timeout};
use swarm_tests::scenario::{CheckOrder, Scenario};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/cluster/operations/demo.sh");
const TIMEOUT: Duration = Duration::from_secs(1100);

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new(
        "demo",
        CheckOrder::Independent,
        || Ok(()),
        &[
            ("three managers survive the suggested commands", |()| run_demo("3")),
            ("one node runs the shop", |()| run_demo("1")),
        ],
    )]
}

fn run_demo(nodes: &str) -> Result<()> {
    let mut command = Command::new("unshare");
    command
        .args(["--net", "--mount", "sh", SCRIPT])
        .env("SWARM_DEMO_NODES", nodes)
        .env("SWARM_BIN_DIR", bin_dir()?);
    run_with_timeout(command, TIMEOUT, None)?.ok().map(drop)
}
