//! What is done to a world while it breaks.

use crate::{
    client::ATTACHABLE,
    manager::{addr, host},
    system,
    world::{NODES, World},
};
use std::{sync::Arc, time::Duration};
use swarm_manager::peer::Peers;
use swarm_protocol::{AttachRequest, AttachResponse, paths};

const HOUR: i64 = 3600;
/// A host or process that went down is back after this many milliseconds at most.
const BACK_MS_MAX: usize = 5000;
/// Bytes that an engine says about the end of a container at most: more than a message of a node may have.
const ERROR_BYTES_MAX: usize = 9 << 20;
/// Bytes of an oversized message at most: more than a log entry holds. It is halved up to seven times, to what a node may send.
const MESSAGE_BYTES_MAX: usize = 66 << 20;

impl World {
    /// One fault, by the dice.
    pub(crate) fn fault(&mut self) {
        let place = self.dice.below(NODES);
        match self.dice.below(26) {
            0..=3 => self.cut_power(place),
            4 | 5 => self.kill_manager(place),
            6 => self.kill_agent(place),
            7..=9 => self.cut_links(),
            10 | 11 => {
                self.tell("the cuts heal".to_owned());
                self.net.heal_cuts();
            }
            12 | 13 => {
                let (loss, delay) = (self.dice.below(8), 1 + self.dice.below(80));
                self.tell(format!("{loss} % are lost, up to {delay} ms late"));
                self.net.set_weather(loss, delay);
            }
            14 | 15 => {
                let span = Duration::from_millis(self.dice.below(2500) as u64);
                self.tell(format!("host {place} stands still for {span:?}"));
                self.places[place].stalled_until = self.now + span;
            }
            16..=18 => self.let_container_die(place),
            19 => self.send_oversized(place),
            20 => (0..NODES).for_each(|place| self.cut_power(place)),
            21 => (0..NODES).for_each(|place| self.kill_manager(place)),
            22 | 23 => self.set_clock_wrong(place),
            _ => {
                let ms = [130, 700, 3000][self.dice.below(3)];
                self.tell(format!("a sync of the disk of host {place} takes up to {ms} ms"));
                self.places[place].start.disk.set_sync_time(ms);
            }
        }
    }

    fn soon(&mut self) -> Duration {
        self.now + Duration::from_millis(100 + self.dice.below(BACK_MS_MAX) as u64)
    }

    fn cut_power(&mut self, place: usize) {
        if !self.places[place].agent.is_up() && !self.places[place].manager.is_up() {
            return;
        }
        let back = self.soon();
        self.stop_manager(place);
        let there = &mut self.places[place];
        there.agent.crash();
        there.start.disk.lose_power(&mut self.dice);
        there.agent_start.engine.lose_power();
        there.agent_start.kernel.lose_power();
        *there.agent_start.seen.lock().expect("not poisoned") = None;
        (there.agent_back, there.manager_back) = (Some(back), Some(back));
        self.net.set_power(&host(place), false);
        self.crashes += 1;
        self.tell(format!("host {place} loses its power until {back:?}"));
    }

    fn kill_manager(&mut self, place: usize) {
        if self.places[place].manager.is_up() {
            let back = self.soon();
            self.stop_manager(place);
            self.places[place].manager_back = Some(back);
            self.crashes += 1;
            self.tell(format!("manager {place} is killed until {back:?}"));
        }
    }

    fn kill_agent(&mut self, place: usize) {
        if self.places[place].agent.is_up() {
            let back = self.soon();
            let there = &mut self.places[place];
            there.agent.crash();
            *there.agent_start.seen.lock().expect("not poisoned") = None;
            there.agent_back = Some(back);
            self.tell(format!("agent {place} is killed until {back:?}"));
        }
    }

    fn cut_links(&mut self) {
        let one_way = self.dice.percent(30);
        let side: Vec<bool> = (0..NODES).map(|_| self.dice.percent(50)).collect();
        self.tell(format!("cut {side:?}, one way: {one_way}"));
        for from in 0..NODES {
            for to in 0..NODES {
                if side[from] != side[to] && (!one_way || side[from]) {
                    self.net.cut(&host(from), &host(to));
                }
            }
        }
    }

    /// Sets the wall clock of a host by hours, months or a year, or back to when computers without a battery begin.
    pub(crate) fn set_clock_wrong(&mut self, place: usize) {
        let offsets = [-2 * HOUR, 2 * HOUR, 24 * 30 * HOUR, 24 * 365 * HOUR, 60 - system::BEGINNING as i64];
        let offset = offsets[self.dice.below(offsets.len())];
        self.tell(format!("the clock of host {place} is set wrong by {offset} s"));
        self.places[place].clock_offset = offset;
    }

    fn let_container_die(&mut self, place: usize) {
        let engine = self.places[place].agent_start.engine.clone();
        let running = engine.running();
        if !running.is_empty() {
            let task = running[self.dice.below(running.len())];
            let exit_code = self.dice.below(3) as i64;
            let error_bytes = if self.dice.percent(10) { self.dice.below(ERROR_BYTES_MAX) } else { 0 };
            self.tell(format!("the process of task {task} on host {place} ends with {exit_code} and an error of {error_bytes} bytes"));
            engine.die(task, exit_code, "x".repeat(error_bytes));
        }
    }

    /// A worker sends a change that is larger than what managers store and send to each other.
    fn send_oversized(&mut self, place: usize) {
        let bytes = MESSAGE_BYTES_MAX >> self.dice.below(8);
        let manager = self.dice.below(NODES);
        self.tell(format!("host {place} sends manager {manager} a container with a name of {bytes} bytes"));
        let port = self.places[place].agent_start.port.clone();
        self.places[place].agent.start_beside(async move {
            let (container, name, network) = ("c".into(), "x".repeat(bytes), ATTACHABLE.into());
            let attach = AttachRequest { container, name, network, addresses: vec![], aliases: vec![] };
            let answer =
                Peers::with_transport(Arc::new(port)).call::<_, AttachResponse>(&addr(manager), paths::NETWORKS_ATTACH, &attach).await;
            assert!(!matches!(answer, Ok(AttachResponse::Attached { .. })), "a name of {bytes} bytes was stored");
        });
    }
}
