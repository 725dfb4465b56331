//! Runs the `swarm` binary against a fake daemon.

#![allow(clippy::disallowed_methods, reason = "tests work in their own directories")]

mod alerts;
mod backup;
mod cluster_backups;
mod command_line;
mod commands;
mod drains;
mod messages;
mod removals;
mod rotations;
mod settings;
mod stacks;
mod streams;
mod support;
mod users;
mod volume_restores;
mod waiting;
