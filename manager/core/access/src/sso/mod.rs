//! Turns a verified token of OpenID Connect into an ordinary user with a short-lived credential.
//!
//! Example: a rule of the provider `company` makes the group `platform` admins of the stack `shop`.
//! Ann's token lists that group, so her login stores the user `company:ann` with these rights. From
//! then on no code asks where the user came from.
//!
//! Invariants:
//! - The author of a rule is an issuer of each credential from it, so no login exceeds the author.
//! - Only a login gives such a user rights or a credential.
//! - A person is one user, identified by the provider and the claim `sub`. Each job is a new user.
//! - A claim that the provider has left out is unknown, so it never changes the rights of a user.

mod claims;
mod cleanup;
mod login;
mod names;
mod rules;

pub use claims::EMAIL_VERIFICATION_CLAIMS;
pub use cleanup::{plan_cleanup, plan_logouts};
pub use login::{LoginIds, LoginPlan, VerifiedToken, plan_login};
pub use rules::{InactiveRule, InvalidRule, check_conditions, check_rule_is_active};

/// The payload of a token.
pub type Claims = serde_json::Map<String, serde_json::Value>;

/// Any holder of a token reads these, so none names a value that a rule expects.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoginRefusal {
    #[error("the provider was removed during the login")]
    ProviderRemoved,
    #[error(
        "a restore or a forced cluster has suspended the provider {0}; an admin of the cluster \
         checks its rules, and runs `swarm sso resume {0}`"
    )]
    Suspended(String),
    #[error("the token has expired (claim exp)")]
    Expired,
    #[error("the token is older than the recovery of this cluster (claim iat); request a new one")]
    BeforeRecovery,
    #[error("the token was already used; the token of a job works once")]
    Replayed,
    #[error("no rule of provider {0} applies; an admin adds one with `swarm sso allow {0}`")]
    NoRule(String),
    #[error("no rule of provider {provider} matches; for the closest one, {}", failures.join(", and "))]
    Mismatch { provider: String, failures: Vec<String> },
    #[error(
        "the provider has left the claim {0} out of the token, and your rights depend on it; Entra \
         ID does so above 200 groups, unless it sends only the groups assigned to the application"
    )]
    UnknownClaim(String),
    #[error("a rule matches, but {0}")]
    Inactive(InactiveRule),
    #[error("the rules for these stacks have admitted too many logins; try again later")]
    TooMany,
}
