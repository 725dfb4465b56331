//! `service stats`: shows the resource usage of the running tasks of services, computed as in
//! `docker stats`.

use super::containers::{CONCURRENT_TASKS_MAX, TaskContainer, find_all};
use crate::cli::Cli;
use crate::command_line::BooleanFlag as _;
use crate::error::{CliError, CliResult};
use crate::output::{print_raw, terminal_width, warn};
use crate::render::list::{FORMAT_HELP, choose_format, print_rows};
use futures_util::{StreamExt as _, stream};
use serde_json::Value;
use std::time::Duration;
use swarm_template::human::{bytes, decimal_bytes};
use swarm_template::{Formats, Header, Row};

/// The shortest time between two tables. The engines need one to two seconds for a sample.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
const CLEAR_SCREEN: &str = "\x1b[2J\x1b[H";
const FORMATS: Formats = Formats {
    table: "table {{.Name}}\t{{.Node}}\t{{.CPUPerc}}\t{{.MemUsage}}\t{{.MemPerc}}\t{{.NetIO}}\t\
            {{.BlockIO}}\t{{.PIDs}}",
    raw: None,
    raw_quiet: None,
    quiet: "{{.Name}}",
};
const COLUMNS: [(&str, &str); 8] = [
    ("Name", "TASK"),
    ("Node", "NODE"),
    ("CPUPerc", "CPU %"),
    ("MemUsage", "MEM USAGE / LIMIT"),
    ("MemPerc", "MEM %"),
    ("NetIO", "NET I/O"),
    ("BlockIO", "BLOCK I/O"),
    ("PIDs", "PIDS"),
];

#[derive(clap::Args, Debug)]
pub(crate) struct StatsFlags {
    #[arg(long, value_name = "string", help = FORMAT_HELP)]
    format: Option<String>,
    /// Print one table and exit
    #[arg(long, boolean_flag())]
    no_stream: Option<bool>,
}

/// Looks the tasks up again for each table, so that the command follows an update. Only the first
/// table needs a running task.
pub(super) async fn stats(flags: &StatsFlags, targets: &[String], cli: &Cli) -> CliResult {
    let mut refresh = tokio::time::interval(REFRESH_INTERVAL);
    let mut is_first = true;
    refresh.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    loop {
        refresh.tick().await;

        let mut containers = Vec::new();
        let mut rows = Vec::new();
        let mut failures = Vec::new();
        for target in targets {
            match find_all(target, cli).await {
                Ok(found) => containers.extend(found),
                Err(error) => failures.push(error),
            }
        }
        if std::mem::take(&mut is_first) && containers.is_empty() {
            return CliError::join(failures);
        }

        let sample = async |container: TaskContainer| {
            (cli.api.get(&format!("{}/stats?stream=false", container.path)).await, container)
        };
        let samples: Vec<_> =
            stream::iter(containers).map(sample).buffered(CONCURRENT_TASKS_MAX).collect().await;
        for (sample, container) in samples {
            match sample {
                Ok(sample) => rows.push(row(&container, &sample)),
                Err(error) => failures.push(error.context(&container.name)),
            }
        }

        let is_stream = flags.no_stream != Some(true);
        if is_stream && terminal_width().is_some() {
            print_raw(CLEAR_SCREEN)?;
        }
        let format = choose_format(flags.format.as_deref(), "", false);
        print_rows(&FORMATS, format, false, &Header::new(COLUMNS), rows)?;

        if !is_stream {
            return CliError::join(failures);
        }
        failures.iter().for_each(|failure| warn(&format!("WARNING: {failure}")));
    }
}

fn row(container: &TaskContainer, sample: &Value) -> Row {
    let cells =
        [container.name.clone(), container.hostname.clone()].into_iter().chain(usage_cells(sample));
    COLUMNS
        .iter()
        .zip(cells)
        .fold(Row::new("formatter.statsContext"), |row, ((name, _), cell)| row.column(name, cell))
}

fn usage_cells(sample: &Value) -> [String; 6] {
    let number =
        |pointer: &str| sample.pointer(pointer).and_then(Value::as_f64).unwrap_or_default();
    let growth = |field: &str| {
        (number(&format!("/cpu_stats/{field}")) - number(&format!("/precpu_stats/{field}")))
            .max(0.0)
    };
    let percent = |part: f64, whole: f64| {
        format!("{:.2}%", if whole > 0.0 { part / whole * 100.0 } else { 0.0 })
    };

    // The first field exists only with cgroup v1, and includes the second.
    let cache = number("/memory_stats/stats/total_inactive_file")
        .max(number("/memory_stats/stats/inactive_file"));
    let memory = (number("/memory_stats/usage") - cache).max(0.0);
    let limit = number("/memory_stats/limit");

    let total = |values: Vec<&Value>| {
        decimal_bytes(
            values.into_iter().filter_map(Value::as_f64).fold(0.0, |sum, value| sum + value),
        )
    };
    let network = |field: &str| {
        let interfaces = sample["networks"].as_object().into_iter().flatten();
        total(interfaces.map(|(_, counters)| &counters[field]).collect())
    };
    let block = |operation: &str| {
        let entries =
            sample["blkio_stats"]["io_service_bytes_recursive"].as_array().into_iter().flatten();
        let matching = entries.filter(|entry| {
            entry["op"].as_str().is_some_and(|op| op.eq_ignore_ascii_case(operation))
        });
        total(matching.map(|entry| &entry["value"]).collect())
    };

    [
        percent(
            growth("cpu_usage/total_usage") * number("/cpu_stats/online_cpus"),
            growth("system_cpu_usage"),
        ),
        format!("{} / {}", bytes(memory), bytes(limit)),
        percent(memory, limit),
        format!("{} / {}", network("rx_bytes"), network("tx_bytes")),
        format!("{} / {}", block("read"), block("write")),
        number("/pids_stats/current").to_string(),
    ]
}

#[cfg(test)]
mod tests {
    #[test]
    fn usage_is_computed_as_in_docker() {
        let sample = serde_json::json!({
            "cpu_stats": {"cpu_usage": {"total_usage": 300}, "system_cpu_usage": 2000, "online_cpus": 4},
            "precpu_stats": {"cpu_usage": {"total_usage": 200}, "system_cpu_usage": 1000},
            "memory_stats": {"usage": 3072, "limit": 8192, "stats": {"inactive_file": 1024}},
            "networks": {"eth0": {"rx_bytes": 1000, "tx_bytes": 1}, "eth1": {"rx_bytes": 500, "tx_bytes": 2}},
            "blkio_stats": {"io_service_bytes_recursive": [{"op": "Read", "value": 7}, {"op": "Total", "value": 7}]},
            "pids_stats": {"current": 3},
        });
        assert_eq!(
            super::usage_cells(&sample),
            ["40.00%", "2KiB / 8KiB", "25.00%", "1.5kB / 3B", "7B / 0B", "3"]
        );
    }
}
