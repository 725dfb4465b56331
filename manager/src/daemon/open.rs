//! Opens the data key and the replicated state, and begins a rebuild if they are damaged.

use crate::{
    config::Config,
    recovery::{force_new, member::MemberFile, rebuild},
};
use anyhow::{Result, bail};
use std::sync::Arc;
use swarm_raft::{Member, OpenError, RaftNode, Tuning, TypeConfig};
use swarm_raftlog::{Kek, Keys, KeysError, RaftLog};
use swarm_store::peer::Peers;
use swarm_types::NodeId;

type OpenState = (Keys, RaftNode);

#[derive(Debug, thiserror::Error)]
enum StateError {
    #[error("could not open the data key")]
    Keys(#[from] KeysError),
    #[error("could not open the replicated state")]
    Raft(#[from] OpenError),
}

/// Opens the replicated state. If it is damaged, begins a rebuild under a new Raft id.
pub(super) async fn open_or_rebuild(
    config: &Config,
    member: &mut MemberFile,
    node_id: NodeId,
    peers: &Arc<Peers>,
    kek: Option<&Kek>,
) -> Result<OpenState> {
    let error = match open_state(config, member, node_id, peers, kek).await? {
        Ok(opened) => return Ok(opened),
        Err(error) => error,
    };

    let damage = match &error {
        StateError::Keys(error) => rebuild::key_damage(error),
        StateError::Raft(error) => rebuild::state_damage(error),
    };
    let Some(reason) = damage else { return Err(error.into()) };

    *member = rebuild::begin(config, Some(member), reason)?;
    Ok(open_state(config, member, node_id, peers, kek).await??)
}

async fn open_state(
    config: &Config,
    member: &MemberFile,
    node_id: NodeId,
    peers: &Arc<Peers>,
    kek: Option<&Kek>,
) -> Result<Result<OpenState, StateError>> {
    let tuning = tuning(config)?;
    let keys = match Keys::open(&config.state_dir, kek) {
        Ok(keys) => keys,
        Err(error) => return Ok(Err(error.into())),
    };

    let opened = async {
        if !member.forcing {
            return RaftNode::open(
                &config.state_dir,
                &keys,
                member.raft_id,
                Arc::clone(peers),
                &tuning,
            )
            .await;
        }

        // A forced new cluster gets this manager as its only member before Raft starts.
        let mut log =
            RaftLog::<TypeConfig>::open(&config.state_dir, &keys).await.map_err(OpenError::Log)?;
        let own = Member { node_id, addr: config.advertise_addr.clone() };
        let snapshot = force_new::newest_snapshot(&log, &config.state_dir, &keys).await?;
        let appended = force_new::append_membership(&mut log, snapshot, member.raft_id, own).await;
        appended.map_err(|error| OpenError::Raft(error.to_string()))?;

        RaftNode::open_on(log, &config.state_dir, &keys, member.raft_id, Arc::clone(peers), &tuning)
            .await
    };

    let raft = opened.await;
    Ok(raft.map(|raft| (keys, raft)).map_err(StateError::Raft))
}

fn tuning(config: &Config) -> Result<Tuning> {
    let election_ms = match config.raft_election_ms.as_slice() {
        [min, max] if config.raft_heartbeat_ms < *min && min < max => *min..*max,
        other => {
            bail!(
                "--raft-election-ms {other:?}: two increasing numbers above the heartbeat of {} ms \
                 are needed",
                config.raft_heartbeat_ms
            )
        }
    };

    Ok(Tuning {
        heartbeat_ms: config.raft_heartbeat_ms.max(10),
        election_ms,
        snapshot_interval: config.raft_snapshot_interval,
        entries_for_slow_followers: config.raft_entries_kept,
        ..Tuning::default()
    })
}
