//! Lists the benchmarks. Each one produces a table, and `RESULTS.md` summarizes the tables.

mod access;
mod backup;
mod distance;
mod exec;
mod faults;
mod hollow;
mod hosts;
mod idle;
mod images;
mod metrics;
mod networks;
mod place;
mod proxy;
mod ps;
mod services;
mod traffic;
mod volume;
mod volume_backup;
mod web;
mod writes;

pub use hollow::lines as hollow_lines;

use crate::benchmark::Benchmark;

/// The benchmarks that run only when they are named.
pub const LONG_BENCHMARKS: &[Benchmark] = &[
    hollow::CURVE,
    hollow::LARGEST,
    networks::tables::BENCHMARK,
    proxy::BENCHMARK,
    proxy::neighbour::BENCHMARK,
    distance::BENCHMARK,
    web::BENCHMARK,
    services::deploy::BENCHMARK,
    services::autoscale::BENCHMARK,
    services::alerts::BENCHMARK,
    services::primary::BENCHMARK,
    volume_backup::BENCHMARK,
    volume_backup::LARGE_VOLUME,
    volume_backup::MEMORY,
    hosts::BENCHMARK,
    faults::crash::BENCHMARK,
    faults::outage::BENCHMARK,
    faults::power_cut::BENCHMARK,
    faults::soak::BENCHMARK,
];

/// All other benchmarks, in the order in which they run.
pub const BENCHMARKS: &[Benchmark] = &[
    writes::BENCHMARK,
    faults::failover::BENCHMARK,
    faults::host_gone::BENCHMARK,
    place::BENCHMARK,
    services::create::BENCHMARK,
    services::update::BENCHMARK,
    services::rolling::BENCHMARK,
    services::drain::BENCHMARK,
    services::stack::BENCHMARK,
    networks::network::BENCHMARK,
    networks::start::BENCHMARK,
    networks::rules::BENCHMARK,
    networks::peers::BENCHMARK,
    hollow::BENCHMARK,
    idle::BENCHMARK,
    services::ls::BENCHMARK,
    services::logs::BENCHMARK,
    exec::BENCHMARK,
    images::BENCHMARK,
    volume::BENCHMARK,
    ps::BENCHMARK,
    backup::BENCHMARK,
    metrics::BENCHMARK,
    access::BENCHMARK,
];
