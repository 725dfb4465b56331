//! The flags that several maintenance commands share.

use crate::command_line::BooleanFlag as _;
use crate::quorum::QuorumFlag;
use crate::service::flags::parse;
use std::time::Duration;
use swarm_hosts::maintenance::DrainPolicy;

/// A drain may wait ten minutes for a replacement, and some servers boot for as long.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(15 * 60);

#[derive(clap::Args, Debug)]
pub(super) struct RunFlags {
    /// Check the hosts and print the plan, but change nothing
    #[arg(long, boolean_flag())]
    pub(super) dry_run: Option<bool>,
    /// Stop if a host or its tasks need longer for one step (default 15m)
    #[arg(long, value_name = "duration", value_parser = parse::seconds)]
    timeout: Option<u64>,
}

impl RunFlags {
    pub(super) fn timeout(&self) -> Duration {
        self.timeout.map_or(DEFAULT_TIMEOUT, Duration::from_secs)
    }
}

#[derive(clap::Args, Debug)]
pub(super) struct DrainFlags {
    /// First move the local volumes of the host's tasks to other nodes
    #[arg(long, boolean_flag())]
    move_volumes: Option<bool>,
    /// Accept that tasks lose the data that they have on the host
    #[arg(long, boolean_flag())]
    leave_data: Option<bool>,
    /// Accept the downtime that the checks report
    #[arg(long, boolean_flag())]
    allow_downtime: Option<bool>,
    #[command(flatten)]
    quorum: QuorumFlag,
}

impl DrainFlags {
    pub(super) fn policy(&self) -> DrainPolicy {
        DrainPolicy {
            move_volumes: self.move_volumes == Some(true),
            leave_data: self.leave_data == Some(true),
            allow_downtime: self.allow_downtime == Some(true),
            ignore_quorum: self.quorum.is_set(),
            ..DrainPolicy::default()
        }
    }
}
