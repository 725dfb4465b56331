//! Makes the dockerd of a host look like an engine of the future.
//!
//! For example, an agent connects to the stand-in, and reads that its engine is 99.0.0 with the API
//! versions 1.60 to 1.99. The real dockerd does the work. `responses.rs` changes what it says.
//!
//! Uploads, logs and upgraded connections pass unchanged. A connection carries no further request
//! after one with a body, as the agent's connections do.

mod relay;
mod responses;

use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use anyhow::{Context, Result};

use crate::host::Host;
use crate::http::Request;

/// The minor API versions of a stand-in. All have the major version 1.
#[derive(Debug, Clone, Copy)]
struct ApiMinors {
    claimed_oldest: u32,
    real_newest: u32,
}

/// Accepts connections until it is dropped.
#[derive(Debug)]
pub struct LaterEngine {
    socket: PathBuf,
    is_stopped: Arc<AtomicBool>,
}

impl LaterEngine {
    pub const VERSION: &str = "99.0.0";
    const NEWEST_MINOR: u32 = 99;

    /// The stand-in refuses the API versions before `1.oldest_minor`. The host's dockerd must have
    /// the features that the agent expects of a recent engine.
    pub(crate) fn start(host: &Host, oldest_minor: u32) -> Result<Self> {
        let version = host.docker_api(&Request::get("/version"))?.json()?;
        let real_newest = version["ApiVersion"].as_str().and_then(|api| api.strip_prefix("1."));
        let minors = ApiMinors {
            claimed_oldest: oldest_minor,
            real_newest: real_newest.context("dockerd names no API version")?.parse()?,
        };

        // The agent finds dockerd's process by the PID file beside the socket.
        let socket = host.run_dir().join("later.sock");
        let listener = UnixListener::bind(&socket)?;
        let engine = Self { socket, is_stopped: Arc::default() };

        let dockerd = host.docker_socket();
        let is_stopped = Arc::clone(&engine.is_stopped);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                if is_stopped.load(Ordering::SeqCst) {
                    return;
                }

                // While dockerd is down, the client sees its connection close.
                if let Ok(server) = UnixStream::connect(&dockerd) {
                    thread::spawn(move || relay::serve(&client, &server, minors));
                }
            }
        });

        Ok(engine)
    }

    pub(crate) fn url(&self) -> String {
        format!("unix://{}", self.socket.display())
    }
}

impl Drop for LaterEngine {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::SeqCst);
        // Wakes the thread that accepts.
        drop(UnixStream::connect(&self.socket));
    }
}
