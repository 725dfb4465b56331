//! Lists the benchmarks. Each one produces a table, and `RESULTS.md` summarizes the tables.

mod backup;
mod create;
mod drain;
mod exec;
mod failover;
mod hollow;
mod host_gone;
mod idle;
mod images;
mod logs;
mod ls;
mod metrics;
mod network;
mod place;
mod ps;
mod rules;
mod stack;
mod start;
mod tables;
mod update;
mod writes;

pub use hollow::lines as hollow_lines;

use crate::benchmark::Benchmark;

/// The benchmarks that run only when they are named.
pub const LONG_BENCHMARKS: &[Benchmark] = &[hollow::CURVE, hollow::LARGEST, tables::BENCHMARK];

/// All other benchmarks, in the order in which they run.
pub const BENCHMARKS: &[Benchmark] = &[
    writes::BENCHMARK,
    failover::BENCHMARK,
    host_gone::BENCHMARK,
    place::BENCHMARK,
    create::BENCHMARK,
    update::BENCHMARK,
    drain::BENCHMARK,
    stack::BENCHMARK,
    network::BENCHMARK,
    start::BENCHMARK,
    rules::BENCHMARK,
    hollow::BENCHMARK,
    idle::BENCHMARK,
    ls::BENCHMARK,
    logs::BENCHMARK,
    exec::BENCHMARK,
    images::BENCHMARK,
    ps::BENCHMARK,
    backup::BENCHMARK,
    metrics::BENCHMARK,
];
