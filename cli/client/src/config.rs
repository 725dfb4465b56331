//! Reads the docker CLI's `config.json`.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::resolve::Environment;

/// The settings of `config.json`. All are optional.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConfigFile {
    /// Headers to send with every request.
    #[serde(rename = "HttpHeaders")]
    pub http_headers: BTreeMap<String, String>,
    /// Applies if no flag or environment variable selects an endpoint.
    pub current_context: String,
    /// `node ls --format`
    pub nodes_format: String,
    /// `service ls --format`
    pub services_format: String,
    /// `service ps --format`, `node ps --format`, `stack ps --format`
    pub tasks_format: String,
    /// `secret ls --format`
    pub secret_format: String,
    /// `config ls --format`
    pub config_format: String,
    /// `service inspect --format`
    pub service_inspect_format: String,
    /// `network ls --format`
    pub networks_format: String,
    /// `volume ls --format`
    pub volumes_format: String,
    /// Everything else, such as `auths` and `credsStore`.
    #[serde(flatten)]
    pub other: BTreeMap<String, serde_json::Value>,
}

/// Docker prints these errors as warnings and continues without the file.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("Error loading config file: open {}: {}", path.display(), crate::tls::go_reason(source))]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("Error parsing config file ({}): {source}", path.display())]
    Parse {
        path: PathBuf,
        #[source]
        source: serde_json::Error,
    },
}

impl ConfigFile {
    /// Reads `config.json` in `dir`. A missing file yields the defaults.
    pub fn load(dir: &Path) -> Result<ConfigFile, ConfigError> {
        let path = dir.join("config.json");
        let text = match fs::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(ConfigFile::default());
            }
            Err(source) => return Err(ConfigError::Read { path, source }),
        };

        parse_config(&text).map_err(|source| ConfigError::Parse { path, source })
    }
}

/// Parses the content of `config.json`. As for docker, a blank file has no settings.
///
/// # Errors
/// The content is neither blank nor the JSON of a `T`.
pub fn parse_config<T: DeserializeOwned + Default>(text: &[u8]) -> serde_json::Result<T> {
    if text.iter().all(u8::is_ascii_whitespace) {
        return Ok(T::default());
    }
    serde_json::from_slice(text)
}

/// Returns the directory of `config.json` and the contexts: `flag`, else `DOCKER_CONFIG`, else
/// `~/.docker`.
pub fn config_dir(flag: Option<&Path>, environment: &Environment) -> PathBuf {
    if let Some(dir) = flag {
        return dir.into();
    }

    match environment.get("DOCKER_CONFIG") {
        Some(dir) => dir.into(),
        None => Path::new(environment.get("HOME").unwrap_or("/")).join(".docker"),
    }
}
