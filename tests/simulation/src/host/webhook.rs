//! The receiver of the alerts of all managers. It is slow, and refuses some messages.

use serde_json::Value;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

const REFUSAL_PROBABILITY: f64 = 0.1;

/// Holds the received states of each key, oldest first.
#[derive(Clone, Default)]
pub(crate) struct Webhook(Arc<Mutex<BTreeMap<String, Vec<String>>>>);

impl Webhook {
    /// A manager may crash before its message arrives, or before the response does.
    pub(super) async fn receive(self, message: Value) -> Result<(), String> {
        let travel = || tokio::time::sleep(Duration::from_millis(rand::random_range(1..500)));
        travel().await;
        if rand::random_bool(REFUSAL_PROBABILITY) {
            return Err("the webhook is busy".to_owned());
        }
        for alert in message["Alerts"].as_array().expect("a message lists its alerts") {
            let [key, state] = ["Key", "State"]
                .map(|field| alert[field].as_str().expect("the field is a text").to_owned());
            self.0.lock().expect("the lock is not poisoned").entry(key).or_default().push(state);
        }
        travel().await;
        Ok(())
    }

    /// `state` is `firing` or `resolved`.
    pub(crate) fn count(&self, key: &str, state: &str) -> usize {
        self.0
            .lock()
            .expect("the lock is not poisoned")
            .get(key)
            .into_iter()
            .flatten()
            .filter(|received| *received == state)
            .count()
    }
}
