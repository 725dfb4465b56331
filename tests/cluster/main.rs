//! Runs every cluster test: `cluster-tests --help`.

mod access;
mod compatibility;
mod deployments;
mod faults;
mod hosts;
mod membership;
mod networks;
mod one_host;
mod operations;
mod proxy;
mod services;
mod web;
mod workloads;

use std::process::ExitCode;

fn main() -> ExitCode {
    // The longest scenarios come first, so that none of them runs alone at the end.
    let scenarios = [
        compatibility::conformance::scenarios,
        deployments::scenarios,
        workloads::scenarios,
        hosts::adoption::scenarios,
        proxy::scenarios,
        access::scenarios,
        web::scenarios,
        membership::autolock_and_ca::scenarios,
        operations::recovery::scenarios,
        membership::roles::scenarios,
        networks::overlay::scenarios,
        networks::changes::scenarios,
        networks::views::scenarios,
        operations::examples::scenarios,
        operations::demo::scenarios,
        faults::host_failures::scenarios,
        services::updates::scenarios,
        faults::reboots::scenarios,
        faults::failover::scenarios,
        one_host::image_sharing::scenarios,
        one_host::remote_access::scenarios,
        one_host::cluster_containers::scenarios,
        membership::addresses::scenarios,
        operations::backup::scenarios,
        operations::upgrade::scenarios,
        membership::joining::scenarios,
        services::lifecycle::scenarios,
        services::container::scenarios,
        services::task_failures::scenarios,
        membership::nodes::scenarios,
        compatibility::docker_cli::scenarios,
        compatibility::swarm_cli::scenarios,
        hosts::scenarios,
        operations::doctor::scenarios,
        operations::metrics::scenarios,
        faults::clocks::scenarios,
        networks::encrypted::scenarios,
        networks::ipv6::scenarios,
        membership::external_ca::scenarios,
        membership::nat::scenarios,
        networks::macvlan::scenarios,
        faults::restarts::scenarios,
        services::logs::scenarios,
        faults::bad_input::scenarios,
        one_host::registry::scenarios,
        faults::agents::scenarios,
        services::jobs::scenarios,
        compatibility::newer_engine::scenarios,
        hosts::single_host::scenarios,
        compatibility::docker_py::scenarios,
        compatibility::clients::scenarios,
        services::secrets_and_configs::scenarios,
        services::stacks::scenarios,
        operations::golden::scenarios,
    ];
    let scenarios: Vec<_> = scenarios.into_iter().flat_map(|of_module| of_module()).collect();
    swarm_tests::runner::main(&scenarios)
}
