//! Runs one single-threaded runtime per processor.
//!
//! A client's connection and its connections to tasks stay on one thread. Moving requests between
//! threads costs processor time.

use std::{
    io,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    thread,
};
use tokio::runtime::{Builder, Handle};

pub(crate) struct ServerThreads {
    runtimes: Vec<Handle>,
    turn: AtomicUsize,
}

impl ServerThreads {
    /// The threads run until the process exits.
    pub(crate) fn start() -> io::Result<Self> {
        let mut runtimes = Vec::new();
        for _ in 0..thread::available_parallelism()?.get() {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            runtimes.push(runtime.handle().clone());
            thread::Builder::new()
                .name("server".into())
                .spawn(move || runtime.block_on(std::future::pending::<()>()))?;
        }

        Ok(Self { runtimes, turn: AtomicUsize::new(0) })
    }

    pub(super) fn next_runtime(&self) -> &Handle {
        &self.runtimes[self.turn.fetch_add(1, Relaxed) % self.runtimes.len()]
    }
}
