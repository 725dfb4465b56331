//! Judges a condition of a rule by the claims of a token.
//!
//! Example: Ann is in 300 groups. Microsoft Entra ID then sends no `groups`, but only a note that
//! it has left them out. The condition `groups=platform` is neither met nor failed.

use super::Claims;
use serde_json::Value;
use swarm_types::access::{ClaimCondition, SsoRule};

/// The claims that vouch for `email`. The first one that a token has decides. Entra ID sends only
/// `xms_edov`, which says that the owner of the address's domain has verified it.
pub const EMAIL_VERIFICATION_CLAIMS: [&str; 2] = ["email_verified", "xms_edov"];
/// A refusal quotes this much of a claim.
const QUOTED_CHARS_MAX: usize = 120;

/// Ordered from the best to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    Met,
    /// The provider has a value for the claim, and has left it out.
    Unknown,
    Failed,
}

pub(super) fn judge_rule(claims: &Claims, rule: &SsoRule) -> Verdict {
    let verdicts = rule.spec.conditions.iter().map(|condition| judge_condition(claims, condition));
    verdicts.max().unwrap_or(Verdict::Met)
}

pub(super) fn judge_condition(claims: &Claims, condition: &ClaimCondition) -> Verdict {
    let ClaimCondition { claim, value } = condition;
    if is_left_out(claims, claim) {
        Verdict::Unknown
    } else if has_value(claims.get(claim), value) && !is_unverified(claims, claim) {
        Verdict::Met
    } else {
        Verdict::Failed
    }
}

/// `_claim_names` lists the claims that only another server has (OpenID Connect Core, 5.6.2).
fn is_left_out(claims: &Claims, claim: &str) -> bool {
    if claims.get(claim).is_some_and(|value| !value.is_null()) {
        return false;
    }

    let is_elsewhere = claims.get("_claim_names").is_some_and(|names| names.get(claim).is_some());
    is_elsewhere || (claim == "groups" && has_value(claims.get("hasgroups"), "true"))
}

/// Many providers let a person enter any address.
fn is_unverified(claims: &Claims, claim: &str) -> bool {
    claim == "email" && !has_value(find_verification(claims).map(|(_, value)| value), "true")
}

fn find_verification(claims: &Claims) -> Option<(&'static str, &Value)> {
    EMAIL_VERIFICATION_CLAIMS.into_iter().find_map(|name| Some((name, claims.get(name)?)))
}

/// Compares texts, because one provider sends `4711` and `true` as strings and another does not.
fn has_value(claim: Option<&Value>, expected: &str) -> bool {
    match claim {
        Some(Value::String(text)) => text == expected,
        Some(Value::Number(number)) => number.to_string() == expected,
        Some(Value::Bool(flag)) => flag.to_string() == expected,
        Some(Value::Array(items)) => items.iter().any(|item| has_value(Some(item), expected)),
        Some(Value::Null | Value::Object(_)) | None => false,
    }
}

pub(super) fn describe_failure(claims: &Claims, claim: &str) -> String {
    match claims.get(claim) {
        None | Some(Value::Null) => format!("the claim {claim} is missing"),
        Some(_) if is_unverified(claims, claim) => match find_verification(claims) {
            Some((name, _)) => format!("the claim {name} is not true"),
            None => "the address in email is unverified, because the claim email_verified is \
                     missing (at Entra ID, add the optional claim xms_edov)"
                .to_owned(),
        },
        Some(value) => {
            let quoted: String = value.to_string().chars().take(QUOTED_CHARS_MAX).collect();
            format!("the claim {claim} fails with {quoted}")
        }
    }
}
