//! Converts the engine's inspect and list responses into the executor's container types.

use super::super::{
    Container, ContainerId, ExitStatus, Health, ListedContainer, Phase, RunningStatus,
    container_config::DEFAULT_STOP_GRACE, slot_volumes::find_slot_volume_targets,
};
use std::{collections::BTreeMap, time::Duration};
use swarm_engine::models::{
    ContainerInspectResponse, ContainerState, ContainerStateStatusEnum, ContainerSummary,
    ContainerSummaryStateEnum, HealthStatusEnum, HealthcheckResult, PortBinding, PortMap,
};
use swarm_host::task_labels::{
    LABEL_CREATOR, LABEL_NETWORKS, LABEL_NODE_ID, LABEL_PORTS, LABEL_TASK_ID, creator_text,
    parse_ports,
};
use swarm_types::{NodeId, PortConfig, PublishMode, TaskId, Timestamp};

/// The engine's default number of failed checks in a row that make a container unhealthy.
const ENGINE_RETRIES: i64 = 3;

pub(super) fn is_task(summary: &ContainerSummary) -> bool {
    summary
        .labels
        .as_ref()
        .and_then(|labels| labels.get(LABEL_TASK_ID))
        .is_some_and(|id| !id.is_empty())
}

/// Whether the agent with this driver name created the container, and did so as another node than
/// `current`.
pub(super) fn is_of_former_node(
    summary: &ContainerSummary,
    driver: &str,
    current: Option<NodeId>,
) -> bool {
    let label = |name| summary.labels.as_ref().and_then(|labels| labels.get(name));
    let mut creators = summary
        .names
        .iter()
        .flatten()
        .map(|name| creator_text(driver, name.trim_start_matches('/')));
    let node = label(LABEL_NODE_ID).and_then(|id| NodeId::parse(id).ok());
    let is_own = creators.any(|creator| label(LABEL_CREATOR) == Some(&creator));

    is_own && node.is_some() && node != current
}

pub(super) fn stop_grace(inspected: &ContainerInspectResponse) -> Duration {
    let seconds =
        inspected.config.as_ref().and_then(|config| u64::try_from(config.stop_timeout?).ok());
    seconds.map_or(DEFAULT_STOP_GRACE, Duration::from_secs)
}

fn labelled_ports(inspected: &ContainerInspectResponse) -> impl Iterator<Item = PortConfig> {
    let text = inspected
        .config
        .as_ref()
        .and_then(|config| config.labels.as_ref()?.get(LABEL_PORTS))
        .map_or("", String::as_str);
    parse_ports(text)
}

/// The engine names such a volume with 64 hexadecimal digits.
fn has_anonymous_volume(inspected: &ContainerInspectResponse) -> bool {
    let mut names = inspected.mounts.iter().flatten().filter_map(|mount| mount.name.as_ref());
    names.any(|name| name.len() == 64 && name.bytes().all(|b| b.is_ascii_hexdigit()))
}

/// Old engines create a container with one network, and the executor connects the others
/// afterwards.
fn lacks_networks(inspected: &ContainerInspectResponse) -> bool {
    let label = inspected
        .config
        .as_ref()
        .and_then(|config| config.labels.as_ref()?.get(LABEL_NETWORKS)?.parse::<usize>().ok());
    let connected = inspected
        .network_settings
        .as_ref()
        .and_then(|settings| settings.networks.as_ref())
        .map_or(0, |networks| networks.len());

    label.is_some_and(|required| connected < required)
}

/// Returns `None` for a container that is being removed or still lacks networks. A repeated create
/// adopts and completes the latter.
pub(super) fn container(inspected: &ContainerInspectResponse) -> Option<Container> {
    let id = ContainerId::new(inspected.id.clone()?);
    let state = inspected.state.as_ref()?;

    let phase = match state.status {
        Some(ContainerStateStatusEnum::REMOVING) => return None,
        Some(ContainerStateStatusEnum::CREATED) if lacks_networks(inspected) => return None,
        Some(ContainerStateStatusEnum::CREATED) => Phase::Created,
        _ if state.running == Some(true) => Phase::Running(running_status(inspected, state)),
        _ => Phase::Exited(ExitStatus {
            exit_code: state.exit_code.unwrap_or_default(),
            error: state.error.clone().unwrap_or_default(),
            oom_killed: state.oom_killed == Some(true),
            finished_at: parse_time(state.finished_at.as_deref()).unwrap_or_default(),
            stopped_by: None,
        }),
    };

    let mounts = inspected.mounts.iter().flatten();
    let volumes =
        mounts.filter_map(|mount| Some((mount.name.as_deref()?, mount.destination.as_deref()?)));
    let name = inspected.name.as_deref().unwrap_or_default();
    let slot_volume_targets = find_slot_volume_targets(name, volumes);
    Some(Container { id, phase, slot_volume_targets, has_image_volume: false })
}

pub(super) fn parse_time(text: Option<&str>) -> Option<Timestamp> {
    Timestamp::parse(text?).ok().filter(|time| time.as_nanos() > 0)
}

fn running_status(inspected: &ContainerInspectResponse, state: &ContainerState) -> RunningStatus {
    let health = health(inspected, state);
    let health_output = match last_check(state) {
        Some(check) if health == Health::Unhealthy => check.output.clone().unwrap_or_default(),
        _ => String::new(),
    };

    let port_map = inspected.network_settings.as_ref().and_then(|network| network.ports.as_ref());
    let mut ports = port_map.map(|map| open_ports(map, inspected)).unwrap_or_default();
    ports.extend(labelled_ports(inspected));

    RunningStatus {
        health,
        health_output,
        has_anonymous_volume: has_anonymous_volume(inspected),
        first_start_timeout: super::first_start::find_open_timeout(inspected, state),
        pid: state.pid.unwrap_or_default(),
        ports,
    }
}

/// Whether the container never ran and no start has failed.
pub(super) fn awaits_start(inspected: &ContainerInspectResponse) -> bool {
    let Some(state) = &inspected.state else { return false };
    state.status == Some(ContainerStateStatusEnum::CREATED)
        && state.error.as_deref().unwrap_or_default().is_empty()
}

pub(super) fn task_of(inspected: &ContainerInspectResponse) -> Option<TaskId> {
    let labels = inspected.config.as_ref()?.labels.as_ref()?;
    TaskId::parse(labels.get(LABEL_TASK_ID)?).ok()
}

/// Returns `None` if the container has no task label or is being removed.
pub(super) fn listed_container(summary: &ContainerSummary) -> Option<ListedContainer> {
    let task = TaskId::parse(summary.labels.as_ref()?.get(LABEL_TASK_ID)?).ok()?;
    let state = summary.state;
    if state == Some(ContainerSummaryStateEnum::REMOVING) {
        return None;
    }

    let running = matches!(
        state,
        Some(ContainerSummaryStateEnum::RUNNING | ContainerSummaryStateEnum::PAUSED)
    );
    // Before API 1.52 the health appears only in the status text.
    let unhealthy = summary.status.as_deref().is_some_and(|text| text.ends_with("(unhealthy)"));
    Some(ListedContainer { id: ContainerId::new(summary.id.clone()?), task, running, unhealthy })
}

/// The engine says `unhealthy` from a pause until the next check, and `docker commit` pauses too.
/// Only failed checks count here.
fn health(inspected: &ContainerInspectResponse, state: &ContainerState) -> Health {
    let retries = inspected
        .config
        .as_ref()
        .and_then(|config| config.healthcheck.as_ref()?.retries)
        .filter(|retries| *retries > 0);
    let failures =
        state.health.as_ref().and_then(|health| health.failing_streak).unwrap_or_default();

    match state.health.as_ref().and_then(|health| health.status) {
        None | Some(HealthStatusEnum::EMPTY | HealthStatusEnum::NONE) => Health::Unchecked,
        Some(HealthStatusEnum::STARTING) => Health::Starting,
        Some(HealthStatusEnum::HEALTHY) => Health::Healthy,
        Some(HealthStatusEnum::UNHEALTHY) if failures >= retries.unwrap_or(ENGINE_RETRIES) => {
            Health::Unhealthy
        }
        Some(HealthStatusEnum::UNHEALTHY)
            if last_check(state).is_some_and(|check| check.exit_code == Some(0)) =>
        {
            Health::Healthy
        }
        Some(HealthStatusEnum::UNHEALTHY) => Health::Starting,
    }
}

pub(super) fn last_check(state: &ContainerState) -> Option<&HealthcheckResult> {
    state.health.as_ref()?.log.as_ref()?.last()
}

/// Returns one entry per container port. Engine 20.10 may choose different host ports for IPv4 and
/// IPv6; IPv4 then wins.
///
/// Omits the bound ports. The status has no field for an address, so clients and task filters would
/// take them as open on all.
fn open_ports(map: &PortMap, inspected: &ContainerInspectResponse) -> Vec<PortConfig> {
    let requested = inspected.host_config.as_ref().and_then(|host| host.port_bindings.as_ref());
    let mut open: BTreeMap<(u32, &str), PortConfig> = BTreeMap::new();
    for (name, bindings) in map {
        let Some((target, protocol)) = name.split_once('/') else {
            continue;
        };
        let (Ok(target_port), Ok(parsed)) = (target.parse(), protocol.parse()) else {
            continue;
        };

        let requested = requested.and_then(|ports| ports.get(name)?.as_deref()).unwrap_or_default();
        let is_bound = |binding: &PortBinding| {
            binding.host_ip.as_ref().is_some_and(|ip| !ip.is_empty())
                && requested.iter().any(|own| own.host_ip == binding.host_ip)
        };
        let numbers = bindings
            .iter()
            .flatten()
            .filter(|b| !is_bound(b))
            .filter_map(|b| Some((is_ipv6(b), number(b)?)));
        let Some((_, published_port)) = numbers.min_by_key(|(ipv6, _)| *ipv6) else {
            continue;
        };

        let port = PortConfig {
            name: String::new(),
            protocol: parsed,
            target_port,
            published_port,
            publish_mode: PublishMode::Host,
        };
        open.insert((target_port, protocol), port);
    }

    open.into_values().collect()
}

fn is_ipv6(binding: &PortBinding) -> bool {
    binding.host_ip.as_deref().is_some_and(|ip| ip.contains(':'))
}

fn number(binding: &PortBinding) -> Option<u32> {
    binding.host_port.as_deref()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use swarm_types::PortProtocol;

    fn view(value: serde_json::Value) -> Option<Container> {
        container(&serde_json::from_value(value).expect("as the engine writes it"))
    }

    fn phase(state: serde_json::Value) -> Option<Phase> {
        view(json!({"Id": "c0ffee", "State": state})).map(|container| container.phase)
    }

    #[test]
    fn states_of_the_engine_become_phases() {
        assert_eq!(
            phase(json!({"Status": "created", "ExitCode": 127, "Error": "no such file"})),
            Some(Phase::Created)
        );
        let ended = ExitStatus { exit_code: 3, ..ExitStatus::default() };
        assert_eq!(
            phase(json!({"Status": "exited", "Running": false, "ExitCode": 3, "Error": ""})),
            Some(Phase::Exited(ended))
        );
        let running = |health| {
            Some(Phase::Running(RunningStatus { health, pid: 7, ..RunningStatus::default() }))
        };
        assert_eq!(
            phase(json!({"Status": "running", "Running": true, "Pid": 7})),
            running(Health::Unchecked)
        );
        assert_eq!(
            phase(json!({"Status": "paused", "Running": true, "Paused": true, "Pid": 7})),
            running(Health::Unchecked)
        );
        for (word, health) in [
            ("starting", Health::Starting),
            ("healthy", Health::Healthy),
            ("unhealthy", Health::Unhealthy),
        ] {
            let state = json!({"Status": "running", "Running": true, "Pid": 7, "Health": {"Status": word, "FailingStreak": 3}});
            assert_eq!(phase(state), running(health));
        }
        assert_eq!(phase(json!({"Status": "removing"})), None);
    }

    #[test]
    fn only_failed_checks_make_a_container_unhealthy() {
        for (retries, failures, last_code, health, output) in [
            (0, 0, 0, Health::Healthy, ""),
            (0, 0, 1, Health::Starting, ""),
            (0, 2, 1, Health::Starting, ""),
            (5, 4, 1, Health::Starting, ""),
            (0, 3, 1, Health::Unhealthy, "refused"),
            (1, 1, 1, Health::Unhealthy, "refused"),
        ] {
            let log = json!([{"ExitCode": 0, "Output": "ok"}, {"ExitCode": last_code, "Output": "refused"}]);
            let state = json!({"Running": true, "Health": {"Status": "unhealthy", "FailingStreak": failures, "Log": log}});
            let got = view(
                json!({"Id": "c0ffee", "State": state, "Config": {"Healthcheck": {"Retries": retries}}}),
            );
            let expected =
                RunningStatus { health, health_output: output.into(), ..RunningStatus::default() };
            assert_eq!(got.unwrap().phase, Phase::Running(expected), "{failures} of {retries}");
        }
    }

    #[test]
    fn a_created_container_that_lacks_networks_counts_as_missing() {
        let on = |networks: serde_json::Value, status: &str| {
            let config = json!({"Labels": {LABEL_NETWORKS: "2"}});
            let settings = json!({"Networks": networks});
            let state = json!({"Status": status, "Running": status == "running", "Pid": 7});
            view(json!({"Id": "c0ffee", "State": state, "Config": config, "NetworkSettings": settings})).is_some()
        };
        assert!(!on(json!({"a": {}}), "created"));
        assert!(on(json!({"a": {}, "b": {}}), "created"));
        assert!(on(json!({"a": {}}), "running"));
    }

    #[test]
    fn ports_are_listed_once_and_ipv4_wins() {
        let ports = json!({
            "80/tcp": [{"HostIp": "::", "HostPort": "32769"}, {"HostIp": "0.0.0.0", "HostPort": "32768"}],
            "53/udp": [{"HostIp": "0.0.0.0", "HostPort": "5353"}, {"HostIp": "::", "HostPort": "5353"}],
            "9/tcp": null,
        });
        let state = json!({"Status": "running", "Running": true, "Pid": 7});
        let got =
            view(json!({"Id": "c0ffee", "State": state, "NetworkSettings": {"Ports": ports}}));
        let port = |protocol, target_port, published_port| PortConfig {
            name: String::new(),
            protocol,
            target_port,
            published_port,
            publish_mode: PublishMode::Host,
        };
        let ports = vec![port(PortProtocol::Udp, 53, 5353), port(PortProtocol::Tcp, 80, 32768)];
        let running =
            RunningStatus { health: Health::Unchecked, pid: 7, ports, ..RunningStatus::default() };
        assert_eq!(got.map(|c| c.phase), Some(Phase::Running(running)));
    }

    #[test]
    fn ports_of_the_mesh_are_read_from_the_label() {
        let port = |protocol, published_port| PortConfig {
            name: String::new(),
            protocol,
            target_port: 80,
            published_port,
            publish_mode: PublishMode::Host,
        };
        let ports = vec![port(PortProtocol::Tcp, 8080), port(PortProtocol::Udp, 61_000)];
        let config = json!({"Labels": {LABEL_PORTS: swarm_host::task_labels::ports_text(&ports)}});
        let state = json!({"Status": "running", "Running": true, "Pid": 7});
        let got = view(json!({"Id": "c0ffee", "State": state, "Config": config}))
            .map(|container| container.phase);
        assert_eq!(
            got,
            Some(Phase::Running(RunningStatus {
                health: Health::Unchecked,
                pid: 7,
                ports,
                ..RunningStatus::default()
            }))
        );
    }

    #[test]
    fn only_this_agent_s_containers_belong_to_a_former_node() {
        let current = NodeId::from_random([1; 16]);
        let former = NodeId::from_random([2; 16]);
        for (case, name, creator, node, expected) in [
            ("former node", "/db.1.a", Some("sw1/db.1.a"), former, true),
            ("current node", "/db.1.a", Some("sw1/db.1.a"), current, false),
            ("another agent", "/db.1.a", Some("sw2/db.1.a"), former, false),
            ("Docker Swarm", "/db.1.a", None, former, false),
            ("labels of a committed image", "/db.1.b", Some("sw1/db.1.a"), former, false),
        ] {
            let mut summary = json!({"Names": [name], "Labels": {LABEL_NODE_ID: node}});
            if let Some(creator) = creator {
                summary["Labels"][LABEL_CREATOR] = creator.into();
            }
            let summary = serde_json::from_value(summary).expect("as the engine writes it");
            assert_eq!(is_of_former_node(&summary, "sw1", Some(current)), expected, "{case}");
        }
    }

    #[test]
    fn list_entries_have_task_state_and_health() {
        let task = TaskId::from_random([1; 16]);
        let read = |state: &str, status: &str| {
            let summary = json!({"Id": "c0ffee", "State": state, "Status": status, "Labels": {LABEL_TASK_ID: task}});
            listed_container(&serde_json::from_value(summary).expect("as the engine writes it"))
        };
        let own = |running, unhealthy| {
            Some(ListedContainer { id: ContainerId::new("c0ffee"), task, running, unhealthy })
        };
        assert_eq!(read("running", "Up 3 seconds"), own(true, false));
        assert_eq!(read("running", "Up 3 seconds (unhealthy)"), own(true, true));
        assert_eq!(read("exited", "Exited (1) 2 seconds ago"), own(false, false));
        assert_eq!(read("removing", "Removal In Progress"), None);
    }

    #[test]
    fn a_volume_with_a_generated_name_is_anonymous() {
        for (name, has_anonymous_volume) in [("0f".repeat(32), true), ("db".to_owned(), false)] {
            let got = view(
                json!({"Id": "c0ffee", "State": {"Running": true}, "Mounts": [{"Type": "volume", "Name": name}]}),
            );
            assert_eq!(
                got.unwrap().phase,
                Phase::Running(RunningStatus { has_anonymous_volume, ..RunningStatus::default() })
            );
        }
    }
}
