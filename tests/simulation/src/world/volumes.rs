//! Moves and restores a volume with two writers while faults strike.

use super::{HEAL_TIMEOUT, NODES, World};
use crate::{
    client, intruder,
    topology::{addr, node_id},
};
use serde_json::{Value, json};
use std::{collections::BTreeSet, ops::Range, time::Duration};
use swarm_types::{NodeId, volumes::MovePhase};

pub(super) const SEEDS: Range<u64> = 7_000_000..8_000_000;
const VOLUME: &str = "data";
const WRITERS: [&str; 2] = ["db", "backup"];
const MOVES: usize = 4;
/// The chance of a fault when a move enters a phase.
const FAULT_PERCENT: usize = 50;
const FAULT_TIME: Duration = Duration::from_secs(8);

pub(super) fn check_moves(world: &mut World) -> Result<(), String> {
    world.boot_cluster()?;
    world.clients.start(async {});
    let mut run = MoveRun { world, writers: 0, path: Vec::new() };
    for name in WRITERS {
        let template = json!({
            "ContainerSpec": { "Image": "x", "Mounts": [{ "Type": "volume", "Source": VOLUME, "Target": "/data" }] },
            "Placement": { "Constraints": [format!("node.id!={}", node_id(intruder::HOST_INDEX))] },
        });
        let spec = json!({ "Name": name, "Labels": { "swarm.volume.sticky": "true" }, "TaskTemplate": template });
        run.post_until("/services/create", Some(&spec), |run| {
            run.world.newest.service_named(name).is_some()
        })?;
    }
    run.wait_for_writers()?;
    (0..MOVES).try_for_each(|number| run.move_once("move?from", number > 0))?;
    super::backups::enable(run.world)?;
    run.until("the volume gets no backup", |run| {
        run.world.newest.backups().sources_of(VOLUME).any(|(it, _)| !it.snapshots.is_empty())
    })?;
    [false, true].into_iter().try_for_each(|has_faults| run.move_once("restore?node", has_faults))
}

struct MoveRun<'w> {
    world: &'w mut World,
    writers: usize,
    /// The nodes on which the containers have written, in order.
    path: Vec<NodeId>,
}

impl MoveRun<'_> {
    /// The node of the volume completes the query of `command`.
    fn move_once(&mut self, command: &str, has_faults: bool) -> Result<(), String> {
        let earlier: BTreeSet<_> =
            self.world.newest.volumes().moves().map(|stored| stored.id).collect();
        let phase = |run: &Self| {
            run.world
                .newest
                .volumes()
                .moves()
                .find(|stored| !earlier.contains(&stored.id))
                .map(|stored| stored.phase)
        };
        let source = *self.path.last().expect("the containers have written");
        self.post_until(&format!("/swarm/volumes/{VOLUME}/{command}={source}"), None, |run| {
            phase(run).is_some()
        })?;
        while let Some(current) = phase(self).filter(|phase| !phase.is_terminal()) {
            self.world.record_event(format!("the move is {current}"));
            if has_faults && self.world.rng.percent(FAULT_PERCENT) {
                self.inject_fault();
            }
            let heal_at = self.world.now + FAULT_TIME;
            self.until("a fault does not end", |run| {
                phase(run) != Some(current) || run.world.now >= heal_at
            })?;
            if self.world.now >= heal_at {
                self.world.net.heal_cuts();
            }
            self.until("the move does not advance", |run| phase(run) != Some(current))?;
        }
        self.world.net.heal_cuts();
        self.wait_for_writers()?;
        let moves =
            self.world.newest.volumes().moves().filter(|stored| stored.source != stored.target);
        let completed = moves.filter(|stored| stored.phase == MovePhase::Completed).count();
        if !has_faults && phase(self) != Some(MovePhase::Completed)
            || self.path.len() != completed + 1
        {
            return Err(format!(
                "{completed} moves have completed, and the containers wrote on {:?}",
                self.path
            ));
        }
        Ok(())
    }

    fn inject_fault(&mut self) {
        let Some(moving) = self.world.newest.volumes().active_moves().next() else { return };
        let node = [moving.source, moving.target][self.world.rng.below(2)];
        let host_index =
            (0..NODES).find(|index| node_id(*index) == node).expect("the node has a host");
        match self.world.rng.below(6) {
            0 => self.world.cut_power(host_index),
            1 => self.world.kill_agent(host_index),
            2 => self.world.cut_links(),
            3 => self.post(&format!("/swarm/volumes/{VOLUME}/cancel-move"), None),
            _ => self
                .world
                .kill_manager(super::deployments::find_leader(self.world).unwrap_or(host_index)),
        }
    }

    fn wait_for_writers(&mut self) -> Result<(), String> {
        self.until("the writers do not run", |run| {
            run.writers == WRITERS.len() && run.world.newest.volumes().active_moves().count() == 0
        })
    }

    fn post(&mut self, path: &str, body: Option<Value>) {
        self.world.record_event(format!("the operator posts {path}"));
        let connector = client::connector(&self.world.net, "operator");
        let to = addr(super::deployments::find_leader(self.world).unwrap_or_default());
        let path = path.to_owned();
        self.world
            .clients
            .spawn(async move { drop(client::call(&connector, &to, "POST", &path, body).await) });
    }

    /// The state shows the result, because a fault may swallow the response.
    fn post_until(
        &mut self,
        path: &str,
        body: Option<&Value>,
        holds: impl Fn(&Self) -> bool,
    ) -> Result<(), String> {
        let end = self.world.now + HEAL_TIMEOUT;
        while !holds(self) && self.world.now < end {
            self.post(path, body.cloned());
            let retry_at = self.world.now + FAULT_TIME;
            self.until(path, |run| holds(run) || run.world.now >= retry_at)?;
        }
        self.until(&format!("{path} has no effect"), holds)
    }

    fn until(&mut self, failure: &str, holds: impl Fn(&Self) -> bool) -> Result<(), String> {
        let end = self.world.now + HEAL_TIMEOUT;
        while !holds(self) {
            if self.world.now >= end {
                return Err(format!("{failure}: {:?}", self.world.newest.volumes()));
            }
            self.world.step()?;
            self.write()?;
        }
        Ok(())
    }

    fn write(&mut self) -> Result<(), String> {
        self.writers = 0;
        for (index, host) in self.world.hosts.iter().enumerate() {
            for task in host.agent_setup.engine.running() {
                self.world.volumes.write(VOLUME, node_id(index), task)?;
                self.writers += 1;
                self.path.push(node_id(index));
            }
        }
        self.path.dedup();
        Ok(())
    }
}
