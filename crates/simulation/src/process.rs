//! A host: a runtime of its own with a clock of its own, so that a crash takes everything that ran there.

use std::{future::Future, time::Duration};
use tokio::runtime::{Builder, Runtime};

#[derive(Default)]
pub(crate) struct Process {
    runtime: Option<Runtime>,
}

impl Process {
    /// Boots with one program.
    pub(crate) fn start(&mut self, future: impl Future<Output = ()> + Send + 'static) {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build().expect("a runtime");
        runtime.spawn(future);
        self.runtime = Some(runtime);
    }

    /// Starts another program, if the host is up.
    pub(crate) fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) {
        if let Some(runtime) = &self.runtime {
            runtime.spawn(future);
        }
    }

    /// Lets the host's clock and programs go on.
    pub(crate) fn run(&self, span: Duration) {
        if let Some(runtime) = &self.runtime {
            runtime.block_on(async { tokio::time::sleep(span).await });
        }
    }

    /// Everything in memory is gone.
    pub(crate) fn crash(&mut self) {
        self.runtime = None;
    }

    pub(crate) fn is_up(&self) -> bool {
        self.runtime.is_some()
    }
}
