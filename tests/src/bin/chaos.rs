//! Runs the chaos test: `make chaos MINUTES=20 SEED=1`.

use anyhow::{Context, Result};
use clap::{Parser, ValueEnum};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use swarm_tests::chaos;

/// Breaks processes, links, disks and clocks of a cluster at random, heals them and checks that
/// nothing was lost.
#[derive(Debug, Parser)]
struct Arguments {
    /// Runs only this part.
    #[arg(long)]
    part: Option<Part>,
    /// How long each part injects faults.
    #[arg(long, default_value_t = 20.0)]
    minutes: f64,
    /// The number of managers in the part `cluster`. It also has two workers.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(3..=7))]
    managers: u8,
    /// Chooses the faults. The default is the current time. The seed is printed.
    #[arg(long)]
    seed: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Faults and recoveries of the managers under writers.
    Cluster,
    /// Faults and an operator's commands on an application with a database.
    Application,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let seed = match arguments.seed {
        Some(seed) => seed,
        None => SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs(),
    };
    println!("seed {seed}");
    let span = Duration::try_from_secs_f64(arguments.minutes * 60.0)
        .context("--minutes is not a valid duration")?;
    if arguments.part != Some(Part::Application) {
        chaos::run(arguments.managers, span, seed, |what| println!("{what}"))
            .with_context(|| format!("seed {seed}"))?;
        println!("every acknowledged write is there, and the containers are as desired");
    }
    if arguments.part != Some(Part::Cluster) {
        chaos::application::run(span, seed).with_context(|| format!("seed {seed}"))?;
        println!(
            "no committed row is lost, everything works, and each lasting outage sent an alert"
        );
    }
    Ok(())
}
