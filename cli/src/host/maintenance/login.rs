//! Logs in to the host of a node, and verifies that it is that node. A name in DNS or in the ssh
//! configuration may lead elsewhere by now.

use crate::cli::Api;
use crate::error::{CliError, CliResult};
use crate::wait::{require, within};
use serde_json::Value;
use std::time::Duration;
use swarm_client::{Client, DEFAULT_SOCKET, Endpoint};
use swarm_hosts::maintenance::Member;
use swarm_hosts::{Destination, Host, SSH_LABEL, for_each_host};
use swarm_types::{LocalNodeState, SwarmInfo};

/// After this time the agent counts as stopped.
const AGENT_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) async fn log_in(member: &Member) -> CliResult<Host> {
    log_in_all(std::slice::from_ref(member)).await.remove(0)
}

pub(super) async fn log_in_all(members: &[Member]) -> Vec<CliResult<Host>> {
    for_each_host(members.iter().zip(connect_all(members).await), async |(member, host)| {
        let host = host?;
        require(is_member(member, &host).await?, format!("{} is in no swarm", host.name()))?;
        Ok(host)
    })
    .await
}

/// Returns unverified hosts.
pub(super) async fn connect_all(members: &[Member]) -> Vec<CliResult<Host>> {
    let destinations = Vec::from_iter(
        members.iter().map(|member| member.destination().map(str::parse::<Destination>)),
    );
    let valid = Vec::from_iter(destinations.iter().flatten().flatten().cloned());
    let mut connections = Host::connect_all(&valid).await.into_iter();

    let mut hosts = Vec::new();
    for (member, destination) in members.iter().zip(destinations) {
        hosts.push(match destination {
            Some(Ok(_)) => connections
                .next()
                .expect("each valid destination has a result")
                .map_err(CliError::from),
            Some(Err(error)) => Err(format!("invalid label {SSH_LABEL}: {error}").into()),
            None if is_this_machine(member).await => Ok(Host::local()),
            None => Err(format!("no SSH destination is known; {}", label_advice(member)).into()),
        });
    }
    hosts
}

/// Returns `false` for a host in no swarm, and an error for another node.
pub(super) async fn is_member(member: &Member, host: &Host) -> CliResult<bool> {
    let id = match read_info(host.agent().clone()).await {
        Ok(info) if info.local_node_state == LocalNodeState::Inactive => return Ok(false),
        Ok(info) if !info.node_id.is_empty() => info.node_id,
        // A locked agent reports no id, and an upgrade must be able to replace an agent that does
        // not start.
        info => match read_stored_id(host).await? {
            Some(id) => id,
            None => {
                let state = info?.local_node_state;
                let problem = format!("cannot be identified, because its node is {state}");
                return Err(host.error(problem).into());
            }
        },
    };

    require(
        id == member.id.as_str(),
        format!("{} is another node ({id:.25}); {}", host.name(), label_advice(member)),
    )?;
    Ok(true)
}

async fn read_stored_id(host: &Host) -> CliResult<Option<String>> {
    let script =
        "record=/var/lib/swarm/node.json; if [ -e $record ]; then cat $record; else echo null; fi";
    let text = host.run(script).await?;

    let record: Value = serde_json::from_str(&text)
        .map_err(|error| host.error(format!("invalid node.json: {error}")))?;
    Ok(record["nodeId"].as_str().map(str::to_owned))
}

async fn is_this_machine(member: &Member) -> bool {
    read_info(Client::new(Endpoint::unix(DEFAULT_SOCKET)))
        .await
        .is_ok_and(|info| info.node_id == member.id.as_str())
}

pub(super) async fn read_info(agent: Client) -> CliResult<SwarmInfo> {
    within(AGENT_TIMEOUT, Api::new(agent).swarm_info()).await
}

fn label_advice(member: &Member) -> String {
    format!("run `swarm node update --label-add {SSH_LABEL}=USER@HOST {}`", member.id)
}
