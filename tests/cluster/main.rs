//! Runs every cluster test: `cluster-tests --help`.

mod addresses;
mod agents;
mod autolock_and_ca;
mod backup;
mod bad_input;
mod clients;
mod clocks;
mod cluster_containers;
mod conformance;
mod docker_cli;
mod docker_py;
mod doctor;
mod encrypted;
mod examples;
mod external_ca;
mod failover;
mod golden;
mod host_failures;
mod image_sharing;
mod ipv6;
mod jobs;
mod joining;
mod logs;
mod macvlan;
mod metrics;
mod migration;
mod nat;
mod network_changes;
mod network_views;
mod newer_engine;
mod nodes;
mod overlay;
mod reboots;
mod recovery;
mod registry;
mod remote_access;
mod restarts;
mod roles;
mod secrets_and_configs;
mod services_container;
mod services_lifecycle;
mod stacks;
mod swarm_cli;
mod task_failures;
mod updates;
mod upgrade;

use std::process::ExitCode;

fn main() -> ExitCode {
    // The longest scenarios come first, so that none of them runs alone at the end.
    let scenarios = [
        conformance::scenarios,
        autolock_and_ca::scenarios,
        recovery::scenarios,
        roles::scenarios,
        overlay::scenarios,
        network_changes::scenarios,
        network_views::scenarios,
        examples::scenarios,
        host_failures::scenarios,
        updates::scenarios,
        reboots::scenarios,
        failover::scenarios,
        image_sharing::scenarios,
        remote_access::scenarios,
        cluster_containers::scenarios,
        addresses::scenarios,
        backup::scenarios,
        upgrade::scenarios,
        joining::scenarios,
        services_lifecycle::scenarios,
        services_container::scenarios,
        task_failures::scenarios,
        nodes::scenarios,
        docker_cli::scenarios,
        swarm_cli::scenarios,
        doctor::scenarios,
        migration::scenarios,
        metrics::scenarios,
        clocks::scenarios,
        encrypted::scenarios,
        ipv6::scenarios,
        external_ca::scenarios,
        nat::scenarios,
        macvlan::scenarios,
        restarts::scenarios,
        logs::scenarios,
        bad_input::scenarios,
        registry::scenarios,
        agents::scenarios,
        jobs::scenarios,
        newer_engine::scenarios,
        docker_py::scenarios,
        clients::scenarios,
        secrets_and_configs::scenarios,
        stacks::scenarios,
        golden::scenarios,
    ];
    let scenarios: Vec<_> = scenarios.into_iter().flat_map(|of_module| of_module()).collect();
    swarm_tests::runner::main(&scenarios)
}
