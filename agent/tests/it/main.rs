//! Integration tests of the agent, with fake engines and managers and with a real engine.

mod gateway;
mod join;
mod merged_responses;
mod node;
mod renewal;
mod session;
mod support;
mod worker_on_docker;
