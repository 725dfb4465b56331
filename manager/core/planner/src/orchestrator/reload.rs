//! Gives new versions of secrets and configs to the tasks of a service with `swarm.reload`.
//!
//! A live task is not outdated. It moves to the current template, and its agent then rewrites its
//! files and sends the signal. A task counts as outdated if admission refuses that.

use super::service_pass::ServicePass;
use crate::slots::SlotKey;
use swarm_specs::predicates::is_live;

pub(super) fn reload_slot(pass: &mut ServicePass<'_, '_>, key: SlotKey) {
    let service = pass.service();
    for task in pass.tasks(key).iter().filter(|task| is_live(task)) {
        let desired = service.spec_for(task);
        let old = pass.planning.template(task.spec);
        let has_other_versions =
            old.is_some_and(|old| old.spec.payload_versions != desired.payload_versions);
        if has_other_versions && !pass.is_outdated(task) {
            pass.edit(key, task.id, |task| task.spec = desired.template);
        }
    }
}
