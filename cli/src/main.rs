//! The `swarm` binary: a client of the Docker Engine API.
//!
//! For example, `swarm node update --label-add disk=ssd n1` reads the node with `GET /nodes/n1`,
//! adds the label to its spec, posts the spec with the version that it has read, and prints `n1`.
//!
//! The binary turns flags into API requests and responses into the output of the docker CLI. It has
//! no cluster logic, so its version may differ from the daemon's. Only `host` and `adopt` log in to
//! the hosts, and only `adopt` keeps state between runs.
//!
//! A module has the name of its command, so `swarm backup` is in `backup/`. The other layers name
//! a subject in the plural.
//!
//! Invariants:
//! - The CLI changes the cluster only through the API, so every client can do what it does.
//! - The cluster never holds the root login that `host` and `adopt` need.
//!
//! # Where to look
//!
//! - `swarm_console` prints, and adapts the API's errors, which keep Docker's texts.
//! - `host/`, `node/drain.rs` and the crate `swarm_adopt_runner` have the procedures that run in
//!   the client and stop with it: `host add`, `host upgrade`, `host reboot`,
//!   `node drain --move-volumes` and `adopt`.

#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "tests work in their own directories")
)]

mod adopt;
mod alert;
mod audit;
mod backup;
mod cli;
mod command;
mod command_line;
mod doctor;
mod host;
mod inspect_any;
mod json_patch;
mod login;
mod network;
mod node;
mod payload;
mod prune;
mod query;
mod quorum;
mod registry;
mod removal;
mod render;
mod revisions;
mod route;
mod service;
mod settings;
mod sso;
mod stack;
mod suggestion;
mod swarm_cmd;
mod system;
mod times;
mod user;
mod volume;

use error::CliError;
use std::process::ExitCode;
use swarm_console::{color, error, output, prompt, wait, wording};

fn main() -> ExitCode {
    let words: Result<Vec<String>, CliError> = std::env::args_os()
        .skip(1)
        .map(|word| {
            word.into_string().map_err(|word| {
                CliError::flags(format!("{} is not valid UTF-8", word.to_string_lossy()))
            })
        })
        .collect();

    match words.and_then(command::run) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            let text = failure.to_string();
            if !text.is_empty() {
                output::print_error(&text);
            }
            ExitCode::from(failure.code())
        }
    }
}
