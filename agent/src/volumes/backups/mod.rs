//! Runs the dump command of a backup. `swarm-volumes` has the rest of the node's part.

pub(super) mod command_output;
