//! The error of an operation on the container engine.

use futures_util::future::BoxFuture;
use swarm_engine::EngineError;
use swarm_engine_settings::UnsupportedEngine;

/// Dropping the future does not cancel a request that the engine has received.
pub type ExecutorFuture<'a, T> = BoxFuture<'a, Result<T, ExecutorError>>;

#[derive(Debug, thiserror::Error)]
pub enum ExecutorError {
    #[error("cannot reach the container engine at {host}")]
    Unreachable {
        host: String,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The engine is reachable, but the operation cannot succeed yet, for example because the
    /// container is being removed.
    #[error("{what}")]
    Transient {
        what: String,
        #[source]
        source: Option<Box<dyn std::error::Error + Send + Sync>>,
    },
    #[error(
        "dockerd cannot reach the agent's network driver; set the agent's plugin-dir to dockerd's \
         /run/docker/plugins"
    )]
    DriverUnreachable(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The node takes no tasks until the operator has replaced its engine.
    #[error(transparent)]
    Unsupported(#[from] UnsupportedEngine),
    /// A retry gives the same result. The text is Docker's.
    #[error("{0}")]
    Rejected(String),
    /// The image is not on the host. A pull with credentials may help. The text is Docker's.
    #[error("{0}")]
    NoImage(String),
    /// Like [`Self::NoImage`], for a stack that may not use the host's copy of the image.
    #[error("No such image: {image}; {rule}")]
    ForbiddenCopy { image: String, rule: String },
    /// The pull has failed with `pull_error`, and the search on other nodes needs a manager.
    #[error("{what}")]
    AwaitsImageSearch {
        what: String,
        pull_error: String,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

impl ExecutorError {
    /// Whether a retry of the unchanged operation may succeed.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        match self {
            Self::Unreachable { .. }
            | Self::Transient { .. }
            | Self::AwaitsImageSearch { .. }
            | Self::DriverUnreachable(_)
            | Self::Unsupported(_) => true,
            Self::Rejected(_) | Self::NoImage(_) | Self::ForbiddenCopy { .. } => false,
        }
    }
}

impl From<EngineError> for ExecutorError {
    fn from(error: EngineError) -> Self {
        match error {
            EngineError::Unreachable { endpoint, source } => {
                Self::Unreachable { host: endpoint.to_string(), source }
            }
            error if error.is_temporary() => Self::Transient {
                what: "the container engine could not complete the request".into(),
                source: Some(Box::new(error)),
            },
            error => Self::Rejected(error.to_string()),
        }
    }
}

/// Takes the engine's refusal of a network with the scope `local`. A plugin of global scope needs
/// the allocator of Docker's managers.
pub fn explain_global_plugin(driver: &str, refusal: &str) -> Option<String> {
    if !refusal.contains("cannot downgrade network scope") {
        return None;
    }

    Some(format!(
        "the network plugin {driver} has the scope global; use the driver overlay, because such a \
         plugin is not supported in swarm mode"
    ))
}
