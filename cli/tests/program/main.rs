//! Runs the `swarm` binary against a fake daemon.

mod commands;
mod lines;
mod stacks;
mod streams;
mod support;
