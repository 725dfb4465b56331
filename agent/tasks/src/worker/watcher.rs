//! Follows the engine's container events, and lists the node's containers periodically.
//!
//! The list is authoritative, and events only reduce latency. A failed list also detects an engine
//! that stopped without closing the event stream.

use crate::executor::{ContainerEvent, Executor, ExecutorError, ExecutorFuture, ListedContainer};
use futures_util::{StreamExt as _, future::OptionFuture};
use std::{sync::Arc, time::Duration};
use swarm_types::{Backoff, NodeId};
use tokio::sync::{Notify, mpsc, watch};

/// Delays between retries of an engine call. An engine restart takes about a second. A reported
/// change ends a delay early, so the maximum matters only for unreported changes.
pub(super) const ENGINE_BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(100), Duration::from_secs(10));

/// No task starts before the first list, and a refused connection costs the engine nothing.
const RECONNECT_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));

/// Bounds how long a lost event goes unnoticed.
const LIST_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) enum EngineUpdate {
    Listed(Vec<ListedContainer>),
    Event(ContainerEvent),
}

/// Runs until the reconciler exits. Increments `connections` for each new connection to the engine.
pub(super) async fn watch_engine(
    executor: Arc<dyn Executor>,
    node_id: NodeId,
    connections: watch::Sender<u64>,
    updates_tx: mpsc::Sender<EngineUpdate>,
    list_now: Arc<Notify>,
) {
    let mut backoff = RECONNECT_BACKOFF;
    let mut was_lost = false;
    loop {
        let watched = watch_connection(&*executor, node_id, &updates_tx, &list_now, || {
            backoff.reset();
            connections.send_modify(|count| *count += 1);
            if std::mem::take(&mut was_lost) {
                tracing::info!("the container engine is back");
            }
        });
        let disconnect = tokio::select! {
            disconnect = watched => disconnect,
            () = updates_tx.closed() => return,
        };

        match disconnect {
            Disconnect::WorkerStopped => return,
            Disconnect::EngineLost(error) if !was_lost => {
                let error = match error {
                    Some(error) => swarm_types::error_chain::chain(&error),
                    None => "it closed the connection".to_owned(),
                };
                tracing::warn!(
                    %error,
                    "the container engine disconnected; task states stay unchanged until it returns"
                );
                was_lost = true;
            }
            Disconnect::EngineLost(_) => {}
        }

        tokio::time::sleep(backoff.next_seeded_delay(0)).await;
    }
}

enum Disconnect {
    WorkerStopped,
    EngineLost(Option<ExecutorError>),
}

async fn watch_connection(
    executor: &dyn Executor,
    node_id: NodeId,
    updates_tx: &mpsc::Sender<EngineUpdate>,
    list_now: &Notify,
    connected: impl FnOnce(),
) -> Disconnect {
    // The event stream starts before the first list, so no change is missed.
    let mut events = executor.events(node_id);
    let mut connected = Some(connected);
    let mut due = tokio::time::interval(LIST_INTERVAL);
    due.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    // The list runs concurrently, so that it does not delay events.
    let mut listing: Option<ExecutorFuture<'_, Vec<ListedContainer>>> = None;

    loop {
        let list_due = async {
            tokio::select! {
                _ = due.tick() => {}
                () = list_now.notified() => {}
            }
        };
        let update = tokio::select! {
            event = events.next() => match event {
                Some(Ok(event)) => EngineUpdate::Event(event),
                Some(Err(error)) => return Disconnect::EngineLost(Some(error)),
                None => return Disconnect::EngineLost(None),
            },
            () = list_due, if listing.is_none() => {
                listing = Some(executor.list_containers(node_id));
                continue;
            }
            Some(list) = OptionFuture::from(listing.as_mut()) => match list {
                Ok(list) => {
                    listing = None;
                    if let Some(connected) = connected.take() {
                        connected();
                    }
                    EngineUpdate::Listed(list)
                }
                Err(error) => return Disconnect::EngineLost(Some(error)),
            },
        };

        if updates_tx.send(update).await.is_err() {
            return Disconnect::WorkerStopped;
        }
    }
}
