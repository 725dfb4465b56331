//! Integration tests of the agent, with fake engines and managers and with a real engine.

#![allow(clippy::disallowed_methods, reason = "tests work in their own directories")]

mod fixture;
mod node;
mod worker_on_docker;
