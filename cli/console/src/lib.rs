//! What a command shows its user: output, prompts, progress, and an error with its exit code.
//!
//! For example, a step of `swarm adopt` fails during an election. [`wait::retry`] repeats it, and
//! prints the reason every 30 seconds. If the step keeps failing, it returns a
//! [`error::CliError`] that names the step.
//!
//! Invariants:
//! - Text from another host reaches a terminal with its control characters escaped.
//! - A closed standard output ends a command silently, with the exit code of SIGPIPE.

pub mod color;
pub mod error;
pub mod frames;
pub mod output;
pub mod progress;
pub mod prompt;
pub mod response;
pub mod wait;
pub mod wording;
