//! Checks the labels that give a task devices or privileges. Only the grant `host-option` allows
//! them, and no grant of labels does.

use super::checker::{Checker, Risk};
use crate::View;
use swarm_types::{
    Labels,
    access::GrantKind,
    host_access::{HostOption, HostSettings, StackHostAccess},
};

/// Returns the options that the client may use in a stack that it covers.
#[must_use]
pub fn stack_host_access(View { state, principal }: &View, stack: &str) -> StackHostAccess {
    let enabled = state.has_host_access();
    let policy = state.access().policy(stack);
    let is_granted = |option: &HostOption| {
        policy.is_some_and(|policy| policy.grants.has(GrantKind::HostOption, option.as_str()))
    };

    let options = HostOption::ALL
        .iter()
        .copied()
        .filter(|option| enabled && (principal.is_cluster_admin() || is_granted(option)));
    StackHostAccess { enabled, options: options.collect() }
}

pub(super) fn check_host_options(checker: &mut Checker<'_>, service_labels: &Labels) {
    let settings = HostSettings::of(service_labels);
    for (option, _) in HostOption::in_labels(service_labels) {
        let risk = if settings.equals_root(option) { Risk::Host } else { Risk::Deployment };
        checker.require(risk, "Labels", GrantKind::HostOption, option.as_str());
    }
}
