//! Caches the named volumes and the disk usage of the engine, so that a hanging engine delays no
//! usage report.

use nix::sys::statvfs::statvfs;
use serde_json::Value;
use std::{path::PathBuf, sync::Arc, time::Duration};
use swarm_engine::{Engine, EngineRequest};
use swarm_host::{
    blocking::run_blocking, engine_dirs::EngineDirs, task_labels::LABEL_VOLUME_OWNER,
};
use swarm_protocol::usage::{DiskUsage, NamedVolume, VolumeList};
use swarm_types::{STACK_LABEL, error_chain::chain};
use tokio::{
    sync::{Mutex, watch},
    time::Instant,
};

/// Selects every third report, because the engine calls each volume plugin for a list.
const REFRESH_INTERVAL: Duration = Duration::from_secs(25);
const RESPONSE_BYTES_MAX: usize = 16 << 20;

pub(super) struct StorageCache {
    engine: Engine,
    /// Locked during a refresh.
    progress: Mutex<RefreshProgress>,
    volumes: watch::Sender<Option<Arc<VolumeList>>>,
    disk: watch::Sender<Option<DiskUsage>>,
}

#[derive(Default)]
struct RefreshProgress {
    started_at: Option<Instant>,
    /// Kept until a refresh fails, because the engine starts several processes for each `/info`.
    dirs: Option<Vec<PathBuf>>,
}

impl StorageCache {
    pub(super) fn new(engine: &Engine) -> Self {
        Self {
            engine: engine.with_size_limit(RESPONSE_BYTES_MAX),
            progress: Mutex::default(),
            volumes: watch::Sender::default(),
            disk: watch::Sender::default(),
        }
    }

    pub(super) fn volumes(&self) -> Option<Arc<VolumeList>> {
        self.volumes.borrow().clone()
    }

    pub(super) fn disk(&self) -> Option<DiskUsage> {
        *self.disk.borrow()
    }

    /// Does nothing during another refresh, or soon after one. New tasks end that pause, because
    /// they create their volumes.
    pub(super) async fn refresh(self: Arc<Self>, has_new_tasks: bool) {
        let Ok(mut progress) = self.progress.try_lock() else { return };
        let is_recent = progress.started_at.is_some_and(|at| at.elapsed() < REFRESH_INTERVAL);
        if is_recent && !has_new_tasks {
            return;
        }
        progress.started_at = Some(Instant::now());

        let response = read_or_log(self.engine.list_volumes("").json()).await;
        let list = parse_volumes(response.as_ref());
        let is_changed = self.volumes().is_none_or(|old| {
            old.volumes != list.volumes || old.is_incomplete != list.is_incomplete
        });
        if is_changed {
            let revised = VolumeList { revision: rand::random(), ..list };
            self.volumes.send_replace(Some(Arc::new(revised)));
        }

        if progress.dirs.is_none()
            && self.engine.is_local()
            && let Some(info) = read_or_log(self.engine.system_info().json()).await
        {
            progress.dirs = Some(run_blocking(move || EngineDirs::locate(&info)).await.all);
        }

        let dirs = if response.is_some() { progress.dirs.clone() } else { progress.dirs.take() };
        let dirs = dirs.unwrap_or_default();
        self.disk.send_replace(run_blocking(move || observe_fullest_disk(dirs)).await);
    }
}

async fn read_or_log(request: EngineRequest<Value>) -> Option<Value> {
    let result = request.await;
    if let Err(error) = &result {
        tracing::debug!(error = %chain(error), "could not query the engine for the usage report");
    }
    result.ok()
}

fn observe_fullest_disk(dirs: Vec<PathBuf>) -> Option<DiskUsage> {
    let used_share = |disk: &DiskUsage| disk.used_bytes as f64 / disk.total_bytes.max(1) as f64;
    dirs.into_iter().filter_map(observe_disk).max_by(|a, b| used_share(a).total_cmp(&used_share(b)))
}

/// The total excludes the blocks reserved for root, as the percentage of `df` does. An engine in
/// another mount namespace has no result.
fn observe_disk(dir: PathBuf) -> Option<DiskUsage> {
    let disk = statvfs(&dir).ok()?;
    let used = disk.blocks().saturating_sub(disk.blocks_free());
    let bytes = |blocks: u64| blocks.saturating_mul(disk.fragment_size());
    Some(DiskUsage {
        total_bytes: bytes(used.saturating_add(disk.blocks_available())),
        used_bytes: bytes(used),
    })
}

fn parse_volumes(response: Option<&Value>) -> VolumeList {
    let Some(response) = response else {
        return VolumeList { is_incomplete: true, ..VolumeList::default() };
    };

    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let volumes = response["Volumes"].as_array().into_iter().flatten().map(|volume| {
        let labels = &volume["Labels"];
        let stack = labels.get(LABEL_VOLUME_OWNER).unwrap_or(&labels[STACK_LABEL]);
        NamedVolume {
            name: text(&volume["Name"]),
            driver: text(&volume["Driver"]),
            stack: text(stack),
        }
    });
    // Engines before 23 have no label for anonymous volumes.
    let is_named = |volume: &NamedVolume| {
        volume.name.len() != 64 || !volume.name.bytes().all(|byte| byte.is_ascii_hexdigit())
    };

    // A warning names a plugin that did not respond.
    let is_incomplete = response["Warnings"].get(0).is_some();
    let mut list =
        VolumeList { revision: 0, volumes: volumes.filter(is_named).collect(), is_incomplete };
    list.enforce_limits();
    list
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn anonymous_volumes_are_omitted_and_the_owner_decides_the_stack() {
        let list = parse_volumes(Some(&serde_json::json!({"Warnings": null, "Volumes": [
            {"Name": "c", "Labels": null},
            {"Name": "0f".repeat(32)},
            {"Name": "a", "Labels": {STACK_LABEL: "shop"}},
            {"Name": "b", "Labels": {STACK_LABEL: "shop", LABEL_VOLUME_OWNER: "blog"}},
        ]})));
        let stacks: Vec<_> =
            list.volumes.iter().map(|volume| (&*volume.name, &*volume.stack)).collect();
        assert_eq!(stacks, [("a", "shop"), ("b", "blog"), ("c", "")]);
        assert!(!list.is_incomplete && parse_volumes(None).is_incomplete);
    }
}
