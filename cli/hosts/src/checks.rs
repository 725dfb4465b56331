//! Checks all hosts before the first change. Only a [`CheckedHost`] can get its first installation.

use crate::concurrency::for_each_host;
use crate::error::{HostError, collect_all};
use crate::facts::{HostFacts, observe_engine};
use crate::host::Host;
use crate::membership::MANAGER_PORT;
use crate::package::{Package, StagedPackage};
use crate::probe::{Port, Probe, ProbeRequest};
use crate::requirements::{find_engine_problem, find_problems};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use swarm_types::Role;

const DATA_PATH_PORT: u16 = 4789;
const WIREGUARD_PORT: u16 = 51820;

/// A host that is a node or will become one.
#[derive(Clone, Debug)]
pub struct Candidate {
    pub host: Host,
    pub facts: HostFacts,
    pub role: Role,
    /// The address at which the other nodes reach it.
    pub address: IpAddr,
}

#[derive(Clone, Debug)]
pub struct CheckOptions {
    /// `None` selects the programs beside the running one.
    pub package: Option<PathBuf>,
    pub manager_port: u16,
    pub data_path_port: u16,
    /// The hosts then need only the port of WireGuard, and a worker may be behind a NAT.
    pub is_encrypted: bool,
    /// The managers that run already.
    pub managers: Vec<SocketAddr>,
    /// Accepts a dockerd in swarm mode.
    pub beside_docker_swarm: bool,
    pub skip_ports: bool,
}

impl Default for CheckOptions {
    fn default() -> Self {
        Self {
            package: None,
            manager_port: MANAGER_PORT,
            data_path_port: DATA_PATH_PORT,
            is_encrypted: false,
            managers: Vec::new(),
            beside_docker_swarm: false,
            skip_ports: false,
        }
    }
}

pub struct CheckedHost {
    pub candidate: Candidate,
    /// `None` if the agent runs.
    package: Option<StagedPackage>,
    beside_docker_swarm: bool,
}

/// Returns the hosts in their order, or all problems. It writes only to temporary directories.
pub async fn check_hosts(
    candidates: Vec<Candidate>,
    options: &CheckOptions,
) -> Result<Vec<CheckedHost>, HostError> {
    let beside_docker_swarm = options.beside_docker_swarm;
    let mut errors = Vec::new();
    let mut distinct: Vec<Candidate> = Vec::new();
    for candidate in candidates {
        if let Some(conflict) =
            distinct.iter().find_map(|other| find_conflict(&candidate, other, options))
        {
            errors.push(candidate.host.error(conflict));
            continue;
        }

        let problems = find_problems(&candidate.facts, beside_docker_swarm);
        errors.extend(problems.iter().map(|problem| candidate.host.error(problem)));
        distinct.push(candidate);
    }

    // A host that neither has an agent nor can get one has its error already.
    distinct.retain(|Candidate { facts, .. }| {
        facts.agent.is_some() || (facts.has_systemd && !facts.has_stored_membership)
    });

    let needs_package = options.package.is_some()
        || distinct.iter().any(|candidate| candidate.facts.agent.is_none());
    let package = if needs_package {
        match Package::locate(options.package.as_deref()) {
            Ok(package) => Some(package),
            Err(error) => return collect_all(errors.into_iter().chain([error]).map(Err).collect()),
        }
    } else {
        None
    };

    let mut results = for_each_host(distinct, async |candidate| {
        let package = match &package {
            Some(package) if candidate.facts.agent.is_none() => {
                Some(package.stage(&candidate.host, &candidate.facts).await?)
            }
            _ => None,
        };
        Ok(CheckedHost { candidate, package, beside_docker_swarm })
    })
    .await;

    let hosts: Vec<&CheckedHost> = results.iter().flatten().collect();
    if !options.skip_ports && hosts.iter().any(|host| host.is_new()) {
        errors.extend(check_ports(&hosts, options).await.err());
    }

    results.extend(errors.into_iter().map(Err));
    collect_all(results)
}

fn find_conflict(
    candidate: &Candidate,
    other: &Candidate,
    options: &CheckOptions,
) -> Option<String> {
    let name = other.host.name();
    let are_both_members =
        candidate.facts.membership().is_some() && other.facts.membership().is_some();

    if candidate.facts.identity == other.facts.identity {
        Some(format!("it is the same host as {name}"))
    } else if options.beside_docker_swarm || are_both_members {
        // Existing nodes keep their names and addresses.
        None
    } else if candidate.facts.hostname == other.facts.hostname {
        Some(format!(
            "{name} also has the hostname {}; change one with `hostnamectl set-hostname`",
            other.facts.hostname
        ))
    } else if candidate.address == other.address {
        Some(format!("{name} also has the address {}; use --advertise-addr", other.address))
    } else {
        None
    }
}

/// A UDP port that is in use cannot answer, so only `swarm doctor` tests it.
async fn check_ports(hosts: &[&CheckedHost], options: &CheckOptions) -> Result<(), HostError> {
    let started = for_each_host(hosts, async |host| {
        let program = host.package.as_ref().map_or("swarm".into(), StagedPackage::program);
        let mut probe = Probe::start(&host.candidate.host, &program).await?;
        let busy = probe.request(&ProbeRequest::Listen(host.new_ports(options))).await?;
        Ok((probe, busy))
    });
    let (mut probes, busy): (Vec<Probe>, Vec<Vec<Port>>) =
        collect_all(started.await)?.into_iter().unzip();

    let mut errors = Vec::new();
    let mut targets: Vec<Port> = options.managers.iter().copied().map(Port::Tcp).collect();
    for (host, busy) in hosts.iter().zip(&busy) {
        // The tunnel also works if only the worker can open it. The final `swarm doctor` names the
        // pairs that cannot meet.
        if !options.is_encrypted || host.candidate.role == Role::Manager {
            targets.extend(host.new_ports(options).into_iter().filter(|port| !busy.contains(port)));
        }

        // An agent that runs may have another port.
        let is_udp_busy = busy.iter().any(|port| matches!(port, Port::Udp(_)));
        if options.is_encrypted && host.package.is_some() && is_udp_busy {
            let advice = "install its agent with another --encrypted-port, or create a swarm \
                with --encrypt=off";
            let problem = format!("another program uses UDP port {WIREGUARD_PORT}; {advice}");
            errors.push(host.candidate.host.error(problem));
        }

        // A node of a Docker swarm has its own error already.
        let is_in_docker_swarm = !options.beside_docker_swarm
            && host.candidate.facts.engine.as_ref().is_some_and(|engine| engine.is_in_swarm);
        if busy.iter().any(|port| matches!(port, Port::Tcp(_))) && !is_in_docker_swarm {
            let problem = format!("another program listens on TCP port {}", options.manager_port);
            errors.push(host.candidate.host.error(problem));
        }
    }

    let reached = for_each_host(hosts.iter().zip(&mut probes), async |(host, probe)| {
        let others = targets
            .iter()
            .copied()
            .filter(|(Port::Tcp(to) | Port::Udp(to))| to.ip() != host.candidate.address);
        let blocked = probe.request(&ProbeRequest::Reach(others.collect())).await?;
        if blocked.is_empty() {
            Ok(())
        } else {
            Err(host.candidate.host.error(describe_blocked(&blocked)))
        }
    });
    errors.extend(collect_all(reached.await).err());

    errors.extend(collect_all(for_each_host(probes, Probe::stop).await).err());
    HostError::combine(errors)
}

fn describe_blocked(ports: &[Port]) -> String {
    let names = ports.iter().map(|port| match port {
        Port::Tcp(address) => format!("TCP {address}"),
        Port::Udp(address) => format!("UDP {address}"),
    });
    format!(
        "it cannot reach {}; check the firewalls and the addresses",
        names.collect::<Vec<_>>().join(", ")
    )
}

impl CheckedHost {
    /// Describes what [`CheckedHost::ensure_installed`] changes.
    pub fn installation_steps(&self) -> Vec<String> {
        let Some(package) = &self.package else { return Vec::new() };
        let facts = &self.candidate.facts;

        let mut steps = Vec::new();
        if let Some(names) = self.missing_software() {
            steps.push(format!("install {names}"));
        }
        if facts.engine.is_none() && facts.programs.contains("dockerd") {
            steps.push("start Docker".to_owned());
        }
        steps.push(format!("install Swarm {}", package.version));
        steps
    }

    /// Changes nothing if the agent runs, and never restarts dockerd.
    pub async fn ensure_installed(&self, report: impl Fn(&str)) -> Result<(), HostError> {
        let Some(package) = &self.package else { return Ok(()) };
        let Candidate { host, facts, .. } = &self.candidate;

        if let Some(names) = self.missing_software() {
            report(&format!("installing {names}"));
            let command = format!("install_programs {}", facts.missing_programs().join(" "));
            package.run_step(&format!("install {names}"), &command).await?;
        }

        if facts.engine.is_none() {
            report("starting Docker");
            package.run_step("start Docker", "start_unit docker.service").await?;
            let engine = observe_engine(host).await?;
            if let Some(problem) = find_engine_problem(&engine, self.beside_docker_swarm) {
                return Err(host.error(problem));
            }
        }

        report("installing Swarm");
        package.install_and_enable().await?;
        report("installed");
        Ok(())
    }

    fn missing_software(&self) -> Option<String> {
        let mut names = self.candidate.facts.missing_programs();
        for name in &mut names {
            if name.starts_with("docker") {
                *name = "Docker";
            }
        }
        names.dedup();

        if names.is_empty() { None } else { Some(names.join(", ")) }
    }

    fn is_new(&self) -> bool {
        self.candidate.facts.membership().is_none()
    }

    /// The ports that the host opens when it joins.
    fn new_ports(&self, options: &CheckOptions) -> Vec<Port> {
        if !self.is_new() {
            return Vec::new();
        }

        let at = |port| SocketAddr::new(self.candidate.address, port);
        let mut ports = Vec::new();
        if self.candidate.role == Role::Manager {
            ports.push(Port::Tcp(at(options.manager_port)));
        }
        if !options.is_encrypted {
            ports.push(Port::Udp(at(options.data_path_port)));
        }
        ports.push(Port::Udp(at(WIREGUARD_PORT)));
        ports
    }
}
