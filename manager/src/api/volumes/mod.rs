//! Serves the requests that reach the volumes on the nodes. All but the lists and the restores need
//! an admin of the cluster.

pub(super) mod backup_settings;
pub(super) mod backups;
pub(super) mod copies;
pub(super) mod list;
pub(super) mod records;
pub(super) mod restores;
pub(super) mod survey;
