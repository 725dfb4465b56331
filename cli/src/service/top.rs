//! `service top`: lists the processes of all running tasks in one table.

use super::containers::{CONCURRENT_TASKS_MAX, find_all};
use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use crate::output::print;
use crate::query::escape;
use futures_util::{StreamExt as _, stream};
use swarm_template::{Header, Row, render_rows};

#[derive(serde::Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
struct ProcessTable {
    titles: Vec<String>,
    processes: Vec<Vec<String>>,
}

/// Tasks that fail are reported after the table.
pub(super) async fn top(target: &str, ps_options: &[String], cli: &Cli) -> CliResult {
    let containers = find_all(target, cli).await?;
    let paths = containers.iter().map(|container| {
        format!("{}/top?ps_args={}", container.path, escape(&ps_options.join(" ")))
    });
    let tables = stream::iter(paths)
        .map(async |path| cli.api.get::<ProcessTable>(&path).await)
        .buffered(CONCURRENT_TASKS_MAX);

    let mut lines = Vec::new();
    let mut failures = Vec::new();
    for (container, table) in containers.iter().zip(tables.collect::<Vec<_>>().await) {
        match table {
            Ok(ProcessTable { titles, processes }) => {
                if lines.is_empty() {
                    lines.push(format!("TASK\tNODE\t{}", titles.join("\t")));
                }
                lines.extend(processes.iter().map(|cells| {
                    format!("{}\t{}\t{}", container.name, container.hostname, cells.join("\t"))
                }));
            }
            Err(error) => failures.push(error.context(&container.name)),
        }
    }

    if let Some((titles, lines)) = lines.split_first() {
        let rows = lines
            .iter()
            .map(|line| Row::new("formatter.topContext").column("Cells", line.as_str()));
        let header = Header::new([("Cells", titles.as_str())]);
        let table = render_rows("table {{.Cells}}", &header, rows).map_err(|e| e.to_string())?;
        print(&table)?;
    }
    CliError::join(failures)
}
