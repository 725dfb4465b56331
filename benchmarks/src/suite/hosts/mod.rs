//! Measures the commands that reach the hosts over SSH.

mod adopt;

use crate::benchmark::Benchmark;

pub(super) const BENCHMARK: Benchmark =
    Benchmark { name: "hosts", title: "Adding hosts, and adopting a Docker swarm", run: adopt::measure };
