//! Keeps the volumes that the cluster needs from `POST /volumes/prune` and
//! `DELETE /volumes/{name}`. A prune also keeps the data of a removed service for a time.
//!
//! The engine's prune has no filter for names, and labels cannot change. So the gateway selects and
//! removes the other volumes itself.

use crate::{
    backends::{engine::PassThrough as _, nodes::error_of},
    host::kept::report_kept,
    http::{
        filters::{Filters, has_all},
        reply::{self, Body, parse_success, relay},
        status::ApiError,
        target::Target,
    },
};
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use serde_json::{Map, Value, json};
use std::{
    path::PathBuf,
    time::{Duration, Instant},
};
use swarm_engine::{Engine, EngineError};
use swarm_host::blocking::run_blocking;
use swarm_protocol::volumes::replaced_volume_origin;
use swarm_tasks::{
    executor::{ProtectedVolumes, VolumeClaims},
    volumes::{Retention, VolumeRetention},
};
use swarm_types::{ApiVersion, Timestamp, anonymous_volumes::KEPT_VOLUME_LABEL};
use swarm_volumes::{ImageVolumeRecord, LABEL_DESTINATION, VolumeDirectory, measure_volume};
use tokio::{
    sync::{Mutex, watch},
    time::timeout,
};

/// A starting agent reads its last assignment within this time.
const STARTUP_WAIT: Duration = Duration::from_secs(5);
/// A volume that takes longer adds nothing to the reclaimed space.
const MEASURE_TIME_MAX: Duration = Duration::from_secs(60);
/// From this version on, a prune removes named volumes only with the filter `all`.
const ALL_FILTER_API: ApiVersion = ApiVersion::new(1, 42);
const LABEL_ANONYMOUS: &str = "com.docker.volume.anonymous";
const UNKNOWN_CLAIMS: &str = "this node does not know which volumes its swarm needs: prune them \
    when it has reached a manager";
const NO_ANONYMOUS_PRUNE: &str = "Docker Engine before 23 cannot prune only anonymous volumes: \
    use --all to remove all unused volumes, including named ones";

pub struct VolumeGuard {
    protected_rx: watch::Receiver<ProtectedVolumes>,
    retention: Option<VolumeRetention>,
    hostname: String,
    prune_lock: Mutex<()>,
}

impl Default for VolumeGuard {
    /// Protects nothing.
    fn default() -> Self {
        Self::new(watch::channel(Some(VolumeClaims::default())).1, None, String::new())
    }
}

impl VolumeGuard {
    pub fn new(
        protected_rx: watch::Receiver<ProtectedVolumes>,
        retention: Option<VolumeRetention>,
        hostname: String,
    ) -> Self {
        Self { protected_rx, retention, hostname, prune_lock: Mutex::new(()) }
    }

    /// A node that does not know its claims allows the removal, because the client has named the
    /// volume.
    pub(crate) async fn remove(
        &self,
        engine: &Engine,
        request: Request<Incoming>,
        target: &Target,
        name: &str,
    ) -> Result<Response<Body>, ApiError> {
        let is_protected = self.wait_for_names().await.is_some_and(|claims| claims.protects(name));
        if !is_protected {
            return engine.forward(request, target).await;
        }

        // A protected name may have no volume on this node. The engine then responds as usual.
        let inspection = engine.inspect_volume(name).in_version(target.version).response().await?;
        if inspection.status == StatusCode::NOT_FOUND {
            return engine.forward(request, target).await;
        }

        let advice =
            format!("to delete its data, run `swarm volume rm --node {} {name}`", self.hostname);
        Err(ApiError::new(
            StatusCode::CONFLICT,
            format!("remove {name}: volume is in use - the swarm needs it; {advice}"),
        ))
    }

    /// Keeps nothing on a host that has left its swarm.
    pub(crate) async fn prune(
        &self,
        engine: &Engine,
        request: Request<Incoming>,
        target: &Target,
        is_member: bool,
    ) -> Result<Response<Body>, ApiError> {
        let Some(claims) = self.wait_for_names().await else {
            return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, UNKNOWN_CLAIMS));
        };

        let versions = engine.monitor().info().await.map_err(EngineError::Transport)?.versions;
        let requested = target.version.unwrap_or(versions.offered());
        let api = versions.closest(requested);
        let target = &if api < ALL_FILTER_API && requested >= ALL_FILTER_API {
            without_all_filter(target)?
        } else {
            target.clone()
        };

        if !is_member && claims.protected.is_empty() {
            return engine.forward(request, target).await;
        }

        let filters = Filters::of(&target.query)
            .ok_or_else(|| ApiError::new(StatusCode::BAD_REQUEST, "invalid filter"))?;
        let _lock = self.prune_lock.try_lock().map_err(|_| {
            ApiError::new(StatusCode::CONFLICT, "a prune operation is already running")
        })?;

        // The engine only validates the filters and emits its event.
        let empty_prune = target.with_query(filters.unmatchable_query());
        let validated = engine.fetch(Method::POST, &empty_prune, Bytes::new()).await?;
        if !validated.status.is_success() {
            return Ok(relay(validated));
        }

        let unused =
            engine.list_volumes(r#"{"dangling":{"true":true}}"#).in_version(target.version);
        let response = unused.response().await?;
        let listed: Value = parse_success(&response).ok_or_else(|| error_of(&response))?;

        let mut deleted = Vec::new();
        let mut kept = Vec::new();
        let mut reclaimed = 0_u64;
        for volume in listed["Volumes"].as_array().cloned().unwrap_or_default() {
            if !is_selected(&volume, &filters, api) {
                continue;
            }

            let name = volume["Name"].as_str().unwrap_or_default();
            if let Some((reason, until)) = self.find_reason_to_keep(&volume).await {
                kept.push(report_kept(name, reason, until));
                continue;
            }

            let mountpoint = PathBuf::from(volume["Mountpoint"].as_str().unwrap_or_default());
            let bytes = run_blocking(move || {
                measure_volume(&mountpoint, Instant::now() + MEASURE_TIME_MAX)
            })
            .await
            .unwrap_or_default();

            // A claim may have arrived during the measurement.
            if let Some((reason, until)) = self.find_reason_to_keep(&volume).await {
                kept.push(report_kept(name, reason, until));
                continue;
            }

            // The engine refuses to remove a volume that is in use.
            let removal = engine.remove_volume(name).in_version(target.version);
            if removal.response().await?.status.is_success() {
                deleted.push(volume["Name"].clone());
                reclaimed = reclaimed.saturating_add(bytes);
            }
        }

        Ok(reply::json(
            StatusCode::OK,
            &json!({"VolumesDeleted": deleted, "SpaceReclaimed": reclaimed, "Kept": kept}),
        ))
    }

    async fn wait_for_names(&self) -> ProtectedVolumes {
        let mut protected_rx = self.protected_rx.clone();
        drop(timeout(STARTUP_WAIT, protected_rx.wait_for(Option::is_some)).await);
        self.protected_rx.borrow().clone()
    }

    /// Also returns the end of the reason, if it is known.
    async fn find_reason_to_keep(
        &self,
        volume: &Value,
    ) -> Option<(&'static str, Option<Timestamp>)> {
        if self.protects(volume) {
            return Some(("the swarm needs it", None));
        }
        if is_kept_for_slot(volume).await {
            return Some(("a task has left files in it, and the agent removes it later", None));
        }

        let retention = self.retention.as_ref()?.find(volume["Name"].as_str()?).await?;
        if is_known_empty(volume).await {
            return None;
        }

        match retention {
            Retention::InUse => Some(("a service uses it", None)),
            Retention::Until(until) => Some(("it has the data of a former service", Some(until))),
        }
    }

    /// A staging volume has the protection of the volume that its data is for, and so have the
    /// files that a move has set aside.
    fn protects(&self, volume: &Value) -> bool {
        let name = volume["Name"].as_str();
        let origin = name.and_then(replaced_volume_origin);
        let destination = volume["Labels"][LABEL_DESTINATION].as_str();
        let mut names = [name, origin, destination].into_iter().flatten();

        match self.protected_rx.borrow().as_ref() {
            Some(claims) => names.any(|name| claims.protects(name)),
            // The node does not know its claims, so the swarm may need any volume.
            None => true,
        }
    }
}

/// A volume that the engine has named has only its record, and one that is just being created only
/// its label. A volume that a spec has mounted by its name since has a marker, and is ordinary data.
async fn is_kept_for_slot(volume: &Value) -> bool {
    let has_label = volume["Labels"][KEPT_VOLUME_LABEL] == "true";
    let mountpoint = PathBuf::from(volume["Mountpoint"].as_str().unwrap_or_default());

    run_blocking(move || match VolumeDirectory::read(&mountpoint) {
        Ok(Some(directory)) if directory.marker.is_some() => false,
        Ok(Some(_)) => has_label || !matches!(ImageVolumeRecord::read(&mountpoint), Ok(None)),
        Ok(None) | Err(_) => has_label,
    })
    .await
}

/// A volume that the agent cannot read may have files.
async fn is_known_empty(volume: &Value) -> bool {
    let mountpoint = PathBuf::from(volume["Mountpoint"].as_str().unwrap_or_default());
    let directory = run_blocking(move || VolumeDirectory::read(&mountpoint)).await;

    matches!(directory, Ok(Some(directory)) if directory.is_empty)
}

/// Translates a prune for an engine before [`ALL_FILTER_API`]. That engine would also remove the
/// named volumes for a client that means only the anonymous ones.
fn without_all_filter(target: &Target) -> Result<Target, ApiError> {
    let mut filters = Filters::of(&target.query).unwrap_or_default();
    if !selects_all(&filters) {
        return Err(ApiError::new(StatusCode::BAD_REQUEST, NO_ANONYMOUS_PRUNE));
    }

    filters.remove("all");
    Ok(target.with_query(filters.replace_in(&target.query)))
}

fn selects_all(filters: &Filters) -> bool {
    matches!(filters.words("all")[..], ["1" | "t" | "T" | "true" | "True" | "TRUE"])
}

/// Whether the engine's prune removes this unused volume.
fn is_selected(volume: &Value, filters: &Filters, api: ApiVersion) -> bool {
    let labels = &volume["Labels"];
    let includes_named = api < ALL_FILTER_API || selects_all(filters);

    let is_plain_local =
        volume["Driver"] == "local" && volume["Options"].as_object().is_none_or(Map::is_empty);
    let is_anonymous = has_all(labels, &[LABEL_ANONYMOUS]);

    is_plain_local && (includes_named || is_anonymous) && filters.selects_labels(labels)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::target::percent_encoded;

    #[test]
    fn a_prune_selects_as_the_engine_does_and_keeps_protected_volumes() {
        let claims = VolumeClaims { protected: ["data".to_owned()].into(), ..Default::default() };
        let guard = VolumeGuard::new(watch::channel(Some(claims)).1, None, String::new());
        let volumes = [
            json!({"Name": "data", "Driver": "local"}),
            json!({"Name": "data.replaced.7", "Driver": "local"}),
            json!({"Name": "incoming", "Driver": "local", "Labels": {LABEL_DESTINATION: "data"}}),
            json!({"Name": "named", "Driver": "local", "Labels": {"a": "1"}, "Options": {}}),
            json!({"Name": "anonymous", "Driver": "local", "Labels": {LABEL_ANONYMOUS: ""}}),
            json!({"Name": "nfs", "Driver": "local", "Options": {"type": "nfs"}}),
            json!({"Name": "plugin", "Driver": "other"}),
        ];
        for (minor, text, expected) in [
            (41, "{}", "named anonymous"),
            (42, "{}", "anonymous"),
            (42, r#"{"all":["false"]}"#, "anonymous"),
            (42, r#"{"all":{"true":true}}"#, "named anonymous"),
            (41, r#"{"label":["a=1"]}"#, "named"),
            (41, r#"{"label!":["a"]}"#, "anonymous"),
            (41, r#"{"label!":["a","b"]}"#, "named anonymous"),
        ] {
            let filters =
                Filters::of(&format!("?filters={}", percent_encoded(text))).expect("filters");
            let pruned = volumes.iter().filter(|it| {
                is_selected(it, &filters, ApiVersion::new(1, minor)) && !guard.protects(it)
            });
            assert_eq!(
                Vec::from_iter(pruned.filter_map(|it| it["Name"].as_str())).join(" "),
                expected,
                "1.{minor} {text}"
            );
        }
    }
}
