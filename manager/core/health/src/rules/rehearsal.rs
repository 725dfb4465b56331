//! Reports that the cluster is a rehearsal, because it looks like production and has neither
//! backups nor alerts.

use crate::{Observations, Problem};
use std::collections::BTreeSet;
use swarm_types::Finding;

pub(super) fn check_rehearsal(&Observations { view, now, .. }: &Observations<'_>) -> Vec<Problem> {
    if !view.principal.rights.cluster {
        return Vec::new();
    }
    let Some(cluster) = view.state.cluster() else { return Vec::new() };
    let Some(rehearsal) = cluster.rehearsal.as_ref() else { return Vec::new() };

    let join = |names: &BTreeSet<String>| Vec::from_iter(names.iter().cloned()).join(", ");
    let stacks =
        if rehearsal.stacks.is_empty() { "no stack".to_owned() } else { join(&rehearsal.stacks) };
    let mut message = format!("this swarm rehearses the restore of {stacks}");
    if !rehearsal.omitted_services.is_empty() {
        message += &format!(
            ", without {}, which would share storage or addresses with the original",
            join(&rehearsal.omitted_services)
        );
    }

    let finding =
        Finding::warning("rehearsal", message, "To end it, run `swarm leave --force` on its hosts");
    let since = cluster.restored_at.unwrap_or(now);
    vec![Problem::of_finding(&finding, None, since, "This swarm is a rehearsal".to_owned())]
}
