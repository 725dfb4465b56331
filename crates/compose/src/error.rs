//! Errors in compose files.

use std::path::PathBuf;

pub(crate) type Result<T> = std::result::Result<T, ComposeError>;

/// The messages match Docker's where Docker has the same error. A `path: String` is a dotted key
/// path, or `(root)`.
#[derive(Debug, thiserror::Error)]
pub enum ComposeError {
    #[error("open {}: {reason}", path.display())]
    Unreadable { path: PathBuf, reason: String },
    #[error("failed to parse {file}: {reason}")]
    Yaml { file: String, reason: String, line: Option<usize> },
    #[error("failed to read {}: line {line}: {reason}", path.display())]
    EnvFile { path: PathBuf, line: usize, reason: String },
    /// `${PW}` would be empty or have its default, although the file has the password.
    #[error(
        "{} defines {}, but only --compose reads that file; pass --compose, or set these \
         variables yourself",
        path.display(),
        names.join(", ")
    )]
    UnreadDotEnv { path: PathBuf, names: Vec<String> },
    /// `${PW}` would be empty or have its default, although the file may have the password.
    #[error(
        "cannot read {}, which may define {name}: {reason}; make the file readable, or set the \
         variable yourself",
        path.display()
    )]
    UnreadableDotEnv { path: PathBuf, name: String, reason: String },
    #[error("unsupported Compose file version: {version}")]
    Version { version: String },
    #[error("version mismatched between two composefiles : {first} and {second}")]
    VersionMismatch { first: String, second: String },
    /// It quotes no text, because a password with a `$` is the usual cause.
    #[error("invalid interpolation format for {path}; you may need to escape any $ with another $")]
    Interpolation { path: String },
    #[error("required variable {name} is missing a value: {reason}")]
    Required { path: String, name: String, reason: String },
    #[error("{path} Additional property {key} is not allowed")]
    UnknownKey { path: String, key: String },
    #[error("{path} {reason}")]
    Invalid { path: String, reason: String },
    /// Options that a cluster cannot honour and that are unsafe to ignore. Each entry is
    /// `key: reason`.
    #[error("compose file contains unsupported options:\n\n{}", keys.join("\n"))]
    Forbidden { keys: Vec<String> },
    #[error("service {service}: {reason}")]
    Service { service: String, reason: String },
    /// `kind` is `network`, `volume`, `secret` or `config`.
    #[error("service {service}: undefined {kind} {name:?}")]
    Undefined { service: String, kind: &'static str, name: String },
    #[error(
        "service {service}: port {port} would be open to other hosts, because a swarm publishes \
         on all addresses; remove the port, which the services on its networks do not need, or \
         remove the address to accept this; --compose binds the address"
    )]
    HostAddress { service: String, port: String },
    #[error("invalid image reference for service {service}: {reason}")]
    Image { service: String, reason: String },
    #[error("service {service} extends itself through {through}")]
    Circular { service: String, through: String },
    #[error(
        "the stack file is too large or too complex for a manager to convert; deploy it with \
         `swarm stack deploy`"
    )]
    TooComplex,
}

impl ComposeError {
    pub(crate) fn invalid(path: &str, reason: impl Into<String>) -> Self {
        Self::Invalid { path: path.to_owned(), reason: reason.into() }
    }

    pub(crate) fn undefined(service: &str, kind: &'static str, name: &str) -> Self {
        Self::Undefined { service: service.to_owned(), kind, name: name.to_owned() }
    }

    pub(crate) fn service(service: &str, reason: impl Into<String>) -> Self {
        Self::Service { service: service.to_owned(), reason: reason.into() }
    }
}

/// Starts each warning that lists options after a colon.
pub(crate) const IGNORING_UNSUPPORTED: &str = "Ignoring unsupported";
/// Starts the warning that lists one option per line after a colon.
pub(crate) const IGNORING_DEPRECATED: &str = "Ignoring deprecated options";
/// Starts the warning that names a port with its address in parentheses.
pub(crate) const IGNORING_ADDRESS: &str = "ignoring IP-address";
