//! Decides when this node resets its connections. Does no I/O.
//!
//! For example, the host of `worker.1` loses power while that task holds a lock in PostgreSQL. The
//! leader replaces the task. The node of PostgreSQL resets the connection, which frees the lock.
//!
//! A node is *silent* while the managers count it as down and its kernel answers no probe. A host
//! whose agent is merely stopped is not silent.
//!
//! | The far end | Its connections are |
//! |---|---|
//! | was stopped by its agent | verified after [`LAST_RESPONSE_TIME`] |
//! | has ended in another way, or its node was removed | reset |
//! | must stop, and its node is down | reset |
//! | serves until its successor runs, and its node is silent | reset |
//! | is on a silent node, and its service has another backend | reset if they are balanced |
//! | is on a node that has been silent for [`SILENCE_MAX`] | reset |
//! | is no longer the primary of its service | reset if they were meant for the primary |
//! | has restarted in place, or its node has returned | verified |
//! | is on any node, and this node has a new session | verified |
//!
//! A verification ends only the connections that the far end has lost. That is how a task learns of
//! the resets during its absence.

mod primaries;

use super::plan::index;
use primaries::KnownPrimaries;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};
use swarm_dataplane::{
    AvoidedPaths, ConnectionFilter, DataPath, ProbeTarget, Reachability, transit_id,
};
use swarm_protocol::{NetworkView, TaskFate, TaskLifecycle};
use swarm_types::{NodeId, TaskId};
use tokio::time::Instant;

/// Connections outlast the restart of a switch or the migration of a virtual machine.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// A verification is repeated, because the data path or the container may return after the node.
const VERIFICATION_DELAYS_SECS: [u64; 4] = [1, 4, 16, 64];
/// The last packets of a task that has stopped get at least this time to arrive.
const LAST_RESPONSE_TIME: Duration = Duration::from_secs(2);
/// Conntrack forgets a connection after five idle days, and no reset would find it then. A
/// verification counts as traffic.
const REFRESH_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct ResetPlan {
    /// Reset these before the pass, which removes their routes or leads them to a new owner.
    pub(super) departed: ConnectionFilter,
    /// Reset these after the pass, so that a client that connects again reaches another task.
    pub(super) lost: ConnectionFilter,
    /// Verify these after the pass.
    pub(super) doubtful: ConnectionFilter,
    /// The nodes to probe even without traffic.
    pub(super) watched: BTreeSet<u16>,
}

/// Compares each view with the previous one. A restarted agent begins with the view on its disk,
/// and measures each silence again.
#[derive(Debug, Default)]
pub(super) struct ResetPlanner {
    tasks: AddressHolders,
    primaries: KnownPrimaries,
    /// The other nodes with their data path indexes.
    nodes: BTreeMap<NodeId, u16>,
    absences: BTreeMap<NodeId, Absence>,
    /// By the time at which they are due.
    verifications: BTreeMap<Instant, ConnectionFilter>,
    /// The time of the next verification of all connections. `None` before the first session.
    refresh_at: Option<Instant>,
}

/// By the data plane's id of the network, and by address.
type AddressHolders = BTreeMap<String, BTreeMap<IpAddr, AddressHolder>>;

#[derive(Debug, Clone, Copy)]
struct AddressHolder {
    id: TaskId,
    node: NodeId,
    lifecycle: TaskLifecycle,
    /// Its service has a task in service, which a client of the VIP could use.
    is_service_up: bool,
}

/// A node that is down.
#[derive(Debug, Default)]
struct Absence {
    silence: Silence,
    /// A task that still runs may connect again, so each fate causes only one reset.
    reset_tasks: BTreeSet<(TaskId, TaskFate)>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Silence {
    #[default]
    None,
    Until(Instant),
    /// All connections with the node are reset, so it needs no further probes.
    Expired,
}

impl ResetPlanner {
    /// The other nodes may have reset connections while this one had no session.
    pub(super) fn record_session(&mut self, now: Instant) {
        self.refresh_at = Some(now);
    }

    /// After a pass with errors, a VIP may still lead new clients to a former primary.
    pub(super) fn record_failed_pass(&mut self) {
        self.primaries.record_failed_pass();
    }

    /// Makes the next plan repeat the resets for former primaries and for the nodes that are down.
    pub(super) fn record_failure(&mut self) {
        self.primaries.record_failure();

        for absence in self.absences.values_mut() {
            absence.reset_tasks.clear();
            if absence.silence == Silence::Expired {
                absence.silence = Silence::None;
            }
        }
    }

    /// Returns when the next plan is due if nothing changes.
    pub(super) fn next_due(&self) -> Option<Instant> {
        let silences = self.absences.values().filter_map(|absence| match absence.silence {
            Silence::Until(deadline) => Some(deadline),
            Silence::None | Silence::Expired => None,
        });
        silences.chain(self.verifications.keys().copied()).chain(self.refresh_at).min()
    }

    pub(super) fn plan(
        &mut self,
        own: NodeId,
        view: &NetworkView,
        targets: &BTreeMap<DataPath, ProbeTarget>,
        avoided: &AvoidedPaths,
        now: Instant,
    ) -> ResetPlan {
        let mut plan = ResetPlan::default();
        let mut returned = ConnectionFilter::default();
        let stopped = self.update_tasks(own, view, &mut plan.departed, &mut returned);
        self.schedule_stopped(&stopped, now);
        self.update_nodes(own, view, &mut plan.departed, &mut returned);

        self.plan_silent_nodes(targets, avoided, now, &mut plan);
        self.plan_replaced_tasks(&mut plan.lost);
        self.primaries.update(view, &mut plan.lost);
        plan.doubtful = self.plan_verifications(returned, now);
        plan
    }

    /// Returns the tasks that their agents have stopped.
    fn update_tasks(
        &mut self,
        own: NodeId,
        view: &NetworkView,
        departed: &mut ConnectionFilter,
        returned: &mut ConnectionFilter,
    ) -> ConnectionFilter {
        let tasks = address_holders(own, view);
        let has_agent = |node: NodeId| view.nodes.get(&node).is_some_and(|peer| !peer.is_down);

        let mut stopped = ConnectionFilter::default();
        for (network, previous) in &self.tasks {
            let present = tasks.get(network);
            for (address, old) in previous {
                match present.and_then(|tasks| tasks.get(address)) {
                    // The route is the same, so the new process may have connections already.
                    Some(new) if new.node == old.node => {
                        if new.id != old.id || new.lifecycle.restarts != old.lifecycle.restarts {
                            returned.add_task(network, *address);
                        }
                    }
                    Some(_) | None
                        if old.lifecycle.fate == TaskFate::Stops && has_agent(old.node) =>
                    {
                        stopped.add_task(network, *address);
                    }
                    Some(_) | None => departed.add_task(network, *address),
                }
            }
        }

        self.tasks = tasks;
        stopped
    }

    /// A stopped task has closed its connections, but its FIN may be lost.
    fn schedule_stopped(&mut self, stopped: &ConnectionFilter, now: Instant) {
        if stopped.is_empty() {
            return;
        }

        // The stops of a rolling update share their verifications.
        let latest = now + 2 * LAST_RESPONSE_TIME;
        let shared = self.verifications.range(now + LAST_RESPONSE_TIME..latest).next();
        let due_at = shared.map_or(latest, |(due_at, _)| *due_at);
        self.verifications.entry(due_at).or_default().merge(stopped);
    }

    fn update_nodes(
        &mut self,
        own: NodeId,
        view: &NetworkView,
        departed: &mut ConnectionFilter,
        returned: &mut ConnectionFilter,
    ) {
        for (id, node_index) in std::mem::take(&mut self.nodes) {
            if !view.nodes.contains_key(&id) {
                departed.nodes.insert(node_index);
                self.absences.remove(&id);
            }
        }

        for peer in view.nodes.values().filter(|peer| peer.node != own) {
            let Some(node_index) = index(peer) else { continue };
            self.nodes.insert(peer.node, node_index);

            if peer.is_down {
                self.absences.entry(peer.node).or_default();
            } else if self.absences.remove(&peer.node).is_some() {
                returned.nodes.insert(node_index);
            }
        }
    }

    fn plan_silent_nodes(
        &mut self,
        targets: &BTreeMap<DataPath, ProbeTarget>,
        avoided: &AvoidedPaths,
        now: Instant,
        plan: &mut ResetPlan,
    ) {
        for (id, &node) in &self.nodes {
            let Some(absence) = self.absences.get_mut(id) else { continue };
            let paths = [false, true].map(|is_encrypted| DataPath { node, is_encrypted });
            let probed = paths.iter().filter(|path| targets.contains_key(*path));
            let best = probed.map(|path| avoided.get(path).copied().unwrap_or_default()).min();

            absence.silence = match (absence.silence, best.unwrap_or_default()) {
                // A path without probes counts as reachable, so only a recovery shows a reply.
                (Silence::Expired, Reachability::Reachable | Reachability::Unreachable) => {
                    Silence::Expired
                }
                (_, Reachability::Reachable | Reachability::Recovering) => Silence::None,
                (Silence::None, Reachability::Unreachable) => Silence::Until(now + SILENCE_MAX),
                (Silence::Until(deadline), Reachability::Unreachable) if now < deadline => {
                    Silence::Until(deadline)
                }
                (Silence::Until(_), Reachability::Unreachable) => {
                    plan.lost.nodes.insert(node);
                    Silence::Expired
                }
            };
            if absence.silence != Silence::Expired {
                plan.watched.insert(node);
            }
        }
    }

    fn plan_replaced_tasks(&mut self, lost: &mut ConnectionFilter) {
        let mut replaced = Vec::new();
        for (network, tasks) in &self.tasks {
            for (address, task) in tasks {
                // A node with a session stops its task itself, with the grace period.
                let Some(absence) = self.absences.get(&task.node) else { continue };

                let fate = task.lifecycle.fate;
                if absence.reset_tasks.contains(&(task.id, fate)) {
                    continue;
                }

                let is_silent = absence.silence != Silence::None;
                match fate {
                    TaskFate::Stops => lost.add_task(network, *address),
                    TaskFate::AwaitsSuccessor if is_silent => lost.add_task(network, *address),
                    // Nothing replaces the task of a global service, but its clients need not wait.
                    TaskFate::Stays if is_silent && task.is_service_up => {
                        lost.add_backend(network, *address);
                    }
                    TaskFate::AwaitsSuccessor | TaskFate::Stays => continue,
                }
                replaced.push(*task);
            }
        }

        for task in replaced {
            let absence = self.absences.entry(task.node).or_default();
            absence.reset_tasks.insert((task.id, task.lifecycle.fate));
        }
    }

    /// Schedules the verifications of `returned`, and returns those that are due.
    fn plan_verifications(
        &mut self,
        mut returned: ConnectionFilter,
        now: Instant,
    ) -> ConnectionFilter {
        if self.refresh_at.is_some_and(|at| at <= now) {
            self.refresh_at = Some(now + REFRESH_INTERVAL);
            returned.nodes.extend(self.nodes.values());
        }
        if !returned.is_empty() {
            for delay in VERIFICATION_DELAYS_SECS.map(Duration::from_secs) {
                self.verifications.entry(now + delay).or_default().merge(&returned);
            }
        }

        let mut due = ConnectionFilter::default();
        while let Some(first) = self.verifications.first_entry()
            && *first.key() <= now
        {
            due.merge(&first.remove());
        }
        due
    }
}

/// Includes the tasks of this node, because the leader may orphan them during its absence.
fn address_holders(own: NodeId, view: &NetworkView) -> AddressHolders {
    let mut networks = AddressHolders::new();
    for (id, table) in &view.tables {
        let serving = table.endpoints.values().filter(|endpoint| {
            endpoint.in_service && view.nodes.get(&endpoint.node).is_some_and(|peer| !peer.is_down)
        });
        let services_up = BTreeSet::from_iter(serving.map(|endpoint| endpoint.service));

        let tasks = networks.entry(id.to_string()).or_default();
        for endpoint in table.endpoints.values() {
            let task = AddressHolder {
                id: endpoint.task,
                node: endpoint.node,
                lifecycle: endpoint.lifecycle,
                is_service_up: services_up.contains(&endpoint.service),
            };
            tasks.extend(endpoint.addresses.iter().map(|address| (*address, task)));
        }
    }

    for is_encrypted in [false, true] {
        let tasks = networks.entry(transit_id(is_encrypted).to_owned()).or_default();
        for (id, routed) in &view.proxy.tasks {
            if routed.node != own && routed.is_encrypted == is_encrypted {
                let task = AddressHolder {
                    id: *id,
                    node: routed.node,
                    lifecycle: routed.lifecycle,
                    is_service_up: false,
                };
                tasks.insert(routed.address.into(), task);
            }
        }
    }
    networks
}

#[cfg(test)]
mod tests;
