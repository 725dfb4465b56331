//! Runs every cluster test: `cluster-tests --help`.

mod access;
mod backups;
mod compatibility;
mod data;
mod databases;
mod deployments;
mod faults;
mod hosts;
mod membership;
mod networks;
mod one_host;
mod operations;
mod proxy;
mod services;
mod smoke;
mod web;
mod workloads;

use std::process::ExitCode;

use swarm_tests::scenario::Scenario;

fn main() -> ExitCode {
    swarm_test_runner::main(&list_scenarios())
}

fn list_scenarios() -> Vec<Scenario> {
    // The longest scenarios come first, so that none of them runs alone at the end.
    let scenarios = [
        compatibility::conformance::scenarios,
        deployments::scenarios,
        operations::examples::scenarios,
        one_host::image_sharing::scenarios,
        workloads::scenarios,
        operations::trouble::scenarios,
        deployments::verdicts::scenarios,
        backups::scenarios,
        data::scenarios,
        databases::scenarios,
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
        networks::sites::scenarios,
        networks::encryption_switch::scenarios,
        operations::demo::scenarios,
        faults::host_failures::scenarios,
        services::updates::scenarios,
        faults::reboots::scenarios,
        faults::failover::scenarios,
        one_host::remote_access::scenarios,
        one_host::cluster_containers::scenarios,
        membership::addresses::scenarios,
        membership::copies::scenarios,
        membership::manager_copies::scenarios,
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
        smoke::later_engine::scenarios,
        smoke::scenarios,
        operations::doctor::scenarios,
        operations::metrics::scenarios,
        faults::clocks::scenarios,
        networks::encrypted::scenarios,
        networks::ipv6::scenarios,
        networks::forwarding::scenarios,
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
        compatibility::engine_settings::scenarios,
        hosts::single_host::scenarios,
        compatibility::docker_py::scenarios,
        compatibility::compose_app::scenarios,
        compatibility::compose_life::scenarios,
        compatibility::clients::scenarios,
        services::secrets_and_configs::scenarios,
        services::stacks::scenarios,
        operations::arm64::scenarios,
        operations::golden::scenarios,
    ];
    scenarios.into_iter().flat_map(|of_module| of_module()).collect()
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::process::Command;

    /// `cargo test` hides the output of `eprintln!`, but not a direct write. A use of the scenarios
    /// would compile all of them a second time.
    #[test]
    fn cargo_test_says_what_it_leaves_out() {
        let mut search = Command::new("git");
        search
            .args([
                "grep",
                "--no-index",
                "--exclude-standard",
                r#"^ *#\[ignore = "needs "#,
                "--",
                "*.rs",
            ])
            .current_dir(swarm_testkit::repository_root());
        let ignored = swarm_testkit::run(search).unwrap().lines().unwrap().len();
        let note = format!(
            "The checks on hosts and {ignored} ignored tests need root or other programs. `make test-all` runs them."
        );
        writeln!(std::io::stderr(), "\nnote: {note}\n").unwrap();
    }
}
