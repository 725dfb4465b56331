//! Writes and reads the state as a stream of objects, so that neither side holds a second copy in memory.
//!
//! The stream is a format byte followed by frames. A frame is a four-byte big-endian length and a MessagePack value with field names. The
//! header comes first, then one frame per object, templates before their users. The object count in the header reveals truncation.

use crate::{Object, State};
use serde::{Deserialize, Serialize};
use std::io::{self, Read, Write};
use std::sync::{Arc, mpsc};
use std::thread;
use swarm_types::limits::SNAPSHOT_OBJECT_BYTES_MAX;

const FORMAT: u8 = 1;
/// Holds most tasks without a reallocation.
const USUAL_FRAME_BYTES: usize = 1000;
const GROUP_OBJECTS: u16 = 512;
const QUEUED_GROUPS_MAX: usize = 8;

#[derive(Serialize, Deserialize)]
struct Header {
    applied: u64,
    objects: u64,
    changed: Vec<(crate::Table, u64)>,
}

#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error("snapshot stream failed")]
    Io(#[from] io::Error),
    #[error("unknown snapshot format {0}")]
    Format(u8),
    /// An object is larger than [`SNAPSHOT_OBJECT_BYTES_MAX`], or the stream is not a snapshot.
    #[error("snapshot holds an object of {0} bytes")]
    Length(usize),
    #[error("could not encode an object of the snapshot")]
    Encode(#[from] rmp_serde::encode::Error),
    #[error("could not decode an object of the snapshot")]
    Decode(#[from] rmp_serde::decode::Error),
}

impl State {
    /// Writes the whole state. After an error the output is unusable.
    pub fn write_to(&self, out: &mut impl Write) -> Result<(), SnapshotError> {
        out.write_all(&[FORMAT])?;
        let payloads = self.secrets.rows.len() + self.configs.rows.len();
        let lists = self.specs.len() + self.nodes.len() + self.services.len() + self.tasks.len() + self.networks.len() + payloads;
        let objects = (lists + usize::from(self.cluster.is_some())) as u64;
        let changed = self.changed.iter().map(|(t, i)| (*t, *i)).collect();
        write_frame(out, &Header { applied: self.applied, objects, changed })?;
        if let Some(cluster) = &self.cluster {
            write_frame(out, &Object::Cluster(Arc::clone(cluster)))?;
        }
        for secret in self.secrets() {
            write_frame(out, &Object::Secret(Arc::clone(secret)))?;
        }
        for config in self.configs() {
            write_frame(out, &Object::Config(Arc::clone(config)))?;
        }
        for spec in self.specs.values() {
            write_frame(out, &Object::Spec(Arc::clone(spec)))?;
        }
        for network in self.networks.values() {
            write_frame(out, &Object::Network(Arc::clone(network)))?;
        }
        for node in self.nodes.values() {
            write_frame(out, &Object::Node(Arc::clone(node)))?;
        }
        for service in self.services.values() {
            write_frame(out, &Object::Service(Arc::clone(service)))?;
        }
        for task in self.tasks.values() {
            write_frame(out, &Object::Task(Arc::clone(task)))?;
        }
        Ok(())
    }

    /// Returns the size of a snapshot. Takes about as long as [`write_to`](Self::write_to).
    pub fn snapshot_bytes(&self) -> Result<u64, SnapshotError> {
        let mut counter = ByteCounter(0);
        self.write_to(&mut counter)?;
        Ok(counter.0)
    }

    /// Reads a whole state. Never returns a partial one.
    pub fn read_from(input: &mut impl Read) -> Result<Self, SnapshotError> {
        let mut format = [0];
        input.read_exact(&mut format)?;
        if format[0] != FORMAT {
            return Err(SnapshotError::Format(format[0]));
        }
        let header: Header = read_frame(input)?;
        let mut state = Self { applied: header.applied, ..Self::default() };
        // Decoding and indexing take about the same time, so they run in two threads.
        let (objects_tx, objects_rx) = mpsc::sync_channel::<Vec<Object>>(QUEUED_GROUPS_MAX);
        thread::scope(|scope| {
            thread::Builder::new().spawn_scoped(scope, || objects_rx.into_iter().flatten().for_each(|object| drop(state.put(object))))?;
            for first in (0..header.objects).step_by(GROUP_OBJECTS.into()) {
                let count = (header.objects - first).min(GROUP_OBJECTS.into());
                // The scope reports the panic of a receiver that is gone.
                drop(objects_tx.send((0..count).map(|_| read_frame(input)).collect::<Result<_, _>>()?));
            }
            drop(objects_tx);
            Ok::<_, SnapshotError>(())
        })?;
        state.changed = header.changed.into_iter().collect();
        Ok(state)
    }
}

struct ByteCounter(u64);

impl Write for ByteCounter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn write_frame<T: Serialize>(out: &mut impl Write, value: &T) -> Result<(), SnapshotError> {
    let mut bytes = Vec::with_capacity(USUAL_FRAME_BYTES);
    rmp_serde::encode::write_named(&mut bytes, value)?;
    let length = u32::try_from(bytes.len()).ok().filter(|_| bytes.len() <= SNAPSHOT_OBJECT_BYTES_MAX);
    out.write_all(&length.ok_or(SnapshotError::Length(bytes.len()))?.to_be_bytes())?;
    out.write_all(&bytes)?;
    Ok(())
}

fn read_frame<T: serde::de::DeserializeOwned>(input: &mut impl Read) -> Result<T, SnapshotError> {
    let mut length = [0; 4];
    input.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length) as usize;
    if length > SNAPSHOT_OBJECT_BYTES_MAX {
        return Err(SnapshotError::Length(length));
    }
    let mut bytes = vec![0; length];
    input.read_exact(&mut bytes)?;
    Ok(rmp_serde::from_slice(&bytes)?)
}

/// Compares tables and indexes, for tests and self-checks.
impl PartialEq for State {
    fn eq(&self, other: &Self) -> bool {
        self.applied == other.applied
            && self.cluster == other.cluster
            && self.nodes == other.nodes
            && self.managers == other.managers
            && self.services == other.services
            && self.tasks == other.tasks
            && self.specs == other.specs
            && self.secrets == other.secrets
            && self.configs == other.configs
            && self.services_by_name == other.services_by_name
            && self.networks == other.networks
            && self.networks_by_name == other.networks_by_name
            && self.ports == other.ports
            && self.addresses == other.addresses
            && self.changed == other.changed
            && self.specs.keys().all(|id| self.spec_uses(*id) == other.spec_uses(*id))
    }
}
