//! Supervises the loops that the manager cannot work without.
//!
//! A panic ends only its own loop, so a leader with a dead planner would keep leading and plan
//! nothing. The process therefore exits when one of these loops ends. The agent restarts it, and
//! another manager leads meanwhile.

use std::sync::Arc;
use tokio::{sync::watch, task::JoinHandle};

/// A set of loops. A clone is the same set.
#[derive(Debug, Clone, Default)]
pub struct Loops(Arc<watch::Sender<Option<&'static str>>>);

impl Loops {
    /// Starts a loop. Its name appears in the log when it ends.
    pub fn spawn(
        &self,
        name: &'static str,
        run: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<()> {
        let guard = ExitGuard { name, loops: self.clone() };
        tokio::spawn(async move {
            let _guard = guard;
            run.await;
        })
    }

    /// Waits until one of the loops has returned, panicked or been aborted, and returns its name.
    pub async fn ended(&self) -> &'static str {
        let mut first = self.0.subscribe();
        let first = first.wait_for(Option::is_some).await.ok().and_then(|name| *name);
        first.expect("`self` keeps the channel open until a name arrives")
    }
}

/// Reports the end of a loop when it is dropped.
struct ExitGuard {
    name: &'static str,
    loops: Loops,
}

impl Drop for ExitGuard {
    fn drop(&mut self) {
        self.loops.0.send_if_modified(|first| {
            let is_first = first.is_none();
            first.get_or_insert(self.name);
            is_first
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn the_first_loop_that_ends_is_named_also_when_it_panics() {
        let loops = Loops::default();
        loops.spawn("clock", std::future::pending());
        let hour = Duration::from_secs(3600);
        assert!(tokio::time::timeout(hour, loops.ended()).await.is_err());
        loops.spawn("planner", async { panic!("injected panic") });
        assert_eq!(loops.ended().await, "planner");
        loops.spawn("dispatcher", async {}).await.expect("returns");
        assert_eq!(loops.ended().await, "planner");
    }
}
