//! Logs the objects that each new state has changed, with `SIM_LOG=swarm_simulation::changes=trace`.

use swarm_state::State;
use swarm_types::Version;
use tracing::{Level, trace};

pub(crate) fn log_changes(before: &State, now: &State) {
    if !tracing::enabled!(Level::TRACE) {
        return;
    }

    let is_new = |version: Version| version.index > before.applied();
    for node in now.nodes().filter(|node| is_new(node.api.version)) {
        trace!("{node:?}");
    }
    for service in now.services().filter(|service| is_new(service.version)) {
        trace!("{service:?}");
    }
    for volume in now.volumes().iter().filter(|volume| is_new(volume.version)) {
        trace!("{volume:?}");
    }
    for stack in now.stacks().iter().filter(|stack| is_new(stack.version)) {
        trace!(stack.name, "{:?}", stack.deployment);
    }
    for task in now.tasks().filter(|task| is_new(task.version)) {
        trace!(service = now.spec(task.spec).map(|spec| &spec.service_name), "{task:?}");
    }
}
