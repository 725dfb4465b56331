//! Decides where the files of a mount must be, who may write them, and whether a backup has them.
//!
//! For example, `db` has one replica and writes the volume `data` on n1. Its next task waits for
//! n1, a second replica is refused, and the nightly backup saves the volume.
//!
//! - `volumes/mount_plan.rs`: how closely a slot stays with each mount, and who may write it.
//! - `volumes/`: the records of the copies, the nodes that they allow a task, its former writers,
//!   and what the nodes must protect. `missing_data.rs` holds the tasks of a restored cluster until
//!   their data is back.
//! - `backups/`: which data gets a backup (`needs.rs`), when a run starts, its steps, and which
//!   snapshots stay.
//!
//! Invariants:
//! - No task starts empty while its data exists, unless its plan accepts any copy.
//! - The date of a snapshot only advances, and a repository is marked before a backup writes to it,
//!   so a stack can neither erase its history nor hide bytes from its share.
//!
//! The crate has no clock, randomness or I/O. The planner places the tasks, and moves the volumes.

pub mod backups;
pub mod volumes;
