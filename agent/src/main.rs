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
use swarm_agent::{config::Flags, daemon};
use swarm_types::error_chain::chain;

fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    if let Some(result) = daemon::HELPERS.run_subcommand(&arguments) {
        return outcome(result);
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
