//! The `swarm-agent` binary: parses the flags and runs the daemon.
//!
//! For example, `swarm-agent -H unix:///run/swarm/swarm.sock` serves the API on that socket until
//! SIGTERM. Helper processes, such as the standby for DNS, are this binary with a subcommand.

#![deny(
    clippy::print_stderr,
    clippy::print_stdout,
    reason = "the macros panic while the disk is full"
)]

use clap::Parser as _;
use std::{io::Write as _, process::ExitCode};
use swarm_agent::{
    FREEZER_SUBCOMMAND, chain,
    config::Flags,
    daemon,
    executor::job_standby::{JOB_STANDBY_SUBCOMMAND, run_job_standby},
    network::{
        DNS_STANDBY_SUBCOMMAND, STANDBY_SUBCOMMAND, START_STANDBY_SUBCOMMAND, TUNNEL_SUBCOMMAND,
        run_dns_standby, run_standby, start_standby,
    },
    run_freezer,
};

fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args_os().collect();
    let has_subcommand = |name: &str| arguments.get(1).is_some_and(|word| word == name);

    if has_subcommand(TUNNEL_SUBCOMMAND) {
        return outcome(daemon::run_tunnel());
    }
    if has_subcommand(STANDBY_SUBCOMMAND) {
        return outcome(run_standby(std::env::args().skip(2)));
    }
    if has_subcommand(JOB_STANDBY_SUBCOMMAND) {
        return outcome(run_job_standby(&std::env::args().nth(2).unwrap_or_default()));
    }
    if let [_, word, state_dir, socket] = &arguments[..]
        && word == START_STANDBY_SUBCOMMAND
    {
        return outcome(start_standby(state_dir.as_ref(), socket.as_ref()));
    }
    if let [_, word, state_dir] = &arguments[..]
        && word == DNS_STANDBY_SUBCOMMAND
    {
        return outcome(run_dns_standby(state_dir.as_ref()));
    }
    if let [_, word, docker_host, state_dir] = &arguments[..]
        && word == FREEZER_SUBCOMMAND
    {
        return outcome(run_freezer(&docker_host.to_string_lossy(), state_dir.as_ref()));
    }

    let flags = Flags::parse();
    let is_clean_up = flags.clean_up;
    match flags.config() {
        Ok(config) if is_clean_up => outcome(daemon::clean_up(&config)),
        Ok(config) => outcome(daemon::run(config)),
        Err(error) => outcome(Err(error)),
    }
}

fn outcome(result: Result<(), impl std::error::Error>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            writeln!(std::io::stderr(), "swarm-agent: {}", chain(&error)).ok();
            ExitCode::FAILURE
        }
    }
}
