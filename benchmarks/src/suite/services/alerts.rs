//! Measures what a channel of alerts costs the leader of a healthy cluster of hollow nodes.

use crate::benchmark::{Benchmark, Options};
use crate::{hollow, report::Measurement};
use anyhow::Result;
use std::time::Duration;

pub(crate) const BENCHMARK: Benchmark = Benchmark { name: "alerts", title: "Alerts", run };

fn run(options: Options) -> Result<Vec<Measurement>> {
    // The long period includes one run of the checks on all nodes.
    let (nodes, period) = if options.quick { (30, 20) } else { (1000, 300) };
    let tasks = 30 * nodes;
    let measurement = hollow::measure_alerts(nodes, tasks, Duration::from_secs(period));
    let hollow::ReportCost { cores, idle_cores, log_entries } =
        tokio::runtime::Runtime::new()?.block_on(measurement)?;
    let [total, idle] = [cores, idle_cores].map(|cores| cores * 100.0);
    Ok(vec![Measurement {
        label: format!(
            "the leader of three managers, with alerts for {nodes} nodes and {tasks} tasks"
        ),
        ours: format!(
            "{:.1} % of a core ({total:.1} % against {idle:.1} % without alerts), {log_entries} log entries",
            total - idle
        ),
        target: "≤ 2 %, no entry".to_owned(),
        reached: Some(total - idle <= 2.0 && log_entries == 0),
        ..Measurement::default()
    }])
}
