//! The runner without any scenario. It builds in seconds, and without a crate of the product.
//!
//! For example, `make unit ONLY=manager/core/planner` uses it, and so builds no daemon.

fn main() -> std::process::ExitCode {
    swarm_test_runner::main(&[])
}
