//! Reaches the hosts of Docker's swarm: this one directly, and the others through ssh.
//!
//! A node chooses its own host name and can claim any address. So a host name never becomes a
//! destination, and the engine behind each destination must report the expected node id.

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{net::IpAddr, time::Duration};
use swarm_client::{Client, ClientError, ConnectError};
use swarm_console::error::{CliError, CliResult};
use swarm_console::response::decode;
use swarm_hosts::{Destination, Host, for_each_host};
use swarm_types::{LocalNodeState, Node, NodeId, NodeState, Role, SwarmInfo};
use tokio::time::timeout;

const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// Ends a step on a host that hangs. The waits inside a step are shorter.
const STEP_TIMEOUT: Duration = Duration::from_secs(900);

#[derive(clap::Args, Debug, Clone, Default)]
pub struct SshFlags {
    /// User on the other hosts: root, or a user with sudo (default: as ssh chooses)
    #[arg(long, value_name = "string")]
    ssh_user: Option<String>,
    /// Reach a node at another ssh destination than its address (format: NODE=DESTINATION)
    #[arg(long, value_name = "list")]
    ssh: Vec<String>,
}

/// Identifies a host, also after it has left Docker's swarm.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct HostRecord {
    pub(super) docker_node_id: NodeId,
    /// Has only printable characters.
    pub(super) hostname: String,
    /// The role in Docker's swarm.
    pub(super) is_manager: bool,
    /// The local host has one too, for `swarm host`.
    pub(super) destination: String,
    address: String,
    /// Empty until the first connection.
    engine_id: String,
}

pub(super) struct SwarmHost {
    pub(super) record: HostRecord,
    pub(super) host: Host,
    pub(super) docker: Client,
    pub(super) agent: Client,
}

/// The local host comes first, then the other managers, then the workers.
pub(super) struct SwarmHosts(Vec<SwarmHost>);

/// The response of `/info`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct EngineInfo {
    #[serde(rename = "ID")]
    id: String,
    pub(super) docker_root_dir: String,
    pub(super) swarm: SwarmInfo,
}

impl SwarmHosts {
    /// Connects to all current nodes. `known` supplies the destinations of an earlier run.
    pub(super) async fn connect(flags: &SshFlags, known: &[HostRecord]) -> CliResult<Self> {
        let local = Host::local();
        let info: EngineInfo = read_with(local.engine(), "/info", describe_engine_error)
            .await
            .map_err(|error| error.context("`swarm adopt` needs the dockerd of this host"))?;

        if info.swarm.local_node_state == LocalNodeState::Locked {
            return Err("Docker's manager on this host is locked; run `docker swarm unlock`".into());
        }
        if !info.swarm.control_available {
            return Err(
                "this host is not a manager of a Docker swarm; run `swarm adopt` on one".into()
            );
        }

        let mut nodes: Vec<Node> = read(local.engine(), "/nodes").await?;
        nodes.sort_by_key(|node| {
            let is_remote = node.id.as_str() != info.swarm.node_id;
            let is_worker = node.spec.role == Role::Worker;
            (is_remote, is_worker, node.description.hostname.clone())
        });

        let records = collect(nodes.iter().map(|node| describe_node(node, known)))?;
        Self::reconnect(flags, &records).await
    }

    /// Connects to the hosts of [`SwarmHosts::records`], which may have left Docker's swarm.
    pub(super) async fn reconnect(flags: &SshFlags, records: &[HostRecord]) -> CliResult<Self> {
        let mut records = records.to_vec();
        let destinations = flags.choose_destinations(&mut records)?;

        let (_, remote) = destinations.split_first().ok_or("Docker's swarm has no nodes")?;
        let remote = collect(Host::connect_all(remote).await.into_iter().map(|host| Ok(host?)));
        let remote = remote.map_err(|error| format!("{error}\n{}", ssh_advice()))?;

        let hosts = std::iter::once(Host::local()).chain(remote).zip(records);
        collect(for_each_host(hosts, |(host, record)| SwarmHost::verify(host, record)).await)
            .map(Self)
    }

    pub(super) fn local(&self) -> &SwarmHost {
        &self.0[0]
    }

    pub(super) fn remote(&self) -> impl Iterator<Item = &SwarmHost> {
        self.iter().skip(1)
    }

    pub(super) fn get(&self, docker_node_id: NodeId) -> CliResult<&SwarmHost> {
        let host = self.iter().find(|host| host.record.docker_node_id == docker_node_id);
        host.ok_or_else(|| format!("node {docker_node_id} is not in Docker's swarm").into())
    }

    pub(super) fn iter(&self) -> std::slice::Iter<'_, SwarmHost> {
        self.0.iter()
    }

    pub(super) fn records(&self) -> Vec<HostRecord> {
        self.iter().map(|host| host.record.clone()).collect()
    }
}

impl SwarmHost {
    async fn verify(host: Host, mut record: HostRecord) -> CliResult<Self> {
        let host = host.with_name(&record.hostname);
        let info: EngineInfo =
            read(host.engine(), "/info").await.map_err(|error| error.context(&record.hostname))?;

        let id = record.docker_node_id;
        // A host that has left Docker's swarm has no node id, so its engine id identifies it.
        let has_left =
            info.swarm.node_id.is_empty() && !info.id.is_empty() && info.id == record.engine_id;
        if info.swarm.node_id != id.as_str() && !has_left {
            let problem = format!(
                "{} is not Docker's node {id}; name its host with --ssh {id}=DESTINATION",
                record.destination
            );
            return Err(host.error(problem).into());
        }

        record.engine_id = info.id;
        Ok(Self { docker: host.engine().clone(), agent: host.agent().clone(), host, record })
    }

    pub(super) fn name(&self) -> &str {
        &self.record.hostname
    }

    pub(super) async fn docker_info(&self) -> CliResult<EngineInfo> {
        read(&self.docker, "/info").await
    }

    /// Returns this host's membership in our cluster.
    pub(super) async fn membership(&self) -> CliResult<SwarmInfo> {
        Ok(read::<swarm_console::response::SwarmSection>(&self.agent, "/info").await?.swarm)
    }

    /// Reads a JSON file below dockerd's data directory, for the few facts that its API omits.
    pub(super) async fn read_engine_file<T: DeserializeOwned>(&self, path: &str) -> CliResult<T> {
        let path = format!("{}/{path}", self.docker_info().await?.docker_root_dir);
        let json = self.host.run(&format!("cat -- {}", swarm_hosts::quote(&path))).await?;
        decode(json.as_bytes()).map_err(|error| error.context(&path))
    }

    /// Bounds a step, and names this host in its error.
    pub(super) async fn run_step<T>(
        &self,
        step: impl Future<Output = CliResult<T>>,
    ) -> CliResult<T> {
        let result = timeout(STEP_TIMEOUT, step)
            .await
            .unwrap_or_else(|_| Err("the host does not respond".into()));

        result.map_err(|error| {
            if error.to_string().starts_with(&format!("{}: ", self.name())) {
                error
            } else {
                error.context(self.name())
            }
        })
    }
}

/// Runs a step on several hosts at once. A failure does not stop the other hosts.
pub(super) async fn on_each<'a, T>(
    hosts: impl Iterator<Item = &'a SwarmHost>,
    step: impl AsyncFn(&'a SwarmHost) -> CliResult<T>,
) -> CliResult<Vec<T>> {
    collect(for_each_host(hosts, |host| host.run_step(step(host))).await)
}

/// Sends a `GET` with a timeout.
pub(super) async fn read<T: DeserializeOwned>(client: &Client, path: &str) -> CliResult<T> {
    read_with(client, path, CliError::from).await
}

async fn read_with<T: DeserializeOwned>(
    client: &Client,
    path: &str,
    describe_error: fn(ClientError) -> CliError,
) -> CliResult<T> {
    let body = timeout(READ_TIMEOUT, async { client.get(path).send().await?.bytes().await }).await;
    let body = body.map_err(|_| format!("no response to GET {path}"))?;
    decode(&body.map_err(describe_error)?)
}

/// The client's own messages name the agent.
fn describe_engine_error(error: ClientError) -> CliError {
    match error {
        ClientError::Connect(ConnectError::Unreachable { endpoint, .. }) => CliError::new(format!(
            "Cannot connect to docker at {endpoint}. Is docker running? Check `systemctl status \
             docker`."
        )),
        ClientError::Connect(ConnectError::Permission { endpoint, source }) => CliError::new(
            format!("permission denied while trying to connect to docker at {endpoint}: {source}"),
        ),
        error => error.into(),
    }
}

fn collect<T>(results: impl IntoIterator<Item = CliResult<T>>) -> CliResult<Vec<T>> {
    let mut errors = Vec::new();
    let mut values = Vec::new();
    for result in results {
        match result {
            Ok(value) => values.push(value),
            Err(error) => errors.push(error),
        }
    }

    CliError::join(errors).map(|()| values)
}

fn describe_node(node: &Node, known: &[HostRecord]) -> CliResult<HostRecord> {
    let id = node.id;
    let hostname =
        node.description.hostname.replace(|letter: char| !letter.is_ascii_graphic(), "?");
    if node.status.state == NodeState::Down {
        let ours = if known.is_empty() { "" } else { ", and with `swarm node rm`" };
        return Err(format!(
            "{hostname}: the node is down; start it, or remove it with `docker node rm {id}`{ours}"
        )
        .into());
    }

    // The status of a manager often has the address 0.0.0.0.
    let manager_host = node.manager_status.as_ref().and_then(|status| status.addr.rsplit_once(':'));
    let address = match (manager_host, node.status.addr.parse()) {
        (Some((host, _)), _) => host.to_owned(),
        (None, Ok(IpAddr::V4(ip))) => ip.to_string(),
        (None, Ok(IpAddr::V6(ip))) => format!("[{ip}]"),
        (None, Err(_)) => String::new(),
    };

    let destination = match known.iter().find(|record| record.docker_node_id == id) {
        Some(earlier) => earlier.destination.clone(),
        None => address.clone(),
    };
    Ok(HostRecord {
        docker_node_id: id,
        hostname,
        is_manager: node.spec.role == Role::Manager,
        destination,
        address,
        engine_id: String::new(),
    })
}

impl SshFlags {
    /// Applies the flags to the records.
    fn choose_destinations(&self, records: &mut [HostRecord]) -> CliResult<Vec<Destination>> {
        let with_user = |host: &str| match &self.ssh_user {
            Some(user) if !host.contains('@') => {
                format!("{user}@{}", host.trim_start_matches("ssh://"))
            }
            _ => host.to_owned(),
        };

        for record in records.iter_mut() {
            let uses_node_address = record.destination.rsplit('@').next() == Some(&record.address);
            if self.ssh_user.is_some() && uses_node_address {
                record.destination = with_user(&record.address);
            }
        }

        for flag in &self.ssh {
            let invalid =
                |problem: &str| CliError::flags(format!("invalid --ssh {flag:?}: {problem}"));
            let (node, destination) =
                flag.split_once('=').ok_or_else(|| invalid("expected NODE=DESTINATION"))?;

            let mut named = records
                .iter_mut()
                .filter(|record| record.hostname == node || record.docker_node_id.as_str() == node);
            match (named.next(), named.next()) {
                (Some(record), None) => record.destination = with_user(destination),
                (None, _) => {
                    return Err(invalid("Docker's swarm has no node with this host name or id"));
                }
                _ => return Err(invalid("several nodes have this name; use the id")),
            }
        }

        collect(records.iter().map(|HostRecord { hostname, destination, .. }| {
            destination
                .parse()
                .map_err(|error| format!("{hostname}: {error}; see --ssh-user and --ssh").into())
        }))
    }
}

fn ssh_advice() -> String {
    let flags = "Choose the user with --ssh-user, and the destination of a node with \
                 --ssh NODE=DESTINATION.";
    match std::env::var("SUDO_USER") {
        Ok(user) if std::env::var_os("SSH_AUTH_SOCK").is_none() => format!(
            "{flags}\nUnder sudo, ssh has the keys of root. To use your ssh agent, run \
             `sudo --preserve-env=SSH_AUTH_SOCK swarm adopt` with `--ssh-user {user}`."
        ),
        _ => flags.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choose(hostnames: [&str; 2], user: Option<&str>, ssh: &[&str]) -> String {
        let record = |(number, hostname): (u8, &str)| HostRecord {
            docker_node_id: NodeId::from_random([number; 16]),
            hostname: hostname.into(),
            is_manager: false,
            destination: format!("10.0.0.{number}"),
            address: format!("10.0.0.{number}"),
            engine_id: String::new(),
        };
        let mut records: Vec<_> = (1..).zip(hostnames).map(record).collect();
        let flags = SshFlags {
            ssh_user: user.map(Into::into),
            ssh: ssh.iter().map(ToString::to_string).collect(),
        };
        flags
            .choose_destinations(&mut records)
            .map_or_else(|error| error.to_string(), |all| format!("{} {}", all[0], all[1]))
    }

    #[test]
    fn flags_replace_the_user_and_the_address() {
        assert_eq!(choose(["a", "b"], None, &[]), "10.0.0.1 10.0.0.2");
        assert_eq!(choose(["a", "b"], Some("ops"), &["b=inner"]), "ops@10.0.0.1 ops@inner");
        assert_eq!(choose(["a", "b"], Some("ops"), &["b=root@inner"]), "ops@10.0.0.1 root@inner");
    }

    #[test]
    fn a_flag_must_name_exactly_one_node() {
        assert!(choose(["a", "a"], None, &["a=inner"]).contains("several nodes"));
        assert!(choose(["a", "b"], None, &["c=inner"]).contains("no node"));
    }
}
