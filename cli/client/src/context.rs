//! Reads Docker contexts, the named endpoints in the configuration directory.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use sha2::{Digest, Sha256};

use crate::endpoint::{Endpoint, EndpointError};
use crate::tls::{TlsError, TlsMaterial, go_reason};

#[derive(Debug, thiserror::Error)]
pub enum ContextError {
    #[error("context \"{name}\": context not found: open {}: {}", path.display(), go_reason(source))]
    NotFound {
        name: String,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("context \"{name}\": {}: {source}", path.display())]
    Parse {
        name: String,
        path: PathBuf,
        #[source]
        source: serde_json::Error,
    },
    #[error("context \"{name}\" does not have a docker endpoint")]
    NoEndpoint { name: String },
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
    #[error(transparent)]
    Tls(#[from] TlsError),
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Metadata {
    #[serde(default)]
    endpoints: Endpoints,
}

#[derive(Default, Deserialize)]
struct Endpoints {
    docker: Option<DockerEndpoint>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct DockerEndpoint {
    host: String,
    #[serde(rename = "SkipTLSVerify")]
    skip_tls_verify: bool,
}

pub(crate) fn read_endpoint(config_dir: &Path, name: &str) -> Result<Endpoint, ContextError> {
    let path = context_metadata_path(config_dir, name);

    let text = fs::read(&path).map_err(|source| ContextError::NotFound {
        name: name.into(),
        path: path.clone(),
        source,
    })?;
    let metadata: Metadata = serde_json::from_slice(&text)
        .map_err(|source| ContextError::Parse { name: name.into(), path, source })?;
    let docker =
        metadata.endpoints.docker.ok_or_else(|| ContextError::NoEndpoint { name: name.into() })?;

    let files = context_tls_dir(config_dir, name);
    let file = |file: &str| Some(files.join(file)).filter(|path| path.exists());
    let ca = file("ca.pem");
    let cert = file("cert.pem");
    let key = file("key.pem");

    let has_files = ca.is_some() || cert.is_some() || key.is_some();
    let tls = if has_files || docker.skip_tls_verify {
        let mut material = TlsMaterial::read(ca.as_deref(), cert.as_deref(), key.as_deref())?;
        material.skip_verify = docker.skip_tls_verify;
        // Without certificate files, `SkipTLSVerify` applies only to `https://` hosts.
        (has_files || docker.host.starts_with("https://")).then_some(material)
    } else {
        None
    };

    Ok(Endpoint::parse(&docker.host, tls)?)
}

/// Returns the file that defines a context.
pub fn context_metadata_path(config_dir: &Path, name: &str) -> PathBuf {
    config_dir.join("contexts/meta").join(context_dir(name)).join("meta.json")
}

/// Returns the directory of a context's `ca.pem`, `cert.pem` and `key.pem`.
pub fn context_tls_dir(config_dir: &Path, name: &str) -> PathBuf {
    config_dir.join("contexts/tls").join(context_dir(name)).join("docker")
}

fn context_dir(name: &str) -> String {
    hex::encode(Sha256::digest(name.as_bytes()))
}
