//! The agent's side of the session with a manager.
//!
//! [`machine`] makes the decisions, `run` performs them, [`manager_selection`] picks the next
//! manager, and `dial` connects to it.
//!
//! Invariants:
//! - A host that was refused as a copy sends no hello, so it cannot take the node while the
//!   original is away.
//! - The agent resends each task status until a manager acknowledges it.
//! - The agent rejects assignments and node configurations that are older than the generation it
//!   has.
//! - Each Hello has what the node has seen of the managers, so a copy of them opens no session.
//! - Losing all managers stops no task. The worker then restarts crashed tasks itself.

mod dial;
mod hints;
pub mod machine;
pub mod manager_selection;
mod questions;
mod run;
mod tasks;

pub use dial::{Dialer, EpochGuard, SessionStream, TlsDialer};
pub use hints::HintListener;
pub use questions::QuestionHandlers;
pub use run::{HostProblems, ImageServer, NetworkInspector, Session, SessionState, UsageSource};
pub use tasks::TaskWorker;
