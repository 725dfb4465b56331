//! A simulated process: a separate tokio runtime with a paused clock. A crash drops the runtime and
//! everything on it.

use std::{future::Future, time::Duration};
use tokio::runtime::{Builder, Runtime};

#[derive(Default)]
pub(crate) struct Process {
    runtime: Option<Runtime>,
}

impl Process {
    pub(crate) fn start(&mut self, future: impl Future<Output = ()> + Send + 'static) {
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .expect("a runtime");
        runtime.spawn(future);
        self.runtime = Some(runtime);
    }

    /// Does nothing if the process is down.
    pub(crate) fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) {
        if let Some(runtime) = &self.runtime {
            runtime.spawn(future);
        }
    }

    /// Runs the process for `span` of virtual time.
    pub(crate) fn run(&self, span: Duration) {
        if let Some(runtime) = &self.runtime {
            runtime.block_on(async { tokio::time::sleep(span).await });
        }
    }

    pub(crate) fn crash(&mut self) {
        self.runtime = None;
    }

    pub(crate) fn is_up(&self) -> bool {
        self.runtime.is_some()
    }
}
