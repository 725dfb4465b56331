//! Watches that a slot never has two running containers on one host. They would write to the same
//! volumes.

use super::SERVICE;
use anyhow::{Result, ensure};
use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};
use swarm_testkit::{Host, Request};

/// An overlap that is shorter than this may go unnoticed.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);

/// Samples the running containers of a host until `stop` is set. The service must stop a task
/// before it starts the successor.
pub(super) fn watch(host: &Host, stop: &AtomicBool) -> Result<()> {
    while !stop.load(Ordering::Relaxed) {
        let containers = host.docker_api(&Request::get("/containers/json"))?.json()?;
        let names = containers
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(|container| container["Names"][0].as_str());
        let mut by_slot = BTreeMap::new();
        for name in names {
            // A task's container is named SERVICE.SLOT.TASK.
            let Some((slot, _)) =
                name.strip_prefix(&format!("/{SERVICE}.")).and_then(|rest| rest.split_once('.'))
            else {
                continue;
            };
            let other = by_slot.insert(slot, name);
            ensure!(
                other.is_none(),
                "{name} and {} run together on {}",
                other.unwrap_or_default(),
                host.hostname()
            );
        }
        thread::sleep(SAMPLE_INTERVAL);
    }
    Ok(())
}
