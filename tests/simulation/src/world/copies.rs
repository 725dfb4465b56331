//! Boots the copy of a host at another address, and checks that it takes nothing from the cluster.
//!
//! For example, an operator clones the virtual machine of node 4. The copy has its certificate, its
//! files, its volumes and its stopped containers. It must get no session and run no task.

use super::{HEAL_TIMEOUT, NODES, World};
use crate::{
    host::{
        agent::{self, AgentSetup},
        manager::{self, ManagerSetup},
        process::Process,
    },
    net::Connector,
    topology::{COPY_ADDRESS_INDEX, addr, host_ip, node_id},
};
use std::{
    fs, io,
    path::Path,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::sync::watch;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CopyRole {
    /// The original has a session until the leader has refused the copy.
    SecondHost,
    /// The original was silent, so the copy looks like a host that has moved.
    StandIn,
    /// The copy of the only manager leads a cluster of its own.
    Staging,
}

pub(super) struct HostCopy {
    pub(super) role: CopyRole,
    pub(super) agent_setup: AgentSetup,
    /// `None` on the copy of a worker.
    manager_setup: Option<ManagerSetup>,
    agent: Process,
    manager: Process,
    has_gpu: bool,
}

impl HostCopy {
    /// Takes a snapshot of the host's disk. It may boot much later.
    pub(super) fn of(world: &mut World, host_index: usize, role: CopyRole) -> Self {
        world.record_event(format!("the operator takes a snapshot of host {host_index}"));
        let host = &world.hosts[host_index];
        let original = &host.agent_setup;

        let mut persisted = original.persisted.lock().expect("the lock is not poisoned").clone();
        let marks = persisted.history_tx.borrow().clone();
        persisted.history_tx = watch::Sender::new(marks);

        let (manager_setup, local_manager) = if host.is_member {
            (Some(copy_manager(&host.manager_setup, world.now)), vec![addr(COPY_ADDRESS_INDEX)])
        } else {
            (None, Vec::new())
        };
        let agent_setup = AgentSetup {
            connector: Connector {
                host: host_ip(COPY_ADDRESS_INDEX),
                ..original.connector.clone()
            },
            engine: original.engine.copy(),
            kernel: Default::default(),
            persisted: Arc::new(Mutex::new(persisted)),
            local_manager: watch::channel(local_manager).1,
            hint_tx: watch::Sender::default(),
            running: Arc::default(),
            ..original.clone()
        };

        let (agent, manager) = Default::default();
        Self { role, agent_setup, manager_setup, agent, manager, has_gpu: world.has_gpus }
    }

    /// Replaces the world's earlier copy, which has the same address.
    pub(super) fn boot(mut self, world: &mut World) {
        world.record_event(format!("a copy of host {} boots", self.agent_setup.host_index));
        if let Some(setup) = &self.manager_setup {
            self.manager.start(manager::run(setup.clone()));
        }
        self.restart_agent();
        world.copy = Some(self);
    }

    pub(super) fn restart_agent(&mut self) {
        self.agent.start(agent::run(self.agent_setup.clone(), self.has_gpu));
    }

    pub(super) fn run(&mut self, span: Duration) {
        self.manager.run(span);
        self.agent.run(span);

        // A refused agent stops its manager.
        if self.manager.is_up() && self.is_refused() {
            self.manager.crash();
            self.manager_setup = None;
            self.agent_setup.connector.net.close(&addr(COPY_ADDRESS_INDEX));
        }
    }

    pub(super) fn leads(&self) -> bool {
        let Some(setup) = &self.manager_setup else { return false };
        let running = setup.running.lock().expect("the lock is not poisoned");
        running.as_ref().is_some_and(|running| running.store.leadership().borrow().is_own())
    }

    fn is_refused(&self) -> bool {
        self.agent_setup.persisted.lock().expect("the lock is not poisoned").copy_refusal.is_some()
    }

    fn is_idle(&self) -> bool {
        !self.agent_setup.has_session() && self.agent_setup.engine.running().is_empty()
    }
}

/// The copy has a history of its own, and reaches neither the bucket nor the webhook.
fn copy_manager(original: &ManagerSetup, now: Duration) -> ManagerSetup {
    let dir = original.dir.with_extension(format!("copy-{}", now.as_millis()));
    copy_dir(&original.dir, &dir).expect("the temporary directory is writable");

    ManagerSetup {
        address_index: COPY_ADDRESS_INDEX,
        disk: original.disk.copy(),
        dir,
        oracle: Default::default(),
        running: Arc::default(),
        joined: Arc::new(Mutex::new(true)),
        removed: Arc::default(),
        volumes: Arc::default(),
        webhook: Default::default(),
        ..original.clone()
    }
}

fn copy_dir(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_dir(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

/// Waits until the copy is refused and idle, and the state names it.
pub(super) fn wait_for_refusal(world: &mut World) -> Result<(), String> {
    world.until(HEAL_TIMEOUT, "the copy is not refused, stopped and named", |world| {
        let Some(copy) = &world.copy else { return false };
        let node = world.newest.node(node_id(copy.agent_setup.host_index));
        let mut named = node.into_iter().flat_map(|node| &node.hosts.copies);

        copy.is_refused()
            && copy.is_idle()
            && named.any(|host| host.address.source == host_ip(COPY_ADDRESS_INDEX))
    })
}

/// Runs at each tick.
pub(super) fn check(world: &mut World) -> Result<(), String> {
    let Some(copy) = &mut world.copy else { return Ok(()) };
    let original = copy.agent_setup.host_index;

    if copy.role == CopyRole::Staging {
        return match (0..NODES).find(|host| world.has_session_with(*host, COPY_ADDRESS_INDEX)) {
            Some(host) => Err(format!("node {host} follows a copy of its manager")),
            None => Ok(()),
        };
    }

    if !copy.is_refused() && !world.hosts[original].agent_setup.has_session() && copy.is_idle() {
        // A session that the leader has ended in favor of the copy is no excuse.
        let node = world.newest.node(node_id(original));
        if node.is_some_and(|node| node.api.status.addr == host_ip(original)) {
            copy.role = CopyRole::StandIn;
        }
    }

    if copy.leads() {
        Err(format!("a copy of manager {original} leads"))
    } else if copy.role == CopyRole::SecondHost && !copy.is_idle() {
        Err(format!("a copy has the session or a task of node {original}"))
    } else {
        Ok(())
    }
}
