//! Compares a restored state with what has happened in its target since it was saved.
//!
//! For example, `swarm restore --at` takes the state of last March. Two other epochs have owned the
//! bucket since, and most snapshots that this state lists have expired. This module only reads the
//! target, so a failed restore and a rehearsal leave its owner alone.

use super::restore::apply;
use anyhow::{Context as _, Result};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::io;
use swarm_backup_job::{
    BackupProcess, Job, Operation, Report, Repository, STATE_REPOSITORY, program_path,
};
use swarm_data::backups::{
    FormerHosts, forget_missing_snapshots, plan_succession, recorded_states,
};
use swarm_state::State;
use swarm_store::blocking;
use swarm_types::{Timestamp, backups::ClusterRestore};

/// Each listing is a process with one request.
const CONCURRENT_LISTINGS_MAX: usize = 8;

/// Must run before the new epoch starts.
pub(super) async fn align_with_target(
    state: &mut State,
    request: &ClusterRestore,
    saved_at: Timestamp,
    hosts: FormerHosts,
) -> Result<()> {
    let known = recorded_states(state).map(|snapshot| snapshot.id.clone()).collect();
    let survey = read_target(request, STATE_REPOSITORY, Operation::Survey { known }).await?.survey;
    apply(state, |state| plan_succession(state, &survey, saved_at, hosts))?;

    // A prune spares the data that the newest state names.
    if survey.newest_state_time() <= saved_at {
        return Ok(());
    }

    let mut listings = Vec::new();
    for source in state.backups().sources().filter(|source| !source.snapshots.is_empty()) {
        listings.push(async move {
            let report = read_target(request, &source.repository, Operation::ListIds).await?;
            anyhow::Ok(forget_missing_snapshots(source, &report.snapshot_ids, crate::now()))
        });
    }
    let changes = stream::iter(listings).buffered(CONCURRENT_LISTINGS_MAX).try_collect().await?;
    apply(state, |_| changes)
}

async fn read_target(request: &ClusterRestore, path: &str, operation: Operation) -> Result<Report> {
    let repository = Repository {
        target: request.target.clone(),
        key: request.key.clone(),
        path: path.to_owned(),
        is_read_only: true,
        epoch: None,
    };
    let job = Job::Manager(Box::new(repository), Box::new(operation));

    let process = BackupProcess::start(&program_path()?, &job, None)?;
    let _guard = process.cancel_guard()?;
    let outcome = blocking::run(move || process.wait(&mut io::sink(), &mut |_| {})).await?;
    outcome.context("could not compare the state with its target")
}
