//! Names the user of a login: `company:ann` for a person, and `github:acme.shop_4242` for a job.
//!
//! A name is only a label. No other user has a `:`, and the audit log counts the jobs of one
//! repository together, because their names are equal up to the `_`.

use super::Claims;
use serde_json::Value;
use swarm_state::{SsoProvider, State};
use swarm_types::UserId;

/// Two parts fit into a record of the audit log together with the provider.
const PART_CHARS_MAX: usize = 40;
const SUFFIX_CHARS: usize = 8;

pub(super) fn choose_name(
    state: &State,
    provider: &SsoProvider,
    claims: &Claims,
    id: UserId,
) -> String {
    let name = if provider.spec.serves_jobs() {
        let repository = first_claim(claims, &["repository", "project_path", "sub"]);
        let run = first_claim(claims, &["run_id", "job_id", "iat"]);
        format!("{}:{repository}_{run}", provider.name)
    } else {
        let person = first_claim(claims, &["preferred_username", "email", "sub"]);
        format!("{}:{person}", provider.name)
    };

    // A run can have several jobs, and a person can adopt the former name of another.
    match state.access().user_named(&name) {
        Some(_) => format!("{name}-{}", &id.as_str()[..SUFFIX_CHARS]),
        None => name,
    }
}

fn first_claim(claims: &Claims, names: &[&str]) -> String {
    let text = names.iter().find_map(|name| match claims.get(*name)? {
        Value::String(text) if !text.is_empty() => Some(text.to_ascii_lowercase()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    });

    let to_plain = |c: char| match c {
        // The name is one segment in the paths of the API.
        '/' => '.',
        'a'..='z' | '0'..='9' | '.' | '@' => c,
        _ => '-',
    };
    text.unwrap_or_default().chars().take(PART_CHARS_MAX).map(to_plain).collect()
}
