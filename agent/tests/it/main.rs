//! Integration tests of the agent, with fake engines and managers and with a real engine.

#![allow(clippy::disallowed_methods, reason = "tests work in their own directories")]

mod engine_versions;
mod failed_lookups;
mod gateway;
mod join;
mod merged_responses;
mod node;
mod recorded_engine;
mod renewal;
mod session;
mod support;
mod worker_on_docker;
