//! Runs every cluster test: `cluster-tests --help`.

mod agents;
mod bad_input;
mod clocks;
mod conformance;
mod docker_cli;
mod docker_py;
mod encrypted;
mod examples;
mod external_ca;
mod failover;
mod healing_hosts;
mod healing_tasks;
mod ipv6;
mod jobs;
mod joining;
mod locks_and_roots;
mod logs;
mod network_life;
mod newer_engine;
mod nodes;
mod objects;
mod overlay;
mod registry;
mod restarts;
mod roles;
mod services_container;
mod services_lifecycle;
mod stacks;
mod updates;

use std::process::ExitCode;

fn main() -> ExitCode {
    // The longest scenarios come first, so that none of them runs alone at the end.
    let scenarios = [
        conformance::scenarios,
        locks_and_roots::scenarios,
        roles::scenarios,
        overlay::scenarios,
        network_life::scenarios,
        examples::scenarios,
        healing_hosts::scenarios,
        updates::scenarios,
        failover::scenarios,
        joining::scenarios,
        services_lifecycle::scenarios,
        services_container::scenarios,
        healing_tasks::scenarios,
        nodes::scenarios,
        docker_cli::scenarios,
        clocks::scenarios,
        encrypted::scenarios,
        ipv6::scenarios,
        external_ca::scenarios,
        restarts::scenarios,
        logs::scenarios,
        bad_input::scenarios,
        registry::scenarios,
        agents::scenarios,
        jobs::scenarios,
        newer_engine::scenarios,
        docker_py::scenarios,
        objects::scenarios,
        stacks::scenarios,
    ];
    let scenarios: Vec<_> = scenarios.into_iter().flat_map(|of_module| of_module()).collect();
    swarm_tests::runner::main(&scenarios)
}
