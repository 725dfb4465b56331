//! Starts the program `swarm-backup` for one operation, and defines the messages to and from it.
//!
//! A backup or a restore of a volume has two processes. The leader's runs [`Operation::Serve`], and
//! the node's runs [`Job::Node`]. The daemons copy the bytes between their peer sockets without
//! reading them.

mod frames;
mod job;
mod process;

pub use crate::tree::{TreeBuilder, data_between, require_space, whole_blocks};
pub use frames::{read_frame, write_frame};
pub use job::{
    Access, Event, GrowthLimit, Job, LATEST_SNAPSHOT, Operation, Progress, Report, Repository,
    STATE_REPOSITORY, Snapshot, Transfer,
};
pub use process::{BackupProcess, CancelGuard, program_path};
