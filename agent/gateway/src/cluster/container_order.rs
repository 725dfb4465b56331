//! Gives the containers of all nodes one order of creation. An engine's list has only whole
//! seconds, and only by the clock of its host.
//!
//! A node adds the exact times to its list, and readings of its clock to the response. The cluster
//! socket converts the times to its own.

use crate::http::{
    reply::{Body, parse_success, relay},
    status::ApiError,
};
use futures_util::{StreamExt as _, stream};
use http::{HeaderMap, HeaderValue, Response};
use serde_json::Value;
use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};
use swarm_backend::BufferedResponse;
use swarm_engine::Engine;
use swarm_types::{Timestamp, error_chain::chain};

/// Holds nanoseconds. The merge removes the field.
pub(super) const FIELD_CREATED: &str = "CreatedNano";
/// Holds the node's clock at the start and at the end of the request, in nanoseconds.
const HEADER_CLOCK: &str = "swarm-clock";
/// Where a response lists containers: in `ps`, and in `system df` before and since API 1.52.
const CONTAINER_LISTS: [&str; 3] = ["", "/Containers", "/ContainerUsage/Items"];
/// An inspection waits while the engine starts the container. The remaining containers keep whole
/// seconds until a later list.
const INSPECTIONS_TIMEOUT: Duration = Duration::from_secs(3);
const CONCURRENT_INSPECTIONS_MAX: usize = 16;
/// The cache then starts anew, which drops the removed containers.
const CACHED_TIMES_MAX: usize = 20_000;
const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// The creation times by container id. They never change, so each container is inspected once.
#[derive(Clone, Default)]
pub(crate) struct CreationTimes(Arc<Mutex<HashMap<String, i64>>>);

impl CreationTimes {
    fn get(&self, id: &str) -> Option<i64> {
        self.0.lock().expect("the lock is not poisoned").get(id).copied()
    }

    fn insert(&self, id: String, nanos: i64) {
        let mut times = self.0.lock().expect("the lock is not poisoned");
        if times.len() >= CACHED_TIMES_MAX {
            times.clear();
        }
        times.insert(id, nanos);
    }

    /// Completes this node's response for the cluster socket.
    pub(crate) async fn add_to(
        &self,
        engine: &Engine,
        list: impl Future<Output = Result<BufferedResponse, ApiError>>,
    ) -> Result<Response<Body>, ApiError> {
        let start = now_nanos();
        let mut response = list.await?;

        if let Some(mut body) = parse_success::<Value>(&response) {
            let ids = containers_of(&mut body)
                .into_iter()
                .filter_map(|container| container["Id"].as_str().map(str::to_owned));
            let unknown: Vec<_> = ids.filter(|id| self.get(id).is_none()).collect();
            let inspections = stream::iter(unknown)
                .for_each_concurrent(CONCURRENT_INSPECTIONS_MAX, |id| self.learn(engine, id));
            if tokio::time::timeout(INSPECTIONS_TIMEOUT, inspections).await.is_err() {
                tracing::debug!("the engine did not report all creation times in time");
            }

            for container in containers_of(&mut body) {
                if let Some(nanos) = container["Id"].as_str().and_then(|id| self.get(id)) {
                    container[FIELD_CREATED] = nanos.into();
                }
            }
            response.body = body.to_string().into();
        }

        let mut response = relay(response);
        let clock = HeaderValue::try_from(format!("{start} {}", now_nanos()))
            .expect("numbers are a header value");
        response.headers_mut().insert(HEADER_CLOCK, clock);
        Ok(response)
    }

    async fn learn(&self, engine: &Engine, id: String) {
        match engine.inspect_container(&id).response().await {
            // A container that was removed meanwhile has no time.
            Ok(response) => {
                let inspected: Value = parse_success(&response).unwrap_or_default();
                if let Some(Ok(time)) = inspected["Created"].as_str().map(Timestamp::parse) {
                    self.insert(id, time.as_nanos());
                }
            }
            Err(error) => tracing::debug!(
                container = id,
                error = %chain(&error),
                "could not read the creation time"
            ),
        }
    }
}

pub(super) fn now_nanos() -> i64 {
    Timestamp::from_system(SystemTime::now()).as_nanos()
}

/// Returns how far the clock of a node is ahead at least. It is zero if the readings lie between
/// the times `sent` and `received`.
pub(super) fn clock_offset(headers: &HeaderMap, sent: i64, received: i64) -> i64 {
    let readings = headers.get(HEADER_CLOCK).and_then(|value| value.to_str().ok()?.split_once(' '));
    let Some((start, end)) = readings else { return 0 };
    let (Ok(start), Ok(end)) = (start.parse::<i64>(), end.parse::<i64>()) else { return 0 };

    let ahead = end.saturating_sub(received).max(0);
    let behind = start.saturating_sub(sent).min(0);
    ahead.saturating_add(behind)
}

/// Sets [`FIELD_CREATED`] of each container in a node's response to the time on this host's clock.
/// Keeps the order of the node.
pub(super) fn convert_creation_times(response: &mut Value, offset: i64) {
    let mut older = i64::MIN;
    for container in containers_of(response).into_iter().rev() {
        let listed =
            container["Created"].as_i64().unwrap_or_default().saturating_mul(NANOS_PER_SECOND);
        older = container[FIELD_CREATED].as_i64().unwrap_or(listed.max(older));
        container[FIELD_CREATED] = older.saturating_sub(offset).into();
    }
}

fn containers_of(response: &mut Value) -> Vec<&mut Value> {
    let pointer = CONTAINER_LISTS
        .into_iter()
        .find(|pointer| response.pointer(pointer).is_some_and(Value::is_array));
    let list = pointer.and_then(|pointer| response.pointer_mut(pointer)?.as_array_mut());
    list.into_iter().flatten().filter(|container| container.is_object()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_a_certain_difference_of_the_clocks_counts() {
        for (readings, expected) in
            [("110 190", 0), ("1110 1190", 990), ("10 90", -90), ("soon", 0)]
        {
            let headers =
                HeaderMap::from_iter([(HEADER_CLOCK.parse().unwrap(), readings.parse().unwrap())]);
            assert_eq!(clock_offset(&headers, 100, 200), expected, "{readings}");
        }
    }

    #[test]
    fn a_container_without_an_exact_time_keeps_its_position() {
        let mut list = json!([{"Created": 2}, {"Created": 1}, 7, {"Created": 1, FIELD_CREATED: 1_500_000_000}]);
        convert_creation_times(&mut list, 1);
        let times: Vec<_> = containers_of(&mut list)
            .iter()
            .map(|container| container[FIELD_CREATED].clone())
            .collect();
        assert_eq!(times, [1_999_999_999, 1_499_999_999, 1_499_999_999]);
    }
}
