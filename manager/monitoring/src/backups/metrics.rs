//! Derives the metrics of backups from the state.

use std::collections::BTreeMap;
use swarm_access::{Principal, View};
use swarm_data::backups::list_shares;
use swarm_metrics::{Exposition, LabelSet};
use swarm_state::State;
use swarm_types::{
    Timestamp,
    backups::status::{BackupCondition, BackupSourceName, BackupSourceStatus},
};

pub fn add_backup_metrics(out: &mut Exposition, state: &State) {
    let view = View { state: state.clone(), principal: Principal::local() };

    // The list costs a pass over all tasks.
    let rows = match state.backups().settings() {
        Some(_) => swarm_health::list_backups(&view, None, crate::now()).sources,
        None => Vec::new(),
    };

    let mut counts = Vec::new();
    if !rows.is_empty() {
        for condition in BackupCondition::ALL.iter() {
            let count = rows.iter().filter(|row| row.condition == *condition).count();
            counts.push((LabelSet::new(&[("state", condition.as_str())]), count));
        }
    }
    out.add_gauges("backup_sources", "The rows of `swarm backup ls` by state", counts);
    out.add_gauge(
        "backup_runs",
        "Backups and verifications that have not ended",
        state.backups().active_runs().count(),
    );

    let is_active = |row: &&BackupSourceStatus| {
        row.id.and_then(|id| state.backups().source(id)).is_some_and(|source| !source.is_retired)
    };
    // Two nodes may have one host name, and a series must not repeat.
    let active =
        BTreeMap::from_iter(rows.iter().filter(is_active).map(|row| (to_labels(&row.source), row)));

    let mut add = |name, help, value: fn(&BackupSourceStatus) -> Option<u64>| {
        out.add_gauges(
            name,
            help,
            active.iter().map(|(labels, row)| (labels.clone(), value(row).unwrap_or_default())),
        );
    };
    add("backup_timestamp_seconds", "The Unix time of the newest snapshot, or zero", |row| {
        Some(to_seconds(row.snapshots.first()?.time))
    });
    add(
        "backup_verified_timestamp_seconds",
        "The Unix time of a passed verification, or zero",
        |row| row.verified_at.map(to_seconds),
    );
    add("backup_size_bytes", "The size of the files in the newest snapshot", |row| {
        Some(row.snapshots.first()?.bytes)
    });
    add("backup_added_bytes", "What the newest snapshot has added to the target", |row| {
        Some(row.snapshots.first()?.added_bytes)
    });

    let shares = Vec::from_iter(
        list_shares(state)
            .into_iter()
            .map(|(stack, share)| (LabelSet::new(&[("stack", stack)]), share)),
    );
    let used = shares.iter().map(|(labels, share)| (labels.clone(), share.used_bytes));
    let limits =
        shares.iter().filter_map(|(labels, share)| Some((labels.clone(), share.limit_bytes?)));
    out.add_gauges("backup_stack_bytes", "What the backups of a stack take in the target", used);
    out.add_gauges(
        "backup_stack_limit_bytes",
        "What the backups of a stack may take in the target",
        limits,
    );
}

fn to_labels(BackupSourceName { name, node, stack, .. }: &BackupSourceName) -> LabelSet {
    LabelSet::new(&[("source", name), ("source_node", node), ("stack", stack)])
}

fn to_seconds(time: Timestamp) -> u64 {
    time.since(Timestamp::from_nanos(0)).as_secs()
}
