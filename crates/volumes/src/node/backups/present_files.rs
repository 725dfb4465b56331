//! Explains why a restore leaves the files at its destination alone.
//!
//! For example, the only manager loses its state directory at noon, and `swarm restore` runs on the
//! same host. Its volume has the writes of the morning, which the backup of the night lacks. The
//! operator must know that before choosing between the two.

use crate::{
    error::{Result, refused},
    tree::{Inode, walk},
};
use std::fs::Metadata;
use swarm_protocol::volumes::VolumeError;
use swarm_types::Timestamp;

/// `subject` names the volume or the path, and `files` is its directory or its only file.
pub(super) fn refuse_present_files(
    subject: &str,
    files: Inode,
    backup_time: Option<Timestamp>,
) -> VolumeError {
    let changed_at = match find_last_change(files) {
        Ok(changed_at) => changed_at,
        Err(error) => {
            return refused(format!("{subject} already has files, whose age is unknown: {error}"));
        }
    };

    let comparison = match backup_time {
        Some(time) if changed_at > time => format!(" that are newer than the backup of {time}"),
        Some(time) => format!(" that are not newer than the backup of {time}"),
        None => String::new(),
    };
    refused(format!("{subject} already has files{comparison}; they last changed at {changed_at}"))
}

/// Reads the times of modification, which a restore and a move preserve. That of a directory shows a
/// deletion.
fn find_last_change(files: Inode) -> Result<Timestamp> {
    let mut changed_at = read_modification_time(&files.metadata)?;

    if files.metadata.is_dir() {
        walk(&files.into_directory()?, &mut |_, inode| {
            changed_at = changed_at.max(read_modification_time(&inode.metadata)?);
            Ok(())
        })?;
    }
    Ok(changed_at)
}

fn read_modification_time(metadata: &Metadata) -> Result<Timestamp> {
    Ok(Timestamp::from_system(metadata.modified()?))
}
