//! Waits for the sidecars of services that have converged.
//!
//! For example, an update of `web` changes the format of its log, and the sidecar `logs` exits after
//! each start. The new task of `web` keeps running, so only the tasks of `logs` show the fault.

use super::{
    failures::SlotKey,
    moved_slots::{SlotKeys, confirm_slots},
    slots::is_running,
};
use crate::cli::{Cli, decode};
use crate::error::CliResult;
use crate::query::{Filters, escape};
use crate::wait::outlast_outage;
use std::collections::BTreeSet;
use std::time::Duration;
use swarm_types::{
    Service, Task,
    sidecar::{SIDECAR_LABEL, primary_name},
};

/// In this time the planner replaces a stopped sidecar, or moves a task beside which none fits.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(30);

/// Fails if a sidecar does not work beside a running task of one of the `services`, which are names
/// or ids. A sidecar that the client may not see does not count.
pub(super) async fn wait_for_sidecars(services: &[&str], cli: &Cli) -> CliResult {
    if services.is_empty() {
        return Ok(());
    }

    let slots = outlast_outage(async || read_sidecar_slots(services, cli).await).await?;
    let result = confirm_slots(&slots, PLACEMENT_TIMEOUT, cli).await;
    result.map_err(|error| error.context("a sidecar does not work"))
}

async fn read_sidecar_slots(services: &[&str], cli: &Cli) -> CliResult<SlotKeys> {
    let mut filters = Filters::default();
    filters.add("label", SIDECAR_LABEL);
    let sidecars: Vec<Service> =
        match cli.api.find_permitted_text(&filters.url("/services", &[])).await? {
            Some(text) => decode(text.as_bytes())?,
            None => Vec::new(),
        };

    let mut slots = SlotKeys::new();
    if sidecars.is_empty() {
        return Ok(slots);
    }

    for name_or_id in services {
        let path = format!("/services/{}", escape(name_or_id));
        let Some(primary) = cli.api.find::<Service>(&path).await? else { continue };

        for sidecar in &sidecars {
            if primary_name(&sidecar.spec.labels).as_ref() == Some(&primary.spec.name) {
                slots.insert(sidecar.spec.name.clone(), read_running_slots(&primary, cli).await?);
            }
        }
    }
    Ok(slots)
}

/// A service that is scaled to 0, or whose tasks have exited as intended, has no such slot.
async fn read_running_slots(service: &Service, cli: &Cli) -> CliResult<BTreeSet<SlotKey>> {
    let mut filters = Filters::default();
    filters.add("service", service.id.as_str());
    let tasks: Vec<Task> = cli.api.get(&filters.url("/tasks", &[])).await?;

    let is_global = service.spec.mode.is_global();
    let running = tasks.iter().filter(|task| is_running(task));
    Ok(running.map(|task| (task.slot, if is_global { task.node_id } else { None })).collect())
}
