//! Defines the flags that several commands of `adopt` share.

use crate::adopt::{cluster::ClusterFlags, hosts::SshFlags, inventory::ChoiceFlags};
use crate::command_line::BooleanFlag as _;
use crate::error::CliResult;
use crate::prompt::confirm;
use crate::service::flags::parse;
use std::time::Duration;

/// Allows for the pull of a large image, and for several health checks at the default interval.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(clap::Args, Debug)]
pub(super) struct PlanFlags {
    #[command(flatten)]
    pub(super) ssh: SshFlags,
    #[command(flatten)]
    pub(super) cluster: ClusterFlags,
    #[command(flatten)]
    pub(super) choices: ChoiceFlags,
    #[arg(hide = true)]
    pub(super) args: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(super) struct MoveFlags {
    /// Do not ask for confirmation
    #[arg(short = 'y', long, boolean_flag())]
    yes: Option<bool>,
    /// Move a group of services back if it is not healthy after this time (default 5m)
    #[arg(long, value_name = "duration", value_parser = parse::seconds)]
    timeout: Option<u64>,
}

impl MoveFlags {
    pub(super) fn timeout(&self) -> Duration {
        self.timeout.map_or(DEFAULT_TIMEOUT, Duration::from_secs)
    }

    /// Reads on another thread, so that this one can handle signals.
    pub(super) async fn require_consent(&self, question: &'static str) -> CliResult {
        if self.yes == Some(true) {
            return Ok(());
        }

        let prompt = tokio::task::spawn_blocking(|| confirm(question));
        let is_confirmed = prompt.await.expect("a prompt does not panic")?;
        if is_confirmed { Ok(()) } else { Err(NOT_CONFIRMED.into()) }
    }
}

pub(super) const NOT_CONFIRMED: &str = "not confirmed: answer y, or pass --yes";
