//! Managers, agents and clients on one thread with virtual time, in a world made of a seed.
//!
//! First the world is broken: messages are lost and late, hosts are cut off, crash, lose what they had not synced, stand still,
//! are promoted and demoted. In every third world a demoted manager uses its certificates against the cluster. What must always hold is checked at every step. Then everything heals, and the cluster must become
//! what was asked for. What clients were told is checked for linearizability.
//!
//! Each seed lives in a process of its own, since hash seeds and counters of a process are part of what a seed repeats.
//! `make sim SEED=7` runs one again; `SIM_LOG=swarm_manager=debug` lets the rooms tell what they do.

mod agent;
mod bug;
mod checks;
mod client;
mod disk;
mod engine;
mod history;
mod intruder;
mod manager;
mod net;
mod networks;
mod operator;
mod oracle;
mod process;
mod runner;
mod system;
mod topology;
mod world;

use anyhow::{Context, Result, bail};
use bug::Bug;
use clap::Parser;
use std::{ops::Range, process::ExitCode, time::Duration};
use tracing_subscriber::{
    filter::{LevelFilter, Targets},
    layer::SubscriberExt,
    util::SubscriberInitExt,
};
use world::World;

/// A seed takes about a second of processor time; one that takes so much goes round in circles.
const SEED_CPU_TIME_MAX: Duration = Duration::from_secs(120);
/// One that is not over by then stands still, however busy the machine is.
const SEED_WALL_TIME_MAX: Duration = Duration::from_secs(600);

/// What is asked of the program.
#[derive(Parser)]
#[command(about = "Simulates a cluster in worlds made of seeds")]
struct Args {
    /// One world, in this process
    #[arg(long, conflicts_with = "seeds")]
    seed: Option<u64>,
    /// Worlds from..to, each in a process of its own
    #[arg(long, value_parser = range)]
    seeds: Option<Range<u64>>,
    /// Worlds at a time; by default one for each processor
    #[arg(long)]
    jobs: Option<usize>,
    /// A fault to build in, which has to be noticed
    #[arg(long, value_enum)]
    bug: Option<Bug>,
    /// Stop at the first world that fails
    #[arg(long)]
    until_failure: bool,
}

fn range(text: &str) -> Result<Range<u64>> {
    let (from, to) = text.split_once("..").context("two numbers with .. between them are needed")?;
    Ok(from.parse()?..to.parse()?)
}

fn main() -> Result<ExitCode> {
    let args = Args::parse();
    match (args.seed, args.seeds) {
        (Some(seed), None) => Ok(run_seed(seed, args.bug)),
        (None, Some(seeds)) => {
            let jobs = args.jobs.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from));
            runner::run(seeds, args.bug, jobs, args.until_failure)
        }
        _ => bail!("--seed or --seeds is needed"),
    }
}

/// Lives in the world of a seed, on a thread that knows nothing of before.
fn run_seed(seed: u64, bug: Option<Bug>) -> ExitCode {
    if let Ok(filter) = std::env::var("SIM_LOG") {
        let filter: Targets = filter.parse().expect("SIM_LOG has the form level,target=level");
        tracing_subscriber::fmt().with_max_level(LevelFilter::TRACE).without_time().finish().with(filter).init();
    }
    swarm_manager::blocking::enable_inline();
    // Of a loop that panics the others would only notice that it is gone.
    std::panic::set_hook(Box::new(move |panic| {
        println!("seed {seed} failed: {panic}\nafter\n  {}", world::last_event());
        std::process::exit(1);
    }));
    // For snapshots and keys; in memory where that is possible, since nobody cuts the power of this machine.
    let memory = std::path::Path::new("/dev/shm");
    let dir = if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() };
    let dir = dir.expect("a folder can be made");
    let path = dir.path().to_owned();
    std::thread::spawn(move || {
        // Counted, because the clocks are the world's.
        let mut seconds = 0;
        while seconds < SEED_WALL_TIME_MAX.as_secs() && system::cpu_time() < SEED_CPU_TIME_MAX {
            std::thread::sleep(Duration::from_secs(1));
            seconds += 1;
        }
        println!("seed {seed} failed: it does not come to an end; the last that happened was\n  {}", world::last_event());
        std::process::exit(1);
    });
    system::enter(seed);
    let world = std::thread::Builder::new().stack_size(16 << 20).spawn(move || World::new(seed, bug, &path).run());
    let result = world.expect("a thread starts").join().expect("a panic ends the process");
    drop(dir);
    match result {
        Ok(report) => {
            println!("seed {seed}: {report}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            println!("seed {seed} failed: {error}");
            ExitCode::FAILURE
        }
    }
}
