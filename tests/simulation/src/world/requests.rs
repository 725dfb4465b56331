//! Sends one request of the operator to the leader, and lets the world run until its response.

use super::{HEAL_TIMEOUT, World, deployments::find_leader, partitions::run_for};
use crate::{client, topology::addr};
use serde_json::{Value, json};
use std::time::Duration;

pub(super) const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Repeats the request until it succeeds, because a backup or an election may be in its way.
pub(super) fn post(world: &mut World, path: &str, body: &Value) -> Result<(), String> {
    let end = world.now + HEAL_TIMEOUT;
    loop {
        match send(world, "POST", path, Some(body.clone()))? {
            Some((200..300, _)) => return Ok(()),
            // An earlier request was stored, and its response was lost.
            Some((_, refusal)) if refusal.to_string().contains("out of sequence") => return Ok(()),
            refusal if world.now >= end => return Err(format!("{path} fails: {refusal:?}")),
            refusal => tracing::debug!(path, ?refusal, "the operator repeats a request"),
        }
        run_for(world, RETRY_DELAY)?;
    }
}

/// Repeats the request until it is refused with `words`. It must never succeed.
pub(super) fn require_refusal(world: &mut World, path: &str, words: &str) -> Result<(), String> {
    let end = world.now + HEAL_TIMEOUT;
    loop {
        match send(world, "POST", path, Some(json!({})))? {
            Some((200..300, _)) => return Err(format!("{path} is not refused")),
            Some((_, refusal)) if refusal.to_string().contains(words) => return Ok(()),
            refusal if world.now >= end => {
                return Err(format!("the refusal of {path} lacks {words:?}: {refusal:?}"));
            }
            refusal => tracing::debug!(path, ?refusal, "the operator repeats a request"),
        }
        run_for(world, RETRY_DELAY)?;
    }
}

/// Returns `None` if the response is lost.
pub(super) fn send(
    world: &mut World,
    method: &'static str,
    path: &str,
    body: Option<Value>,
) -> Result<Option<(u16, Value)>, String> {
    let connector = client::connector(&world.net, "operator");
    let to = addr(find_leader(world).unwrap_or_default());
    let path = path.to_owned();

    let (response_tx, response_rx) = tokio::sync::watch::channel(None);
    world.clients.spawn(async move {
        let response = client::call(&connector, &to, method, &path, body).await;
        response_tx.send_replace(Some(response));
    });
    world.until(HEAL_TIMEOUT, "a request hangs", |_| response_rx.borrow().is_some())?;

    Ok(response_rx.borrow().clone().flatten())
}
