//! The failures of image transfers.

use http::StatusCode;
use std::io;
use swarm_engine::EngineError;
use swarm_rpc::RpcError;

#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    #[error("this node has no session with a manager")]
    NoSession,
    #[error(transparent)]
    Manager(#[from] RpcError),
    #[error(transparent)]
    EngineLost(EngineError),
    /// Holds the engine's text.
    #[error("{0}")]
    Engine(String),
    #[error("No such image: {0}")]
    Missing(String),
    #[error("the source sends too many layers")]
    Busy,
    /// Holds the text of the source's error.
    #[error("{0}")]
    Source(String),
    #[error("the transfer broke")]
    Broken,
    #[error("the data does not have the digest {0}")]
    Digest(String),
    #[error("the source offers another image as {0}")]
    WrongImage(String),
    /// The start of the text fits into the table of tasks.
    #[error(
        "--image-sharing is not on, and only the worker {hostname} has the image {name}; build or \
         load it on a manager"
    )]
    OnlyOnWorker { name: String, hostname: String },
    #[error(
        "wrong architecture: the swarm has the image {name} only for {architecture}; constrain the \
         service with node.platform.arch"
    )]
    OtherArchitecture { name: String, architecture: String },
    #[error("the description of the image is invalid")]
    Manifest(#[from] serde_json::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("fetch from {hostname} failed")]
    Fetch {
        hostname: String,
        #[source]
        source: Box<Self>,
    },
}

impl From<EngineError> for ImageError {
    fn from(error: EngineError) -> Self {
        match error {
            EngineError::Refused { message, .. } | EngineError::Failed(message) => {
                Self::Engine(message)
            }
            EngineError::Malformed(error) => Self::Manifest(error),
            EngineError::InvalidRequest(error) => Self::Io(io::Error::other(error)),
            EngineError::Stalled(_)
            | EngineError::Transport(_)
            | EngineError::Unreachable { .. } => Self::EngineLost(error),
        }
    }
}

impl ImageError {
    /// Whether the search for sources could not take place, and may succeed later.
    pub(crate) fn is_temporary(&self) -> bool {
        match self {
            Self::NoSession | Self::EngineLost(_) => true,
            Self::Manager(RpcError::Status { status, .. }) => {
                *status == StatusCode::TOO_MANY_REQUESTS
            }
            Self::Manager(error) => !matches!(error, RpcError::Codec { .. }),
            Self::Engine(_)
            | Self::Missing(_)
            | Self::Busy
            | Self::Source(_)
            | Self::Broken
            | Self::Digest(_) => false,
            Self::Manifest(_) | Self::Io(_) | Self::Fetch { .. } | Self::WrongImage(_) => false,
            Self::OnlyOnWorker { .. } | Self::OtherArchitecture { .. } => false,
        }
    }
}
