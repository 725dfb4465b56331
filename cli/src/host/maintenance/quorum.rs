//! Asks the managers whether the services can spare their members on a host, and takes the hosts of
//! primaries last.

use super::drain::preview_path;
use crate::cli::Cli;
use crate::error::CliResult;
use crate::wait::{outlast_outage, require, wait_for};
use serde::Deserialize;
use std::time::Duration;
use swarm_hosts::maintenance::{DrainPolicy, Member, RebootRecord};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct QuorumPreview {
    quorum_refusal: String,
    stops_primary: bool,
}

/// The hosts in `others` are drained at the same time.
pub(super) async fn check_services(
    member: &Member,
    others: &[Member],
    policy: DrainPolicy,
    cli: &Cli,
) -> CliResult {
    if policy.ignore_quorum {
        return Ok(());
    }

    let refusal = read_preview(member, others, policy, cli).await?.quorum_refusal;
    require(refusal.is_empty(), refusal)
}

/// The members of the previous host may still catch up.
pub(super) async fn wait_for_services(
    member: &Member,
    policy: DrainPolicy,
    timeout: Duration,
    cli: &Cli,
) -> CliResult {
    wait_for("the members of its services", timeout, async || {
        check_services(member, &[], policy, cli).await
    })
    .await
}

/// Returns the order that [`take_next_host`] gives while no primary changes.
pub(super) async fn sort_primaries_last(hosts: Vec<Member>, cli: &Cli) -> CliResult<Vec<Member>> {
    let mut early = Vec::new();
    let mut late = Vec::new();
    for member in hosts {
        if should_go_last(&member, cli).await? {
            late.push(member);
        } else {
            early.push(member);
        }
    }

    early.extend(late);
    Ok(early)
}

/// Asks again for each host, because a failover may have moved a primary since the plan.
pub(super) async fn take_next_host(
    pending: &mut Vec<Member>,
    cli: &Cli,
) -> CliResult<Option<Member>> {
    let mut next = 0;
    for (index, member) in pending.iter().enumerate() {
        if !should_go_last(member, cli).await? {
            next = index;
            break;
        }
    }

    Ok(if pending.is_empty() { None } else { Some(pending.remove(next)) })
}

/// The quorum of the managers needs an unfinished reboot and an unhealthy host first.
async fn should_go_last(member: &Member, cli: &Cli) -> CliResult<bool> {
    if RebootRecord::is_started(member) || !member.is_healthy() {
        return Ok(false);
    }

    Ok(read_preview(member, &[], DrainPolicy::default(), cli).await?.stops_primary)
}

async fn read_preview(
    member: &Member,
    others: &[Member],
    policy: DrainPolicy,
    cli: &Cli,
) -> CliResult<QuorumPreview> {
    let others = Vec::from_iter(others.iter().map(|other| other.id.as_str())).join(",");
    let moves = u8::from(policy.move_volumes);

    let path = format!("{}&limit=0&moves={moves}&with={others}", preview_path(member, policy));
    outlast_outage(async || cli.api.get(&path).await).await
}
