//! Runs one world: bootstraps a cluster, injects faults, heals them and waits for convergence.

mod autoscale;
mod backups;
mod compose_project;
mod convergence;
mod copies;
mod deployer;
mod deployer_backups;
mod deployments;
mod devices;
mod distance;
mod faults;
mod incidents;
mod lost_host;
mod members;
mod networks;
mod partitions;
pub(crate) mod phases;
mod rebalance;
mod requests;
mod schedules;
mod second_site;
mod sidecars;
mod steady_services;
mod stops;
mod trouble;
mod volumes;
mod whole_stack;

use crate::{
    bug::Bug,
    checks,
    client::{Client, KEY_PREFIX, KEYS},
    data,
    host::{
        agent::{self, PersistedState},
        disk::{Disk, GOOD_SYNC_MS},
        engine::{Addresses, Engine},
        kernel::Kernel,
        manager::{self, ManagerSetup, RunningManager},
        process::Process,
        volumes::SimulatedVolumes,
    },
    intruder::{self, Intruder},
    net::Net,
    operator::Operator,
    oracle::{Oracle, durability::MembershipHistory},
    system::{self, Rng},
    topology::{NODES, addr, host_ip, node_id},
};
use std::{
    collections::BTreeMap,
    path::Path,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use swarm_pki::StateIndex;
use swarm_protocol::Generation;
use swarm_state::State;
use swarm_store::Leadership;
use swarm_types::{NodeState, RemoteManager, Role, TaskId, TaskState};
use tokio::sync::watch;

/// The virtual time for which each process runs per step.
const TICK: Duration = Duration::from_millis(10);
/// Shorter than the default, so that nodes go down within the fault phase.
const HEARTBEAT_PERIOD: Duration = Duration::from_secs(2);
const CLIENTS: usize = 3;
/// The bootstrap has a healthy network, but the disks may be slow.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(120);
const FAULT_PHASE: Duration = Duration::from_secs(10);
/// Covers elections, new sessions, node grace periods, updates and task restarts.
const HEAL_TIMEOUT: Duration = Duration::from_secs(240);
/// Longer than the leader needs to mark a node as down.
const CLOCK_SKEW_PHASE: Duration = Duration::from_secs(30);
/// If all managers that a node knows were replaced while it was down, it tries the other nodes that
/// it knows. If that fails for this long, the operator gives it the current managers.
const REINTRODUCE_AFTER: Duration = Duration::from_secs(120);
/// One in this many worlds has permanently slow disks.
const SLOW_DISKS_EVERY: u64 = 4;
const SLOW_SYNC_MS: u64 = 500;
/// In one of this many worlds the nodes have GPUs.
const GPUS_EVERY: u64 = 167;

/// Printed if the world hangs or panics.
static LAST_EVENT: Mutex<String> = Mutex::new(String::new());

pub(crate) fn last_event() -> String {
    LAST_EVENT.lock().map_or_else(|_| String::new(), |last| last.clone())
}

/// A host with an agent and possibly a manager.
pub(crate) struct Host {
    pub(crate) manager: Process,
    pub(crate) agent: Process,
    pub(crate) manager_setup: ManagerSetup,
    pub(crate) agent_setup: agent::AgentSetup,
    /// Gives the agent the address of the local manager.
    local_manager: watch::Sender<Vec<String>>,
    /// The manager is a Raft member or is joining.
    is_member: bool,
    /// The role that the node last received, with its log index.
    assigned_role: (u64, Role),
    /// The newest generation since the agent started.
    generation: Generation,
    /// The wall clock skew, in seconds.
    pub(crate) clock_offset: i64,
    /// The host is paused until then, as if it were swapping.
    pub(crate) stalled_until: Duration,
    pub(crate) manager_restart_at: Option<Duration>,
    pub(crate) agent_restart_at: Option<Duration>,
}

pub(crate) struct World {
    pub(crate) rng: Rng,
    pub(crate) net: Net,
    pub(crate) oracle: Oracle,
    pub(crate) hosts: Vec<Host>,
    copy: Option<copies::HostCopy>,
    second_site: Option<second_site::SecondSite>,
    /// The first hosts start as managers.
    initial_managers: usize,
    clients: Process,
    clients_stop: Arc<AtomicBool>,
    /// A demoted manager, in every third world.
    intruder: Option<(Process, Intruder)>,
    /// Only every second world has cluster networks, because they slow the simulation down.
    has_networks: bool,
    has_gpus: bool,
    /// The maximum sync time without injected faults.
    sync_ms_max: u64,
    operator: Operator,
    pub(crate) now: Duration,
    pub(crate) crashes: usize,
    healed_at: Option<Duration>,
    /// Enables the checks that faults could legitimately violate.
    is_fault_free: bool,
    /// The newest committed state that any manager has.
    pub(crate) newest: State,
    memberships: MembershipHistory,
    volumes: Arc<SimulatedVolumes>,
    placements: data::PlacementTrace,
    absences: stops::AbsenceTrace,
    database: members::Database,
    members: members::MemberTrace,
    project: compose_project::ProjectTrace,
    /// The time by which the container of each ended task must have stopped.
    stops_due: BTreeMap<TaskId, Duration>,
    events: Vec<String>,
}

impl World {
    pub(crate) fn new(seed: u64, initial_managers: usize, bug: Option<Bug>, dir: &Path) -> Self {
        let mut rng = Rng::new(seed);
        let net = Net::new(rng.next());
        let oracle = Oracle::default();
        let addresses = Addresses::default();
        let is_believed = bug == Some(Bug::BelievedCertificate);
        let intruder = Intruder { net: net.clone(), is_believed };

        let mut hosts: Vec<_> = (0..NODES)
            .map(|host_index| Host::new(host_index, bug, &mut rng, &net, &oracle, &addresses, dir))
            .collect();
        let engines = hosts
            .iter()
            .enumerate()
            .map(|(index, host)| (node_id(index), host.agent_setup.engine.clone()));
        let volumes = Arc::new(SimulatedVolumes::new(engines.collect()));
        hosts.iter_mut().for_each(|host| host.manager_setup.volumes = Arc::clone(&volumes));
        let webhook = hosts[0].manager_setup.webhook.clone();
        hosts.iter_mut().for_each(|host| host.manager_setup.webhook = webhook.clone());

        let role =
            |host_index| if host_index < initial_managers { Role::Manager } else { Role::Worker };
        hosts[..initial_managers]
            .iter_mut()
            .for_each(|host| host.assigned_role = (0, Role::Manager));
        hosts[0].manager_setup.initial_nodes = Some(
            (1..NODES).chain([intruder::HOST_INDEX]).map(|index| (index, role(index))).collect(),
        );

        let has_gpus = seed % GPUS_EVERY == 100;
        hosts[0].manager_setup.host_access = has_gpus.then_some(true);

        let (heal, all_active, role_changes, update) = Default::default();
        Self {
            hosts,
            copy: None,
            second_site: None,
            initial_managers,
            rng,
            operator: Operator {
                nodes: NODES,
                net: net.clone(),
                heal,
                all_active,
                role_changes,
                update,
            },
            net,
            oracle,
            clients: Process::default(),
            clients_stop: Arc::default(),
            intruder: (is_believed || seed.is_multiple_of(3))
                .then(|| (Process::default(), intruder)),
            has_gpus,
            has_networks: seed % 2 == 1,
            sync_ms_max: if seed.is_multiple_of(SLOW_DISKS_EVERY) {
                SLOW_SYNC_MS
            } else {
                GOOD_SYNC_MS
            },
            now: Duration::ZERO,
            crashes: 0,
            healed_at: None,
            is_fault_free: false,
            newest: State::default(),
            memberships: MembershipHistory::default(),
            volumes,
            placements: data::PlacementTrace::default(),
            absences: stops::AbsenceTrace::default(),
            database: members::Database::default(),
            members: members::MemberTrace::default(),
            project: compose_project::ProjectTrace::default(),
            stops_due: BTreeMap::new(),
            events: Vec::new(),
        }
    }

    fn boot_cluster(&mut self) -> Result<(), String> {
        let managers = self.initial_managers;
        self.hosts[..managers].iter_mut().for_each(|host| host.is_member = true);
        self.hosts.iter().for_each(|host| host.manager_setup.disk.set_sync_time(self.sync_ms_max));
        for host_index in 0..managers {
            self.boot_manager(host_index);
            let joined = Arc::clone(&self.hosts[host_index].manager_setup.joined);
            self.until(BOOTSTRAP_TIMEOUT, "the initial managers did not join", move |_| {
                *joined.lock().expect("the lock is not poisoned")
            })?;
        }
        (0..NODES).for_each(|host_index| self.boot_agent(host_index));
        let knows_all = |host: &Host| {
            host.agent_setup.persisted.lock().expect("the lock is not poisoned").managers.len()
                == managers
        };
        self.until(BOOTSTRAP_TIMEOUT, "not all agents received the manager list", |w| {
            w.hosts.iter().all(knows_all)
        })
    }

    fn start_clients(&mut self) -> Result<(), String> {
        let net = self.net.clone();
        let oracle = self.oracle.clone();
        let stop = Arc::clone(&self.clients_stop);
        let operator = self.operator.clone();
        let has_networks = self.has_networks;
        self.clients.start(async move {
            if has_networks {
                operator.create_networks().await;
            }
            tokio::spawn(operator.run());
            for number in 0..CLIENTS {
                let net = net.clone();
                let oracle = oracle.clone();
                let stop = Arc::clone(&stop);
                tokio::spawn(
                    Client { number, managers: NODES, has_networks, net, oracle, stop }.run(),
                );
            }
        });
        let has_all = |w: &Self| {
            (0..KEYS)
                .all(|number| w.newest.service_named(&format!("{KEY_PREFIX}{number}")).is_some())
        };
        self.until(BOOTSTRAP_TIMEOUT, "the services were not created", has_all)
    }

    fn boot_agent(&mut self, host_index: usize) {
        self.net.set_power(&host_ip(host_index), true);
        let host = &mut self.hosts[host_index];
        (host.agent_restart_at, host.generation) = (None, Generation::default());
        host.agent.start(agent::run(host.agent_setup.clone(), self.has_gpus));
    }

    fn boot_manager(&mut self, host_index: usize) {
        let host = &mut self.hosts[host_index];
        host.manager_restart_at = None;
        host.manager.start(manager::run(host.manager_setup.clone()));
        host.local_manager.send_replace(vec![addr(host_index)]);
    }

    /// Kills the process. Its unsynced writes survive.
    pub(crate) fn stop_manager(&mut self, host_index: usize) {
        let host = &mut self.hosts[host_index];
        host.manager.crash();
        *host.manager_setup.running.lock().expect("the lock is not poisoned") = None;
        self.net.close(&addr(host_index));
    }

    fn inject_faults(&mut self) -> Result<(), String> {
        let end = self.now + FAULT_PHASE;
        if let Some((process, intruder)) = &mut self.intruder {
            process.start(intruder.clone().run());
        }
        while self.now < end {
            let pause = Duration::from_millis(50 + self.rng.below(1200) as u64);
            self.inject_fault();
            let until = self.now + pause;
            while self.now < until {
                self.step()?;
            }
        }
        Ok(())
    }

    /// Logs an event for the failure report. The text is hashed, so rewording it changes the
    /// traces.
    pub(crate) fn record_event(&mut self, what: String) {
        tracing::info!("{what}");
        let line = format!("{:?}: {what}", self.now);
        self.oracle.add_to_trace(&line);
        line.clone_into(&mut LAST_EVENT.lock().expect("the lock is not poisoned"));
        self.events.push(line);
    }

    /// Runs every process for one tick, then checks the invariants.
    fn step(&mut self) -> Result<(), String> {
        self.now += TICK;
        system::set_time(u64::try_from(self.now.as_nanos()).expect("the time fits in 64 bits"));
        for host_index in 0..NODES {
            let due = |restart_at: Option<Duration>, now| restart_at.is_some_and(|at| at <= now);
            if due(self.hosts[host_index].agent_restart_at, self.now) {
                self.record_event(format!("agent {host_index} restarts"));
                self.boot_agent(host_index);
            }
            if due(self.hosts[host_index].manager_restart_at, self.now) {
                self.hosts[host_index].manager_restart_at = None;
                if self.hosts[host_index].is_member {
                    self.record_event(format!("manager {host_index} restarts"));
                    self.boot_manager(host_index);
                }
            }
            let host = &self.hosts[host_index];
            if host.stalled_until <= self.now {
                system::set_clock_offset(host.clock_offset);
                tracing::info_span!("manager", host_index).in_scope(|| host.manager.run(TICK));
                tracing::info_span!("agent", host_index).in_scope(|| host.agent.run(TICK));
                system::set_clock_offset(0);
                // Observe before `supervise` can stop the manager: it may be the only one that has
                // applied the newest entry.
                self.observe_manager(host_index)?;
                self.supervise(host_index);
            }
        }
        if let Some(copy) = &mut self.copy {
            tracing::info_span!("copy").in_scope(|| copy.run(TICK));
        }
        self.clients.run(TICK);
        if let Some((process, _)) = &self.intruder {
            process.run(TICK);
        }

        if let Some(site) = &mut self.second_site {
            site.run(self.now, &self.hosts)?;

            // No host follows the state of the first site any more.
            if site.returning_host.is_some() {
                return Ok(());
            }
        }
        self.check()
    }

    /// Starts and stops a host's manager according to the node's role, like the agent's supervisor.
    fn supervise(&mut self, host_index: usize) {
        let host = &mut self.hosts[host_index];
        if !host.agent.is_up() {
            return;
        }
        if let Some((index, role)) = host.agent_setup.ordered_role()
            && index > host.assigned_role.0
        {
            host.assigned_role = (index, role);
        }
        if std::mem::take(
            &mut *host.manager_setup.removed.lock().expect("the lock is not poisoned"),
        ) {
            // The manager exits, and a certificate renewal reveals the node's current role.
            if let Some(node) = self.newest.node(node_id(host_index)) {
                host.assigned_role = (self.newest.applied(), node.role);
            }
            self.record_event(format!("manager {host_index} is removed from Raft"));
            self.wipe_manager(host_index);
        } else if host.assigned_role.1 == Role::Worker && host.is_member {
            self.record_event(format!("manager {host_index} is demoted"));
            self.wipe_manager(host_index);
        } else if host.assigned_role.1 == Role::Manager && !host.is_member {
            self.record_event(format!("manager {host_index} is promoted"));
            self.join(host_index);
        }
    }

    /// Acts as the operator for nodes that know none of the current managers.
    fn reintroduce_managers(&mut self) {
        let is_manager = |host_index: &usize| {
            let node = self.newest.node(node_id(*host_index));
            node.is_some_and(|node| {
                node.api.spec.role == Role::Manager && node.manager_addr.is_some()
            })
        };
        let remote =
            |host_index| RemoteManager { node_id: node_id(host_index), addr: addr(host_index) };
        let managers: Vec<RemoteManager> = (0..NODES).filter(is_manager).map(remote).collect();
        if managers.is_empty() {
            return;
        }

        for host_index in 0..NODES {
            let host = &self.hosts[host_index];
            let running =
                host.agent_setup.running.lock().expect("the lock is not poisoned").clone();
            let has_session =
                running.is_some_and(|running| running.session.borrow().manager.is_some());
            let knows_one = host
                .agent_setup
                .persisted
                .lock()
                .expect("the lock is not poisoned")
                .managers
                .iter()
                .any(|m| managers.contains(m));

            if host.agent.is_up() && !has_session && !knows_one {
                self.record_event(format!(
                    "agent {host_index} knows no current manager and gets their addresses"
                ));
                self.hosts[host_index]
                    .agent_setup
                    .persisted
                    .lock()
                    .expect("the lock is not poisoned")
                    .managers
                    .clone_from(&managers);
                self.hosts[host_index].agent.crash();
                self.boot_agent(host_index);
            }
        }
    }

    /// Stops the manager and deletes its data.
    fn wipe_manager(&mut self, host_index: usize) {
        self.stop_manager(host_index);
        let host = &mut self.hosts[host_index];
        (host.is_member, host.manager_restart_at) = (false, None);
        *host.manager_setup.joined.lock().expect("the lock is not poisoned") = false;
        *host.manager_setup.removed.lock().expect("the lock is not poisoned") = false;
        host.manager_setup.disk.wipe();
        std::fs::remove_dir_all(&host.manager_setup.dir).expect("the directory exists");
        std::fs::create_dir_all(&host.manager_setup.dir).expect("a directory");
        host.local_manager.send_replace(vec![]);
    }

    /// Starts a manager that joins Raft with a new id.
    fn join(&mut self, host_index: usize) {
        // As in the daemon, the id is random, so that a sender cannot guess it.
        let raft_id = self.rng.next() >> 1 | 1;
        let host = &mut self.hosts[host_index];
        let known = host
            .agent_setup
            .persisted
            .lock()
            .expect("the lock is not poisoned")
            .managers
            .iter()
            .map(|m| m.addr.clone())
            .collect();
        (host.manager_setup.raft_id, host.manager_setup.join, host.manager_setup.initial_nodes) =
            (raft_id, known, None);
        // Any manager issues the certificate after it has caught up.
        host.manager_setup.certificate_from = StateIndex { epoch: 0, index: self.newest.applied() };
        host.is_member = true;
        self.boot_manager(host_index);
    }

    fn observe_manager(&mut self, host_index: usize) -> Result<(), String> {
        let host = &self.hosts[host_index];
        let running = host.manager_setup.running.lock().expect("the lock is not poisoned").clone();
        if let Some(running) = running {
            if let Leadership::Local { term } = *running.store.leadership().borrow() {
                self.oracle.record_leader(host.manager_setup.host_index, term);
            }
            self.memberships.observe(&running.raft);
            let states = running.store.watch_state();
            if states.borrow().applied() > self.newest.applied() {
                let state = states.borrow().clone();
                let setups = self.hosts.iter().map(|host| &host.manager_setup);
                let disks = setups.map(|setup| (setup.raft_id, &setup.disk));
                self.memberships.check_synced(running.raft.raft_id, state.applied(), disks)?;
                crate::changes::log_changes(&self.newest, &state);
                checks::check(&self.newest, &state)?;
                self.absences.check(&self.newest, &state)?;
                self.members.check(&self.newest, &state)?;
                let engines = self.hosts.iter().map(|host| &host.agent_setup.engine);
                trouble::check_change(
                    &self.newest,
                    &state,
                    &self.hosts[0].manager_setup.webhook,
                    engines,
                )?;
                deployer::check_user_data(&self.newest, &state)?;
                deployer_backups::check_retention(&self.newest, &state)?;
                whole_stack::check_state(&state)?;
                self.project.check(&self.newest, &state)?;
                self.volumes.observe_restores(&state);
                self.newest = state;
            }
        }
        Ok(())
    }

    fn check(&mut self) -> Result<(), String> {
        for host in &mut self.hosts {
            if let Some(generation) = host.agent_setup.generation() {
                if generation < host.generation {
                    return Err(format!(
                        "node {} went back from {:?} to {generation:?}",
                        host.manager_setup.host_index, host.generation
                    ));
                }
                host.generation = generation;
            }
        }
        for host in &self.hosts {
            for task in host.agent_setup.engine.take_stopped() {
                self.check_stop_was_desired(host.manager_setup.host_index, task)?;
            }
            for task in host.agent_setup.engine.take_restarting() {
                steady_services::check_restart(self, host.manager_setup.host_index, task)?;
            }
            for task in host.agent_setup.engine.take_stopping() {
                if self.is_fault_free {
                    self.check_drained(task)?;
                }
            }
            host.agent_setup.engine.violation().map_or(Ok(()), Err)?;
        }
        self.volumes.observe_sessions(&self.newest, |node| {
            (0..NODES)
                .find(|index| node_id(*index) == node)
                .map_or(0, |index| self.hosts[index].generation.index)
        });
        whole_stack::run_containers(self)?;
        members::run_containers(self)?;
        copies::check(self)?;
        if self.now.subsec_millis() == 0 {
            self.volumes.fill(steady_services::STICKY);
            stops::check_ended_tasks(self)?;
        }
        self.oracle.violation().map_or(Ok(()), Err)
    }

    /// Checks that the cluster state asked for the stop. Losing managers or links must never stop a
    /// container.
    fn check_stop_was_desired(&self, host_index: usize, task: TaskId) -> Result<(), String> {
        match self.newest.task(task) {
            Some(known) if known.primary.is_some() => sidecars::check_stop(self, host_index, known),
            Some(known)
                if known.desired_state <= TaskState::Running
                    && !known.status.state.is_terminal() =>
            {
                Err(format!(
                    "node {host_index} stopped the container of task {task}, whose desired state is {}",
                    known.desired_state
                ))
            }
            _ => Ok(()),
        }
    }

    fn until(
        &mut self,
        timeout: Duration,
        what: &str,
        mut holds: impl FnMut(&Self) -> bool,
    ) -> Result<(), String> {
        let end = self.now + timeout;
        while !holds(self) {
            if self.now >= end {
                return Err(format!("{what} within {timeout:?}"));
            }
            self.step()?;
            let is_over_due =
                self.healed_at.is_some_and(|healed| self.now >= healed + REINTRODUCE_AFTER);
            if is_over_due && self.now.subsec_millis() == 0 {
                self.reintroduce_managers();
            }
        }
        Ok(())
    }

    fn end_faults(&mut self) {
        self.net.heal_cuts();
        self.net.set_link_quality(0, 2);
        for host in &mut self.hosts {
            host.stalled_until = Duration::ZERO;
            host.manager_setup.disk.set_sync_time(self.sync_ms_max);
            host.clock_offset = 0;
            host.agent_restart_at = host.agent_restart_at.map(|_| Duration::ZERO);
            host.manager_restart_at = host.manager_restart_at.map(|_| Duration::ZERO);
        }
    }

    fn heal(&mut self) -> Result<(), String> {
        self.record_event("all faults end".to_owned());
        self.healed_at = Some(self.now);
        self.intruder = None;
        self.end_faults();
        self.until(HEAL_TIMEOUT, "no leader", |w| {
            w.running().iter().any(|r| r.store.leadership().borrow().is_own())
        })?;
        self.operator.heal.store(true, Ordering::Relaxed);
        let all_active = Arc::clone(&self.operator.all_active);
        self.until(HEAL_TIMEOUT, "the operator cannot make all nodes active", |_| {
            all_active.load(Ordering::Relaxed)
        })?;
        // The clients keep running until their writes succeed again.
        let (before, _) = self.oracle.counts();
        self.until(HEAL_TIMEOUT, "writes do not work again", |w| w.oracle.counts().0 > before + 5)?;
        self.clients_stop.store(true, Ordering::Relaxed);
        self.converge()?;
        self.record_event("the cluster has converged".to_owned());
        self.is_fault_free = true;
        self.update_service()?;
        self.converge()?;
        self.record_event("a service update has completed".to_owned());
        Ok(())
    }

    fn update_service(&mut self) -> Result<(), String> {
        self.operator.update.store(true, Ordering::Relaxed);
        let update = Arc::clone(&self.operator.update);
        self.until(HEAL_TIMEOUT, "no service can be updated", |_| !update.load(Ordering::Relaxed))
    }

    /// Skews one host's clock in an otherwise healthy cluster. The other nodes must stay ready.
    fn check_clock_skew(&mut self) -> Result<(), String> {
        let managers = (0..NODES).filter(|host_index| self.hosts[*host_index].is_member).count();
        let host_index = self.rng.below(NODES);
        if self.hosts[host_index].is_member && managers < 3 {
            // The other managers would have no quorum.
            return Ok(());
        }
        // Exempt the nodes that are connected to this manager. With the short simulated heartbeat
        // period, the leader marks them as down before the isolated manager redirects them.
        let others: Vec<usize> = (0..NODES)
            .filter(|other| *other != host_index && !self.has_session_with(*other, host_index))
            .collect();
        self.skew_clock(host_index);
        // The host may be isolated, and then keeps routing to stopped tasks until it reconnects.
        self.is_fault_free = false;
        let end = self.now + CLOCK_SKEW_PHASE;
        while self.now < end {
            self.step()?;
            let is_down = |other: &&usize| {
                let node = self.newest.node(node_id(**other));
                node.is_none_or(|node| node.api.status.state != NodeState::Ready)
            };
            if let Some(other) = others.iter().find(is_down) {
                return Err(format!(
                    "only the clock of host {host_index} is wrong, and node {other} is down"
                ));
            }
        }
        self.update_service()?;
        self.hosts[host_index].clock_offset = 0;
        self.record_event(format!("the clock of host {host_index} is corrected"));
        self.converge()
    }

    fn has_session_with(&self, host_index: usize, manager: usize) -> bool {
        let running = self.hosts[host_index]
            .agent_setup
            .running
            .lock()
            .expect("the lock is not poisoned")
            .clone();
        running.is_some_and(|running| {
            running.session.borrow().manager.as_deref() == Some(&addr(manager))
        })
    }

    fn converge(&mut self) -> Result<(), String> {
        let converged = self.until(HEAL_TIMEOUT, "no convergence", |w| w.difference().is_none());
        let Err(what) = converged else { return Ok(()) };
        Err(format!("{what}: {}", self.find_lasting_difference()?))
    }

    fn running(&self) -> Vec<RunningManager> {
        self.hosts
            .iter()
            .filter_map(|p| {
                p.manager_setup.running.lock().expect("the lock is not poisoned").clone()
            })
            .collect()
    }
}

impl Host {
    fn new(
        host_index: usize,
        bug: Option<Bug>,
        rng: &mut Rng,
        net: &Net,
        oracle: &Oracle,
        addresses: &Addresses,
        dir: &Path,
    ) -> Self {
        let host_dir = dir.join(host_index.to_string());
        std::fs::create_dir_all(&host_dir).expect("a directory");
        let (local_manager, local_manager_rx) = watch::channel(vec![]);
        // The founder's lie would be detected before the cluster has a second voter.
        let has_lying_disk = bug == Some(Bug::LyingDisk) && host_index > 0;
        let lies = has_lying_disk.then(|| Rng::new(rng.next()));
        let founder = RemoteManager { node_id: node_id(0), addr: addr(0) };
        let persisted = PersistedState { managers: vec![founder], ..PersistedState::default() };
        let persisted = Arc::new(Mutex::new(persisted));

        let manager_setup = ManagerSetup {
            host_index,
            address_index: host_index,
            raft_id: host_index as u64 + 1,
            certificate_from: StateIndex::default(),
            disk: Disk::new(&format!("disk-{host_index}"), lies),
            dir: host_dir,
            net: net.clone(),
            oracle: oracle.clone(),
            bug,
            join: vec![addr(0)],
            agent_state: Arc::clone(&persisted),
            initial_nodes: None,
            restored: None,
            heartbeat_period: Some(HEARTBEAT_PERIOD),
            running: Arc::default(),
            joined: Arc::default(),
            removed: Arc::default(),
            host_access: None,
            volumes: Arc::default(),
            webhook: Default::default(),
        };
        let agent_setup = agent::AgentSetup {
            host_index,
            connector: agent::connector(net, host_index),
            engine: Engine::new(Arc::clone(addresses)),
            kernel: Kernel::default(),
            task_nano_cpus: Arc::default(),
            persisted,
            local_manager: local_manager_rx,
            running: Arc::default(),
            hint_tx: watch::Sender::default(),
            bug,
        };
        Self {
            manager: Process::default(),
            agent: Process::default(),
            manager_setup,
            agent_setup,
            local_manager,
            is_member: false,
            assigned_role: (0, Role::Worker),
            generation: Generation::default(),
            clock_offset: 0,
            stalled_until: Duration::ZERO,
            manager_restart_at: None,
            agent_restart_at: None,
        }
    }
}
