//! Derives the typed causes that releases up to 0.3 do not write, from their texts.
//!
//! For example, a leader of 0.3 replicates a task with the error "task: non-zero exit (3)". This
//! manager stores it with the kind `Exit`. A manager of 0.3 also drops the causes of the reports
//! that it relays, so the leader passes each report through this module.

mod backups;
mod nodes;
mod rollbacks;
mod tasks;
mod updates;

pub use backups::derive_backup_fault;
pub use nodes::derive_node_causes;
pub(super) use rollbacks::add_rollback_targets;
pub use tasks::derive_task_cause;

use crate::Object;
use std::sync::Arc;

/// Returns `None` if the object lacks no cause.
pub(super) fn convert(object: &Object) -> Option<Object> {
    match object {
        Object::Task(task) => tasks::convert(task).map(Arc::new).map(Object::Task),
        Object::Service(service) => updates::convert(service).map(Arc::new).map(Object::Service),
        Object::Node(node) => nodes::convert(node).map(Arc::new).map(Object::Node),
        Object::BackupSource(source) => {
            backups::convert(source).map(Arc::new).map(Object::BackupSource)
        }
        _ => None,
    }
}
