//! Deletes what the logins of single sign-on leave behind, and asks the providers regularly, so
//! that an outage becomes a problem before a login fails.

use super::driver::{Controller, LeaderTerm, PassResult};
use std::time::Duration;
use swarm_access::sso::plan_cleanup;
use swarm_oidc::Providers;
use swarm_state::{Batch, Event, Key};
use swarm_types::Actor;

const INTERVAL: Duration = Duration::from_secs(60);
/// The next pass deletes the rest.
const DELETIONS_MAX: usize = 4096;

pub(super) struct SingleSignOn(pub(super) Providers);

impl Controller for SingleSignOn {
    const NAME: &str = "single sign-on";

    fn wakes_on(&self, event: &Event) -> bool {
        matches!(event.key, Key::SsoProvider(_))
    }

    async fn pass(&mut self, term: &LeaderTerm) -> PassResult {
        let state = term.store.state();

        let mut changes = plan_cleanup(&state, crate::now());
        changes.truncate(DELETIONS_MAX);
        if !changes.is_empty() {
            term.store.propose(Batch { by: Actor::Planner, guards: Vec::new(), changes }).await?;
        }

        self.0.refresh(&state).await;

        let access = state.access();
        let is_in_use = access.sso_providers().next().is_some()
            || access.spent_tokens().next().is_some()
            || access.users().any(|user| user.api.sso.is_some());
        Ok(is_in_use.then_some(INTERVAL))
    }
}
