//! Injects random faults: crashes, partitions, packet loss, pauses, clock skew, slow disks and
//! oversized messages.

use super::World;
use crate::{
    client::ATTACHABLE,
    system,
    topology::{NODES, addr, host_ip},
};
use std::{sync::Arc, time::Duration};
use swarm_protocol::{AttachRequest, AttachResponse, calls};
use swarm_store::peer::Peers;

const HOUR: i64 = 3600;
const DOWNTIME_MS_MAX: usize = 5000;
/// The longest error text of a crashed container. It exceeds the size limit of a node's message.
const ERROR_BYTES_MAX: usize = 9 << 20;
/// Exceeds the size limit of a log entry. It is halved up to seven times, down to a size that a
/// node may send.
const MESSAGE_BYTES_MAX: usize = 66 << 20;

impl World {
    pub(crate) fn inject_fault(&mut self) {
        let host_index = self.rng.below(NODES);
        match self.rng.below(28) {
            0..=3 => self.cut_power(host_index),
            4 | 5 => self.kill_manager(host_index),
            6 => self.kill_agent(host_index),
            7..=9 => self.cut_links(),
            10 | 11 => {
                self.record_event("the partitions heal".to_owned());
                self.net.heal_cuts();
            }
            12 | 13 => {
                let loss = self.rng.below(8);
                let delay = 1 + self.rng.below(80);
                self.record_event(format!(
                    "the network drops {loss} % of the messages and delays them by up to {delay} ms"
                ));
                self.net.set_link_quality(loss, delay);
            }
            14 | 15 => {
                let span = Duration::from_millis(self.rng.below(2500) as u64);
                self.record_event(format!("host {host_index} pauses for {span:?}"));
                self.hosts[host_index].stalled_until = self.now + span;
            }
            16..=18 => self.crash_container(host_index),
            19 => self.send_oversized(host_index),
            20 => (0..NODES).for_each(|host_index| self.cut_power(host_index)),
            21 => (0..NODES).for_each(|host_index| self.kill_manager(host_index)),
            22 | 23 => self.skew_clock(host_index),
            24 => self.isolate(host_index),
            25 => {
                (0..NODES).for_each(|host_index| self.kill_manager(host_index));
                (0..NODES).for_each(|host_index| self.crash_container(host_index));
            }
            _ => {
                let ms = [130, 700, 3000][self.rng.below(3)];
                self.record_event(format!(
                    "a sync of the disk of host {host_index} takes up to {ms} ms"
                ));
                self.hosts[host_index].manager_setup.disk.set_sync_time(ms);
            }
        }
    }

    fn restart_time(&mut self) -> Duration {
        self.now + Duration::from_millis(100 + self.rng.below(DOWNTIME_MS_MAX) as u64)
    }

    pub(super) fn cut_power(&mut self, host_index: usize) {
        if !self.hosts[host_index].agent.is_up() && !self.hosts[host_index].manager.is_up() {
            return;
        }
        let restart_at = self.restart_time();
        self.stop_manager(host_index);
        let host = &mut self.hosts[host_index];
        host.agent.crash();
        host.manager_setup.disk.lose_power(&mut self.rng);
        host.agent_setup.engine.lose_power();
        host.agent_setup.kernel.lose_power();
        *host.agent_setup.running.lock().expect("the lock is not poisoned") = None;
        (host.agent_restart_at, host.manager_restart_at) = (Some(restart_at), Some(restart_at));
        self.net.set_power(&host_ip(host_index), false);
        self.crashes += 1;
        self.record_event(format!("host {host_index} loses power until {restart_at:?}"));

        // A copy that forgot its refusal would get the node now.
        if let Some(copy) = &mut self.copy
            && copy.agent_setup.host_index == host_index
        {
            copy.restart_agent();
        }
    }

    pub(super) fn kill_manager(&mut self, host_index: usize) {
        if self.hosts[host_index].manager.is_up() {
            let restart_at = self.restart_time();
            self.stop_manager(host_index);
            self.hosts[host_index].manager_restart_at = Some(restart_at);
            self.crashes += 1;
            self.record_event(format!("manager {host_index} is killed until {restart_at:?}"));
        }
    }

    pub(super) fn kill_agent(&mut self, host_index: usize) {
        if self.hosts[host_index].agent.is_up() {
            let restart_at = self.restart_time();
            let host = &mut self.hosts[host_index];
            host.agent.crash();
            *host.agent_setup.running.lock().expect("the lock is not poisoned") = None;
            host.agent_restart_at = Some(restart_at);
            self.record_event(format!("agent {host_index} is killed until {restart_at:?}"));
        }
    }

    pub(super) fn cut_links(&mut self) {
        let one_way = self.rng.percent(30);
        let side: Vec<bool> = (0..NODES).map(|_| self.rng.percent(50)).collect();
        self.record_event(format!("a partition isolates {side:?}, one-way: {one_way}"));
        for from in 0..NODES {
            for to in 0..NODES {
                if side[from] != side[to] && (!one_way || side[from]) {
                    self.net.cut(&host_ip(from), &host_ip(to));
                }
            }
        }
    }

    pub(super) fn isolate(&mut self, host_index: usize) {
        self.record_event(format!("host {host_index} is cut off"));
        for other in 0..NODES {
            self.net.cut(&host_ip(host_index), &host_ip(other));
            self.net.cut(&host_ip(other), &host_ip(host_index));
        }
    }

    /// Shifts a host's wall clock by hours, a month or a year, or resets it to 1970.
    pub(crate) fn skew_clock(&mut self, host_index: usize) {
        let offsets =
            [-2 * HOUR, 2 * HOUR, 24 * 30 * HOUR, 24 * 365 * HOUR, 60 - system::START_TIME as i64];
        let offset = offsets[self.rng.below(offsets.len())];
        self.record_event(format!("the clock of host {host_index} is offset by {offset} s"));
        self.hosts[host_index].clock_offset = offset;
    }

    fn crash_container(&mut self, host_index: usize) {
        let engine = self.hosts[host_index].agent_setup.engine.clone();
        let running = engine.running();
        if !running.is_empty() {
            let task = running[self.rng.below(running.len())];
            let exit_code = self.rng.below(3) as i64;
            let error_bytes =
                if self.rng.percent(10) { self.rng.below(ERROR_BYTES_MAX) } else { 0 };
            self.record_event(format!(
                "the process of task {task} on host {host_index} exits with {exit_code} and an error of {error_bytes} bytes"
            ));
            engine.die(task, exit_code, "x".repeat(error_bytes));
        }
    }

    /// Sends a request that is too large for the managers to store or replicate.
    fn send_oversized(&mut self, host_index: usize) {
        let bytes = MESSAGE_BYTES_MAX >> self.rng.below(8);
        let manager = self.rng.below(NODES);
        self.record_event(format!(
            "host {host_index} sends manager {manager} a container with a name of {bytes} bytes"
        ));
        let connector = self.hosts[host_index].agent_setup.connector.clone();
        self.hosts[host_index].agent.spawn(async move {
            let container = "c".into();
            let name = "x".repeat(bytes);
            let network = ATTACHABLE.into();
            let attach =
                AttachRequest { container, name, network, addresses: vec![], aliases: vec![] };
            let response = Peers::with_transport(Arc::new(connector))
                .call::<calls::AttachContainer>(&addr(manager), &attach)
                .await;
            assert!(
                !matches!(response, Ok(AttachResponse::Attached { .. })),
                "a name of {bytes} bytes was stored"
            );
        });
    }
}
