//! Reads and changes the nodes through a manager.

use crate::cli::{Api, Cli};
use crate::error::{CliError, CliResult};
use crate::node::update::{read_node, write_node};
use crate::output::print_line;
use crate::quorum::QuorumFlag;
use crate::wait::{require, wait_for};
use serde_json::{Value, json};
use std::time::Duration;
use swarm_hosts::Host;
use swarm_hosts::maintenance::{Member, MemberError, check_other_reboots};
use swarm_types::{LocalNodeState, Node, NodeId, Role, Swarm};

/// Outlasts an election. A request that fails for longer has another cause.
pub(super) const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) async fn read_members(cli: &Cli) -> CliResult<Vec<Member>> {
    Ok(cli.api.get::<Vec<Node>>("/nodes").await?.into_iter().map(Member::from).collect())
}

pub(super) async fn read_member(id: NodeId, cli: &Cli) -> CliResult<Member> {
    Ok(cli.api.get::<Node>(&format!("/nodes/{id}")).await?.into())
}

/// The previous step may have caused an election, and a new leader needs a moment to reach all
/// managers.
pub(super) async fn wait_for_quorum(
    id: NodeId,
    check: impl Fn(&[Member], NodeId) -> Result<(), MemberError>,
    cli: &Cli,
) -> CliResult {
    wait_for("the other managers", ELECTION_TIMEOUT, async || {
        let members = read_members(cli).await?;
        check_other_reboots(&members, id)?;
        Ok(check(&members, id)?)
    })
    .await
}

/// Sets fields and labels of a node in one write. A label without a value is removed.
pub(super) async fn update_node(
    id: NodeId,
    fields: &[(&str, &str)],
    labels: &[(&str, Option<String>)],
    cli: &Cli,
) -> CliResult {
    edit_node(id, fields, labels, None, cli).await
}

/// Like [`update_node`]. [`write_node`] explains `quorum`.
pub(super) async fn edit_node(
    id: NodeId,
    fields: &[(&str, &str)],
    labels: &[(&str, Option<String>)],
    quorum: Option<QuorumFlag>,
    cli: &Cli,
) -> CliResult {
    wait_for("the update of the node", ELECTION_TIMEOUT, async || {
        let mut node = read_node(id.as_str(), cli).await?;

        let mut stored =
            node.spec.get("Labels").and_then(Value::as_object).cloned().unwrap_or_default();
        for (key, value) in labels {
            match value {
                Some(value) => stored.insert((*key).to_owned(), json!(value)),
                None => stored.remove(*key),
            };
        }
        node.spec.insert("Labels".to_owned(), stored.into());
        node.spec.extend(fields.iter().map(|(key, value)| ((*key).to_owned(), json!(value))));

        write_node(&node, quorum, cli).await
    })
    .await
}

/// Returns the body of an unlock request, if the node is a manager under autolock. A worker never
/// gets the key, whatever it reports.
pub(super) async fn read_unlock_request(member: &Member, cli: &Cli) -> CliResult<Option<Value>> {
    if member.role != Role::Manager {
        return Ok(None);
    }

    let swarm: Swarm = cli.api.get("/swarm").await?;
    if !swarm.spec.encryption_config.auto_lock_managers {
        return Ok(None);
    }

    cli.api.get("/swarm/unlockkey").await.map(Some)
}

/// Unlocks the host, and fails unless both the host and the leader report it as healthy. The leader
/// alone may not have noticed the restart.
pub(super) async fn ensure_healthy(
    member: &Member,
    host: &Host,
    unlock_request: Option<&Value>,
    cli: &Cli,
) -> CliResult {
    let agent = Api::new(host.agent().clone());
    let info = agent.swarm_info().await?;
    if info.local_node_state == LocalNodeState::Locked && unlock_request.is_some() {
        agent.post_empty("/swarm/unlock", unlock_request).await?;
    }

    require(info.error.is_empty(), info.error)?;
    require(
        info.local_node_state == LocalNodeState::Active,
        format!("the node is {}", info.local_node_state),
    )?;

    let member = read_member(member.id, cli).await?;
    if member.role == Role::Manager {
        // A manager serves this read only when it has caught up with the leader.
        agent.get::<Swarm>("/swarm").await?;
        require(member.supports_quorum(), "the leader does not reach its manager")?;
    }
    require(member.is_healthy(), format!("the node is {}", member.state))
}

pub(super) fn print_step(member: &Member, text: &str) -> CliResult {
    print_line(&format!("{}: {text}", member.name))
}

/// Returns all values, or the problems of all hosts.
pub(super) fn collect_checks<T>(
    members: &[Member],
    results: Vec<CliResult<T>>,
) -> CliResult<Vec<T>> {
    let failures = members
        .iter()
        .zip(&results)
        .filter_map(|(member, result)| Some(name_host(member, result.as_ref().err()?)));
    CliError::join(failures.collect()).map_err(|error| format!("{error}\nNo host was changed."))?;

    results.into_iter().collect()
}

pub(super) fn explain_stop(member: &Member, error: &CliError) -> CliError {
    format!(
        "{}\nStopped at {}. Correct the fault, and run the command again to continue.",
        name_host(member, error),
        member.name
    )
    .into()
}

fn name_host(member: &Member, error: &CliError) -> CliError {
    let text = error.to_string();
    let lines: Vec<_> = text.lines().map(|line| format!("{}: {line}", member.name)).collect();
    lines.join("\n").into()
}
