//! Decides what a client of the API may see and change.
//!
//! Example: `ann` is a deployer of the stack `shop`. Her [`View`] shows no service of another
//! stack. When she deploys a service that binds `/srv/shop`, [`Admission`] refuses it, and names
//! the command with which an admin grants that path.
//!
//! Invariants:
//! - A credential only names a user. The state decides the rights on each request.
//! - A credential has only the rights that its user and all its issuers have now.
//! - An expiry, unlike a revocation, fails no deployment that has begun (`expiry.rs`).
//! - A limit counts a [`ClientGroup`], so further users, tasks and stacks give a client no further
//!   share.
//! - An object of another stack is absent from a [`View`], so no list, lookup or error reveals it.
//! - Admission names every field of a spec, so a new field does not compile until it has a rule.
//! - The session of a browser lasts only while its issuer could request it again, so it gains
//!   neither time nor rights.
//! - A write that grows under a quota renews the stack's policy in its own batch, so two writers
//!   cannot pass together.
//! - A deployer changes or enters a primary or a sidecar only while all of them stay within the
//!   grants, because they share namespaces.
//! - The manager enters or pauses a task, and reads or writes a mount, only with one of the
//!   [`proofs`].
//! - No other module can create a proof. `NodeStreams::enter_task` and
//!   `manager/nodes/src/streams/volumes/requests.rs` demand one. A proof judges names, and
//!   `crates/volumes/src/node/scope.rs` checks on the node what they stand for.
//! - A deployer's spec, secret or config keeps its author, and each later use passes `user_data/`,
//!   so neither an admin nor the leader lends it rights. Writes reach that check through
//!   `manager/admission/src/stack_policy.rs`, and the planner through `SpecAdmission`.
//!
//! The crate has no clock, randomness or I/O.
//!
//! # Where to look
//!
//! - `principal.rs` looks up the rights of a client, and `view.rs` hides other stacks.
//! - `admission/` checks the specs of deployers, and `quota.rs` counts. `stack_defaults.rs`
//!   completes a spec of a restricted stack, for admins and deployers alike.
//! - A stack with a deployer is *restricted*, and the nodes and the routes then isolate it.
//!   `admission/restriction.rs` finds what that would break.
//! - `registries.rs` chooses the login for a pull or a look-up.
//! - `stack_budget/` charges a stack for the copies of its specs before they exist. A new copy per
//!   task, target or network needs a term in its `cost.rs`.
//! - `names.rs` decides which stack owns a name, and `reused_names.rs` what a later stack with the
//!   same name inherits.
//! - `credentials.rs` records the issuers of a credential, and suspends all after a recovery.
//! - `sso/` turns a verified token into a user, and `expiry.rs` lets a deployment outlast it.

mod client_group;
mod credentials;
mod expiry;
mod principal;
mod private_errors;
pub mod resolve;
pub mod sso;
mod view;

mod admission;
mod grants;
mod names;
mod payloads;
mod policy;
pub mod proofs;
mod quota;
mod registries;
mod reused_names;
mod scaling;
mod stack_budget;
mod stack_defaults;
mod stranded_data;
pub mod user_data;

pub use admission::{
    Admission, ProxyCompiler, check_restriction, check_sidecar_group, check_stack,
    check_task_access, complete_admin_limits, stack_host_access,
};
pub use client_group::ClientGroup;
pub use credentials::{
    check_promotion, depends_on_login, plan_origin, plan_suspension, users_behind,
};
pub use expiry::{DeploymentAuthors, expiry_cutoff};
pub use grants::{InvalidGrant, missing_registry_grant};
pub use names::{NameOverlap, StackNames, check_stack_names};
pub use payloads::{
    check_new_payload_data, check_payload_canaries, check_version_space, payload_usage,
};
pub use policy::{PolicyError, describe_update, update_policy};
pub use principal::{Denial, InvalidCredential, Principal, PrincipalName, credential_rights};
pub use private_errors::is_private_error;
pub use quota::{check_quota, stack_usage};
pub use registries::{
    check_login_scope, credentials_for_lookup, credentials_for_service, credentials_for_template,
    login_for_service,
};
pub use reused_names::{check_leftovers, kept_logs_start};
pub use scaling::scaled_spec;
pub use stack_budget::{BudgetExcess, check_budget, find_budget_excesses, footprint};
pub use stack_defaults::{
    ReplacedService, complete_restored_spec, complete_restricted_spec, describe_first_defaults,
    describe_new_defaults,
};
pub use stranded_data::check_data_stays_reachable;
pub use view::{REDACTED, View};
