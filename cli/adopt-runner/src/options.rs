//! What the operator chooses for a command of `adopt`.

use crate::{
    cluster::ClusterFlags,
    hosts::SshFlags,
    inventory::{ChoiceFlags, FindLogin},
};
use std::time::Duration;
use swarm_console::error::CliResult;
use swarm_console::prompt::confirm;

pub(crate) const NOT_CONFIRMED: &str = "not confirmed: answer y, or pass --yes";

#[derive(Clone, Copy)]
pub struct PlanOptions<'a> {
    pub ssh: &'a SshFlags,
    pub cluster: &'a ClusterFlags,
    pub choices: &'a ChoiceFlags,
    pub find_login: FindLogin<'a>,
}

#[derive(Debug, Clone, Copy)]
pub struct MoveOptions {
    pub consent: Consent,
    /// A group of services moves back if it is not healthy after this time.
    pub timeout: Duration,
}

#[derive(Debug, Clone, Copy)]
pub struct UndoOptions<'a> {
    pub ssh: &'a SshFlags,
    pub moves: MoveOptions,
    /// Gives up what only our cluster has, except the data in volumes.
    pub discards_changes: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consent {
    Given,
    /// The command asks on standard input before it changes a host.
    Ask,
}

impl Consent {
    /// Reads on another thread, so that this one can handle signals.
    pub(crate) async fn require(self, question: &'static str) -> CliResult {
        if self == Self::Given {
            return Ok(());
        }

        let prompt = tokio::task::spawn_blocking(|| confirm(question));
        let is_confirmed = prompt.await.expect("a prompt does not panic")?;
        if is_confirmed { Ok(()) } else { Err(NOT_CONFIRMED.into()) }
    }
}
