//! Starts, finds, replaces, awaits and ends the processes that work for the agent.
//!
//! For example, a stopping agent starts `swarm-agent dns-standby /var/lib/swarm`, so containers
//! still resolve names. A [`Helper`] declares that process: its main function, how long it lives,
//! and how any agent recognizes it. `swarm doctor` and `swarm-agent --clean-up` need nothing else.
//!
//! Each declaration lies with the code of its process. The [`HelperTable`] of all of them is in
//! `daemon/helper_table.rs`, because this module imports none of its users. A module keeps what
//! only its helper has, such as the handover between two proxies.
//!
//! Invariants:
//! - A helper is recognized by what `/proc` and its locks show. No file records a process id, so an
//!   agent also finds the helpers of an earlier or a later release.
//! - Names, arguments and the files of a [`Locator`] therefore stay the same between releases.
//! - The table sends no signal to a helper that [ends with the agent](Lifetime::EndsWithAgent),
//!   because a killed freezer would leave containers frozen.
//!
//! # Add a helper
//!
//! Add a file like this one to the module of its subject, and a row to `daemon/helper_table.rs`.
//! This helper starts with the agent, survives its restarts, and ends with the clean-up.
//!
//! ```text
//! pub(crate) const UPTIME_STANDBY: Helper = Helper {
//!     name: "uptime-standby",
//!     program: Program::Agent(run),
//!     starter: Starter::Table,
//!     lifetime: Lifetime::OutlivesAgent,
//!     locator: Locator::StateDirArgument,
//! };
//!
//! fn run(arguments: &[OsString]) -> Result<(), HelperError> {
//!     let [state_dir] = arguments else { return Err(HelperError::Arguments) };
//!     …
//! }
//! ```
//!
//! A helper that needs sockets or other input has [`Starter::Module`]. Its module adds them to
//! `Helper::command`, and spawns that.

mod command;
mod declaration;
mod lock;
mod log_file;
mod process;
mod search;
mod table;

pub use command::{block_on, installed_agent};
pub use declaration::{Helper, HelperError, Lifetime, Locator, MainFunction, Program, Starter};
pub use lock::lock_before_exec;
pub use log_file::LogFile;
pub(crate) use process::terminate;
pub use process::{Process, end_processes};
pub use table::HelperTable;
pub use table::RunningHelper;

#[cfg(test)]
mod tests;
