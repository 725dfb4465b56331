//! Adds each committed entry to the journal, and wakes the sessions that it affects.
//!
//! The planner spreads a change of a large service over many *bulk entries*, and each of them has
//! one task for each of a thousand nodes. A message costs several times as much as a task in it. So
//! their wake-ups are merged, and a node gets many tasks in one message.
//!
//! Invariant: any other entry wakes its sessions at once. A woken session sends all changes,
//! including those of bulk entries.

use crate::{
    networks::change_journal::{EntryEffect, Journal},
    shared::DispatcherState,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use swarm_planner::CHANGES_PER_PASS_MAX;
use swarm_state::{Event, Object};
use swarm_store::Committed;
use swarm_types::NetworkId;
use tokio::{
    sync::{
        Notify,
        broadcast::{self, error::RecvError},
        mpsc,
    },
    time::{Instant, sleep, timeout_at},
};

/// Each service in a bulk entry has at least this many tasks in it, so that the restart of another
/// service's task never waits.
const BULK_TASKS_MIN: usize = 100;
/// A large change counts as complete after a pause of this many times the longest gap between its
/// bulk entries, within these bounds.
const GAPS_PER_PAUSE: u32 = 2;
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// The longest time for which wake-ups are merged. The planner stores more than 100,000 tasks in
/// it.
const MERGE_TIME_MAX: Duration = Duration::from_secs(10);
/// The same if endpoints changed. The nodes send traffic to ended tasks meanwhile.
const NETWORK_MERGE_TIME_MAX: Duration = Duration::from_secs(1);
/// The runtime serves its queue in order. Behind thousands of woken sessions, Raft's heartbeats
/// would wait until the leader is deposed.
const SESSIONS_PER_STEP: usize = 8;
const STEP_INTERVAL: Duration = Duration::from_millis(1);
/// Changes of data path addresses are batched for this long. Otherwise each of a thousand joining
/// nodes would wake a thousand sessions. A session that wakes for another reason sends the
/// addresses earlier.
const DATA_PATH_BATCH_DELAY: Duration = Duration::from_millis(200);
/// The next batch of addresses waits this much longer for each session, so that its cost per second
/// does not grow with the cluster.
const DATA_PATH_DELAY_PER_SESSION: Duration = Duration::from_millis(2);

/// Runs until Raft stops.
pub(crate) async fn wake_sessions(
    shared: Arc<DispatcherState>,
    changes: broadcast::Receiver<Arc<Committed>>,
) {
    // Holds at most the entries that are committed during one round of wake-ups.
    let (networks_tx, networks_rx) = mpsc::unbounded_channel();
    tokio::join!(
        record_entries(&shared, changes, networks_tx),
        wake_after_bulk_entries(&shared, networks_rx)
    );
}

/// Sends the changed networks of each bulk entry to `networks_tx`, instead of waking its sessions.
async fn record_entries(
    shared: &DispatcherState,
    mut changes: broadcast::Receiver<Arc<Committed>>,
    networks_tx: mpsc::UnboundedSender<BTreeSet<NetworkId>>,
) {
    loop {
        let committed = match changes.recv().await {
            Ok(committed) if !committed.replaced => committed,
            Ok(_) | Err(RecvError::Lagged(_)) => {
                *shared.journal.lock().expect("the lock is not poisoned") =
                    Journal::new(shared.store.state());
                shared.progress.send_replace(());
                shared.wake(None);
                continue;
            }
            Err(RecvError::Closed) => return,
        };

        let tables = shared.journal.lock().expect("the lock is not poisoned").tables.clone();
        // Computed outside the journal's lock, which the sessions need.
        let effect = EntryEffect::of(&committed, &tables);
        let nodes = effect.nodes.clone();
        let networks = effect.networks.clone();
        let changes_data_path = effect.changes_data_path();

        shared.journal.lock().expect("the lock is not poisoned").push(&committed.state, effect);
        shared.progress.send_replace(());

        if !is_bulk_entry(&committed.events) {
            shared.wake(nodes.as_deref());
            shared.wake_on_networks(&networks);
        } else if nodes.is_none_or(|nodes| !nodes.is_empty()) || !networks.is_empty() {
            networks_tx.send(networks).expect("the receiver outlives this loop");
        }
        if changes_data_path {
            shared.data_path_changed.notify_one();
        }
    }
}

fn is_bulk_entry(events: &[Event]) -> bool {
    if events.len() < CHANGES_PER_PASS_MAX {
        return false;
    }

    let mut task_counts = BTreeMap::new();
    for event in events {
        match event.new.as_ref().or(event.old.as_ref()) {
            Some(Object::Task(task)) => *task_counts.entry(task.service_id).or_insert(0) += 1,
            Some(Object::Service(_) | Object::Spec(_) | Object::Volume(_)) => {}
            _ => return false,
        }
    }

    task_counts.values().all(|count| *count >= BULK_TASKS_MIN)
}

async fn wake_after_bulk_entries(
    shared: &DispatcherState,
    mut networks_rx: mpsc::UnboundedReceiver<BTreeSet<NetworkId>>,
) {
    // The changed networks of the bulk entries that arrived during the previous wake-ups.
    let mut pending: Option<BTreeSet<NetworkId>> = None;
    loop {
        let first = if pending.is_some() { pending.take() } else { networks_rx.recv().await };
        let Some(mut networks) = first else { return };

        let started_at = Instant::now();
        let mut longest_gap = None::<Duration>;
        loop {
            let merge_time =
                if networks.is_empty() { MERGE_TIME_MAX } else { NETWORK_MERGE_TIME_MAX };
            let deadline = started_at + merge_time;
            let pause = longest_gap
                .map_or(PAUSE_MAX, |gap| (gap * GAPS_PER_PAUSE).clamp(PAUSE_MIN, PAUSE_MAX));

            let gap_start = Instant::now();
            let Ok(Some(more)) =
                timeout_at(deadline.min(gap_start + pause), networks_rx.recv()).await
            else {
                break;
            };
            longest_gap = longest_gap.max(Some(gap_start.elapsed()));
            networks.extend(more);
        }

        let deadline = Instant::now() + MERGE_TIME_MAX;
        for step in outdated_sessions(shared, &networks).chunks(SESSIONS_PER_STEP) {
            // While the leader is behind, the reports of further nodes would only wait in memory.
            // Endpoints must not wait for the leader.
            while networks.is_empty() && pending.as_ref().is_none_or(BTreeSet::is_empty) {
                // All are cancel-safe.
                tokio::select! {
                    biased;
                    Some(more) = networks_rx.recv() => pending.get_or_insert_default().extend(more),
                    _ = timeout_at(deadline, shared.outbox_permits.acquire()) => break,
                }
            }
            wake_in_steps(step).await;
        }
    }
}

/// Returns the sessions that are on one of the networks, or have not sent the last change of their
/// node.
///
/// They are in the order in which the scheduler visits the nodes. Consecutive reports then change
/// neighbouring rows of the task table.
fn outdated_sessions(shared: &DispatcherState, networks: &BTreeSet<NetworkId>) -> Vec<Arc<Notify>> {
    let journal = shared.journal.lock().expect("the lock is not poisoned");
    let sessions = shared.sessions.lock().expect("the lock is not poisoned");

    let outdated = sessions.iter().filter(|(node, session)| {
        journal.affected_at(**node) > session.progress.processed
            || !session.progress.networks.is_disjoint(networks)
    });
    BTreeMap::from_iter(outdated).into_values().map(|session| Arc::clone(&session.wake)).collect()
}

/// The busier the runtime is, the later each step starts.
async fn wake_in_steps(sessions: &[Arc<Notify>]) {
    for step in sessions.chunks(SESSIONS_PER_STEP) {
        step.iter().for_each(|wake| wake.notify_one());
        sleep(STEP_INTERVAL).await;
    }
}

/// Wakes all sessions with networks after data path addresses changed.
pub(crate) async fn announce_data_paths(shared: Arc<DispatcherState>) {
    loop {
        shared.data_path_changed.notified().await;
        sleep(DATA_PATH_BATCH_DELAY).await;

        let with_networks: Vec<_> = {
            let sessions = shared.sessions.lock().expect("the lock is not poisoned");
            sessions
                .values()
                .filter(|e| !e.progress.networks.is_empty())
                .map(|e| Arc::clone(&e.wake))
                .collect()
        };

        wake_in_steps(&with_networks).await;
        sleep(DATA_PATH_DELAY_PER_SESSION * u32::try_from(with_networks.len()).unwrap_or(u32::MAX))
            .await;
    }
}
