//! Writes and reads the state as a stream of objects, so that neither side holds a second copy in
//! memory.
//!
//! The stream is a format byte followed by frames. A frame is a four-byte big-endian length and a
//! MessagePack value with field names. The header comes first, then one frame per object, templates
//! before their users. The object count in the header reveals truncation.
//!
//! The streams are trait objects, so that only this crate compiles the codec of the objects.

use crate::{
    AccessTables, AlertTables, BackupTables, NewerState, Object, StackTables, State, VolumeTables,
    upgrade,
};
use serde::{Deserialize, Serialize};
use std::io::{self, Read, Write};
use std::sync::{Arc, mpsc};
use std::thread;
use swarm_types::{
    framing::{FrameTooLarge, Framing, FramingError},
    limits::SNAPSHOT_OBJECT_BYTES_MAX,
};

const FORMAT: u8 = 1;
const FRAMING: Framing = Framing::with_max(SNAPSHOT_OBJECT_BYTES_MAX);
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
    #[error(transparent)]
    Newer(#[from] NewerState),
    #[error("could not encode an object of the snapshot")]
    Encode(#[from] rmp_serde::encode::Error),
    #[error("could not decode an object of the snapshot")]
    Decode(#[from] rmp_serde::decode::Error),
}

impl From<FramingError> for SnapshotError {
    fn from(error: FramingError) -> Self {
        match error {
            FramingError::TooLarge(FrameTooLarge(bytes)) => Self::Length(bytes),
            FramingError::Io(error) => Self::Io(error),
        }
    }
}

impl State {
    /// Writes the whole state, for a snapshot or a backup. After an error the output is unusable.
    #[deny(unused_variables, reason = "a table that is not written would be lost")]
    pub fn write_to(&self, out: &mut dyn Write) -> Result<(), SnapshotError> {
        // The pattern has no `..`, so a new field does not compile until it is listed. Only the
        // indexes that `put` rebuilds get a `_`.
        let Self {
            applied,
            changed,
            cluster,
            secrets,
            configs,
            payload_versions,
            certificates,
            alerts: AlertTables { settings: alert_settings, log: alert_log },
            access:
                AccessTables {
                    users,
                    sessions,
                    policies,
                    registry_logins,
                    sso_providers,
                    spent_tokens,
                    audit_log,
                    stack_objects: _,
                },
            stacks: StackTables { stacks, revisions },
            volumes: VolumeTables { volumes, moves, anonymous: _ },
            backups: BackupTables { settings: backup_settings, sources, runs },
            specs,
            networks,
            nodes,
            services,
            service_histories,
            tasks,
            managers: _,
            sidecars: _,
            ports: _,
            addresses: _,
            spec_uses: _,
        } = self;

        let records = audit_log.after(0);
        let sections = [
            Section::new(cluster.iter().len(), cluster.iter(), Object::Cluster),
            Section::new(secrets.rows.len(), secrets.rows.values(), Object::Secret),
            Section::new(configs.rows.len(), configs.rows.values(), Object::Config),
            Section::new(payload_versions.len(), payload_versions.values(), Object::PayloadVersion),
            Section::new(certificates.len(), certificates.values(), Object::Certificate),
            Section::new(alert_settings.iter().len(), alert_settings.iter(), Object::AlertSettings),
            Section::new(alert_log.iter().len(), alert_log.iter(), Object::AlertLog),
            Section::new(registry_logins.len(), registry_logins.values(), Object::RegistryLogin),
            Section::new(sso_providers.len(), sso_providers.values(), Object::SsoProvider),
            Section::new(spent_tokens.len(), spent_tokens.values(), Object::SpentToken),
            Section::new(users.len(), users.values(), Object::User),
            Section::new(sessions.len(), sessions.values(), Object::BrowserSession),
            Section::new(policies.len(), policies.values(), Object::StackPolicy),
            Section::new(stacks.len(), stacks.values(), Object::Stack),
            Section::new(revisions.len(), revisions.values(), Object::StackRevision),
            Section::new(volumes.len(), volumes.values(), Object::Volume),
            Section::new(moves.len(), moves.values(), Object::VolumeMove),
            Section::new(
                backup_settings.iter().len(),
                backup_settings.iter(),
                Object::BackupSettings,
            ),
            Section::new(sources.len(), sources.values(), Object::BackupSource),
            Section::new(runs.len(), runs.values(), Object::BackupRun),
            Section::new(records.len(), records.into_iter(), Object::AuditRecord),
            Section::new(specs.len(), specs.values(), Object::Spec),
            Section::new(networks.len(), networks.values(), Object::Network),
            Section::new(nodes.len(), nodes.values(), Object::Node),
            Section::new(services.len(), services.values(), Object::Service),
            Section::new(
                service_histories.len(),
                service_histories.values(),
                Object::ServiceHistory,
            ),
            Section::new(tasks.len(), tasks.values(), Object::Task),
        ];

        out.write_all(&[FORMAT])?;
        let objects = sections.iter().map(|section| section.len as u64).sum();
        let changed = changed.iter().map(|(table, index)| (*table, *index)).collect();
        write_value(out, &Header { applied: *applied, objects, changed })?;
        sections
            .into_iter()
            .flat_map(|section| section.objects)
            .try_for_each(|object| write_value(out, &object))
    }

    /// Returns the size of a snapshot. Takes about as long as [`write_to`](Self::write_to).
    pub fn snapshot_bytes(&self) -> Result<u64, SnapshotError> {
        let mut counter = ByteCounter(0);
        self.write_to(&mut counter)?;
        Ok(counter.0)
    }

    /// Reads a whole state of this or an earlier release. Never returns a partial one.
    pub fn read_from(input: &mut dyn Read) -> Result<Self, SnapshotError> {
        let mut format = [0];
        input.read_exact(&mut format)?;
        if format[0] != FORMAT {
            return Err(SnapshotError::Format(format[0]));
        }

        let header: Header = read_value(input)?;
        let mut state = Self { applied: header.applied, ..Self::default() };

        // Decoding and indexing take about the same time, so they run in two threads.
        let (objects_tx, objects_rx) = mpsc::sync_channel::<Vec<Object>>(QUEUED_GROUPS_MAX);
        thread::scope(|scope| {
            thread::Builder::new().spawn_scoped(scope, || {
                objects_rx.into_iter().flatten().for_each(|object| drop(state.put(object)))
            })?;

            for first in (0..header.objects).step_by(GROUP_OBJECTS.into()) {
                let count = (header.objects - first).min(GROUP_OBJECTS.into());
                // The scope reports the panic of a receiver that is gone.
                drop(
                    objects_tx
                        .send((0..count).map(|_| read_object(input)).collect::<Result<_, _>>()?),
                );
            }
            drop(objects_tx);
            Ok::<_, SnapshotError>(())
        })?;

        state.changed = header.changed.into_iter().collect();
        upgrade::convert_state(&mut state);
        Ok(state)
    }
}

/// The objects of one table.
struct Section<'a> {
    len: usize,
    objects: Box<dyn Iterator<Item = Object> + 'a>,
}

impl<'a> Section<'a> {
    fn new<T: 'a>(
        len: usize,
        values: impl Iterator<Item = &'a Arc<T>> + 'a,
        to_object: fn(Arc<T>) -> Object,
    ) -> Self {
        Self { len, objects: Box::new(values.cloned().map(to_object)) }
    }
}

/// A writer that keeps only the number of bytes.
pub struct ByteCounter(pub u64);

impl Write for ByteCounter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn write_value<T: Serialize>(out: &mut dyn Write, value: &T) -> Result<(), SnapshotError> {
    let mut bytes = Vec::with_capacity(USUAL_FRAME_BYTES);
    rmp_serde::encode::write_named(&mut bytes, value)?;
    Ok(FRAMING.write(&bytes, out)?)
}

/// The cluster is the first object, so an older release stops before it meets an unknown kind.
fn read_object(input: &mut dyn Read) -> Result<Object, SnapshotError> {
    let mut object = read_value(input)?;
    if let Object::Cluster(cluster) = &object {
        cluster.check_release()?;
    }

    upgrade::convert_object(&mut object);
    Ok(object)
}

fn read_value<T: serde::de::DeserializeOwned>(input: &mut dyn Read) -> Result<T, SnapshotError> {
    let bytes = FRAMING.read(input)?;
    Ok(rmp_serde::from_slice(&bytes)?)
}
