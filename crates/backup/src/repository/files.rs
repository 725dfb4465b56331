//! Opens and creates a repository, and accesses its files.

use super::cipher::{Cipher, hash, to_json};
use crate::{
    error::{Result, refused},
    store::{Bucket, Directory, Store, probe_target, require_marker},
};
use bytes::Bytes;
use rustic_core::{Id, repofile::ConfigFile};
use serde::de::DeserializeOwned;
use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Instant,
};
use swarm_backup_job::{LifecycleFault, Repository, STATE_REPOSITORY};
use swarm_types::backups::BackupLocation;

/// An irreducible polynomial of degree 53, which finds the boundaries of the chunks in a stream.
const CHUNKER_POLYNOMIAL: u64 = 0x003d_a335_8b4d_c173;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Folder {
    Keys,
    Packs,
    Indexes,
    Snapshots,
    /// Has a file for each pack that failed a check. restic ignores this folder.
    DamageMarks,
}

impl Folder {
    fn name(self) -> &'static str {
        match self {
            Self::Keys => "keys",
            Self::Packs => "data",
            Self::Indexes => "index",
            Self::Snapshots => "snapshots",
            Self::DamageMarks => "damaged",
        }
    }
}

pub(crate) struct OpenRepository {
    pub(crate) cipher: Cipher,
    pub(super) location: Repository,
    /// Each write goes through [`Self::writable_store`].
    pub(super) store: Box<dyn Store>,
    pub(super) owner_checked_at: Cell<Option<Instant>>,
    /// Tells a target that refuses a read from a damaged file. Both errors are refusals.
    pub(super) has_failed_read: Cell<bool>,
}

pub(crate) fn new_config() -> ConfigFile {
    ConfigFile::new(2, Id::random().into(), CHUNKER_POLYNOMIAL)
}

impl OpenRepository {
    pub(crate) fn open(location: &Repository) -> Result<Self> {
        let repository = Self::connect(location)?;
        if !repository.has_config(&location.path)? {
            return Err(refused(format!(
                "{} has no backups in {}/",
                location.target.url, location.path
            )));
        }
        Ok(repository)
    }

    pub(crate) fn open_or_create(location: &Repository) -> Result<Self> {
        let repository = Self::connect(location)?;
        repository.writable_store()?;

        if !repository.has_config(&location.path)? {
            repository.require_target()?;
            repository.create()?;
        }
        Ok(repository)
    }

    /// Returns the size of all files of the repository, whether or not an index lists them.
    pub(crate) fn measure(location: &Repository) -> Result<u64> {
        let repository = Self::connect(location)?;
        repository.require_target()?;

        let objects = repository.store.list(&location.path)?;
        Ok(objects.iter().map(|(_, bytes)| bytes).sum())
    }

    pub(crate) fn list_snapshot_ids(location: &Repository) -> Result<BTreeSet<String>> {
        let snapshots = Self::connect(location)?.list(Folder::Snapshots)?;
        Ok(snapshots.keys().map(|id| id.to_hex().to_string()).collect())
    }

    pub(crate) fn find_lifecycle_fault(location: &Repository) -> Result<Option<LifecycleFault>> {
        Self::connect(location)?.store.find_lifecycle_fault()
    }

    /// Fails for an empty mount point, which would look like a missing repository.
    fn require_target(&self) -> Result {
        if self.has_config(STATE_REPOSITORY)? {
            return Ok(());
        }

        let advice = "mount it on each manager, or run `swarm backup enable` to start anew";
        Err(refused(format!("{} has no backups any more; {advice}", self.location.target.url)))
    }

    /// The configuration goes last, so that the operation can be repeated after an interruption.
    pub(crate) fn remove_if_empty(&self) -> Result {
        let keys = self.list(Folder::Keys)?;
        let objects = self.store.list(&self.location.path)?;
        let has_only_keys_and_config = objects.len() == keys.len() + 1;
        if !has_only_keys_and_config {
            return Ok(());
        }

        for id in keys.into_keys() {
            self.remove(Folder::Keys, id)?;
        }
        self.writable_store()?.remove(&format!("{}/config", self.location.path))
    }

    pub(crate) fn prepare(location: &Repository) -> Result {
        let repository = Self::connect(location)?;
        let exists = repository.has_config(&location.path)?;
        let store = repository.writable_store()?;
        store.create_root()?;
        probe_target(store, location.target.location().map_err(refused)?)?;

        if exists { Ok(()) } else { repository.create() }
    }

    pub(crate) fn probe(location: &Repository, marker: u64) -> Result {
        let repository = Self::connect(location)?;
        let store = repository.writable_store()?;

        // A directory that is not the shared one must stay as it is.
        require_marker(store, marker)?;
        probe_target(store, location.target.location().map_err(refused)?)
    }

    pub(crate) fn connect(location: &Repository) -> Result<Self> {
        if location.path.split('/').any(|name| matches!(name, "" | "." | "..")) {
            return Err(refused(format!(
                "{:?} is not a valid path for a repository",
                location.path
            )));
        }

        let store: Box<dyn Store> = match location.target.location().map_err(refused)? {
            BackupLocation::Bucket { name, prefix } => {
                Box::new(Bucket::new(&location.target, name, prefix)?)
            }
            BackupLocation::Directory(path) => Box::new(Directory(path.into())),
        };
        Ok(Self::in_store(location, store))
    }

    /// Ignores the target of `location`.
    pub(crate) fn in_store(location: &Repository, store: Box<dyn Store>) -> Self {
        Self {
            cipher: Cipher::derive(&location.key, &location.path),
            location: location.clone(),
            store,
            owner_checked_at: Cell::new(None),
            has_failed_read: Cell::new(false),
        }
    }

    #[cfg(test)]
    pub(crate) fn with_store(self, store: Box<dyn Store>) -> Self {
        Self { store, ..self }
    }

    fn has_config(&self, repository: &str) -> Result<bool> {
        let cipher = Cipher::derive(&self.location.key, repository);
        match self.store.read(&format!("{repository}/config"), None)? {
            Some(sealed) if cipher.unseal(&sealed).is_none() => Err(refused(format!(
                "the key does not open the backups in {}",
                self.location.target.url
            ))),
            config => Ok(config.is_some()),
        }
    }

    /// Two leaders may do this at once, because both derive the same key.
    fn create(&self) -> Result {
        self.add_key_file()?;

        self.writable_store()?.write(
            &format!("{}/config", self.location.path),
            self.cipher.seal(&to_json(&new_config())).into(),
        )
    }

    pub(crate) fn writable_store(&self) -> Result<&dyn Store> {
        if self.location.is_read_only {
            return Err(refused(format!("{} is read-only", self.location.target.url)));
        }

        self.require_recent_ownership()?;
        Ok(&*self.store)
    }

    pub(crate) fn path_of(&self, folder: Folder, id: Id) -> String {
        let name = id.to_hex();
        let shard =
            if folder == Folder::Packs { format!("{}/", &name[..2]) } else { String::new() };
        format!("{}/{}/{shard}{}", self.location.path, folder.name(), name.as_str())
    }

    /// Returns the size of each file.
    pub(crate) fn list(&self, folder: Folder) -> Result<BTreeMap<Id, u64>> {
        let objects = self.store.list(&format!("{}/{}", self.location.path, folder.name()))?;
        Ok(objects
            .into_iter()
            .filter_map(|(name, bytes)| Some((name.parse().ok()?, bytes)))
            .collect())
    }

    pub(super) fn read(
        &self,
        folder: Folder,
        id: Id,
        range: Option<Range<u64>>,
    ) -> Result<Option<Bytes>> {
        let outcome = self.store.read(&self.path_of(folder, id), range);
        outcome.inspect_err(|_| self.has_failed_read.set(true))
    }

    /// Returns `None` for a file that is missing or does not match its name.
    pub(crate) fn read_intact(&self, folder: Folder, id: Id) -> Result<Option<Bytes>> {
        Ok(self.read(folder, id, None)?.filter(|data| hash(data) == id))
    }

    /// Returns `None` for a file that is invalid, does not match its name, or has more than
    /// `json_bytes_max` of JSON.
    pub(super) fn decode<T: DeserializeOwned>(
        &self,
        id: Id,
        sealed: &[u8],
        json_bytes_max: usize,
    ) -> Option<T> {
        if hash(sealed) != id {
            return None;
        }
        self.cipher.unseal_json(sealed, json_bytes_max)
    }

    /// Names the file after its contents, so it replaces no other contents.
    pub(crate) fn add(&self, folder: Folder, data: Vec<u8>) -> Result<Id> {
        let store = self.writable_store()?;
        if folder == Folder::Packs {
            store.require_space()?;
        }

        let id = hash(&data);
        store.write(&self.path_of(folder, id), data.into())?;
        Ok(id)
    }

    /// Fails if a backup of that size would take the space that is left for the state.
    pub(crate) fn require_room_for_state(&self, bytes: u64) -> Result {
        if self.location.path == STATE_REPOSITORY {
            Ok(())
        } else {
            self.store.require_room_for_state(bytes)
        }
    }

    pub(crate) fn remove(&self, folder: Folder, id: Id) -> Result {
        self.writable_store()?.remove(&self.path_of(folder, id))
    }

    pub(crate) fn remove_partial_files(&self) -> Result {
        self.writable_store()?.remove_partial_objects(&self.location.path)
    }

    /// The next backup saves the blobs of a marked pack again. A read-only repository stays as it
    /// is.
    pub(crate) fn set_damage_mark(&self, pack: Id, is_damaged: bool) -> Result {
        let Ok(store) = self.writable_store() else { return Ok(()) };
        let path = self.path_of(Folder::DamageMarks, pack);
        if is_damaged { store.write(&path, Bytes::from_static(b"\n")) } else { store.remove(&path) }
    }
}
