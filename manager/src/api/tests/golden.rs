//! Loads the manager directories of past releases. No loop runs and no certificate is verified, so the date has no effect.

use super::{NoOtherManager, World, filter};
use crate::{
    disk_space::DiskSpace,
    raft::{TypeConfig, state_machine::StateMachine},
    recovery::{known_managers::KnownManagers, member::MemberFile},
};
use anyhow::Result;
use openraft::storage::{RaftLogReader, RaftLogStorage, RaftStateMachine};
use std::{num::NonZeroUsize, path::Path, sync::Arc};
use swarm_pki::UnlockKey;
use swarm_raftlog::{Kek, Keys, RaftLog, SnapshotStore};
use swarm_state::State;
use swarm_testkit::GoldenSet;

#[tokio::test]
async fn golden_manager_directories_show_the_recorded_objects() -> Result<()> {
    for golden in GoldenSet::all()? {
        let dir = tempfile::tempdir()?;
        golden.unpack("manager", dir.path())?;
        let state = load_state(dir.path(), &golden.read_text("unlock-key")?.parse()?).await?;
        assert_eq!(state.secret_named("password").unwrap().spec.data, b"password\n".to_vec().into());
        let world = World::with(state, Arc::new(NoOtherManager));
        for kind in ["swarm", "nodes", "services", "tasks", "networks", "secrets", "configs"] {
            let query = if kind == "tasks" { filter(&[("runtime", "container"), ("runtime", "attachment")]) } else { String::new() };
            // `ManagerStatus` comes from a running Raft member.
            golden.expect_objects(kind, world.get(&format!("/{kind}?{query}")).await.1, &["ManagerStatus"])?;
        }
    }
    Ok(())
}

async fn load_state(dir: &Path, unlock_key: &UnlockKey) -> Result<State> {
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
    assert_eq!(membership.membership().get_node(&member.raft_id).map(|member| member.node_id), Some(node_id));

    let mut entries = log.try_get_log_entries(range).await?;
    entries.retain(|entry| entry.log_id.index > applied.expect("a snapshot").index);
    assert!(!entries.is_empty(), "the log continues after the snapshot");
    machine.apply(entries).await?;
    Ok(machine.publisher().state())
}
