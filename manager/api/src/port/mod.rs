//! Serves the API to users on a TLS port, and to service accounts on the streams of their nodes.
//!
//! Invariants:
//! - A stranger gets only what `browser::serve_public` and `sso::LoginStep` list, and the same
//!   refusal on every other path.
//! - The port serves only the rows of `ENDPOINTS` and `ROUTES`.
//! - A response or an upgraded connection ends when the rights under which it began change
//!   (`open_request.rs`).
//! - While the port is off, no socket and no timer exists.
//! - The state has the digest of each user's certificate, so the key of their CA alone admits no
//!   client.
//! - The API port passes no request through. It builds each request to a node anew, so a new path
//!   or field of dockerd is closed.
//! - A stream on the API port ends when the rights under which it began change, or when its manager
//!   has lost the quorum.
//! - The request of a browser needs a cookie and a key, because a cookie also reaches the ports
//!   that tasks publish.

mod listener;

mod connection;
mod half_close;

mod authentication;
mod client;
mod deploying;
mod dispatch;
mod limits;
mod open_request;
mod path_version;
mod request;
mod websocket;

mod browser;
pub(crate) mod containers;
pub(crate) mod routes;
mod sso;
mod system;
mod watch;

pub use browser::files::WebFile;

use crate::Context;
use std::sync::Arc;

/// The state that all connections share. Cheap to clone.
#[derive(Clone)]
pub struct Port {
    context: Arc<Context>,
    limits: Arc<limits::Limits>,
    commands: deploying::RunningCommands,
    watchdog: open_request::Watchdog,
    web_files: &'static [WebFile],
}

impl Port {
    #[must_use]
    pub fn new(context: Context) -> Self {
        Self {
            watchdog: open_request::Watchdog::new(context.store.clone()),
            limits: Arc::default(),
            commands: deploying::RunningCommands::default(),
            context: Arc::new(context),
            web_files: &[],
        }
    }

    #[must_use]
    pub fn with_web_files(self, web_files: &'static [WebFile]) -> Self {
        Self { web_files, ..self }
    }
}
