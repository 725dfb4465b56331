//! Observes a host without changing it.

use crate::error::HostError;
use crate::host::Host;
use crate::membership::{get, read_settled_info};
use ipnet::IpNet;
use serde_json::Value;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::{SystemTime, UNIX_EPOCH};
use swarm_types::{LocalNodeState, SwarmInfo};

/// What a host reports about itself.
#[derive(Clone, Debug, Default)]
pub struct HostFacts {
    /// The agent's name for the host, or else the system's.
    pub hostname: String,
    pub has_systemd: bool,
    pub installation: Option<PackageFormat>,
    /// The version of the installed agent.
    pub version: Option<String>,
    /// `None` if dockerd does not respond.
    pub engine: Option<EngineFacts>,
    /// `None` if no agent responds.
    pub agent: Option<SwarmInfo>,
    /// The user of the login, if it needs sudo to open the agent's socket.
    pub unprivileged_login: Option<String>,
    /// Equal for two logins to one host.
    pub(crate) identity: String,
    /// As `uname -m` prints it.
    pub(crate) architecture: String,
    /// `ID` of `/etc/os-release`.
    pub(crate) distribution: String,
    pub(crate) programs: BTreeSet<String>,
    /// Whether `/usr/bin/swarm` exists and belongs to none of our packages.
    pub(crate) has_foreign_program: bool,
    /// Whether the state directory belongs to a member of a swarm.
    pub has_stored_membership: bool,
    /// The host's clock is at least this far ahead of the client's. Negative if it is behind.
    pub(crate) clock_offset_seconds: i64,
    /// Interfaces with their global addresses.
    pub(crate) addresses: Vec<(String, IpNet)>,
    pub(crate) has_engine_socket: bool,
    pub(crate) has_agent_socket: bool,
}

#[derive(Clone, Debug, Default)]
pub struct EngineFacts {
    pub version: String,
    /// Whether dockerd is in Docker's swarm mode.
    pub is_in_swarm: bool,
    /// The response to `GET /info`.
    pub(crate) info: Value,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PackageFormat {
    Deb,
    Rpm,
    Archive,
}

impl PackageFormat {
    pub(crate) fn extension(self) -> &'static str {
        match self {
            Self::Deb => ".deb",
            Self::Rpm => ".rpm",
            Self::Archive => ".tar.gz",
        }
    }
}

impl HostFacts {
    /// `None` unless the agent reports a swarm.
    pub fn membership(&self) -> Option<&SwarmInfo> {
        self.agent.as_ref().filter(|info| info.local_node_state != LocalNodeState::Inactive)
    }

    /// The programs that an installation takes from the distribution.
    pub(crate) fn missing_programs(&self) -> Vec<&'static str> {
        let mut programs =
            if self.engine.is_none() { vec!["dockerd", "docker"] } else { Vec::new() };
        programs.extend(["nft", "iptables"]);

        programs.retain(|program| !self.programs.contains(*program));
        programs
    }
}

/// Waits for an init or a join that is in progress.
pub async fn observe(host: &Host) -> Result<HostFacts, HostError> {
    let mut facts = observe_system(host).await?;

    // A stopped daemon may leave its socket behind. The checks refuse a member whose agent does not
    // respond.
    let engine =
        async { if facts.has_engine_socket { observe_engine(host).await.ok() } else { None } };
    let agent =
        async { if facts.has_agent_socket { read_settled_info(host).await.ok() } else { None } };
    let (engine, agent) = tokio::join!(engine, agent);

    facts.engine = engine;
    if let Some(info) = agent {
        // A manager responds without a name while its engine is slow.
        if !info.name.is_empty() {
            facts.hostname = info.name;
        }
        facts.agent = Some(info.swarm);
    }

    Ok(facts)
}

/// Like [`observe`], without the facts of the daemons. The socket unit accepts requests for an
/// agent that never starts.
pub async fn observe_system(host: &Host) -> Result<HostFacts, HostError> {
    let now = || {
        SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs().cast_signed())
    };

    let started = now();
    let output = host.run(include_str!("scripts/facts.sh")).await?;
    Ok(parse_facts(&output, started..=now()))
}

pub(crate) async fn observe_engine(host: &Host) -> Result<EngineFacts, HostError> {
    let info: Value = get(host.engine(), "/info")
        .await
        .map_err(|error| host.error(format!("dockerd does not respond: {error}")))?;

    let swarm_state = info["Swarm"]["LocalNodeState"].as_str().unwrap_or_default();
    Ok(EngineFacts {
        version: info["ServerVersion"].as_str().unwrap_or_default().to_owned(),
        is_in_swarm: !matches!(swarm_state, "" | "inactive"),
        info,
    })
}

/// The script ran within `client_time`, in Unix seconds.
pub(crate) fn parse_facts(output: &str, client_time: RangeInclusive<i64>) -> HostFacts {
    let mut facts = HostFacts::default();
    for line in output.lines().filter_map(|line| line.split_once('=')) {
        match line {
            ("time", time) => {
                let time: i64 = time.parse().unwrap_or_default();
                let nearest_client_time = time.max(*client_time.start()).min(*client_time.end());
                facts.clock_offset_seconds = time.saturating_sub(nearest_client_time);
            }
            ("hostname", name) => facts.hostname = name.into(),
            ("identity", identity) => facts.identity = identity.into(),
            ("architecture", name) => facts.architecture = name.into(),
            ("distribution", id) => facts.distribution = id.into(),
            ("program", name) => drop(facts.programs.insert(name.into())),
            ("version", version) => facts.version = Some(version.into()),
            ("systemd", _) => facts.has_systemd = true,
            ("engine-socket", _) => facts.has_engine_socket = true,
            ("agent-socket", _) => facts.has_agent_socket = true,
            ("membership", _) => facts.has_stored_membership = true,
            ("installation", "deb") => facts.installation = Some(PackageFormat::Deb),
            ("installation", "rpm") => facts.installation = Some(PackageFormat::Rpm),
            ("installation", _) => facts.installation = Some(PackageFormat::Archive),
            ("foreign-program", _) => facts.has_foreign_program = true,
            ("unprivileged-login", user) => facts.unprivileged_login = Some(user.into()),
            ("address", text) => facts.addresses.extend(parse_address(text)),
            _ => {}
        }
    }

    facts
}

/// The address of a point-to-point link has no prefix length.
fn parse_address(text: &str) -> Option<(String, IpNet)> {
    let (interface, address) = text.split_once(' ')?;
    let net: IpNet =
        address.parse().ok().or_else(|| address.parse::<IpAddr>().ok().map(IpNet::from))?;
    Some((interface.into(), net))
}
