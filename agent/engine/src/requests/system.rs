//! The requests about the engine itself.

use crate::{
    Engine, EngineError, EngineFuture, EngineRequest, ObservedConfig, Patience,
    negotiation::{VERSION_BYTES_MAX, VERSION_PATH},
    response::{decode_model, read_json},
};
use bollard::models::{Swarm, SystemInfo, SystemVersion};
use serde::Deserialize;
use serde_json::Value;
use swarm_engine_settings::{IdMapping, IdMappingError};
use swarm_types::PluginDescription;

const PLUGINS_BYTES_MAX: usize = 16 << 20;

impl Engine {
    /// The engine starts several programs for each call.
    pub fn system_info(&self) -> EngineRequest<SystemInfo> {
        self.get("/info").returns(read_json)
    }

    /// Sends no request, so it also works while the engine hangs. Reads a few small files.
    #[must_use]
    pub fn observe_config(&self) -> ObservedConfig {
        self.settings.observe_config(&self.endpoint)
    }

    /// Returns the user namespace of the engine's containers. The inner error means that the engine
    /// remaps to unknown ranges, and needs the operator.
    pub fn id_mapping(&self) -> EngineFuture<Result<IdMapping, IdMappingError>> {
        let engine = self.clone();
        let info = self.system_info().json().into_future();
        Box::pin(async move { engine.settings.observe_ids(&engine.endpoint, info).await })
    }

    /// The engine starts two programs for each call.
    pub fn system_version(&self) -> EngineRequest<SystemVersion> {
        self.with_size_limit(VERSION_BYTES_MAX).get(VERSION_PATH).returns(read_json)
    }

    /// Only an unlocked manager of Docker's own swarm responds with success.
    pub fn inspect_swarm(&self) -> EngineRequest<Swarm> {
        self.get("/swarm").returns(read_json)
    }

    /// Lists the plugins that [`Self::system_info`] omits, in the negotiated version. Waits
    /// [`Patience::WhileResponsive`].
    pub fn list_plugins(&self) -> EngineRequest<Option<Vec<ManagedPlugin>>> {
        self.with_patience(Patience::WhileResponsive)
            .with_size_limit(PLUGINS_BYTES_MAX)
            .get("/plugins")
            .in_negotiated_version()
            .returns(read_json)
    }
}

/// Converts the JSON of [`Engine::system_info`] into its model.
pub fn decode_system_info(info: &Value) -> Result<SystemInfo, EngineError> {
    decode_model(info.to_string().as_bytes())
}

/// A plugin from `docker plugin install`. bollard's model rejects the whole list if one plugin has
/// a setting without a value.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ManagedPlugin {
    name: String,
    enabled: bool,
    config: PluginConfig,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct PluginConfig {
    interface: PluginInterface,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct PluginInterface {
    /// Such as `docker.volumedriver/1.0`.
    types: Option<Vec<String>>,
}

impl ManagedPlugin {
    /// Returns one description per capability of an enabled plugin.
    pub fn descriptions(&self) -> impl Iterator<Item = PluginDescription> {
        let types = if self.enabled { self.config.interface.types.as_ref() } else { None };

        types.into_iter().flatten().filter_map(|of_type| {
            let kind = match of_type.strip_prefix("docker.")?.split('/').next()? {
                "volumedriver" => "Volume",
                "logdriver" => "Log",
                "networkdriver" => "Network",
                "authz" => "Authorization",
                _ => return None,
            };
            // The name includes the tag, as in Docker. A service may omit `:latest`.
            Some(PluginDescription { kind: kind.into(), name: self.name.clone() })
        })
    }
}
