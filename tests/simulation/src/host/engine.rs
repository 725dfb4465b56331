//! The container engine of a simulated host. It outlives its agent.
//!
//! This module adds random latency to the agent's fake engine, and checks that no running
//! containers share a host port, a device or an address.

use futures_util::FutureExt as _;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    ops::Range,
    sync::{Arc, Mutex},
    time::Duration,
};
use swarm_network::NetworkConfig;
use swarm_tasks::executor::{
    ContainerEventKind, CopyObservation, Health, LocalData as _, Phase, ProbeOutcome,
    fake::{FakeEngine, Hooks, Operation},
};
use swarm_types::{ContainerSpec, MountType, NetworkId, PortProtocol, TaskId};
use tokio::sync::watch;

/// The running task that holds each address, across all hosts.
pub(crate) type Addresses = Arc<Mutex<BTreeMap<(NetworkId, IpAddr), TaskId>>>;

/// Each program opens this port, to which all published ports lead.
pub(crate) const LISTENING_PORT: u16 = 80;
const LISTEN_MS_MAX: u64 = 800;
/// The database notices a hook within the shorter time.
const STOP_HOOK_MS: Range<u64> = 200..700;

/// The process of a container with a health check.
pub(crate) struct CheckedProcess {
    pub(crate) task: TaskId,
    pub(crate) pid: i64,
    pub(crate) has_begun_hook: bool,
}

#[derive(Clone)]
pub(crate) struct Engine(Arc<FakeEngine<EngineMonitor>>);

impl Engine {
    pub(crate) fn new(addresses: Addresses) -> Self {
        let engine = Self(Arc::default());
        engine.0.state().hooks.addresses = addresses;
        engine
    }

    /// Returns the engine of a host that boots from a snapshot of this one. Its containers are
    /// stopped, and their addresses are not compared with those of other hosts.
    pub(crate) fn copy(&self) -> Self {
        let copy = Self::new(Addresses::default());
        let containers = self.0.state().containers.clone();

        for name in containers.keys().flat_map(|task| self.0.written_volumes(*task)) {
            let Some(writes) = self.0.volume_writes(&name) else { continue };
            copy.0.set_volume_writes(&name, writes);

            let observed = self.0.observe_copy(&name).now_or_never();
            if let Some(Ok(CopyObservation::Volume(directory))) = observed
                && let Some(marker) = directory.marker
            {
                let marked = copy.0.mark_volume(&name, marker).now_or_never();
                marked.expect("a marker has no latency").expect("the volume exists");
            }
        }

        copy.0.state().containers = containers;
        copy.0.state().hooks.resources.clone_from(&self.0.state().hooks.resources);
        copy.lose_power();
        copy
    }

    /// Like the network driver, the engine reads the addresses of a task at its start.
    pub(crate) fn follow_assignments(&self, network_config_rx: watch::Receiver<NetworkConfig>) {
        self.0.state().hooks.network_config_rx = Some(network_config_rx);
    }

    pub(crate) fn executor(&self) -> Arc<FakeEngine<EngineMonitor>> {
        Arc::clone(&self.0)
    }

    /// Returns the running containers that the agent stopped or removed since the last call.
    pub(crate) fn take_stopped(&self) -> Vec<TaskId> {
        std::mem::take(&mut self.0.state().hooks.stopped)
    }

    /// Returns the running containers that the agent began to stop since the last call.
    pub(crate) fn take_stopping(&self) -> Vec<TaskId> {
        std::mem::take(&mut self.0.state().hooks.stopping)
    }

    /// Returns the exited containers that the agent began to start since the last call.
    pub(crate) fn take_restarting(&self) -> Vec<TaskId> {
        std::mem::take(&mut self.0.state().hooks.restarting)
    }

    /// Whether `primary` has restarted during the run of `sidecar` that the agent stopped last, or
    /// since then.
    pub(crate) fn has_left_behind(&self, primary: TaskId, sidecar: TaskId) -> bool {
        let state = self.0.state();
        state.hooks.start_numbers.get(&primary) > state.hooks.stopped_runs.get(&sidecar)
    }

    /// Returns the user whose login the agent had when it created the container.
    pub(crate) fn registry_user(&self, task: TaskId) -> Option<String> {
        self.0.state().hooks.registry_users.get(&task).cloned()
    }

    /// Returns the first port or address conflict.
    pub(crate) fn violation(&self) -> Option<String> {
        self.0.state().hooks.violation.clone()
    }

    pub(crate) fn running(&self) -> Vec<TaskId> {
        self.0.state().hooks.running.iter().copied().collect()
    }

    /// Returns the running containers that write the volume.
    pub(crate) fn writers(&self, volume: &str) -> Vec<TaskId> {
        let state = self.0.state();
        let writers = state.hooks.writers.iter().filter(|(_, written)| written == volume);
        writers.map(|(task, _)| *task).collect()
    }

    pub(crate) fn list_checked_processes(&self) -> Vec<CheckedProcess> {
        let state = self.0.state();

        let mut processes = Vec::new();
        for &task in &state.hooks.checked {
            if let Some(Phase::Running(running)) = state.containers.get(&task) {
                let has_begun_hook = state.hooks.in_stop_hook.contains(&task);
                processes.push(CheckedProcess { task, pid: running.pid, has_begun_hook });
            }
        }
        processes
    }

    /// Sets what a running process responds to its health check and to its probe.
    pub(crate) fn set_responses(&self, task: TaskId, health: Health, outcome: ProbeOutcome) {
        self.0.state().probe_outcomes.insert(task, outcome);

        if let Some(Phase::Running(mut running)) = self.0.phase(task)
            && running.health != health
        {
            running.health = health;
            self.0.change(task, Some(Phase::Running(running)), ContainerEventKind::Health);
        }
    }

    /// Lets the process of a container exit on its own, if it runs.
    pub(crate) fn die(&self, task: TaskId, exit_code: i64, error: String) {
        let was_running = self.0.state().hooks.record_exit(task);
        if was_running {
            self.0.state().probe_outcomes.remove(&task);
            self.0.exit(task, exit_code, error);
        }
    }

    /// Kills every process. The containers still exist after the next boot.
    pub(crate) fn lose_power(&self) {
        for task in self.running() {
            self.0.state().hooks.record_exit(task);
        }
        self.0.state().probe_outcomes.clear();
        self.0.reboot();
    }
}

#[derive(Clone)]
struct ContainerResources {
    ports: Vec<(PortProtocol, u32)>,
    devices: BTreeSet<String>,
    addresses: Vec<(NetworkId, IpAddr)>,
    written_volumes: Vec<String>,
}

#[derive(Default)]
pub(crate) struct EngineMonitor {
    resources: BTreeMap<TaskId, ContainerResources>,
    registry_users: BTreeMap<TaskId, String>,
    /// The containers with a health check.
    checked: BTreeSet<TaskId>,
    running: BTreeSet<TaskId>,
    /// The running containers, with each volume that they write. Each tick reads it several times.
    writers: BTreeSet<(TaskId, String)>,
    /// The running containers whose stop hook has begun.
    in_stop_hook: BTreeSet<TaskId>,
    stopped: Vec<TaskId>,
    stopping: Vec<TaskId>,
    restarting: Vec<TaskId>,
    /// Counts the completed starts, and so orders the runs of the containers.
    start_count: u64,
    /// The count after the last start of each container.
    start_numbers: BTreeMap<TaskId, u64>,
    /// The count when that start was requested.
    current_runs: BTreeMap<TaskId, u64>,
    /// The entry of `current_runs` at the last stop. The container may have started again.
    stopped_runs: BTreeMap<TaskId, u64>,
    addresses: Addresses,
    network_config_rx: Option<watch::Receiver<NetworkConfig>>,
    violation: Option<String>,
}

impl Hooks for EngineMonitor {
    const EMITS_EVENTS: bool = true;

    fn before(
        &mut self,
        operation: Operation<'_>,
        task: TaskId,
        phase: Option<&Phase>,
    ) -> Option<Duration> {
        if let (Operation::Stop, Some(Phase::Running(_))) = (operation, phase) {
            self.stopping.push(task);
        }
        if let (Operation::Start, Some(Phase::Exited(_))) = (operation, phase) {
            self.restarting.push(task);
        }
        if matches!(operation, Operation::Start) {
            self.current_runs.insert(task, self.start_count);
        }
        let latency_ms_max: u64 = match operation {
            Operation::Create(_) => 200,
            Operation::Start => 300,
            Operation::Stop => 600,
            Operation::Remove => 100,
        };
        Some(Duration::from_millis(rand::random_range(1..latency_ms_max)))
    }

    fn before_stop_hook(&mut self, task: TaskId) -> Option<Duration> {
        self.in_stop_hook.insert(task);
        Some(Duration::from_millis(rand::random_range(STOP_HOOK_MS)))
    }

    fn listener(&self, _task: TaskId) -> Option<(Duration, u16)> {
        Some((Duration::from_millis(rand::random_range(0..LISTEN_MS_MAX)), LISTENING_PORT))
    }

    fn initial_health(&self, task: TaskId) -> Option<Health> {
        self.checked.contains(&task).then_some(Health::Starting)
    }

    fn after(&mut self, operation: Operation<'_>, task: TaskId) {
        match operation {
            Operation::Create(config) => {
                if runs_health_check(&config.spec) {
                    self.checked.insert(task);
                }
                self.registry_users.extend(
                    config
                        .registry_auth
                        .as_ref()
                        .and_then(|auth| Some((task, auth.field("username")?))),
                );
                let ports =
                    config.host_ports.iter().map(|p| (p.protocol, p.published_port)).collect();
                let addresses = config
                    .attachments
                    .iter()
                    .map(|a| (a.network, a.address.addr().into()))
                    .collect();
                let written = config
                    .spec
                    .mounts
                    .iter()
                    .filter(|mount| mount.kind == MountType::Volume && !mount.read_only);
                self.resources.insert(
                    task,
                    ContainerResources {
                        ports,
                        devices: config.host_settings.cdi_devices.clone(),
                        addresses,
                        written_volumes: written.map(|mount| mount.source.clone()).collect(),
                    },
                );
            }
            Operation::Start => self.record_start(task),
            Operation::Stop | Operation::Remove => {
                let was_running = self.record_exit(task);
                self.stopped.extend(was_running.then_some(task));
                self.stopped_runs.extend(self.current_runs.get(&task).map(|count| (task, *count)));
            }
        }
    }
}

impl EngineMonitor {
    fn read_assigned_addresses(&mut self, task: TaskId) {
        let Some(config) = self.network_config_rx.as_ref().map(|rx| rx.borrow()) else { return };
        let Some(assigned) = config.member().and_then(|member| member.tasks.get(&task)) else {
            return;
        };

        let addresses = assigned
            .attachments
            .iter()
            .filter_map(|own| Some((own.network, own.addresses.first()?.addr())));
        self.resources.entry(task).and_modify(|own| own.addresses = addresses.collect());
    }

    fn record_start(&mut self, task: TaskId) {
        self.read_assigned_addresses(task);

        let ContainerResources { ports, devices, addresses, written_volumes } =
            &self.resources[&task];
        if let Some(other) = self
            .running
            .iter()
            .find(|other| self.resources[*other].ports.iter().any(|port| ports.contains(port)))
        {
            self.violation.get_or_insert(format!(
                "{task} was started while {other} still had its port of the host"
            ));
        }
        if let Some(other) =
            self.running.iter().find(|other| !self.resources[*other].devices.is_disjoint(devices))
        {
            self.violation
                .get_or_insert(format!("{task} was started while {other} still had its device"));
        }
        for address in addresses {
            if let Some(other) =
                self.addresses.lock().expect("the lock is not poisoned").insert(*address, task)
            {
                self.violation.get_or_insert(format!(
                    "{task} was started while {other} still ran with its address {}",
                    address.1
                ));
            }
        }
        self.running.insert(task);
        self.writers.extend(written_volumes.iter().map(|volume| (task, volume.clone())));
        self.start_count += 1;
        self.start_numbers.insert(task, self.start_count);
    }

    /// Returns whether the container was running.
    fn record_exit(&mut self, task: TaskId) -> bool {
        self.in_stop_hook.remove(&task);

        let was_running = self.running.remove(&task);
        if was_running {
            self.writers.retain(|(writer, _)| *writer != task);
            self.addresses
                .lock()
                .expect("the lock is not poisoned")
                .retain(|_, holder| *holder != task);
        }
        was_running
    }
}

/// The agent gives each job the test `NONE`, which disables the check of its image.
fn runs_health_check(spec: &ContainerSpec) -> bool {
    spec.healthcheck.as_ref().is_some_and(|check| check.test != ["NONE"])
}

#[cfg(test)]
mod tests {
    use super::runs_health_check;
    use swarm_types::{ContainerSpec, HealthConfig};

    fn spec_with_test(words: &[&str]) -> ContainerSpec {
        let test = words.iter().copied().map(str::to_owned).collect();
        let healthcheck = Some(HealthConfig { test, ..HealthConfig::default() });
        ContainerSpec { healthcheck, ..ContainerSpec::default() }
    }

    /// The database takes each container with a check for a member, and would promote a job.
    #[test]
    fn a_disabled_health_check_does_not_run() {
        assert!(runs_health_check(&spec_with_test(&["CMD", "is-current"])));
        assert!(!runs_health_check(&spec_with_test(&["NONE"])));
        assert!(!runs_health_check(&ContainerSpec::default()));
    }
}
