//! Stores the assignment and the task records in sled, for a restarted agent.
//!
//! The store is only a cache: the managers have the assignment, and the containers carry their task
//! ids. Writes are therefore flushed in the background, within [`FLUSH_DELAY`]. A corrupt database
//! is renamed and replaced by an empty one, and a full disk disables the store. Neither keeps the
//! agent from starting.

#![expect(clippy::disallowed_methods, reason = "these files are in the state directory")]

use super::{
    record::{RecordsById, TaskRecord},
    upgrade,
};
use crate::executor::NodeContext;
use imbl::{OrdMap, ordmap::DiffItem};
use serde::{Serialize, de::DeserializeOwned};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};
use swarm_files::ignore_not_found;
use swarm_protocol::{
    AgentView, AssignedTask, Generation, NetworkEndpoint, NetworkService, NetworkTable,
    NetworkView, NodeNetwork, SharedSpec,
    proxy::{ProxyConfig, RoutedTask},
};
use swarm_types::msgpack::MessagePack as _;
use swarm_types::{NetworkId, NodeId, SpecId, TaskId};

pub(super) const FLUSH_DELAY: Duration = Duration::from_millis(200);

/// A cancelled `open` still runs to completion, and sled's threads hold the lock for some
/// milliseconds after a close.
const LOCK_WAIT: Duration = Duration::from_secs(2);
const LOCK_RETRY: Duration = Duration::from_millis(10);

/// A node's records are far smaller.
const CACHE_BYTES: u64 = 4 << 20;

#[derive(Debug, thiserror::Error)]
pub enum RecordStoreError {
    #[error("could not open the task records in {path}, which another agent uses")]
    Locked {
        path: PathBuf,
        #[source]
        source: sled::Error,
    },
    #[error("could not open the task records in {path}")]
    Open {
        path: PathBuf,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    #[error("could not write task records")]
    Write(#[from] sled::Error),
    #[error("could not encode a task record")]
    Encode(#[from] rmp_serde::encode::Error),
    #[error("could not write task records to disk")]
    Sync(#[from] std::io::Error),
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct StoredState {
    pub(super) view: AgentView,
    pub(super) records: RecordsById,
    pub(super) node: Option<NodeContext>,
}

#[derive(Clone)]
pub(super) struct RecordStore {
    /// `None` discards all writes.
    disk: Option<Disk>,
}

#[derive(Clone)]
struct Disk {
    db: sled::Db,
    dir: PathBuf,
}

const OWNER: &str = "owner";
const NODE: &str = "node";
const GENERATION: &str = "generation";
const SPEC: &str = "spec/";
const TASK: &str = "task/";
const RECORD: &str = "record/";
const NETWORK: &str = "network/";
const ENDPOINT: &str = "endpoint/";
const SERVICE: &str = "service/";
const ROUTED_TASK: &str = "routed-task/";
const DATA_PATH_NODES: &str = "data-path-nodes";
const CLAIMS: &str = "claims";
const HOSTS: &str = "hosts";
const DATA_PATH_PORT: &str = "data-path-port";

impl RecordStore {
    pub(super) fn disabled() -> Self {
        Self { disk: None }
    }

    pub(super) fn is_persistent(&self) -> bool {
        self.disk.is_some()
    }

    /// Discards the records of any node other than `owner`. Blocks.
    pub(super) fn open(dir: &Path, owner: NodeId) -> Result<(Self, StoredState), RecordStoreError> {
        let refused = |source: Box<dyn std::error::Error + Send + Sync>| RecordStoreError::Open {
            path: dir.to_owned(),
            source,
        };
        make_private(dir).map_err(|error| refused(error.into()))?;

        match Self::read_unlocked(dir, owner) {
            Ok(opened) => return Ok(opened),
            Err(LoadError::Locked(source)) => {
                return Err(RecordStoreError::Locked { path: dir.to_owned(), source });
            }
            Err(LoadError::Io(error)) => return Err(refused(error.into())),
            Err(LoadError::Corrupt(why)) => {
                let destination = dir.with_extension("broken");
                tracing::error!(
                    error = %why,
                    destination = %destination.display(),
                    "task records are unreadable; starting with an empty database"
                );
                quarantine(dir, &destination).map_err(|error| refused(error.into()))?;
            }
        }

        Self::read(dir, owner).map_err(|error| match error {
            LoadError::Locked(error) | LoadError::Io(error) => refused(error.into()),
            LoadError::Corrupt(why) => refused(why.into()),
        })
    }

    fn read_unlocked(dir: &Path, owner: NodeId) -> Result<(Self, StoredState), LoadError> {
        let deadline = Instant::now() + LOCK_WAIT;
        loop {
            match Self::read(dir, owner) {
                // Polls, because sled cannot wait for its lock.
                Err(LoadError::Locked(_)) if Instant::now() < deadline => {
                    std::thread::sleep(LOCK_RETRY)
                }
                read => return read,
            }
        }
    }

    fn read(dir: &Path, owner: NodeId) -> Result<(Self, StoredState), LoadError> {
        // sled panics on corrupt pages.
        let opened = std::panic::catch_unwind(|| {
            let db = sled::Config::new()
                .path(dir)
                .mode(sled::Mode::LowSpace)
                .cache_capacity(CACHE_BYTES)
                .flush_every_ms(None)
                .open()?;
            let disk = Disk { db, dir: dir.to_owned() };
            let found = disk.load(owner)?;
            Ok((Self { disk: Some(disk) }, found))
        });
        opened.unwrap_or_else(|_| Err(LoadError::Corrupt("the database panicked".into())))
    }

    /// Writes the difference between two assignments atomically.
    pub(super) fn save_view(
        &self,
        old: &AgentView,
        new: &AgentView,
    ) -> Result<(), RecordStoreError> {
        let Some(Disk { db, .. }) = &self.disk else { return Ok(()) };
        let mut batch = sled::Batch::default();

        let gone_specs = old.specs.keys().filter(|id| !new.specs.contains_key(id));
        gone_specs.for_each(|id| batch.remove(spec_key(*id).as_bytes()));
        for (id, spec) in &new.specs {
            if !old.specs.get(id).is_some_and(|held| Arc::ptr_eq(held, spec)) {
                batch.insert(spec_key(*id).as_bytes(), spec.to_msgpack()?);
            }
        }

        if !Arc::ptr_eq(&old.tasks, &new.tasks) {
            let gone_tasks = old.tasks.keys().filter(|id| !new.tasks.contains_key(id));
            gone_tasks.for_each(|id| batch.remove(task_key(*id).as_bytes()));
            for (id, task) in &*new.tasks {
                if old.tasks.get(id) != Some(task) {
                    batch.insert(task_key(*id).as_bytes(), encode(task)?);
                }
            }
        }

        save_networks(&mut batch, &old.networks, &new.networks)?;
        if !Arc::ptr_eq(&old.claims, &new.claims) && old.claims != new.claims {
            batch.insert(CLAIMS, encode(&new.claims)?);
        }

        batch.insert(GENERATION, encode(&new.generation)?);
        Ok(db.apply_batch(batch)?)
    }

    pub(super) fn save_record(
        &self,
        id: TaskId,
        record: &TaskRecord,
    ) -> Result<(), RecordStoreError> {
        let Some(Disk { db, .. }) = &self.disk else { return Ok(()) };
        db.insert(record_key(id), encode(record)?)?;
        Ok(())
    }

    pub(super) fn delete_record(&self, id: TaskId) -> Result<(), RecordStoreError> {
        let Some(Disk { db, .. }) = &self.disk else { return Ok(()) };
        db.remove(record_key(id))?;
        Ok(())
    }

    pub(super) fn save_node(&self, node: &NodeContext) -> Result<(), RecordStoreError> {
        let Some(Disk { db, .. }) = &self.disk else { return Ok(()) };
        db.insert(NODE, encode(node)?)?;
        Ok(())
    }

    /// Deletes everything except the owner.
    pub(super) fn clear(&self, owner: NodeId) -> Result<(), RecordStoreError> {
        let Some(Disk { db, .. }) = &self.disk else { return Ok(()) };
        db.clear()?;
        db.insert(OWNER, encode(&owner)?)?;
        Ok(())
    }

    /// Blocks until all changes are durable.
    pub(super) fn flush(&self) -> Result<(), RecordStoreError> {
        let Some(Disk { db, dir }) = &self.disk else { return Ok(()) };
        db.flush()?;
        // sled's flush does not wait for the disk.
        fs::File::open(dir.join("db"))?.sync_data()?;
        Ok(())
    }
}

impl Disk {
    fn load(&self, owner: NodeId) -> Result<StoredState, LoadError> {
        if self.value::<NodeId>(OWNER)? != Some(owner) {
            self.db.clear()?;
            self.db.insert(OWNER, encode(&owner)?)?;
            return Ok(StoredState::default());
        }

        let view = AgentView {
            generation: self.value::<Generation>(GENERATION)?.unwrap_or_default(),
            specs: self.load_specs()?.into_iter().map(|spec| (spec.id, Arc::new(spec))).collect(),
            tasks: Arc::new(self.values::<AssignedTask>(TASK)?.map(|t| (t.id, t)).collect()),
            networks: self.load_networks()?,
            claims: self.value(CLAIMS)?.unwrap_or_default(),
        };
        if let Some(task) = view.tasks.values().find(|task| !view.specs.contains_key(&task.spec)) {
            return Err(LoadError::Corrupt(format!("the template of task {} is missing", task.id)));
        }

        let records = self.load_records(&view)?;
        Ok(StoredState { view, records, node: self.value(NODE)? })
    }

    fn load_records(&self, view: &AgentView) -> Result<RecordsById, LoadError> {
        let mut records = RecordsById::new();
        for entry in self.db.scan_prefix(RECORD) {
            let (key, value) = entry?;
            let id = parse_task_id(&key, RECORD)?;

            let record = upgrade::read_record(&value, id, view);
            if let Some(record) = record.map_err(|error| LoadError::Corrupt(error.to_string()))? {
                records.insert(id, record);
            }
        }
        Ok(records)
    }

    fn load_specs(&self) -> Result<Vec<SharedSpec>, LoadError> {
        let mut specs = Vec::new();
        for value in self.db.scan_prefix(SPEC).values() {
            let spec = SharedSpec::from_msgpack(&value?);
            specs.push(spec.map_err(|error| LoadError::Corrupt(error.to_string()))?);
        }
        Ok(specs)
    }

    fn load_networks(&self) -> Result<NetworkView, LoadError> {
        let mut tables: BTreeMap<NetworkId, NetworkTable> = self
            .values::<NodeNetwork>(NETWORK)?
            .map(|network| (network.id, NetworkTable::new(network)))
            .collect();

        let lost = |id| LoadError::Corrupt(format!("network {id} is missing"));
        for endpoint in self.values::<Arc<NetworkEndpoint>>(ENDPOINT)? {
            let table = tables.get_mut(&endpoint.network).ok_or_else(|| lost(endpoint.network))?;
            table.endpoints.insert(endpoint.task, endpoint);
        }
        for service in self.values::<Arc<NetworkService>>(SERVICE)? {
            let table = tables.get_mut(&service.network).ok_or_else(|| lost(service.network))?;
            table.services.insert(service.service, service);
        }

        Ok(NetworkView {
            tables: tables.into_iter().map(|(id, table)| (id, Arc::new(table))).collect(),
            nodes: self.value(DATA_PATH_NODES)?.unwrap_or_default(),
            data_path_port: self.value(DATA_PATH_PORT)?.unwrap_or_default(),
            proxy: ProxyConfig {
                tasks: self.by_task::<Arc<RoutedTask>>(ROUTED_TASK)?.into(),
                ..ProxyConfig::default()
            },
            hosts: self.value(HOSTS)?.unwrap_or_default(),
        })
    }

    fn by_task<T: DeserializeOwned>(&self, prefix: &str) -> Result<BTreeMap<TaskId, T>, LoadError> {
        let read = |entry: sled::Result<(sled::IVec, sled::IVec)>| {
            let (key, value) = entry?;
            Ok((parse_task_id(&key, prefix)?, decode(&value)?))
        };
        self.db.scan_prefix(prefix).map(read).collect()
    }

    fn value<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, LoadError> {
        self.db.get(key)?.map(|value| decode(&value)).transpose()
    }

    fn values<T: DeserializeOwned>(
        &self,
        prefix: &str,
    ) -> Result<impl Iterator<Item = T> + use<T>, LoadError> {
        let values: Result<Vec<T>, LoadError> =
            self.db.scan_prefix(prefix).values().map(|value| decode(&value?)).collect();
        values.map(Vec::into_iter)
    }
}

/// Skips the tables that both views share.
fn save_networks(
    batch: &mut sled::Batch,
    old: &NetworkView,
    new: &NetworkView,
) -> Result<(), RecordStoreError> {
    let ids: BTreeSet<&NetworkId> = old.tables.keys().chain(new.tables.keys()).collect();
    for id in ids {
        let before = old.tables.get(id);
        let after = new.tables.get(id);
        if let (Some(before), Some(after)) = (before, after)
            && Arc::ptr_eq(before, after)
        {
            continue;
        }

        if before.map(|table| &table.network) != after.map(|table| &table.network) {
            let key = format!("{NETWORK}{id}");
            match after {
                Some(table) => batch.insert(key.as_bytes(), encode(&table.network)?),
                None => batch.remove(key.as_bytes()),
            }
        }

        let endpoints = |table: Option<&Arc<NetworkTable>>| {
            table.map(|table| table.endpoints.clone()).unwrap_or_default()
        };
        save_map(batch, &endpoints(before), &endpoints(after), |task| {
            format!("{ENDPOINT}{id}/{task}")
        })?;

        let services = |table: Option<&Arc<NetworkTable>>| {
            table.map(|table| table.services.clone()).unwrap_or_default()
        };
        save_map(batch, &services(before), &services(after), |service| {
            format!("{SERVICE}{id}/{service}")
        })?;
    }

    // The data plane needs the tasks after a restart. The routes and certificates have secrets, and
    // stay in memory.
    save_map(batch, &old.proxy.tasks, &new.proxy.tasks, |task| format!("{ROUTED_TASK}{task}"))?;

    if !Arc::ptr_eq(&old.nodes, &new.nodes) {
        batch.insert(DATA_PATH_NODES, encode(&new.nodes)?);
    }
    if !old.hosts.ptr_eq(&new.hosts) && old.hosts != new.hosts {
        batch.insert(HOSTS, encode(&new.hosts)?);
    }
    if old.data_path_port != new.data_path_port {
        batch.insert(DATA_PATH_PORT, encode(&new.data_path_port)?);
    }

    Ok(())
}

fn save_map<K: Ord, V: Serialize + PartialEq>(
    batch: &mut sled::Batch,
    old: &OrdMap<K, V>,
    new: &OrdMap<K, V>,
    key: impl Fn(&K) -> String,
) -> Result<(), RecordStoreError> {
    for change in old.diff(new) {
        match change {
            DiffItem::Remove(gone, _) => batch.remove(key(gone).as_bytes()),
            DiffItem::Add(id, value) | DiffItem::Update { new: (id, value), .. } => {
                batch.insert(key(id).as_bytes(), encode(value)?)
            }
        }
    }
    Ok(())
}

fn spec_key(id: SpecId) -> String {
    format!("{SPEC}{id}")
}

fn task_key(id: TaskId) -> String {
    format!("{TASK}{id}")
}

fn record_key(id: TaskId) -> String {
    format!("{RECORD}{id}")
}

fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, rmp_serde::encode::Error> {
    swarm_types::msgpack::to_vec(value)
}

fn parse_task_id(key: &[u8], prefix: &str) -> Result<TaskId, LoadError> {
    let id = std::str::from_utf8(&key[prefix.len()..]).ok().and_then(|id| id.parse().ok());
    id.ok_or_else(|| LoadError::Corrupt("a record without an id".into()))
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, LoadError> {
    rmp_serde::from_slice(bytes).map_err(|error| LoadError::Corrupt(error.to_string()))
}

/// Renames a corrupt database. Only the most recent one is kept.
fn quarantine(dir: &Path, destination: &Path) -> std::io::Result<()> {
    ignore_not_found(fs::remove_dir_all(destination))?;
    fs::rename(dir, destination)?;
    make_private(dir)
}

/// Restricts the directory to its owner, because task templates can contain passwords in their
/// environment.
fn make_private(dir: &Path) -> std::io::Result<()> {
    fs::create_dir_all(dir)?;
    fs::set_permissions(dir, fs::Permissions::from_mode(0o700))
}

/// Deletes a database that is no longer updated, so that a restarted agent does not trust stale
/// records.
pub(super) fn discard(dir: &Path) {
    if let Err(error) = ignore_not_found(fs::remove_dir_all(dir)) {
        tracing::error!(dir = %dir.display(), %error, "could not delete the stale task records");
    }
}

enum LoadError {
    Locked(sled::Error),
    Io(sled::Error),
    Corrupt(String),
}

impl From<sled::Error> for LoadError {
    fn from(error: sled::Error) -> Self {
        match error {
            sled::Error::Io(ref io) if io.to_string().starts_with("could not acquire lock") => {
                Self::Locked(error)
            }
            sled::Error::Io(_) => Self::Io(error),
            error => Self::Corrupt(error.to_string()),
        }
    }
}

impl From<rmp_serde::encode::Error> for LoadError {
    fn from(error: rmp_serde::encode::Error) -> Self {
        Self::Corrupt(error.to_string())
    }
}

#[cfg(test)]
mod tests;
