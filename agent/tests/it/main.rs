//! Tests of the agent: with engines and managers that the tests play, and on real engines.

mod gateway;
mod join;
mod merged_responses;
mod node;
mod renewal;
mod session;
mod support;
mod worker_on_docker;
