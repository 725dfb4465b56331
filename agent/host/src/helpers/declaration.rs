//! Declares one kind of helper process.

use std::{ffi::OsString, io};

#[derive(Debug)]
pub struct Helper {
    /// The name in logs and findings. For [`Program::Agent`] it is also the subcommand.
    pub name: &'static str,
    pub program: Program,
    pub starter: Starter,
    pub lifetime: Lifetime,
    pub locator: Locator,
}

#[derive(Debug, Clone, Copy)]
pub enum Program {
    /// A hidden subcommand of `swarm-agent`.
    Agent(MainFunction),
    /// Another program of the package, such as `swarm-proxy`.
    Separate,
}

/// Receives the arguments after the subcommand.
pub type MainFunction = fn(&[OsString]) -> Result<(), HelperError>;

/// The component that decides when the helper starts.
#[derive(Debug, Clone, Copy)]
pub enum Starter {
    /// The table runs `swarm-agent NAME STATE_DIR` when the agent starts. With
    /// [`Lifetime::UntilAgentReturns`] it does so when the agent stops. The output goes to
    /// `NAME.log` in the state directory. The table does not restart a helper that exits.
    Table,
    /// The module that needs the helper.
    Module,
    /// The module, or a systemd unit that runs `swarm-agent SUBCOMMAND` while no agent runs.
    ModuleOrUnit { subcommand: &'static str, start: MainFunction },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lifetime {
    /// The helper serves one operation of a module. When its socket to the agent closes, it undoes
    /// its work and exits.
    EndsWithAgent,
    /// The helper works in place of a stopped agent, and the next agent dismisses it.
    UntilAgentReturns,
    /// The next agent adopts the helper, and replaces it after an upgrade.
    OutlivesAgent,
}

/// Tells the processes of this agent from those of an agent with another state directory.
#[derive(Debug, Clone, Copy)]
pub enum Locator {
    /// The last argument is the state directory.
    StateDirArgument,
    /// The first two arguments are this flag and the path of this file in the state directory.
    FirstFlag { flag: &'static str, file: &'static str },
    /// The standard output is a file in the state directory, which may have been removed.
    OutputInStateDir,
    /// The process holds a record lock on this file in the state directory.
    Lock(&'static str),
    /// The process is a child of this agent, and its program has this file name.
    Child(&'static str),
}

#[derive(Debug, thiserror::Error)]
pub enum HelperError {
    #[error("the arguments are invalid; only the agent runs this subcommand")]
    Arguments,
    #[error(transparent)]
    Failed(#[from] io::Error),
}
