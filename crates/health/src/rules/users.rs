//! Finds the users whose last credential expires.

use crate::{Kind, Observations, Problem, Reference};
use std::time::Duration;
use swarm_types::{Finding, access::User};

/// The problem begins this long before an expiry, and at most for the last third of the validity.
const EXPIRY_NOTICE: Duration = Duration::from_secs(14 * 86_400);

pub(super) fn check_credentials(&Observations { view, now, .. }: &Observations<'_>) -> Vec<Problem> {
    let check = |User { id, name, credentials, .. }: &User| {
        let last = credentials.iter().max_by_key(|credential| credential.expires_at)?;
        let validity = last.expires_at.since(last.created_at);
        let since = Some(last.created_at.after(validity - EXPIRY_NOTICE.min(validity / 3))).filter(|since| *since <= now)?;
        let verb = if last.expires_at <= now { "expired" } else { "expires" };
        let advice = format!("Issue a new one with `swarm user rotate --keep {name}`, or run `swarm user rm {name}`");
        let finding = Finding::warning("users", format!("the credential of user {name} {verb} at {}", last.expires_at), advice);
        let object = Reference::new(Kind::User, id.as_str(), name);
        Some(Problem::of_finding(&finding, Some(object), since, format!("{name} needs a new credential")))
    };
    view.state.access().users().filter(|_| view.principal.is_cluster_admin()).filter_map(|user| check(&user.api)).collect()
}
