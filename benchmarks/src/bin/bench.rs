//! `make bench`: runs the benchmarks and saves their results.

use anyhow::{Result, bail};
use clap::Parser;
use std::path::PathBuf;
use std::process::ExitCode;
use swarm_benchmarks::{
    benchmark::{Benchmark, Options},
    report,
    suite::{BENCHMARKS, LONG_BENCHMARKS},
};

/// Compares this project with Docker Swarm, Nomad and etcd.
#[derive(Debug, Parser)]
struct Arguments {
    /// Benchmarks to run; the default is all but the long ones. `list` prints their names.
    names: Vec<String>,
    #[command(flatten)]
    options: Options,
    /// File to save the results in.
    #[arg(long)]
    results: Option<PathBuf>,
}

fn main() -> Result<ExitCode> {
    let arguments = Arguments::parse();
    if arguments.names == ["list"] {
        BENCHMARKS
            .iter()
            .chain(LONG_BENCHMARKS)
            .for_each(|benchmark| println!("{:<15}{}", benchmark.name, benchmark.title));
        return Ok(ExitCode::SUCCESS);
    }
    let mut failed = false;
    for benchmark in select_benchmarks(&arguments.names)? {
        let machine = report::machine();
        println!("## {}\n", benchmark.title);
        match (benchmark.run)(arguments.options) {
            Ok(lines) => {
                let table = report::table(&lines);
                println!("{table}");
                if let (Some(path), false) = (&arguments.results, arguments.options.quick) {
                    report::save(
                        path,
                        benchmark.title,
                        &format!("`make bench ROW={}` — {machine}\n\n{table}", benchmark.name),
                    )?;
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

fn select_benchmarks(names: &[String]) -> Result<Vec<Benchmark>> {
    if names.is_empty() {
        return Ok(BENCHMARKS.to_vec());
    }
    let find = |name: &String| match BENCHMARKS
        .iter()
        .chain(LONG_BENCHMARKS)
        .find(|benchmark| benchmark.name == name)
    {
        Some(benchmark) => Ok(*benchmark),
        None => bail!(
            "there is no benchmark {name}: {}",
            BENCHMARKS
                .iter()
                .chain(LONG_BENCHMARKS)
                .map(|benchmark| benchmark.name)
                .collect::<Vec<_>>()
                .join(", ")
        ),
    };
    names.iter().map(find).collect()
}
