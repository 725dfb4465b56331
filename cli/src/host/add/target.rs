//! Finds the swarm that the hosts join.

use crate::cli::{Api, Cli};
use crate::error::CliResult;
use crate::wait::within;
use nix::errno::Errno;
use nix::unistd::{AccessFlags, access};
use serde_json::Value;
use std::net::SocketAddr;
use std::time::Duration;
use swarm_client::{DEFAULT_SOCKET, Endpoint, paths};
use swarm_files::beneath::input_status;
use swarm_hosts::{Host, HostFacts, maintenance::require_peer_version, observe_system};
use swarm_types::{JoinTokens, Node, Reachability, Swarm};

/// Covers a login and an election.
const READ_TIMEOUT: Duration = Duration::from_secs(120);
/// The agent writes this file when it starts a manager. Every user can see it.
const MANAGER_ARGUMENTS: &str = "/run/swarm/swarm-manager.service.args";

pub(super) struct TargetSwarm {
    /// Reaches a manager.
    pub(super) api: Api,
    /// Names the context or the host behind `api`.
    pub(super) source: String,
    pub(super) swarm: Swarm,
    pub(super) tokens: JoinTokens,
    pub(super) nodes: Vec<Node>,
}

impl TargetSwarm {
    /// Returns `None` if the client's daemon is dockerd or is in no swarm. A daemon that cannot
    /// tell is an error, because the hosts would otherwise form a second swarm.
    pub(super) async fn of_current_context(
        cli: &Cli,
        hosts: &[(Host, HostFacts)],
    ) -> CliResult<Option<Self>> {
        let endpoint = cli.api.client().endpoint().to_string();
        if endpoint == Endpoint::local().to_string() && !has_usable_agent()? {
            return Ok(None);
        }

        let source = if cli.context == "default" {
            endpoint.clone()
        } else {
            format!("the context {:?}", cli.context)
        };

        // After an interruption the context may name a host that has no agent yet, or whose login
        // still needs sudo.
        let context_host = hosts
            .iter()
            .find(|(host, _)| endpoint == format!("ssh://{}{DEFAULT_SOCKET}", host.name()));
        let client = match context_host {
            Some((_, facts)) if facts.membership().is_none() => return Ok(None),
            Some((host, _)) => host.agent(),
            None => cli.api.client(),
        };

        let api = Api::new(client.clone());
        let read = async {
            let is_ours = client.ping().await?.swarm != "inactive"
                && api.find_text(&format!("{}?scope=setup", paths::DOCTOR)).await?.is_some();
            if is_ours { Self::read(api, &source).await.map(Some) } else { Ok(None) }
        };
        let advice = "Select a manager with --context, or ignore the current context with --new.";
        let target = within(READ_TIMEOUT, read)
            .await
            .map_err(|error| format!("could not read the swarm of {source}: {error}\n{advice}"))?;

        // A host of the command line has its version checked with its other facts.
        if let Some(target) = &target
            && context_host.is_none()
            && let Some(version) = observe_version(&target.api, &endpoint).await
        {
            require_peer_version(&format!("the manager of {source}"), &version)
                .map_err(|error| error.to_string())?;
        }
        Ok(target)
    }

    pub(super) async fn of_manager(host: &Host) -> CliResult<Self> {
        within(READ_TIMEOUT, Self::read(Api::new(host.agent().clone()), host.name()))
            .await
            .map_err(|error| error.context(host.name()))
    }

    async fn read(api: Api, source: &str) -> CliResult<Self> {
        let mut swarm: Swarm = api.get("/swarm").await?;
        let tokens = swarm
            .join_tokens
            .take()
            .filter(|tokens| !tokens.worker.is_empty())
            .ok_or("only an admin may add hosts")?;

        Ok(Self { nodes: api.get("/nodes").await?, api, source: source.into(), swarm, tokens })
    }

    /// The reachable managers, with the leader first.
    pub(super) fn manager_addresses(&self) -> Vec<SocketAddr> {
        let mut managers: Vec<_> =
            self.nodes.iter().filter_map(|node| node.manager_status.as_ref()).collect();
        managers.sort_by_key(|manager| !manager.leader);

        managers
            .iter()
            .filter(|manager| manager.reachability == Reachability::Reachable)
            .filter_map(|manager| manager.addr.parse().ok())
            .collect()
    }
}

/// Returns the version of the manager behind `endpoint`. The socket of an agent reports only that
/// of its engine, so the host has to tell. Without a login as root, only the join can refuse.
async fn observe_version(api: &Api, endpoint: &str) -> Option<String> {
    let host = match endpoint.strip_suffix(DEFAULT_SOCKET) {
        // This program belongs to the package of the local manager.
        Some("unix://") => return None,
        Some(url) => Host::connect_all(&[url.parse().ok()?]).await.pop()?.ok()?,
        None => {
            let response: Value = api.get("/version").await.ok()?;
            let components = response["Components"].as_array()?;
            let ours = components.iter().find(|component| component["Name"] == "Swarm")?;
            return ours["Version"].as_str().map(str::to_owned);
        }
    };

    observe_system(&host).await.ok()?.version
}

/// The package starts an idle agent on the operator's machine too, whose socket most users may not
/// open.
fn has_usable_agent() -> CliResult<bool> {
    match access(DEFAULT_SOCKET, AccessFlags::W_OK) {
        Err(Errno::EACCES) if input_status(MANAGER_ARGUMENTS).is_ok() => {
            Err("this machine is a manager; add hosts to its swarm as root or in the group \
                 docker, or ignore it with --new"
                .into())
        }
        Err(Errno::EACCES | Errno::ENOENT) => Ok(false),
        _ => Ok(true),
    }
}
