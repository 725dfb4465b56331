//! The runner without any scenario. It builds in seconds, and without a crate of the product.

fn main() -> std::process::ExitCode {
    swarm_test_runner::main(&[])
}
