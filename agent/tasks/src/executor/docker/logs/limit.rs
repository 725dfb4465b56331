//! Limits the size of a new container's log, unless its service or the engine does. Only
//! `json-file` has no limit of its own.
//!
//! The engine shows its default options only in a container. The agent therefore creates an empty
//! one, once per connection.

use crate::executor::ExecutorError;
use swarm_engine::{
    Connection, Engine, Removal,
    models::{ContainerCreateBody, HostConfig, HostConfigLogConfig},
};
use swarm_types::error_chain::chain;
use tokio::sync::Mutex;

pub(super) const JSON_FILE: &str = "json-file";
const MAX_SIZE: &str = "max-size";
/// The same as those of the driver `local`.
const DEFAULT_OPTIONS: [(&str, &str); 2] = [(MAX_SIZE, "20m"), ("max-file", "5")];

pub(in crate::executor::docker) struct LogLimit {
    probe_name: String,
    /// The engine's defaults, with the serial number of the connection.
    of_engine: Mutex<Option<(u64, HostConfigLogConfig)>>,
}

impl LogLimit {
    /// The name of the network driver distinguishes the agents of one engine.
    pub(in crate::executor::docker) fn new(driver: &str) -> Self {
        Self { probe_name: format!("log-check-{driver}"), of_engine: Mutex::default() }
    }

    /// Leaves the body unchanged if the engine refuses to show its defaults, because a limit could
    /// override the operator's.
    pub(in crate::executor::docker) async fn apply(
        &self,
        engine: &Engine,
        connection: Connection,
        body: &mut ContainerCreateBody,
    ) -> Result<(), ExecutorError> {
        let mut cached = self.of_engine.lock().await;
        let of_engine = match &*cached {
            Some((serial, defaults)) if *serial == connection.serial => defaults.clone(),
            _ => match self.observe_defaults(engine).await {
                Ok(defaults) => cached.insert((connection.serial, defaults)).1.clone(),
                Err(error @ ExecutorError::Unreachable { .. }) => return Err(error),
                Err(error) => {
                    tracing::warn!(
                        error = %chain(&error),
                        "could not read the engine's log options; a log may have no size limit"
                    );
                    return Ok(());
                }
            },
        };

        add_limit(&mut body.host_config.get_or_insert_default().log_config, &of_engine);
        Ok(())
    }

    async fn observe_defaults(
        &self,
        engine: &Engine,
    ) -> Result<HostConfigLogConfig, ExecutorError> {
        let remove = || engine.remove_container(&self.probe_name, Removal::default()).if_present();

        // A crash may have left the container behind.
        remove().await?;

        let host_config =
            HostConfig { network_mode: Some("none".to_owned()), ..HostConfig::default() };
        let body = ContainerCreateBody {
            cmd: Some(vec!["none".to_owned()]),
            host_config: Some(host_config),
            ..ContainerCreateBody::default()
        };
        engine.create_container(&self.probe_name, &body).await?;

        let inspected = engine.inspect_container(&self.probe_name).optional().await;
        remove().await?;

        let defaults = inspected?.and_then(|container| container.host_config?.log_config);
        defaults.ok_or_else(|| {
            ExecutorError::Rejected(format!("the container {} vanished", self.probe_name))
        })
    }
}

/// The engine adds its default options only to a container with its default driver.
fn add_limit(of_service: &mut Option<HostConfigLogConfig>, of_engine: &HostConfigLogConfig) {
    let driver = of_service
        .as_ref()
        .and_then(|log| log.typ.as_deref())
        .filter(|name| !name.is_empty())
        .or(of_engine.typ.as_deref());
    let inherited = if driver == of_engine.typ.as_deref() { Some(of_engine) } else { None };
    let is_set = |key: &str| {
        of_service
            .iter()
            .chain(inherited)
            .filter_map(|log| log.config.as_ref())
            .any(|options| options.contains_key(key))
    };
    if driver != Some(JSON_FILE) || is_set(MAX_SIZE) {
        return;
    }

    let missing = DEFAULT_OPTIONS
        .into_iter()
        .filter(|(key, _)| !is_set(key))
        .map(|(key, value)| (key.to_owned(), value.to_owned()));
    let missing = Vec::from_iter(missing);

    let log = of_service.get_or_insert_default();
    log.typ = Some(JSON_FILE.to_owned());
    log.config.get_or_insert_default().extend(missing);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `DRIVER KEY=VALUE…`.
    fn log(text: &str) -> HostConfigLogConfig {
        let options = text
            .split(' ')
            .filter_map(|word| word.split_once('='))
            .map(|(key, value)| (key.to_owned(), value.to_owned()));
        HostConfigLogConfig {
            typ: text.split(' ').next().map(str::to_owned),
            config: Some(options.collect()),
        }
    }

    #[test]
    fn the_settings_of_the_service_and_of_the_engine_come_first() {
        for (of_service, of_engine, expected) in [
            (None, "json-file", Some("json-file max-size=20m max-file=5")),
            (None, "json-file max-size=1g", None),
            (None, "json-file max-file=2", Some("json-file max-size=20m")),
            (None, "journald", None),
            (Some(" env=A"), "json-file", Some("json-file env=A max-size=20m max-file=5")),
            (Some("json-file max-size=1m"), "json-file", Some("json-file max-size=1m")),
            (Some("json-file"), "local max-size=1g", Some("json-file max-size=20m max-file=5")),
            (Some("syslog"), "json-file", Some("syslog")),
        ] {
            let mut config = of_service.map(log);
            add_limit(&mut config, &log(of_engine));
            assert_eq!(config, expected.map(log), "{of_service:?} on {of_engine}");
        }
    }
}
