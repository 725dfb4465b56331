//! Selects the endpoint from flags, environment variables and contexts.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::config::ConfigFile;
use crate::context::{ContextError, read_endpoint};
use crate::endpoint::{Endpoint, EndpointError};
use crate::tls::{TlsError, TlsMaterial};

/// A snapshot of environment variables.
#[derive(Clone, Debug, Default)]
pub struct Environment(BTreeMap<String, String>);

impl Environment {
    /// Captures the variables of this process that are valid UTF-8.
    pub fn from_process() -> Environment {
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        Environment(variables.collect())
    }

    /// Returns `None` if the variable is unset or empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }
}

impl<K: Into<String>, V: Into<String>> FromIterator<(K, V)> for Environment {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(variables: I) -> Environment {
        Environment(variables.into_iter().map(|(k, v)| (k.into(), v.into())).collect())
    }
}

/// The global flags that select the endpoint.
#[derive(Clone, Debug, Default)]
pub struct ConnectFlags {
    /// `-H`, `--host`: at most one.
    pub hosts: Vec<String>,
    /// `-c`, `--context`
    pub context: Option<String>,
    /// `--tls`
    pub tls: bool,
    /// `--tlsverify`. Even `--tlsverify=false` enables TLS.
    pub tls_verify: Option<bool>,
    /// `--tlscacert`
    pub tls_ca_cert: Option<PathBuf>,
    /// `--tlscert`
    pub tls_cert: Option<PathBuf>,
    /// `--tlskey`
    pub tls_key: Option<PathBuf>,
}

#[derive(Debug, thiserror::Error)]
pub enum ResolveError {
    #[error("conflicting options: cannot specify both --host and --context")]
    Conflict,
    #[error("unable to resolve docker endpoint: Specify only one -H")]
    MultipleHosts,
    #[error("unable to resolve docker endpoint: {0}")]
    Context(#[from] ContextError),
    #[error("unable to resolve docker endpoint: {0}")]
    Endpoint(#[from] EndpointError),
    #[error("unable to resolve docker endpoint: {0}")]
    Tls(#[from] TlsError),
}

/// The context that takes its endpoint from flags and environment variables.
const DEFAULT_CONTEXT: &str = "default";

/// Selects the endpoint. The precedence is `--host` or `--context`, `SWARM_HOST`, `DOCKER_HOST`,
/// `DOCKER_CONTEXT`, the current context of `config`, and the local socket.
///
/// `config_dir` holds the contexts and the default certificates.
pub fn resolve(
    flags: &ConnectFlags,
    environment: &Environment,
    config: &ConfigFile,
    config_dir: &Path,
) -> Result<Endpoint, ResolveError> {
    if flags.context.is_some() && !flags.hosts.is_empty() {
        return Err(ResolveError::Conflict);
    }

    let context = context_name(flags, environment, config);
    if context != DEFAULT_CONTEXT {
        return Ok(read_endpoint(config_dir, context)?);
    }

    let host = match flags.hosts.as_slice() {
        [] => host_variable(environment).unwrap_or(""),
        [host] => host,
        _ => return Err(ResolveError::MultipleHosts),
    };
    let tls = tls_material(flags, environment, config_dir)?;

    let host = host.trim();
    // With TLS and no host, Docker connects to its TLS port on localhost.
    let host = if host.is_empty() && tls.is_some() { "tcp://localhost:2376" } else { host };
    Ok(Endpoint::parse(host, tls)?)
}

/// Returns the name of the context that [`resolve`] selects.
pub fn context_name<'a>(
    flags: &'a ConnectFlags,
    environment: &'a Environment,
    config: &'a ConfigFile,
) -> &'a str {
    let current = Some(config.current_context.as_str()).filter(|name| !name.is_empty());
    match &flags.context {
        Some(name) => name,
        None if !flags.hosts.is_empty() || host_variable(environment).is_some() => DEFAULT_CONTEXT,
        None => environment.get("DOCKER_CONTEXT").or(current).unwrap_or(DEFAULT_CONTEXT),
    }
}

fn host_variable(environment: &Environment) -> Option<&str> {
    environment.get("SWARM_HOST").or_else(|| environment.get("DOCKER_HOST"))
}

/// Loads the certificates if a flag, `DOCKER_TLS_VERIFY` or `DOCKER_TLS` enables TLS.
fn tls_material(
    flags: &ConnectFlags,
    environment: &Environment,
    config_dir: &Path,
) -> Result<Option<TlsMaterial>, TlsError> {
    let verify = flags.tls_verify.unwrap_or(environment.get("DOCKER_TLS_VERIFY").is_some());
    let enabled =
        flags.tls || flags.tls_verify.is_some() || environment.get("DOCKER_TLS").is_some();
    if !enabled && !verify {
        return Ok(None);
    }

    let dir = environment.get("DOCKER_CERT_PATH").map_or(config_dir, Path::new);
    let default = |file: &str| dir.join(file);
    let ca = flags.tls_ca_cert.clone().unwrap_or_else(|| default("ca.pem"));
    // A client certificate must exist only if a flag names it.
    let optional = |flag: &Option<PathBuf>, file: &str| {
        flag.clone().or_else(|| Some(default(file)).filter(|path| path.exists()))
    };
    let cert = optional(&flags.tls_cert, "cert.pem");
    let key = optional(&flags.tls_key, "key.pem");

    let mut material = TlsMaterial::read(Some(&ca), cert.as_deref(), key.as_deref())?;
    material.skip_verify = !verify;
    Ok(Some(material))
}
