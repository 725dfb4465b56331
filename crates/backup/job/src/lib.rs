//! Starts the program `swarm-backup` for one operation, and defines the messages to and from it.
//!
//! For example, the leader needs the snapshots of the volume `db`. It starts a [`BackupProcess`]
//! with [`Operation::List`], and waits for the [`Report`]. Only that process links the code of
//! repositories and buckets.
//!
//! A backup or a restore of a volume has two processes. The leader's runs [`Operation::Serve`], and
//! the node's runs [`Job::Node`]. The daemons copy the bytes between their peer sockets without
//! reading them.
//!
//! To add an operation, add a variant to [`Operation`], and an arm to `run_job` of the program.

mod encoding;
mod job;
mod process;

pub use encoding::{read_message, write_message};
pub use job::{
    Access, Event, FrozenCopy, GrowthLimit, Job, LifecycleFault, Operation, PreloadOrder, Progress,
    RUN_LABEL, Report, Repository, STATE_REPOSITORY, Snapshot, Transfer,
};
pub use process::{BackupProcess, CancelGuard, program_path};
