//! `make bench`: runs the benchmarks and saves their results.

use anyhow::{Result, bail};
use clap::Parser;
use std::path::PathBuf;
use std::process::ExitCode;
use swarm_benchmarks::{
    report,
    suite::{LONG_ROWS, Options, ROWS, Row},
};

/// Compares this project with Docker Swarm and etcd.
#[derive(Debug, Parser)]
struct Arguments {
    /// Benchmarks to run; the default is all but the long ones. `list` prints their names.
    rows: Vec<String>,
    /// Runs fewer rounds, skips Docker Swarm and saves no results.
    #[arg(long)]
    quick: bool,
    /// File to save the results in.
    #[arg(long)]
    results: Option<PathBuf>,
}

fn main() -> Result<ExitCode> {
    let arguments = Arguments::parse();
    if arguments.rows == ["list"] {
        ROWS.iter().chain(LONG_ROWS).for_each(|row| println!("{:<12}{}", row.name, row.title));
        return Ok(ExitCode::SUCCESS);
    }
    let mut failed = false;
    for row in chosen(&arguments.rows)? {
        let machine = report::machine();
        println!("## {}\n", row.title);
        match (row.run)(Options { quick: arguments.quick }) {
            Ok(lines) => {
                let table = report::table(&lines);
                println!("{table}");
                if let (Some(path), false) = (&arguments.results, arguments.quick) {
                    report::save(path, row.title, &format!("`make bench ROW={}` — {machine}\n\n{table}", row.name))?;
                }
            }
            Err(error) => {
                println!("not measured: {error:#}\n");
                failed = true;
            }
        }
    }
    Ok(if failed { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

fn chosen(names: &[String]) -> Result<Vec<Row>> {
    if names.is_empty() {
        return Ok(ROWS.to_vec());
    }
    let find = |name: &String| match ROWS.iter().chain(LONG_ROWS).find(|row| row.name == name) {
        Some(row) => Ok(*row),
        None => bail!("there is no row {name}: {}", ROWS.iter().chain(LONG_ROWS).map(|row| row.name).collect::<Vec<_>>().join(", ")),
    };
    names.iter().map(find).collect()
}
