//! Keeps the [`TaskFilter`] current for this node's tasks of restricted stacks.
//!
//! Invariants:
//! - A restricted container starts only under a [`StartPermit`]. The rules then cover its future
//!   ports until the loop has seen the real ones.
//! - The rules change only when the ports of all restricted containers are known, so no failure and
//!   no restart of the agent opens anything.
//! - A task that has left the assignment stays covered until its container stops. A file lists the
//!   tasks for the next agent.

#![expect(clippy::disallowed_methods, reason = "these files are in the state directory")]

use super::{
    config::{MemberConfig, NetworkConfig},
    plan::{port_mapping, protocol},
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use swarm_dataplane::{BridgePort, FilteredTask, PendingStart, TaskFilter, TaskFilterConfig};
use swarm_files::{Durability, FileMode, Format, OnDamage, declare_record};
use swarm_host::{
    blocking::run_blocking,
    engine_error::{ExecutorError, ExecutorFuture},
};
use swarm_protocol::{NetworkTable, restriction::Restriction};
use swarm_types::{TaskId, access::GrantKind, error_chain::chain};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

const FILE: &str = "restricted-tasks.json";
/// Bounds the time without rules after another program has flushed nftables.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// After this time the task's status shows the reason, and the worker tries again.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(10);

declare_record! {
    /// Only a power cut damages the file, and no container survives that. A damaged file still
    /// makes the loop remove the rules and the file.
    const RESTRICTED_TASKS: Record<BTreeMap<TaskId, RestrictedTask>> = Record {
        format: Format::json(),
        mode: FileMode::Umask,
        durability: Durability::Unsynced,
        on_damage: OnDamage::Assume(BTreeMap::new),
    };
}

pub trait TaskNamespaces: Send + Sync {
    /// Returns the network namespace of the task's container, if it runs and has its own. Waits for
    /// a start that is in progress.
    fn observe_namespace(&self, task: TaskId) -> ExecutorFuture<'_, Option<PathBuf>>;
}

/// The starts that the agent has in progress, restricted or not, because a stack can become
/// restricted during a start.
#[derive(Debug, Clone, Default)]
pub(super) struct TaskStarts(watch::Sender<StartTable>);

#[derive(Debug, Default)]
struct StartTable {
    last_number: u64,
    starts: BTreeMap<u64, TaskStart>,
}

#[derive(Debug, Clone, Copy)]
struct TaskStart {
    task: TaskId,
    joins_any_bridge: bool,
}

impl TaskStarts {
    pub(super) fn contains(&self, task: TaskId) -> bool {
        self.0.borrow().starts.values().any(|start| start.task == task)
    }
}

/// Must live until the engine has responded to the start.
pub struct StartPermit {
    starts: TaskStarts,
    number: u64,
}

impl Drop for StartPermit {
    fn drop(&mut self) {
        self.starts.0.send_if_modified(|table| table.starts.remove(&self.number).is_some());
    }
}

#[derive(Debug, Default)]
pub(super) struct IsolationStatus {
    /// The numbers of the starts that the loaded rules cover.
    covered: BTreeSet<u64>,
    error: Option<String>,
    /// The host has no rules.
    pub(super) is_clear: bool,
}

/// A handle to the `IsolationLoop`.
#[derive(Clone)]
pub struct TaskIsolation {
    config_rx: watch::Receiver<NetworkConfig>,
    starts: TaskStarts,
    pub(super) status_rx: watch::Receiver<IsolationStatus>,
}

impl TaskIsolation {
    /// Fails if the task has left the assignment, because its restriction is then unknown.
    pub fn restriction(&self, task: TaskId) -> Result<Option<Arc<Restriction>>, ExecutorError> {
        let config = self.config_rx.borrow();
        match config.member().and_then(|member| member.tasks.get(&task)) {
            Some(assigned) => Ok(assigned.restriction.clone()),
            None => Err(ExecutorError::Transient {
                what: "the task is no longer assigned to this node".into(),
                source: None,
            }),
        }
    }

    /// Waits until the rules cover the container. Returns at once for a task that is not
    /// restricted.
    pub async fn permit_start(
        &self,
        task: TaskId,
        joins_any_bridge: bool,
    ) -> Result<StartPermit, ExecutorError> {
        let mut permit = StartPermit { starts: self.starts.clone(), number: 0 };
        self.starts.0.send_modify(|table| {
            table.last_number += 1;
            permit.number = table.last_number;
            table.starts.insert(permit.number, TaskStart { task, joins_any_bridge });
        });

        if self.restriction(task)?.is_none() {
            return Ok(permit);
        }

        let mut status_rx = self.status_rx.clone();
        let number = permit.number;
        let is_covered =
            async { status_rx.wait_for(|status| status.covered.contains(&number)).await.is_ok() };
        if timeout(PERMIT_TIMEOUT, is_covered).await == Ok(true) {
            return Ok(permit);
        }

        let error = self.status_rx.borrow().error.clone();
        let reason = error.unwrap_or_else(|| "the host is too slow".to_owned());
        Err(ExecutorError::Transient {
            what: format!("cannot isolate the task of a restricted stack: {reason}"),
            source: None,
        })
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct RestrictedTask {
    has_host_access: bool,
    ingress_addresses: Vec<IpAddr>,
    /// `None` until the container is observed.
    #[serde(skip)]
    ports: Option<Vec<BridgePort>>,
}

#[derive(Debug, thiserror::Error)]
enum IsolationError {
    #[error(transparent)]
    Engine(#[from] ExecutorError),
    #[error(transparent)]
    Kernel(#[from] swarm_dataplane::Error),
    #[error("could not write {FILE} in the state directory")]
    Save(#[from] std::io::Error),
}

pub(super) struct IsolationLoop {
    filter: TaskFilter,
    config_rx: watch::Receiver<NetworkConfig>,
    starts_rx: watch::Receiver<StartTable>,
    status_tx: watch::Sender<IsolationStatus>,
    tasks: BTreeMap<TaskId, RestrictedTask>,
    pending: BTreeMap<u64, (TaskId, PendingStart)>,
    path: PathBuf,
    /// The content of the file. `None` if the host has no rules.
    saved: Option<Vec<u8>>,
}

impl IsolationLoop {
    pub(super) fn new(
        filter: TaskFilter,
        state_dir: &Path,
        config_rx: watch::Receiver<NetworkConfig>,
        starts: TaskStarts,
    ) -> (Self, TaskIsolation) {
        let path = state_dir.join(FILE);
        let stored = RESTRICTED_TASKS.load_or_discard(&path);
        let saved = stored.as_ref().map(|tasks| {
            RESTRICTED_TASKS.encode(tasks).expect("the tasks are plain JSON").as_bytes().to_vec()
        });
        let tasks = stored.unwrap_or_default();

        let (status_tx, status_rx) = watch::channel(IsolationStatus::default());
        let starts_rx = starts.0.subscribe();
        let handle = TaskIsolation { config_rx: config_rx.clone(), starts, status_rx };
        let isolation_loop = Self {
            filter,
            config_rx,
            starts_rx,
            status_tx,
            tasks,
            pending: BTreeMap::new(),
            path,
            saved,
        };
        (isolation_loop, handle)
    }

    /// Runs until dropped, and leaves the rules in place.
    pub(super) async fn run(mut self, containers: &dyn TaskNamespaces) {
        loop {
            let config = self.config_rx.borrow_and_update().clone();
            let result = self.reconcile(&config, containers).await;

            let error = result.err().map(|error| chain(&error));
            if error.is_some() && error != self.status_tx.borrow().error {
                tracing::warn!(
                    error,
                    "could not update the isolation of restricted stacks; their tasks do not start \
                     meanwhile"
                );
            }

            let is_clear = self.is_clear();
            // After an error the loaded rules may lack the pending starts.
            let covered = if error.is_none() {
                self.pending.keys().copied().collect()
            } else {
                BTreeSet::new()
            };
            self.status_tx.send_replace(IsolationStatus { covered, error, is_clear });

            // All are cancel-safe.
            tokio::select! {
                changed = self.config_rx.changed() => if changed.is_err() { return },
                Ok(()) = self.starts_rx.changed(), if !is_clear => {}
                () = sleep(CHECK_INTERVAL), if !is_clear => {}
            }
        }
    }

    fn is_clear(&self) -> bool {
        self.tasks.is_empty() && self.saved.is_none()
    }

    async fn reconcile(
        &mut self,
        config: &NetworkConfig,
        containers: &dyn TaskNamespaces,
    ) -> Result<(), IsolationError> {
        let starts = self.starts_rx.borrow_and_update().starts.clone();
        let member = config.member();
        if let Some(member) = member {
            update_tasks(&mut self.tasks, member);
        }
        if self.is_clear() || matches!(config, NetworkConfig::Unknown) {
            return Ok(());
        }

        self.update_pending(&starts).await?;
        self.observe_containers(member, containers).await?;
        // A host that has left its cluster keeps the last rules until the containers have stopped.
        if member.is_none() && !self.tasks.is_empty() {
            return Ok(());
        }

        let mut desired = member.map(|member| plan_filter(&self.tasks, member)).unwrap_or_default();
        desired.starts = self.pending.values().map(|(_, start)| start.clone()).collect();

        // A full disk must not keep the rules from the running tasks.
        let saved = self.save().await;
        let mut filter = self.filter.clone();
        self.filter = run_blocking(move || filter.ensure(&desired).map(|()| filter)).await?;

        if self.tasks.is_empty() {
            swarm_files::remove_file(&self.path)?;
            self.saved = None;
        }
        Ok(saved?)
    }

    async fn update_pending(
        &mut self,
        starts: &BTreeMap<u64, TaskStart>,
    ) -> Result<(), IsolationError> {
        self.pending.retain(|number, (id, _)| {
            let Some(task) = self.tasks.get_mut(id) else { return false };

            let is_starting = starts.contains_key(number);
            if !is_starting {
                // The start has ended, so the container's real ports must be observed.
                task.ports = None;
            }
            is_starting
        });

        for (number, &TaskStart { task, joins_any_bridge }) in starts {
            if self.tasks.contains_key(&task) && !self.pending.contains_key(number) {
                let filter = self.filter.clone();
                let earlier_ports = run_blocking(move || filter.observe_ports()).await?;
                self.pending
                    .insert(*number, (task, PendingStart { earlier_ports, joins_any_bridge }));
            }
        }
        Ok(())
    }

    /// Finds the unknown ports, and forgets the tasks that are neither assigned nor running.
    async fn observe_containers(
        &mut self,
        member: Option<&MemberConfig>,
        containers: &dyn TaskNamespaces,
    ) -> Result<(), IsolationError> {
        let mut ended = BTreeSet::new();
        for (id, task) in &mut self.tasks {
            let is_assigned = member.is_some_and(|member| member.tasks.contains_key(id));
            let may_start = is_assigned || self.pending.values().any(|(task, _)| task == id);
            if may_start && task.ports.is_some() {
                continue;
            }

            match containers.observe_namespace(*id).await? {
                // The task has left the assignment, but its container still runs.
                Some(_) if task.ports.is_some() => {}
                Some(path) => {
                    let filter = self.filter.clone();
                    task.ports =
                        Some(run_blocking(move || filter.observe_container_ports(&path)).await?);
                }
                None if may_start => task.ports = Some(Vec::new()),
                None => drop(ended.insert(*id)),
            }
        }

        self.tasks.retain(|id, _| !ended.contains(id));
        Ok(())
    }

    async fn save(&mut self) -> std::io::Result<()> {
        let content = RESTRICTED_TASKS.encode(&self.tasks)?;
        if *self.saved.get_or_insert_default() == content.as_bytes() {
            return Ok(());
        }

        let path = self.path.clone();
        let write = move || content.save(&path).map(|()| content.as_bytes().to_vec());
        self.saved = Some(run_blocking(write).await?);
        Ok(())
    }
}

fn update_tasks(tasks: &mut BTreeMap<TaskId, RestrictedTask>, member: &MemberConfig) {
    let ingress = ingress_table(member).map(|table| table.network.id);
    for (id, assigned) in member.tasks.iter() {
        let Some(restriction) = &assigned.restriction else {
            tasks.remove(id);
            continue;
        };

        let task = tasks.entry(*id).or_default();
        task.has_host_access = restriction.grants.has(GrantKind::HostAccess, "");

        // The managers release the addresses of an orphaned task while its container still runs.
        let on_ingress = assigned.attachments.iter().find(|attachment| {
            Some(attachment.network) == ingress && !attachment.addresses.is_empty()
        });
        if let Some(attachment) = on_ingress {
            task.ingress_addresses = attachment.addresses.iter().map(ipnet::IpNet::addr).collect();
        }
    }
}

fn ingress_table(member: &MemberConfig) -> Option<&Arc<NetworkTable>> {
    // A removed ingress network stays until its tasks have stopped. The plan gives the uplink to
    // the last one.
    member.view.tables.values().rfind(|table| table.network.ingress)
}

fn plan_filter(
    tasks: &BTreeMap<TaskId, RestrictedTask>,
    member: &MemberConfig,
) -> TaskFilterConfig {
    let ingress = ingress_table(member);
    let local = ingress
        .iter()
        .flat_map(|table| member.tasks.keys().filter_map(|id| table.endpoints.get(id)));
    let holders: BTreeMap<_, _> = local
        .flat_map(|endpoint| endpoint.addresses.iter().map(|address| (address, endpoint.task)))
        .collect();

    let filtered = tasks.iter().map(|(id, task)| FilteredTask {
        has_host_access: task.has_host_access,
        // Another task may have the address of an ended one.
        ingress_addresses: task
            .ingress_addresses
            .iter()
            .filter(|address| holders.get(address).is_none_or(|holder| holder == id))
            .copied()
            .collect(),
        ports: task.ports.clone().unwrap_or_default(),
    });

    let published =
        ingress.iter().flat_map(|table| table.services.values()).flat_map(|service| &service.ports);
    let mut config = TaskFilterConfig {
        tasks: filtered.collect(),
        vtep: member.view.nodes.get(&member.node).map(|node| node.vtep),
        mesh_ports: published.filter_map(port_mapping).map(|(port, _)| port).collect(),
        ..TaskFilterConfig::default()
    };

    // A worker may claim the address of another host, so a port is open only if all nodes with the
    // address publish it.
    let mut ports_by_address = BTreeMap::new();
    for (node, host) in &member.view.hosts {
        let ports =
            BTreeSet::from_iter(host.ports.iter().map(|(kind, port)| (protocol(*kind), *port)));
        for address in &host.addresses {
            ports_by_address
                .entry(*address)
                .or_insert_with(|| ports.clone())
                .retain(|port| ports.contains(port));
        }
        if *node == member.node {
            config.local_ports = ports;
        }
    }

    for (address, ports) in ports_by_address {
        config.hosts.insert(address);
        config
            .host_ports
            .extend(ports.into_iter().map(|(protocol, port)| (address, protocol, port)));
    }
    config
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_protocol::{AgentView, AssignedTask, restriction::ClusterHost};
    use swarm_types::{NodeId, PortProtocol, SpecId};

    fn task(number: u8) -> TaskId {
        TaskId::from_random([number; 16])
    }

    /// `tasks` has the number of each task, and whether it is restricted.
    fn member(tasks: &[(u8, bool)]) -> MemberConfig {
        let assign = |&(number, is_restricted): &(u8, bool)| {
            let assigned =
                swarm_fixtures::assigned_task(task(number), SpecId::from_random([1; 16]), 1);
            (
                assigned.id,
                AssignedTask { restriction: is_restricted.then(Arc::default), ..assigned },
            )
        };
        let view = AgentView {
            tasks: Arc::new(tasks.iter().map(assign).collect()),
            ..AgentView::default()
        };
        MemberConfig::from_view(NodeId::from_random([1; 16]), &view)
    }

    #[test]
    fn a_task_stays_restricted_when_it_leaves_the_assignment() {
        let mut tasks = BTreeMap::new();
        update_tasks(&mut tasks, &member(&[(1, true), (2, true), (3, false)]));
        update_tasks(&mut tasks, &member(&[(2, false)]));
        assert_eq!(Vec::from_iter(tasks.into_keys()), [task(1)]);
    }

    #[test]
    fn a_node_cannot_open_a_port_of_another_host() {
        let [honest, lying] = [2, 3].map(|number| IpAddr::from([192, 0, 2, number]));
        let mut member = member(&[]);
        for (number, addresses, ports) in [
            (2, [honest].into(), [].into()),
            (3, [honest, lying].into(), [(PortProtocol::Tcp, 22)].into()),
        ] {
            member.view.hosts.insert(
                NodeId::from_random([number; 16]),
                Arc::new(ClusterHost { addresses, ports }),
            );
        }
        assert_eq!(
            plan_filter(&BTreeMap::new(), &member).host_ports,
            [(lying, swarm_dataplane::Protocol::Tcp, 22)].into()
        );
    }

    #[tokio::test(start_paused = true)]
    async fn without_rules_only_an_unrestricted_task_starts() {
        let (_config_tx, config_rx) =
            watch::channel(NetworkConfig::Member(member(&[(1, true), (2, false)])));
        let (_status_tx, status_rx) = watch::channel(IsolationStatus {
            error: Some("nft failed".into()),
            ..IsolationStatus::default()
        });
        let isolation = TaskIsolation { config_rx, starts: TaskStarts::default(), status_rx };
        assert!(
            isolation
                .permit_start(task(1), false)
                .await
                .is_err_and(|error| error.to_string().ends_with("nft failed"))
        );
        assert!(!isolation.starts.contains(task(1)));
        assert!(isolation.permit_start(task(2), false).await.is_ok());
        assert!(isolation.permit_start(task(3), false).await.is_err());
    }

    #[test]
    fn golden_restricted_tasks_keep_their_fields() {
        let reencode = |text: &str| {
            serde_json::to_value(serde_json::from_str::<BTreeMap<TaskId, RestrictedTask>>(text)?)
        };
        swarm_testkit::GoldenSet::expect_agent_file(FILE, reencode).expect("loads");
    }
}
