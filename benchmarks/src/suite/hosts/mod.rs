//! Measures the commands that reach the hosts over SSH.

mod add;
mod adopt;

use crate::benchmark::{Benchmark, Options};
use crate::report::Measurement;
use anyhow::Result;

pub(super) const BENCHMARK: Benchmark =
    Benchmark { name: "hosts", title: "Adding hosts, and adopting a Docker swarm", run };

fn run(options: Options) -> Result<Vec<Measurement>> {
    Ok([vec![add::measure(options)?], adopt::measure(options)?].concat())
}
