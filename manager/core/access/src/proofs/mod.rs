//! Proves that a client, or the author of a label, may use a task or a path of a node.
//!
//! Example: a deployer's label asks for the backup of `/srv/shop`, and an admin revokes the grant
//! of that path. The next run gets no [`MountProof`], so the leader cannot ask a node to read it.
//!
//! The functions of the manager that reach a node take these values, and only this module can
//! create them. So a new feature cannot skip the check. `docs/security.md` lists each use with its
//! test.
//!
//! | Proof | Allows |
//! |---|---|
//! | [`TaskProof`] | to run a process or a probe in a task, or to exchange files with it |
//! | [`DumpProof`] | to run one command of a label in a task |
//! | [`FreezeProof`] | to pause the writers of some data |
//! | [`MountProof`] | to read or to write a volume or a bind |
//!
//! Invariants:
//! - A proof holds for the state from which it was made. It is never stored, so each attempt of the
//!   leader needs a new one.
//! - Work that the leader does later has the rights of the label's author or of the request's
//!   client, and not those of the leader.
//! - A proof judges names. It also says what the node must find behind them.

mod backups;
mod mounts;
mod refusal;
mod requester;
mod restores;
mod tasks;

#[cfg(test)]
mod tests;

pub use backups::{DumpProof, FreezeProof};
pub use mounts::{MountProof, Reading, Undoing, Writing};
pub use requester::requester_of;
pub use restores::{MoveProof, RestoreProof, check_restored_name};
pub use tasks::TaskProof;
