//! Continues the deployments of all stacks.

use super::driver::{Controller, LeaderTerm, PassResult};
use std::time::Duration;
use swarm_admission::{Committer, stacks::step::advance_stack};
use swarm_deploy::{LeaderTime, orphan_deadline};
use swarm_state::{Event, Key, Stack, State};

/// The precision of timeouts and monitor periods.
const PASS_INTERVAL_MAX: Duration = Duration::from_millis(250);

pub(crate) struct Deployer {
    committer: Committer,
    has_active_stack: bool,
}

impl Deployer {
    pub(crate) fn new(committer: Committer) -> Self {
        Self { committer, has_active_stack: false }
    }
}

impl Controller for Deployer {
    const NAME: &str = "deployer";
    const PAUSE: Duration = Duration::from_millis(50);

    /// Only a new deployment or a changed service can make a stack active.
    fn wakes_on(&self, event: &Event) -> bool {
        self.has_active_stack || matches!(event.key, Key::Stack(_) | Key::Service(_))
    }

    async fn pass(&mut self, term: &LeaderTerm) -> PassResult {
        let names = find_active_stacks(&term.store.state());
        self.has_active_stack = !names.is_empty();

        // The failure of one stack does not stop the others.
        let mut result = Ok(self.has_active_stack.then_some(PASS_INTERVAL_MAX));
        for name in names {
            let time = LeaderTime { now: crate::now(), leader_since: term.since };
            if let Err(error) = advance_stack(&self.committer, &name, time).await {
                result =
                    Err(format!("could not store a step of the deployment of {name}: {error}"));
            }
        }

        Ok(result?)
    }
}

fn find_active_stacks(state: &State) -> Vec<String> {
    let is_active = |stack: &Stack| {
        !stack.deployment.outcome.is_final() || orphan_deadline(state, stack).is_some()
    };
    state.stacks().iter().filter(|stack| is_active(stack)).map(|stack| stack.name.clone()).collect()
}
