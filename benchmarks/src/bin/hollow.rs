//! Runs the hollow-node benchmark:
//! `cargo run --release -p swarm-benchmarks --bin hollow -- 1000:30000 5000:150000`.
//!
//! Each argument is the `NODES:TASKS` of one run, with nodes that have only a session.
//! `swarm-manager` must be built too.

use anyhow::{Context, Result};
use swarm_benchmarks::{
    hollow::{self, NodeKind},
    report::table,
    suite::hollow_lines,
};

fn main() -> Result<()> {
    let mut runs: Vec<String> = std::env::args().skip(1).collect();
    if runs.is_empty() {
        runs.push("1000:30000".to_owned());
    }
    // The nodes use all cores, because real nodes would each have their own CPUs.
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    for pair in runs {
        let (nodes, tasks) = pair.split_once(':').context("a run is NODES:TASKS")?;
        let scenario = hollow::Scenario {
            nodes: nodes.parse()?,
            tasks: tasks.parse()?,
            kind: NodeKind::SessionOnly,
        };
        let report =
            runtime.block_on(hollow::run(&swarm_testkit::bin_dir()?, scenario, |what| {
                eprintln!("{what}")
            }))?;
        println!("{}", table(&hollow_lines(&report)));
    }
    Ok(())
}
