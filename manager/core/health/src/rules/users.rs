//! Finds the credentials that expire, are suspended, lack rights of their user, or have an unknown
//! issuer.

use crate::{Kind, Observations, Problem, Reference, Repair, RepairAction, repair::Remedy};
use std::time::Duration;
use swarm_access::credential_rights;
use swarm_types::{
    Finding, Timestamp,
    access::{Credential, User},
};

/// The problem begins this long before an expiry, and at most for the last third of the validity.
const EXPIRY_NOTICE: Duration = Duration::from_secs(14 * 86_400);
/// This many expiries are problems of their own, and a shared problem names this many users. The
/// admin of a stack can create hundreds.
const USERS_MAX: usize = 20;

pub(super) fn check_credentials(
    &Observations { view, now, .. }: &Observations<'_>,
) -> Vec<Problem> {
    if !view.principal.is_cluster_admin() {
        return Vec::new();
    }

    let mut users: Vec<_> = view.state.access().users().map(|user| &user.api).collect();
    // A login is meant to expire, and its user renews it alone.
    users.retain(|user| user.sso.is_none());
    users.sort_by_key(|&user| (!user.rights.cluster, user.created_at, &user.name));

    let mut expiries =
        users.iter().filter_map(|user| Some((user.name.as_str(), check_expiry(user, now)?)));
    let mut problems: Vec<_> =
        expiries.by_ref().take(USERS_MAX).map(|(_, problem)| problem).collect();

    let select = |applies: &dyn Fn(&User, &Credential) -> bool| -> Vec<&str> {
        let affected = users.iter().filter(|user| {
            user.unexpired_credentials(now).any(|credential| applies(user, credential))
        });
        affected.map(|user| user.name.as_str()).collect()
    };
    let replace = "Replace each with `swarm user rotate NAME`, or run `swarm user rm NAME`";
    let resume: fn(&str) -> Remedy = resume_user;
    let rotate: fn(&str) -> Remedy = rotate_credentials;
    let shared = [
        (
            select(&|_, credential| credential.suspended),
            "a restore or a forced cluster has suspended the credentials of",
            "Repeat the removals, rotations and changes of rights that the state has lost. Then \
             run `swarm user resume NAME`",
            resume,
        ),
        (
            select(&|user, credential| {
                !credential.suspended
                    && credential_rights(&view.state, user, credential).as_ref() != Ok(&user.rights)
            }),
            "an issuer that is removed or has fewer rights limits a credential of",
            replace,
            rotate,
        ),
        (
            select(&|_, credential| !credential.origin.complete),
            "an unknown issuer may have a copy of a credential of",
            replace,
            rotate,
        ),
        (
            expiries.map(|(name, _)| name).collect(),
            "the last credential also expires for",
            replace,
            rotate,
        ),
    ];

    for (names, text, advice, remedy_for) in shared {
        // The action is for the first user, and then for the next one.
        let Some(first) = names.first() else { continue };

        let rest = if names.len() > USERS_MAX {
            format!(" and {} more", names.len() - USERS_MAX)
        } else {
            String::new()
        };
        let finding = Finding::warning(
            "users",
            format!("{text} {}{rest}", names[..names.len().min(USERS_MAX)].join(", ")),
            advice,
        );
        let title = "The credentials of some users need an admin".to_owned();
        problems
            .push(Problem::of_finding(&finding, None, now, title).with_remedy(remedy_for(first)));
    }

    problems
}

fn resume_user(name: &str) -> Remedy {
    Remedy::button(Repair::new(RepairAction::ResumeUser, name), format!("swarm user resume {name}"))
}

fn rotate_credentials(name: &str) -> Remedy {
    Remedy::command(format!("swarm user rotate {name}"))
}

fn check_expiry(User { id, name, credentials, .. }: &User, now: Timestamp) -> Option<Problem> {
    let last = credentials.iter().max_by_key(|credential| credential.expires_at)?;
    let validity = last.expires_at.since(last.created_at);
    let notice = EXPIRY_NOTICE.min(validity / 3);
    let since = last.created_at.after(validity - notice);
    if now < since {
        return None;
    }

    let verb = if last.expires_at <= now { "expired" } else { "expires" };
    let advice = format!(
        "Issue a new one with `swarm user rotate --keep {name}`, or run `swarm user rm {name}`"
    );
    let finding = Finding::warning(
        "users",
        format!("the credential of user {name} {verb} at {}", last.expires_at),
        advice,
    );
    let object = Reference::new(Kind::User, id.as_str(), name);
    let title = format!("{name} needs a new credential");
    let remedy = Remedy::command(format!("swarm user rotate --keep {name}"));
    Some(Problem::of_finding(&finding, Some(object), since, title).with_remedy(remedy))
}
