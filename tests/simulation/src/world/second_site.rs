//! Loses all hosts, and restores the cluster from the bucket on one new host, as
//! `swarm restore URL --hosts-gone` does.
//!
//! The writers there must find the contents of a backup, and the Compose project must follow its
//! data. Then one of two things happens:
//!
//! - The first site boots, and reaches only the bucket. It must stop its backups, and both sites
//!   must report that.
//! - The former host of the project joins the new site. It must keep its last writes.
//!
//! The simulated cluster has no CA, so the two sites cannot prove their epochs to each other.

use super::{
    HEAL_TIMEOUT, Host, NODES, TICK, World,
    compose_project::{self, ProjectTrace, SERVICES},
    incidents::postpone_restarts,
    lost_host::require_newer_copy,
    partitions::run_for,
};
use crate::{
    checks,
    data::{STICKY_VOLUME, write_sticky},
    host::{agent, engine::Addresses, manager, volumes::SimulatedVolumes},
    oracle::Oracle,
    topology::{COPY_ADDRESS_INDEX, addr, host_ip, node_id},
};
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, SystemTime},
};
use swarm_data::backups::{FormerHosts, plan_succession};
use swarm_manager::{ca::first_node, recovery::restore};
use swarm_planner::restored_nodes::plan_restored_nodes;
use swarm_state::{Change, Object, State};
use swarm_types::{
    Availability, NodeState, RemoteManager, Role, Timestamp, backups::ClusterRestore,
};

/// The new host takes the place of the copy of a worker.
const NEW_HOST: usize = COPY_ADDRESS_INDEX;
/// Gives the prunes and the planner time for a mistake.
const OBSERVATION_TIME: Duration = Duration::from_secs(3);

pub(super) struct SecondSite {
    host: Host,
    /// The host of the first site that will join this one. `None` if that whole site returns.
    pub(super) returning_host: Option<usize>,
    volumes: Arc<SimulatedVolumes>,
    newest: State,
    project: ProjectTrace,
}

pub(super) fn check_restore(world: &mut World) -> Result<(), String> {
    let project_host = compose_project::find_host(&world.newest).expect("the project has a tie");
    let returning_host = world.rng.percent(50).then_some(project_host);

    // The operator gives no host the addresses of the former managers.
    world.healed_at = None;
    world.copy = None;
    (0..NODES).for_each(|host_index| world.cut_power(host_index));
    postpone_restarts(world);

    world.record_event("the operator restores the cluster at a second site".to_owned());
    world.second_site = Some(SecondSite::boot(world, returning_host)?);
    wait_for_site(world, "the project does not run at the second site", |site| {
        SERVICES.iter().all(|name| !site.volumes.writers(name).is_empty())
    })?;
    wait_for_site(world, "the second site saves no state", SecondSite::has_restorable_state)?;

    match returning_host {
        Some(host_index) => join_second_site(world, host_index),
        None => boot_first_site(world),
    }
}

fn join_second_site(world: &mut World, host_index: usize) -> Result<(), String> {
    world.record_event(format!("host {host_index} returns as a worker of the second site"));
    let node = node_id(host_index);

    world.wipe_manager(host_index);
    world.hosts[host_index].assigned_role = (0, Role::Worker);
    follow_new_host(&world.hosts[host_index]);
    world.boot_agent(host_index);

    wait_for_site(world, "the former host gets no session", |site| {
        site.newest.node(node).is_some_and(|node| node.api.status.state == NodeState::Ready)
    })?;
    run_for(world, OBSERVATION_TIME)?;

    let state = &second_site(world).newest;
    SERVICES.iter().try_for_each(|name| require_newer_copy(state, name, node))
}

fn boot_first_site(world: &mut World) -> Result<(), String> {
    world.record_event("the first site boots, and reaches only the bucket".to_owned());
    world.end_faults();
    for host_index in 0..NODES {
        world.net.cut(&host_ip(host_index), &host_ip(NEW_HOST));
        world.net.cut(&host_ip(NEW_HOST), &host_ip(host_index));
    }

    world.until(HEAL_TIMEOUT, "the first site does not stop its backups", |world| {
        let settings = world.newest.backups().settings();
        settings.is_some_and(|settings| settings.ownership.lost_to.is_some())
    })?;
    wait_for_site(world, "the second site does not report the first", |site| {
        let settings = site.newest.backups().settings();
        settings.is_some_and(|settings| settings.ownership.former_owner.is_some())
    })?;

    if second_site(world).has_restorable_state() {
        Ok(())
    } else {
        Err("a restore would take a state of the first site".to_owned())
    }
}

fn wait_for_site(
    world: &mut World,
    failure: &str,
    holds: impl Fn(&SecondSite) -> bool,
) -> Result<(), String> {
    let result = world.until(HEAL_TIMEOUT, failure, |world| holds(second_site(world)));

    result.map_err(|what| {
        let state = &second_site(world).newest;
        format!("{what}: {:?} {:?}", state.volumes(), state.backups())
    })
}

fn second_site(world: &World) -> &SecondSite {
    world.second_site.as_ref().expect("the cluster is restored")
}

fn follow_new_host(host: &Host) {
    let manager = RemoteManager { node_id: node_id(NEW_HOST), addr: addr(NEW_HOST) };
    host.agent_setup.persisted.lock().expect("the lock is not poisoned").managers = vec![manager];
}

impl SecondSite {
    fn boot(world: &mut World, returning_host: Option<usize>) -> Result<Self, String> {
        let dir = world.hosts[0].manager_setup.dir.with_file_name("second-site");
        let (oracle, addresses) = (Oracle::default(), Addresses::default());
        let mut host =
            Host::new(NEW_HOST, None, &mut world.rng, &world.net, &oracle, &addresses, &dir);

        let mut engines = BTreeMap::from([(node_id(NEW_HOST), host.agent_setup.engine.clone())]);
        if let Some(host_index) = returning_host {
            engines.insert(node_id(host_index), world.hosts[host_index].agent_setup.engine.clone());
        }
        let followed = [SERVICES[0], SERVICES[1], STICKY_VOLUME];
        let volumes = Arc::new(world.volumes.for_other_site(engines, &followed));

        let state = prepare_state(&volumes, host.manager_setup.raft_id)
            .map_err(|error| format!("the restore fails: {error:#}"))?;
        host.manager_setup.restored = Some(state.clone());
        host.manager_setup.volumes = Arc::clone(&volumes);
        follow_new_host(&host);

        host.manager.start(manager::run(host.manager_setup.clone()));
        host.local_manager.send_replace(vec![addr(NEW_HOST)]);
        host.agent.start(agent::run(host.agent_setup.clone(), world.has_gpus));
        Ok(Self { host, returning_host, volumes, newest: state, project: ProjectTrace::default() })
    }

    /// Runs the new host for one tick, and checks the rules of this site.
    pub(super) fn run(&mut self, now: Duration, former_hosts: &[Host]) -> Result<(), String> {
        self.host.manager.run(TICK);
        self.host.agent.run(TICK);
        self.observe_manager()?;

        // A simulated agent stores no claims, so it needs an assignment before a prune.
        let returning = self.returning_host.map(|host_index| &former_hosts[host_index]);
        let mut assigned_indexes = BTreeMap::new();
        for setup in returning.into_iter().chain([&self.host]).map(|host| &host.agent_setup) {
            if let Some(generation) = setup.generation().filter(|generation| generation.index > 0) {
                assigned_indexes.insert(node_id(setup.host_index), generation.index);
                self.volumes.prune(node_id(setup.host_index), &self.newest)?;
            }
            setup.engine.violation().map_or(Ok(()), Err)?;
        }
        self.volumes.observe_sessions(&self.newest, |node| {
            assigned_indexes.get(&node).copied().unwrap_or_default()
        });

        self.volumes.check_newer_copies()?;
        write_sticky(&self.volumes, STICKY_VOLUME)?;
        compose_project::run_containers(&self.volumes, now)?;
        self.volumes.bucket.check(&self.newest)
    }

    fn observe_manager(&mut self) -> Result<(), String> {
        let running = self.host.manager_setup.running.lock().expect("the lock is not poisoned");
        let Some(state) = running.as_ref().map(|running| running.store.state()) else {
            return Ok(());
        };
        if state.applied() <= self.newest.applied() {
            return Ok(());
        }

        checks::check(&self.newest, &state)?;
        self.project.check(&self.newest, &state)?;
        for host_index in (0..NODES).filter(|index| Some(*index) != self.returning_host) {
            let mut tasks = state.tasks_of_node(node_id(host_index));
            if let Some(task) = tasks.find(|task| task.is_observed_running()) {
                return Err(format!("task {} counts, although its host is gone", task.id));
            }
        }

        self.volumes.observe_restores(&state);
        self.newest = state;
        Ok(())
    }

    /// Whether another restore would take a state of this site.
    fn has_restorable_state(&self) -> bool {
        let epoch = self.newest.cluster().map(|cluster| cluster.epoch);
        let contents = self.volumes.bucket.contents();
        contents.survey.choose_state(None).is_ok_and(|saved| Some(saved.epoch) == epoch)
    }
}

/// Takes the steps of `restore::prepare`, except for those with certificates.
fn prepare_state(volumes: &SimulatedVolumes, raft_id: u64) -> anyhow::Result<State> {
    let contents = volumes.bucket.contents();
    let saved = contents.survey.choose_state(None)?;
    let mut state = contents.states[&saved.id].clone();
    let now = Timestamp::from_system(SystemTime::now());

    let settings = state.backups().settings().expect("a saved state has its target");
    let request = ClusterRestore {
        target: settings.target.clone(),
        key: settings.key.clone(),
        at: None,
        rehearsal: None,
    };
    let node = first_node(node_id(NEW_HOST), raft_id, &addr(NEW_HOST), Availability::Active, now);

    restore::apply(&mut state, |state| plan_restored_nodes(state, FormerHosts::Gone, now))?;
    restore::apply(&mut state, |state| {
        plan_succession(state, &contents.survey, saved.time, FormerHosts::Gone)
    })?;
    restore::start_epoch(&mut state, node.id(), Some(request), now)?;
    restore::apply(&mut state, |_| vec![Change::create(Object::Node(Arc::new(node)))])?;
    Ok(state)
}
