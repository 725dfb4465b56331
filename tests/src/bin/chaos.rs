//! Runs the chaos test: `make chaos MINUTES=15 SEED=1`. It fails if an acknowledged write is lost or the wrong containers run.

use anyhow::{Context, Result};
use clap::Parser;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use swarm_tests::chaos;

/// Breaks processes, links, disks and clocks of a cluster at random, heals them and checks that nothing was lost.
#[derive(Debug, Parser)]
struct Arguments {
    /// How long to inject faults.
    #[arg(long, default_value_t = 15.0)]
    minutes: f64,
    /// The number of managers. The cluster also has two workers.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(3..=7))]
    managers: u8,
    /// Chooses the faults. The default is the current time. The seed is printed.
    #[arg(long)]
    seed: Option<u64>,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let seed = match arguments.seed {
        Some(seed) => seed,
        None => SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs(),
    };
    println!("seed {seed}");
    let span = Duration::try_from_secs_f64(arguments.minutes * 60.0).context("--minutes is not a valid duration")?;
    chaos::run(arguments.managers, span, seed, |what| println!("{what}")).with_context(|| format!("seed {seed}"))?;
    println!("every acknowledged write is there, and the containers are as desired");
    Ok(())
}
