//! Turns the data of a step into the order for its node. Each attempt gets new proofs, because a
//! grant may have been revoked meanwhile.

use std::{collections::BTreeMap, sync::Arc};
use swarm_access::proofs::{DumpProof, FreezeProof, MountProof};
use swarm_admission::audit::record_dump;
use swarm_data::backups::{BackupStep, CoveredData, DumpCommand};
use swarm_nodes::streams::{
    backups::{BackupOrder, DataOrder, RepositoryOrder, ShareBudget},
    volumes::orders::CopyError,
};
use swarm_state::{Batch, State};
use swarm_store::Store;
use swarm_types::{Actor, Timestamp};

/// `data` is not empty, and `destinations` has its order. `budgets` are by stack. Each dump command
/// has its audit record afterwards.
pub(in crate::controllers) async fn prove_order(
    store: &Store,
    step: &BackupStep,
    data: &[CoveredData],
    destinations: &[RepositoryOrder],
    budgets: &BTreeMap<String, Arc<ShareBudget>>,
    time: Timestamp,
) -> Result<BackupOrder, CopyError> {
    let state = store.state();
    let run = step
        .runs
        .first()
        .and_then(|id| state.backups().run(*id))
        .ok_or_else(|| CopyError::Refused("the run has ended".to_owned()))?;

    let frozen = data.iter().find(|data| data.dump.is_none());
    let freeze = frozen.map(|data| FreezeProof::new(&state, data, &run.requester)).transpose()?;

    let mut orders = Vec::new();
    for ((data, destination), source) in data.iter().zip(destinations).zip(&step.sources) {
        let name = data.location.name.clone();
        let proof = MountProof::for_backup(&state, data)?;
        let dump = match &data.dump {
            Some(dump) => Some(prove_dump(store, &state, &name, dump).await?),
            None => None,
        };
        let budget = source.stack().and_then(|stack| budgets.get(stack)).cloned();
        orders.push(DataOrder {
            name,
            proof,
            dump,
            expected_mounts: source.expected_mounts(),
            destination: destination.clone(),
            budget,
        });
    }

    let location = &data[0].location;
    Ok(BackupOrder {
        node: location.node,
        hostname: location.hostname.clone(),
        time,
        freeze,
        data: orders,
    })
}

/// As for an exec, the command does not run unless its record is stored.
async fn prove_dump(
    store: &Store,
    state: &State,
    name: &str,
    dump: &DumpCommand,
) -> Result<DumpProof, CopyError> {
    let proof = DumpProof::new(state, dump);

    if let Some(record) = record_dump(state, name, dump, proof.as_ref().err()) {
        let stored = store
            .propose(Batch { by: Actor::Planner, guards: Vec::new(), changes: vec![record] })
            .await;
        stored.map_err(|error| {
            CopyError::Interrupted(format!(
                "could not store the audit record of the dump command: {error}"
            ))
        })?;
    }

    Ok(proof?)
}
