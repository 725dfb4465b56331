//! Tries each kind of request of [`Store`], and checks its result.
//!
//! For example, a proxy before the bucket drops the header `Range`. `swarm backup enable` then
//! fails, and not the backup of the next night.

use super::objects::{Store, TOP_FOLDERS};
use crate::error::{Result, refused};
use bytes::Bytes;
use std::ops::Range;
use swarm_backup_job::STATE_REPOSITORY;
use swarm_types::backups::BackupLocation;

/// Exceeds the default limit of nginx for an upload. A whole pack would take a slow line longer
/// than the command waits.
const LARGE_OBJECT_BYTES: usize = (1 << 20) + 1;
/// Has neither the first byte nor the last one.
const RANGE: Range<usize> = 3..11;
const SMALL_OBJECT: &[u8] = b"a probe of `swarm backup enable`\n";

/// Leaves no object, unless the target refuses the deletion.
pub(crate) fn probe_target(store: &dyn Store, location: BackupLocation<'_>) -> Result {
    probe_folder(store, STATE_REPOSITORY, vec![0; LARGE_OBJECT_BYTES].into())?;

    if let BackupLocation::Bucket { .. } = location {
        for folder in TOP_FOLDERS.into_iter().filter(|folder| *folder != STATE_REPOSITORY) {
            probe_folder(store, folder, Bytes::from_static(b"\n"))?;
        }
    }
    Ok(())
}

pub(crate) fn place_marker(store: &dyn Store, marker: u64) -> Result {
    store.create_root()?;
    attempt("an upload", store.write(&marker_path(marker), SMALL_OBJECT.into()))
}

pub(crate) fn require_marker(store: &dyn Store, marker: u64) -> Result {
    match attempt("a download", store.read(&marker_path(marker), None))? {
        Some(_) => Ok(()),
        None => Err(refused(
            "it does not see a file that the leader has written there; \
             give each manager the same storage at that address",
        )),
    }
}

pub(crate) fn remove_marker(store: &dyn Store, marker: u64) -> Result {
    attempt("a deletion", store.remove(&marker_path(marker)))
}

fn marker_path(marker: u64) -> String {
    format!("{STATE_REPOSITORY}/probes/{marker:016x}")
}

fn probe_folder(store: &dyn Store, parent: &str, first_contents: Bytes) -> Result {
    // Two commands may run at once. Like a pack, the object lies a level below the listed folder.
    let name = format!("{:016x}", rand::random::<u64>());
    let folder = format!("{parent}/probes");
    let path = format!("{folder}/00/{name}");

    attempt("an upload", store.write(&path, first_contents))?;
    let outcome = probe_object(store, &folder, &name, &path);
    let removal = attempt("a deletion", store.remove(&path));
    outcome.and(removal)?;

    expect("the download of a deleted object", store.read(&path, None), Option::is_none)
}

fn probe_object(store: &dyn Store, folder: &str, name: &str, path: &str) -> Result {
    attempt("the replacement of an object", store.write(path, SMALL_OBJECT.into()))?;
    expect("a download", store.read(path, None), |data| data.as_deref() == Some(SMALL_OBJECT))?;

    let part = store.read(path, Some(RANGE.start as u64..RANGE.end as u64));
    expect("the download of a range", part, |data| data.as_deref() == Some(&SMALL_OBJECT[RANGE]))?;

    let entry = (name.to_owned(), SMALL_OBJECT.len() as u64);
    expect("a listing", store.list(folder), |objects| objects.contains(&entry))
}

fn attempt<T>(request: &str, outcome: Result<T>) -> Result<T> {
    outcome.map_err(|error| refused(format!("backups need {request}, which has failed: {error}")))
}

fn expect<T>(request: &str, outcome: Result<T>, is_right: impl FnOnce(&T) -> bool) -> Result {
    if is_right(&attempt(request, outcome)?) {
        Ok(())
    } else {
        Err(refused(format!("backups need {request}, for which the target gives a wrong result")))
    }
}
