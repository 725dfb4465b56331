//! The `swarm-proxy` binary: parses the flags and runs the proxy.
//!
//! For example, the operator turns the proxy on. The agent then starts this program, and sends it
//! the routes over its control socket.

#![deny(
    clippy::print_stderr,
    clippy::print_stdout,
    reason = "the macros panic while the disk is full"
)]

use clap::Parser as _;
use std::{io::Write as _, process::ExitCode};
use swarm_proxy::Flags;
use swarm_types::error_chain::chain;
use tracing_subscriber::prelude::*;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let flags = Flags::parse();

    // The libraries log the mistakes of clients, which would let a client fill the disk.
    let filter =
        tracing_subscriber::filter::Targets::new().with_target("swarm_proxy", tracing::Level::INFO);
    // A report of a failed write would panic while the disk is full.
    let log = tracing_subscriber::fmt::layer()
        .with_writer(std::io::stderr)
        .with_ansi(false)
        .log_internal_errors(false);
    tracing_subscriber::registry().with(log).with(filter).init();

    match swarm_proxy::run(&flags) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            writeln!(std::io::stderr(), "swarm-proxy: {}", chain(&error)).ok();
            ExitCode::FAILURE
        }
    }
}
