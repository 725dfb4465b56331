//! Decides what a client learns of a source and of its errors.

use swarm_access::{REDACTED, View};
use swarm_state::{BackupSource, BackupSubject, DataLocation};
use swarm_types::{
    backup::BackupLocation,
    backup_status::{BackupSourceKind, BackupSourceName},
    claims::is_bind_path,
};

/// The state, the images and the data outside stacks need a role for the whole cluster.
#[must_use]
pub fn shows_backup_source(view: &View, source: &BackupSource) -> bool {
    view.principal.rights.covers(source.stack())
}

/// Hides the output of a dump command from a client that may not read logs, and the target from a client of named stacks.
#[must_use]
pub fn redact_backup_error(view: &View, error: &str) -> String {
    let mut error = error.to_owned();
    view.redact_error(&mut error);
    let Some(target) = view.state.backups().settings().map(|settings| &settings.target) else { return error };
    if !view.principal.rights.cluster {
        let address = match target.location() {
            Ok(BackupLocation::Directory(path)) => path,
            _ => "://",
        };
        if error.contains(address) {
            return "the target of the backups has a fault, which an admin of the cluster can read".to_owned();
        }
    }
    // The error of an S3 service may repeat the headers of the request.
    [&target.session_token, &target.access_key_id]
        .into_iter()
        .filter(|credential| credential.len() >= CREDENTIAL_CHARS_MIN)
        .fold(error, |error, credential| error.replace(credential.as_str(), REDACTED))
}

/// A shorter access key ID is the name of a user, such as `backup`, which also occurs in plain sentences.
const CREDENTIAL_CHARS_MIN: usize = 16;

pub(super) fn name_source(source: &BackupSource) -> BackupSourceName {
    let kind = match &source.subject {
        BackupSubject::State => BackupSourceKind::State,
        BackupSubject::Images => BackupSourceKind::Images,
        BackupSubject::Data(location) => return name_data(location),
    };
    BackupSourceName { kind, name: source.name().to_owned(), ..BackupSourceName::default() }
}

pub(super) fn name_data(DataLocation { name, stack, node, hostname, .. }: &DataLocation) -> BackupSourceName {
    let kind = if is_bind_path(name) { BackupSourceKind::Bind } else { BackupSourceKind::Volume };
    BackupSourceName { kind, name: name.clone(), node: hostname.clone(), node_id: Some(*node), stack: stack.clone() }
}
