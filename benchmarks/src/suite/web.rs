//! Compares the web UI on three and on 1,000 hollow nodes. `web/tests/benchmark.js` deploys the
//! services and measures in Chromium.
//!
//! Each cluster has one manager, because all managers of a cluster open the same API port. That
//! manager also serves all nodes.

use crate::{
    benchmark::{Benchmark, Options},
    hollow::{HollowNodes, NodeKind},
    managers::{Managers, free_address},
    report::Measurement,
};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use std::process::{Command, Stdio};

pub(super) const BENCHMARK: Benchmark =
    Benchmark { name: "web", title: "The web UI in Chromium, with 30 tasks per hollow node", run };

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../web/tests/benchmark.js");

fn run(options: Options) -> Result<Vec<Measurement>> {
    let (nodes, rounds) = if options.quick { (45, 1) } else { (1000, 5) };
    // The nodes run on the threads of the runtime while this thread waits for the script.
    let runtime = tokio::runtime::Runtime::new()?;
    let small = runtime.block_on(HollowCluster::start(3))?;
    let large = runtime.block_on(HollowCluster::start(nodes))?;
    let settings =
        json!({"small": small.describe()?, "large": large.describe()?, "rounds": rounds});
    let output = Command::new("node")
        .args([SCRIPT, &settings.to_string()])
        .stderr(Stdio::inherit())
        .output()
        .context("could not run node")?;
    let rows = String::from_utf8(output.stdout)?;
    ensure!(output.status.success(), "the script failed after these rows:\n{rows}");
    ensure!(
        large.nodes.open() == nodes,
        "only {} of {nodes} nodes still have a session",
        large.nodes.open()
    );
    rows.lines().map(|row| Ok(serde_json::from_str(row)?)).collect()
}

struct HollowCluster {
    nodes: HollowNodes,
    managers: Managers,
}

impl HollowCluster {
    async fn start(nodes: usize) -> Result<Self> {
        let managers = Managers::start(1).await?;
        // Real nodes and browsers have their own CPUs.
        managers.leader().await?.reset_priority()?;
        Ok(Self { nodes: HollowNodes::join(&managers, nodes, NodeKind::Full).await?, managers })
    }

    fn describe(&self) -> Result<Value> {
        let manager = &self.managers.members()[0];
        Ok(
            json!({"socket": manager.socket(), "pid": manager.pid(), "port": free_address()?.port(), "nodes": self.nodes.count()}),
        )
    }
}
