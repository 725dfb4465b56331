//! The `swarm-agent` binary: parses the flags and runs the daemon.

use clap::Parser as _;
use std::process::ExitCode;
use swarm_agent::{chain, config::Flags, daemon, network::TUNNEL_SUBCOMMAND};

fn main() -> ExitCode {
    if std::env::args_os().nth(1).is_some_and(|word| word == TUNNEL_SUBCOMMAND) {
        return outcome(daemon::run_tunnel());
    }
    let config = match Flags::parse().config() {
        Ok(config) => config,
        Err(error) => {
            eprintln!("swarm-agent: {}", chain(&error));
            return ExitCode::FAILURE;
        }
    };
    outcome(daemon::run(config))
}

fn outcome(result: Result<(), impl std::error::Error>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("swarm-agent: {}", chain(&error));
            ExitCode::FAILURE
        }
    }
}
