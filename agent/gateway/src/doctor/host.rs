//! Checks the engine, the kernel, the disks, the manager, the clock and the address of this host.

#![expect(clippy::disallowed_methods, reason = "these files are the kernel's or the engine's")]

use super::{
    disk_usage::find_largest_user, docker_swarm::check_swarm_mode, engine_settings::check_settings,
    helpers::check_helpers, left_volumes::check_left_volumes,
};
use futures_util::future::join_all;
use nix::sys::statvfs::statvfs;
use serde_json::Value;
use std::{
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};
use swarm_backend::BackendError;
use swarm_dataplane::{
    HostForwarding, KernelFeatures, Prefix, TrackedConnections, Underlay, UnexplainedForwarding,
};
use swarm_engine::{Engine, EngineError, Patience};
use swarm_engine_settings::require_supported_engine;
use swarm_host::{
    blocking::run_blocking,
    engine_dirs::EngineDirs,
    helpers::HelperTable,
    identity::{address::system_address, interfaces::interfaces, manager_dir::ManagerDir},
    supervisor,
};
use swarm_network::kernel_prefix;
use swarm_pki::ClockFault;
use swarm_tasks::executor::Executor;
use swarm_template::human;
use swarm_types::{Finding, NodeId, Severity, error_chain::chain};

/// Shorter than the time for which a manager waits for the findings.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(8);
const INFO_BYTES_MAX: usize = 16 << 20;
/// A manager rejects additions below this.
const DISK_BYTES_MIN: u64 = 64 << 20;
/// A large image no longer fits below this.
const DISK_BYTES_LOW: u64 = 1 << 30;
/// IPv6 needs 1280 bytes, and VXLAN inside WireGuard adds 130.
const MTU_LOW: u32 = 1410;

#[derive(Clone)]
pub(super) struct HostChecks {
    pub(super) engine: Engine,
    pub(super) executor: Arc<dyn Executor>,
    pub(super) state_dir: PathBuf,
    pub(super) manager_socket: PathBuf,
    pub(super) forwarding: HostForwarding,
    pub(super) helpers: HelperTable,
}

impl HostChecks {
    pub(super) async fn check(&self) -> Vec<Finding> {
        let deadline = Instant::now() + ENGINE_TIMEOUT;
        let prefix = kernel_prefix(&self.state_dir);
        let (info, kernel, manager, helpers, left) = tokio::join!(
            self.fetch_engine_info(),
            run_blocking(move || check_kernel(prefix)),
            self.fetch_manager_warnings(),
            check_helpers(self.helpers, &self.state_dir),
            check_left_volumes(&self.engine)
        );

        let engine_info = info.as_ref().cloned().unwrap_or_default();
        let engine_dirs = run_blocking(move || EngineDirs::locate(&engine_info)).await;
        let dirs = [&self.state_dir].into_iter().chain(&engine_dirs.all).filter(|dir| dir.exists());
        let disks = dirs.map(|dir| self.check_disk(dir.clone(), &engine_dirs, deadline));
        let disks = join_all(Vec::from_iter(disks)).await;

        let manager_dir = ManagerDir::new(&self.state_dir);
        let set_aside = run_blocking(move || manager_dir.check_set_aside()).await;

        let swarm_mode = Vec::from_iter(info.as_ref().ok().and_then(check_swarm_mode));
        let engine = match info {
            Ok(info) => [vec![check_engine(&info)], check_settings(&self.engine, &info)].concat(),
            Err(finding) => vec![*finding],
        };
        let forwarding = self.check_forwarding().await;
        [engine, swarm_mode, kernel, forwarding, disks, manager, helpers, set_aside, left].concat()
    }

    async fn check_forwarding(&self) -> Vec<Finding> {
        let forwarding = self.forwarding.clone();
        let unexplained = run_blocking(move || forwarding.list_unexplained()).await;
        unexplained.iter().map(ask_about_forwarding).collect()
    }

    async fn check_disk(&self, dir: PathBuf, dirs: &EngineDirs, deadline: Instant) -> Finding {
        let path = dir.clone();
        let mut finding = run_blocking(move || observe_disk(&path)).await;
        if finding.severity != Severity::Ok
            && let Some(largest) = find_largest_user(&self.engine, &dir, dirs, deadline).await
        {
            finding.message = format!("{}; {}", finding.message, largest.describe());
            finding.advice = largest.advise();
        }
        finding
    }

    pub(super) async fn errors(&self) -> Vec<Finding> {
        self.check()
            .await
            .into_iter()
            .filter(|finding| finding.severity == Severity::Error)
            .collect()
    }

    /// Returns nothing if the engine does not respond, which the check `engine` reports.
    pub(super) async fn check_former_tasks(&self, node: Option<NodeId>) -> Option<Finding> {
        let listed =
            tokio::time::timeout(ENGINE_TIMEOUT, self.executor.list_former_containers(node))
                .await
                .ok()?
                .ok()?;
        let running: Vec<_> = listed
            .iter()
            .filter(|container| container.running)
            .map(|container| format!("{:.12}", container.id))
            .collect();
        if running.is_empty() {
            return None;
        }

        let advice = match node {
            Some(_) => {
                "New tasks wait until the agent has stopped them; `docker kill` ends their grace \
                 period"
            }
            None => {
                "Put the state directory back to keep them; otherwise `swarm join`, `init` or \
                 `restore` stops them"
            }
        };
        let message = format!(
            "tasks of a former node of this host still run in the containers {}",
            running.join(", ")
        );
        Some(Finding::warning("former-tasks", message, advice))
    }

    /// Returns nothing if no manager responds. Other checks report a manager that should run.
    async fn fetch_manager_warnings(&self) -> Vec<Finding> {
        let status = supervisor::status(&self.manager_socket).await.unwrap_or_default();
        let to_finding = |text: &String| {
            Finding::warning(
                "manager",
                text.trim_start_matches("WARNING: "),
                "Read the log of swarm-agent",
            )
        };
        status.warnings.iter().map(to_finding).chain(status.findings).collect()
    }

    async fn fetch_engine_info(&self) -> Result<Value, Box<Finding>> {
        let failed = |reason: String| {
            Box::new(Finding::error(
                "engine",
                reason,
                "Start dockerd, or correct --docker-host of swarm-agent",
            ))
        };

        let engine = self
            .engine
            .with_patience(Patience::AtMost(ENGINE_TIMEOUT))
            .with_size_limit(INFO_BYTES_MAX);
        match engine.system_info().json().await {
            Ok(info) => Ok(info),
            Err(EngineError::Refused { status, .. }) => {
                Err(failed(format!("{engine} responds with {status}")))
            }
            Err(EngineError::Malformed(error)) => {
                Err(failed(format!("the engine's info is invalid: {error}")))
            }
            Err(EngineError::Transport(error @ BackendError::Timeout { .. })) => {
                Err(Box::new(Finding::warning(
                    "engine",
                    error.to_string(),
                    "Restart dockerd if the host is not overloaded",
                )))
            }
            Err(error) => Err(failed(chain(&error))),
        }
    }
}

fn check_engine(info: &Value) -> Finding {
    if let Err(unsupported) = require_supported_engine(info) {
        return Finding::error("engine", unsupported.to_string(), unsupported.advice());
    }

    let version = info["ServerVersion"].as_str().unwrap_or_default();
    Finding::ok("engine", format!("Docker Engine {version} responds"))
}

fn check_kernel(prefix: Prefix) -> Vec<Finding> {
    let features = match KernelFeatures::observe() {
        Ok(features) => features,
        Err(error) => {
            return vec![Finding::error("networks", chain(&error), "Run swarm-agent as root")];
        }
    };

    let conntrack = match TrackedConnections::observe(prefix) {
        Ok(tracked) => check_conntrack_usage(&tracked),
        Err(error) => Finding::warning(
            "conntrack",
            format!("could not count the tracked connections: {}", chain(&error)),
            "Check that `sysctl net.netfilter` works",
        ),
    };

    let checks = [
        (
            features.nftables,
            Finding::ok("nft", "nft loads NAT rules"),
            "Install the package nftables, and a kernel with its NAT modules",
        ),
        (
            features.vxlan,
            Finding::ok("vxlan", "the kernel creates VXLAN devices"),
            "Install the kernel module vxlan",
        ),
        (features.conntrack, conntrack, "Install the kernel module nf_conntrack_netlink"),
    ];
    let findings = checks.map(|(result, finding, advice)| match result {
        Ok(()) => finding,
        Err(error) => Finding::error(&finding.check, chain(&error), advice),
    });

    findings
        .into_iter()
        .chain(check_bridges().or_else(check_engine_rules))
        .chain(check_egress())
        .collect()
}

fn ask_about_forwarding(question: &UnexplainedForwarding) -> Finding {
    let UnexplainedForwarding { protocol, router_command, router_note, drop_command } = question;
    let message = format!(
        "the host may route {protocol} for its neighbours, and nothing tells whether it should"
    );

    let answers = format!(
        "If it is no router, run `{drop_command}` on it; if it is one, run `{router_command}` \
         before its next reboot"
    );
    let advice = match router_note {
        Some(note) => format!("{answers}. {note}"),
        None => answers,
    };
    Finding::warning("forwarding", message, advice)
}

fn check_egress() -> Option<Finding> {
    const CUT_OFF: &str = "the host has only IPv6 and docker_gwbridge only IPv4, so tasks without \
        a published port cannot reach the outside";
    const ADVICE: &str =
        "Drain the node, run `docker network rm docker_gwbridge`, and activate the node";

    match swarm_dataplane::HostEgress::observe() {
        Ok(egress) if egress.has_ipv4_gateway_bridge => {
            Some(Finding::warning("egress", CUT_OFF, ADVICE))
        }
        Ok(_) => None,
        Err(error) => {
            Some(Finding::warning("egress", chain(&error), "Check that `ip route` works"))
        }
    }
}

fn check_bridges() -> Option<Finding> {
    const BLOCKED: &str = "FORWARD drops packets and lacks the rules of dockerd, so only tasks \
        with a published port can reach the outside";

    match swarm_dataplane::observe_blocked_bridges() {
        Ok(true) => Some(Finding::warning(
            "firewall",
            BLOCKED,
            "Restart dockerd; with firewall-backend=nftables or iptables=false, accept docker0 and \
             docker_gwbridge in FORWARD instead",
        )),
        Ok(false) => None,
        Err(error) => {
            Some(Finding::warning("firewall", chain(&error), "Check that `iptables -S` works"))
        }
    }
}

/// The check `nft` reports a failure of that program.
fn check_engine_rules() -> Option<Finding> {
    const LOST: &str = "the firewall lacks the rules of dockerd; containers still reach the \
        outside, but dockerd may fail to publish ports or to create bridges, and no longer \
        separates its bridges";
    const ADVICE: &str =
        "Drain the node and restart dockerd; remove `flush ruleset` from /etc/nftables.conf";

    let are_lost = swarm_dataplane::observe_lost_engine_rules().ok()?;
    if are_lost { Some(Finding::warning("firewall", LOST, ADVICE)) } else { None }
}

/// Judges the fullest namespace, because the limit applies to each one.
fn check_conntrack_usage(tracked: &TrackedConnections) -> Finding {
    const ADVICE: &str = "Raise the sysctl net.netfilter.nf_conntrack_max, because a full table \
        drops new connections";

    let in_networks: u64 = tracked.in_namespaces.iter().map(|(_, count)| count).sum();
    let total = tracked.on_host + in_networks;
    let (fullest, count) = match tracked.in_namespaces.iter().max_by_key(|(_, count)| count) {
        Some((name, count)) if *count > tracked.on_host => (format!("namespace {name}"), *count),
        _ => ("the host's namespace".to_owned(), tracked.on_host),
    };

    let max = tracked.count_max;
    let message =
        format!("the kernel tracks {total} connections; {fullest} has {count} of at most {max}");
    match (count * 100).checked_div(max) {
        Some(99..) => Finding::error("conntrack", message, ADVICE),
        Some(80..) => Finding::warning("conntrack", message, ADVICE),
        _ => Finding::ok("conntrack", message),
    }
}

fn observe_disk(dir: &Path) -> Finding {
    match statvfs(dir) {
        Ok(disk) if disk.blocks() == 0 => {
            Finding::ok("disk", format!("{} has no size limit", dir.display()))
        }
        Ok(disk) if disk.files() > 0 && disk.files_available() == 0 => {
            Finding::error("disk", format!("{} has no free inodes", dir.display()), "Remove files")
        }
        Ok(disk) => {
            check_free_space(dir, disk.blocks_available().saturating_mul(disk.fragment_size()))
        }
        Err(error) => Finding::error(
            "disk",
            format!("could not read the free space of {}: {error}", dir.display()),
            "Check the file system",
        ),
    }
}

fn check_free_space(dir: &Path, free_bytes: u64) -> Finding {
    const ADVICE: &str = "Free some space, for example with `docker image prune`; `docker system \
        df --verbose` also lists unused volumes";

    let message = format!("{} has {} free", dir.display(), human::bytes(free_bytes as f64));
    match free_bytes {
        ..DISK_BYTES_MIN => Finding::error("disk", message, ADVICE),
        DISK_BYTES_MIN..DISK_BYTES_LOW => Finding::warning("disk", message, ADVICE),
        _ => Finding::ok("disk", message),
    }
}

pub(super) fn check_clock(fault: Option<ClockFault>) -> Finding {
    match fault {
        Some(fault) => Finding::error("clock", fault.to_string(), "Enable NTP on all hosts"),
        None => Finding::ok("clock", "no manager or certificate contradicts the clock"),
    }
}

/// Checks the address that `swarm init` would advertise.
pub(super) fn check_default_address() -> Finding {
    match interfaces().and_then(|interfaces| system_address(&interfaces)) {
        Ok(address) => Finding::ok("address", format!("the default address is {address}")),
        Err(error) => {
            Finding::warning("address", error.to_string(), "Pass --advertise-addr to `swarm init`")
        }
    }
}

pub(super) fn check_data_path_address(address: IpAddr, underlay: Option<Underlay>) -> Vec<Finding> {
    const ADVICE: &str = "Run `swarm reconnect --data-path-addr` with an address of this host that \
        the other nodes reach";

    let Some(Underlay { address: local, mtu }) = underlay else {
        return vec![Finding::error(
            "address",
            format!("no interface has the data path address {address}"),
            ADVICE,
        )];
    };

    let nat =
        if local == address { String::new() } else { format!(", which a NAT must map to {local}") };
    let of_address = format!("the data path address is {address}{nat}");
    let of_mtu = format!("the interface of {local} has an MTU of {mtu}");

    vec![
        if address.is_loopback() {
            Finding::warning("address", of_address, ADVICE)
        } else {
            Finding::ok("address", of_address)
        },
        if mtu < MTU_LOW {
            Finding::warning("mtu", of_mtu, format!("Raise it to {MTU_LOW} if networks use IPv6"))
        } else {
            Finding::ok("mtu", of_mtu)
        },
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use Severity::{Error, Ok, Warning};

    #[test]
    fn an_unsupported_engine_is_an_error() {
        let check = |version| check_engine(&serde_json::json!({"ServerVersion": version})).severity;
        assert_eq!(["20.10.24+dfsg1", "29.0.3", "dev"].map(check), [Ok; 3]);
        assert_eq!(["19.03.15", "29.0.1"].map(check), [Error; 2]);
    }

    #[test]
    fn podman_is_called_by_its_name() {
        let info = serde_json::json!({"ServerVersion": "5.8.2", "BuildahVersion": "1.43.1"});

        let finding = check_engine(&info);

        assert_eq!(finding.severity, Error);
        assert_eq!(finding.message, "the engine is Podman 5.8.2, which cannot run tasks");
    }

    #[test]
    fn a_resource_is_a_warning_before_it_runs_out() {
        let tracked = |count, count_max| TrackedConnections {
            count_max,
            on_host: 70,
            in_namespaces: vec![("a".to_owned(), count), ("b".to_owned(), 1)],
        };
        assert_eq!(
            check_conntrack_usage(&tracked(90, 100)).message,
            "the kernel tracks 161 connections; namespace a has 90 of at most 100"
        );
        assert_eq!(
            [79, 80, 100].map(|count| check_conntrack_usage(&tracked(count, 100)).severity),
            [Ok, Warning, Error]
        );
        assert_eq!(check_conntrack_usage(&tracked(5, 0)).severity, Ok);
        assert_eq!(
            [2 << 30, 500 << 20, 1 << 20]
                .map(|free| check_free_space(Path::new("/"), free).severity),
            [Ok, Warning, Error]
        );
    }

    #[test]
    fn the_data_path_needs_a_local_address_with_a_sufficient_mtu() {
        let check = |address: [u8; 4], mtu: Option<u32>| {
            let underlay = mtu.map(|mtu| Underlay { address: address.into(), mtu });
            Vec::from_iter(
                check_data_path_address(address.into(), underlay)
                    .iter()
                    .map(|finding| finding.severity),
            )
        };
        assert_eq!(check([192, 0, 2, 1], None), [Error]);
        assert_eq!(check([192, 0, 2, 1], Some(1280)), [Ok, Warning]);
        assert_eq!(check([127, 0, 0, 1], Some(65_536)), [Warning, Ok]);
    }
}
