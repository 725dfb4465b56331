//! Decides what a client learns of a source and of its errors.

use swarm_access::View;
use swarm_state::{BackupSource, BackupSubject, DataLocation};
use swarm_types::{
    backups::status::{BackupSourceKind, BackupSourceName},
    claims::is_bind_path,
};

/// The state, the images and the data outside stacks need a role for the whole cluster.
#[must_use]
pub fn shows_backup_source(view: &View, source: &BackupSource) -> bool {
    view.principal.rights.covers(source.stack())
}

/// Hides the output of a dump command from a client that may not read logs, and the target from a
/// client of named stacks.
#[must_use]
pub fn redact_backup_error(view: &View, error: &str) -> String {
    let mut error = error.to_owned();
    view.redact_error(&mut error);
    view.redact_backup_target(error)
}

pub(crate) fn name_source(source: &BackupSource) -> BackupSourceName {
    let kind = match &source.subject {
        BackupSubject::State => BackupSourceKind::State,
        BackupSubject::Images => BackupSourceKind::Images,
        BackupSubject::Data(location) => return name_data(location),
    };
    BackupSourceName { kind, name: source.name().to_owned(), ..BackupSourceName::default() }
}

pub(super) fn name_data(
    DataLocation { name, stack, node, hostname, .. }: &DataLocation,
) -> BackupSourceName {
    let kind = if is_bind_path(name) { BackupSourceKind::Bind } else { BackupSourceKind::Volume };
    BackupSourceName {
        kind,
        name: name.clone(),
        node: hostname.clone(),
        // Storage that no task has mounted is on no node.
        node_id: if hostname.is_empty() { None } else { Some(*node) },
        stack: stack.clone(),
    }
}
