//! Runs the dump command and the helper processes of a backup. `swarm-volumes` has the rest of the
//! node's part.

pub(super) mod command_output;
mod pipelines;
pub(super) mod processes;
