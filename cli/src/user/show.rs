//! Renders `user ls` and `user inspect --pretty`.

use crate::error::CliResult;
use crate::render::lines::LineWriter;
use crate::render::list::{choose_format, print_rows};
use crate::times::to_seconds_text;
use std::collections::BTreeSet;
use swarm_template::{Formats, Header, Row};
use swarm_types::Timestamp;
use swarm_types::access::{Right, Rights, User};

const FORMATS: Formats = Formats {
    table: "table {{.Name}}\t{{.Role}}\t{{.Stacks}}\t{{.Allow}}\t{{.Credential}}\t{{.Expires}}",
    raw: None,
    raw_quiet: None,
    quiet: "{{.Name}}",
};

pub(super) fn print_users(users: &[User], format: Option<&str>, quiet: bool) -> CliResult {
    let header = Header::new([
        ("ID", "ID"),
        ("Name", "NAME"),
        ("Role", "ROLE"),
        ("Stacks", "STACKS"),
        ("Allow", "ALLOW"),
        ("Credential", "CREDENTIAL"),
        ("Expires", "EXPIRES"),
    ]);
    print_rows(&FORMATS, choose_format(format, "", quiet), quiet, &header, users.iter().map(to_row))
}

fn to_row(user: &User) -> Row {
    let kinds: BTreeSet<_> = user.credentials.iter().map(|credential| credential.kind).collect();
    let last_expiry = user.credentials.iter().map(|credential| credential.expires_at).max();
    let is_suspended = user.credentials.iter().any(|credential| credential.suspended);

    Row::new("formatter.userContext")
        .column("ID", user.id.as_str())
        .column("Name", user.name.as_str())
        .column("Role", user.rights.role.as_str())
        .column("Stacks", describe_scope(&user.rights))
        .column("Allow", join(&user.rights.allow))
        .column("Credential", join(kinds) + if is_suspended { " (suspended)" } else { "" })
        .column("Expires", last_expiry.map(describe_expiry).unwrap_or_default())
}

pub(super) fn pretty(user: &User) -> String {
    let mut out = LineWriter(format!("ID:\t\t{}", user.id));
    out.line(&format!("Name:\t\t{}", user.name));
    if let Some(identity) = &user.sso {
        out.line(&format!("Subject:\t{}", identity.subject.escape_debug()));
    }
    out.line(&format!("Role:\t\t{}", user.rights.role));
    out.line(&format!("Stacks:\t\t{}", describe_scope(&user.rights)));
    let rights = Right::ALL.iter().filter(|right| user.rights.has(**right));
    out.line(&format!("Rights:\t\t{}", join(rights)));
    out.line(&format!("Created at:\t{}", to_seconds_text(user.created_at)));
    out.line(&format!("Updated at:\t{}", to_seconds_text(user.updated_at)));

    out.line("Credentials:");
    for credential in &user.credentials {
        let start = to_seconds_text(credential.created_at);
        let mut parts = vec![format!(
            " {} from {start} until {}",
            credential.kind,
            describe_expiry(credential.expires_at)
        )];

        let known = credential.origin.issuers.iter().map(|issuer| issuer.name.as_str());
        let unknown = if credential.origin.complete { None } else { Some("(unknown)") };
        let issuers = join(known.chain(unknown));
        if !issuers.is_empty() {
            parts.push(format!("issued by {issuers}"));
        }
        if credential.suspended {
            parts.push("suspended".to_owned());
        }

        out.line(&parts.join("; "));
    }
    out.0
}

fn describe_scope(rights: &Rights) -> String {
    if rights.cluster { "(cluster)".to_owned() } else { join(&rights.stacks) }
}

fn describe_expiry(time: Timestamp) -> String {
    let has_expired = time <= Timestamp::from_system(std::time::SystemTime::now());
    format!("{}{}", to_seconds_text(time), if has_expired { " (expired)" } else { "" })
}

fn join(items: impl IntoIterator<Item: ToString>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}
