//! Loads the manager directories of past releases. No loop runs and no certificate is verified, so
//! the date has no effect.

use super::World;
use crate::recovery::{known_managers::KnownManagers, member::MemberFile};
use anyhow::{Context as _, Result, ensure};
use openraft::EntryPayload;
use openraft::storage::{RaftLogReader, RaftStateMachine};
use serde::Deserialize;
use std::{collections::BTreeMap, io::Read as _, num::NonZeroUsize, path::Path, sync::Arc};
use swarm_engine_api::with_parameter;
use swarm_pki::UnlockKey;
use swarm_raft::{TypeConfig, disk_space::DiskSpace, state_machine::StateMachine};
use swarm_raftlog::{Kek, Keys, RaftLog, SnapshotStore};
use swarm_state::{Object, State};
use swarm_testkit::GoldenSet;
use swarm_types::Release;

#[tokio::test]
async fn golden_manager_directories_show_the_recorded_objects() -> Result<()> {
    for golden in GoldenSet::all()? {
        let dir = tempfile::tempdir()?;
        golden.unpack("manager", dir.path())?;
        let state = load_state(dir.path(), &golden.read_text("unlock-key")?.parse()?).await?;

        assert_eq!(
            state.secret_named("password").unwrap().spec.data,
            b"password\n".to_vec().into()
        );

        let world = World::new(state);
        for kind in ["swarm", "nodes", "services", "tasks", "networks", "secrets", "configs"] {
            let query = if kind == "tasks" {
                with_parameter("", "filters", r#"{"runtime":{"attachment":true,"container":true}}"#)
            } else {
                String::new()
            };

            // `ManagerStatus` comes from a running Raft member.
            golden.expect_objects(
                kind,
                world.admin.get(&format!("/{kind}{query}")).await.1,
                &["ManagerStatus"],
            )?;
        }

        for path in golden.extension_responses()?.keys() {
            golden.expect_extension_response(path, &world.admin.get(path).await.1)?;
        }
    }
    Ok(())
}

#[test]
fn golden_snapshots_have_every_kind_and_lose_no_field() -> Result<()> {
    for golden in GoldenSet::all()? {
        let mut missing_kinds = object_kinds();
        for frame in read_snapshot_objects(&golden)? {
            let stored: BTreeMap<String, StoredValue> = rmp_serde::from_slice(&frame)?;
            let object: Object = rmp_serde::from_slice(&frame)?;
            let rewritten: BTreeMap<String, StoredValue> =
                rmp_serde::from_slice(&rmp_serde::to_vec_named(&object)?)?;
            for (kind, value) in stored {
                value
                    .expect_in(&rewritten[&kind])
                    .with_context(|| format!("{:?} of {}", object.key(), golden.release()))?;
                missing_kinds.retain(|missing| *missing != kind);
            }
        }
        // The first new kind after a release raises the version of the workspace.
        if golden.release() == Release::CURRENT.to_string() {
            assert!(
                missing_kinds.is_empty(),
                "scripts/golden.sh has recorded no {missing_kinds:?}"
            );
        }
    }
    Ok(())
}

/// Returns the variants of `Object`, which serde lists in the error for an unknown one.
fn object_kinds() -> Vec<String> {
    let error = serde_json::from_str::<Object>(r#""?""#).unwrap_err().to_string();
    let kinds: Vec<_> = error.split('`').skip(3).step_by(2).map(str::to_owned).collect();
    assert_eq!(kinds[0], "Cluster");
    kinds
}

fn read_snapshot_objects(golden: &GoldenSet) -> Result<Vec<Vec<u8>>> {
    let dir = tempfile::tempdir()?;
    golden.unpack("manager", dir.path())?;
    let unlock_key: UnlockKey = golden.read_text("unlock-key")?.parse()?;
    let keys = Keys::open(dir.path(), Some(&Kek::from_bytes(*unlock_key.as_bytes())))?;
    let snapshots = SnapshotStore::<TypeConfig>::open(dir.path(), &keys, NonZeroUsize::MIN)?;
    let mut bytes = Vec::new();
    snapshots
        .decode_newest(|reader| reader.read_to_end(&mut bytes).ok())
        .context("no snapshot is readable")?;
    // The format byte and the frame of the header precede the objects.
    let mut unread = &bytes[1..];
    let frames = std::iter::from_fn(|| {
        let (length, rest) = unread.split_first_chunk()?;
        let (frame, rest) = rest.split_at(u32::from_be_bytes(*length) as usize);
        unread = rest;
        Some(frame.to_vec())
    });
    Ok(frames.skip(1).collect())
}

/// Any MessagePack value. JSON's values have no bytes, and only texts as keys.
#[derive(Debug, PartialEq, Deserialize)]
#[serde(untagged)]
enum StoredValue {
    Scalar(Scalar),
    Float(f64),
    List(Vec<Self>),
    Map(BTreeMap<StoredKey, Self>),
}

/// The key of a stored map, which may be a tuple, a struct or a variant with data.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(untagged)]
enum StoredKey {
    Scalar(Scalar),
    List(Vec<Self>),
    Map(BTreeMap<Self, Self>),
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(untagged)]
enum Scalar {
    Flag(Option<bool>),
    Signed(i64),
    Unsigned(u64),
    Text(String),
    Bytes(serde_bytes::ByteBuf),
}

impl StoredValue {
    /// A later release may add fields.
    fn expect_in(&self, rewritten: &Self) -> Result<()> {
        match (self, rewritten) {
            (Self::Map(stored), Self::Map(rewritten)) => {
                stored.iter().try_for_each(|(key, value)| {
                    let field = rewritten.get(key).context("loading drops the field");
                    field
                        .and_then(|field| value.expect_in(field))
                        .with_context(|| format!("{key:?}"))
                })
            }
            (Self::List(stored), Self::List(rewritten)) if stored.len() == rewritten.len() => {
                stored
                    .iter()
                    .zip(rewritten)
                    .try_for_each(|(stored, rewritten)| stored.expect_in(rewritten))
            }
            _ => {
                ensure!(self == rewritten, "loading changes {self:?} to {rewritten:?}");
                Ok(())
            }
        }
    }
}

pub(super) async fn load_state(dir: &Path, unlock_key: &UnlockKey) -> Result<State> {
    let keys = Keys::open(dir, Some(&Kek::from_bytes(*unlock_key.as_bytes())))?;
    let mut log = RaftLog::<TypeConfig>::open(dir, &keys).await?;
    assert!(log.read_vote().await?.is_some());
    let snapshots = Arc::new(SnapshotStore::open(dir, &keys, NonZeroUsize::MIN)?);
    let range = log.index_range();
    let mut machine = StateMachine::load(snapshots, DiskSpace::new(dir), &range)?;

    let (applied, membership) = machine.applied_state().await?;
    let member = MemberFile::load(dir)?.expect("a member file");
    let node_id = KnownManagers::load(dir)?.expect("a list of managers").node_id;
    assert!(member.finished);
    assert_eq!(
        membership.membership().get_node(&member.raft_id).map(|member| member.node_id),
        Some(node_id)
    );

    let mut entries = log.try_get_log_entries(range).await?;
    entries.retain(|entry| entry.log_id.index > applied.expect("a snapshot").index);
    let has_compressed_entry =
        entries.iter().any(|entry| matches!(&entry.payload, EntryPayload::Normal(proposal) if proposal.is_compressed()));
    assert!(has_compressed_entry, "the log continues after the snapshot");
    machine
        .apply(futures_util::stream::iter(entries.into_iter().map(|entry| Ok((entry, None)))))
        .await?;
    Ok(machine.publisher().state())
}
