//! HTTP client for the Docker Engine API, served by a local agent, a remote agent or dockerd.
//!
//! For example, with `DOCKER_HOST=ssh://root@node1` a request for `/services` starts `ssh`, runs
//! `system dial-stdio` on that host, asks `/_ping` for the API version, and then sends
//! `GET /v1.51/services`.
//!
//! [`resolve`] selects the endpoint from flags, environment variables and Docker contexts, with
//! Docker's precedence. [`Client`] connects over a Unix socket, TCP, TLS or ssh, and negotiates the
//! API version. Error messages follow Docker's.
//!
//! Only connecting has a timeout, because log and event streams may stay idle for a long time.
//! Dropping a future cancels its request.

mod client;
mod config;
mod connect;
mod context;
mod endpoint;
mod error;
pub mod paths;
mod request;
mod resolve;
mod response;
mod ssh;
mod tls;

pub use client::{Client, ClientOptions, NEWEST_API_VERSION, Ping};
pub use config::{ConfigError, ConfigFile, config_dir, parse_config};
pub use connect::{ByteStream, Connection, dial};
pub use context::{ContextError, context_metadata_path, context_tls_dir};
pub use endpoint::{DEFAULT_SOCKET, Endpoint, EndpointError, SshTarget, Transport};
pub use error::{ApiError, ClientError, ConnectError};
pub use request::RequestBuilder;
pub use resolve::{ConnectFlags, Environment, ResolveError, context_name, resolve};
pub use response::{BodyStream, Response, Upgraded};
pub use ssh::{CommandStream, quote};
pub use swarm_types::ApiVersion;
pub use tls::{TlsError, TlsMaterial, go_reason};
