//! Finds the providers and the rules of single sign-on that admit no login.

use swarm_access::sso::check_rule_is_active;
use swarm_oidc::Providers;
use swarm_state::State;
use swarm_types::Finding;

const CHECK: &str = "sso";

pub(crate) fn check_providers(state: &State, providers: &Providers) -> Vec<Finding> {
    let mut findings = Vec::new();
    for provider in state.access().sso_providers() {
        let name = &provider.name;
        if provider.suspended {
            findings.push(Finding::warning(
                CHECK,
                format!("a restore or a forced cluster has suspended the provider {name}"),
                format!(
                    "Repeat the removals of rules that the state has lost. Then run \
                     `swarm sso resume {name}`"
                ),
            ));
            continue;
        }

        if let Some(error) = providers.last_error(provider) {
            findings.push(Finding::warning(
                CHECK,
                format!("the provider {name} is unavailable: {error}"),
                "Check the provider and `swarm sso ls`. Existing logins, certificates and \
                 `swarm ui` still work",
            ));
        }

        // One finding stands for all rules, because the admins of stacks can add many.
        let inactive = provider.rules.iter().find_map(|rule| {
            Some((rule.id, check_rule_is_active(state, rule, crate::now()).err()?))
        });
        if let Some((id, reason)) = inactive {
            findings.push(Finding::warning(
                CHECK,
                format!("rule {id} of provider {name} admits no login: {reason}"),
                format!("Repeat its `swarm sso allow`, or run `swarm sso revoke {id}`"),
            ));
        }
    }
    findings
}
