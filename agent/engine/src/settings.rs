//! Keeps the settings of the running dockerd. All parts of the agent get them here.
//!
//! For example, the operator edits `"dns"` in `daemon.json` on Monday, and restarts dockerd on
//! Friday. Plain containers get the former server until then, so each process is read only once.

use crate::error::EngineError;
use serde_json::Value;
use std::{
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};
use swarm_backend::Endpoint;
use swarm_engine_settings::{
    ConfigError, DaemonConfig, DaemonProcess, IdMapping, IdMappingError, read_config,
};

/// The flags and the `daemon.json` of the engine.
#[derive(Debug)]
pub struct ObservedConfig {
    /// After a fault these are the last known settings, because tasks may outlive their engine.
    pub config: Arc<DaemonConfig>,
    pub fault: Option<ConfigError>,
}

#[derive(Default)]
pub(crate) struct SettingsCache(Mutex<CachedSettings>);

#[derive(Default)]
struct CachedSettings {
    /// The process that `config` belongs to.
    process: Option<DaemonProcess>,
    config: Arc<DaemonConfig>,
    ids: Option<(DaemonProcess, IdMapping)>,
}

impl SettingsCache {
    pub(crate) fn observe_config(&self, endpoint: &Endpoint) -> ObservedConfig {
        let mut cached = self.lock();
        let fault = cached.refresh_config(endpoint).err();
        ObservedConfig { config: Arc::clone(&cached.config), fault }
    }

    /// Awaits `info`, the request `GET /info`, once for each process.
    pub(crate) async fn observe_ids(
        &self,
        endpoint: &Endpoint,
        info: impl Future<Output = Result<Value, EngineError>>,
    ) -> Result<Result<IdMapping, IdMappingError>, EngineError> {
        let cached = self.lock().ids.clone();
        if let Some((process, ids)) = cached
            && process.is_running()
        {
            return Ok(Ok(ids));
        }

        // The process comes first, so that a restart during the request voids the result.
        let process = find_process(endpoint);
        let observed = IdMapping::observe(&info.await?);

        if let (Some(process), Ok(ids)) = (process, &observed) {
            self.lock().ids = Some((process, ids.clone()));
        }
        Ok(observed)
    }

    fn lock(&self) -> MutexGuard<'_, CachedSettings> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl CachedSettings {
    fn refresh_config(&mut self, endpoint: &Endpoint) -> Result<(), ConfigError> {
        if self.process.is_some_and(DaemonProcess::is_running) {
            return Ok(());
        }

        let root = Path::new("/");
        let Some(process) = find_process(endpoint) else {
            // The agent has started while dockerd is down, and `live-restore` has kept the tasks.
            if self.process.is_none() && matches!(endpoint, Endpoint::Unix(_)) {
                self.config = Arc::new(read_config(root, None)?);
            }
            return Err(ConfigError::NoProcess);
        };

        self.config = Arc::new(read_config(root, Some(process.pid))?);
        self.process = Some(process);
        Ok(())
    }
}

fn find_process(endpoint: &Endpoint) -> Option<DaemonProcess> {
    match endpoint {
        Endpoint::Unix(socket) => DaemonProcess::find(socket),
        Endpoint::Tcp(_) => None,
    }
}
