//! Admits users, their rights and their credentials. A client gives away no more rights, and for no
//! longer, than it has.

use super::credentials;
use std::{sync::Arc, time::Duration};
use swarm_access::{
    Denial, DeploymentAuthors, Principal, View, check_leftovers, check_promotion,
    credential_rights, depends_on_login, plan_origin,
};
use swarm_admission::{
    commit::{WritePlan, require_cluster},
    request::ApiRequest,
    stack_policy,
    status::{ApiResult, UserError},
};
use swarm_protocol::Subject;
use swarm_state::{Change, Cluster, Guard, Key, Object, State, User};
use swarm_types::{
    CredentialId, Role, Timestamp,
    access::{
        CLUSTER_ADMIN_WARNING, Credential, CredentialRequest, GrantKind, IssuedCredential, Right,
        Rights, UserRole,
    },
};

const NAME_BYTES_MAX: usize = 63;
const STACKS_MAX: usize = 256;
/// The admin of a stack can create users until the stack has this many. Each takes memory on every
/// manager.
const STACK_USERS_MAX: usize = 1000;
const CREDENTIALS_MAX: usize = 8;
const EXPIRY_DEFAULT: Duration = Duration::from_secs(90 * 86_400);
const EXPIRY_MAX: Duration = Duration::from_secs(3653 * 86_400);

pub(crate) fn check_name(state: &State, name: &str) -> Result<(), UserError> {
    if !is_name(name, ".@-") {
        return Err(UserError::Name);
    }
    if state.access().user_named(name).is_some() {
        return Err(UserError::Exists(name.to_owned()));
    }

    Ok(())
}

pub(crate) fn is_name(name: &str, punctuation: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    name.len() <= NAME_BYTES_MAX
        && name.starts_with(is_plain)
        && name.chars().all(|c| is_plain(c) || punctuation.contains(c))
}

/// Gives `user` the rights, and restricts the stacks of a deployer. The caller stores the user. The
/// output is the warnings.
pub(crate) fn plan_rights(
    view: &View,
    request: &ApiRequest,
    user: &mut User,
    rights: &Rights,
) -> ApiResult<WritePlan<Vec<String>>> {
    let View { state, principal } = view;
    check_is_manual(user)?;
    check_delegation(principal, rights)?;
    check_leftovers(view, &user.api.rights, rights)?;
    let name = &user.api.name;

    // The existing credentials gain the rights too, and must not keep them longer than the client.
    let outlives = |end| user.api.credentials.iter().any(|credential| credential.expires_at > end);
    let gains_rights = !user.api.rights.includes(rights);
    if gains_rights && expiry_max(view, request.subject).is_some_and(outlives) {
        return Err(Denial(format!(
            "a credential of user {name} outlives that of {principal}; run this command \
             on a manager, or shorten the credential with `swarm user rotate {name}` first"
        ))
        .into());
    }

    let now = crate::now();
    check_promotion(&user.api, rights, now)?;

    let is_full = |stack: &&String| {
        let users = state.access().users();
        users.filter(|user| counts_toward_limit(&user.api, stack)).count() >= STACK_USERS_MAX
    };
    let mut added_stacks = rights.stacks.difference(&user.api.rights.stacks);
    if !principal.is_cluster_admin()
        && let Some(stack) = added_stacks.find(is_full)
    {
        return Err(Denial(format!(
            "stack {stack} has {STACK_USERS_MAX} users; only an admin of the cluster can add more"
        ))
        .into());
    }

    let mut plan =
        WritePlan { detail: rights.to_string(), ..WritePlan::new(Vec::new(), Vec::new()) };
    let becomes_cluster_admin = rights.has(Right::Cluster) && !user.api.rights.has(Right::Cluster);
    if becomes_cluster_admin {
        plan.output.push(CLUSTER_ADMIN_WARNING.to_owned());
    }
    let loses_rights = !rights.includes(&user.api.rights);
    if loses_rights {
        plan.output.extend(describe_dependents(view, user, "lose the same rights"));
    }

    user.api.rights = rights.clone();
    let has_limited_credential = user.api.unexpired_credentials(now).any(|credential| {
        !credential.suspended
            && credential_rights(state, &user.api, credential).as_ref() != Ok(rights)
    });
    if has_limited_credential {
        plan.output.push(format!(
            "a credential of user {name} has only the rights of its issuer; replace it with \
             `swarm user rotate {name}`"
        ));
    }

    restrict_stacks(view, request, rights, &mut plan)?;
    Ok(plan)
}

/// Logins have a limit of their own. If they counted here, the CI jobs of a stack could keep its
/// admin from creating users.
fn counts_toward_limit(user: &swarm_types::access::User, stack: &str) -> bool {
    user.sso.is_none() && user.rights.stacks.contains(stack)
}

fn describe_dependents(
    View { state, principal }: &View,
    issuer: &User,
    effect: &str,
) -> Option<String> {
    let visible =
        state.access().users().map(|user| &user.api).filter(|user| principal.covers_user(user));
    issuer.api.describe_dependents(visible, effect, crate::now())
}

/// A credential from an admin would outlast the person's account at the provider.
fn check_is_manual(user: &User) -> Result<(), UserError> {
    match user.api.sso {
        Some(_) => Err(UserError::SingleSignOn(user.api.name.clone())),
        None => Ok(()),
    }
}

/// Checks that the rights are valid, and that the client may give them away.
pub(crate) fn check_delegation(principal: &Principal, rights: &Rights) -> ApiResult<()> {
    check_rights(rights)?;

    if !principal.rights.includes(rights) {
        return Err(Denial(format!(
            "{principal} cannot give rights outside of its own stacks; an admin of the cluster can"
        ))
        .into());
    }

    Ok(())
}

fn check_rights(rights: &Rights) -> Result<(), UserError> {
    let has_valid_scope = if rights.cluster {
        rights.stacks.is_empty()
    } else {
        (1..=STACKS_MAX).contains(&rights.stacks.len())
    };
    if !has_valid_scope {
        return Err(UserError::Scope(STACKS_MAX));
    }

    for stack in &rights.stacks {
        let is_valid = if rights.role >= UserRole::Deployer {
            is_name(stack, "-")
        } else {
            is_name(&stack.to_ascii_lowercase(), "-_.")
        };
        if !is_valid {
            return Err(UserError::Stack(stack.chars().take(2 * NAME_BYTES_MAX).collect()));
        }
    }

    match rights.allow.iter().find(|right| !Right::OPTIONAL.contains(right)) {
        Some(right) => Err(UserError::Right(*right)),
        None => Ok(()),
    }
}

/// Restricts the stacks in which `rights` allow to deploy, and adds the warnings to the output.
pub(crate) fn restrict_stacks(
    view: &View,
    request: &ApiRequest,
    rights: &Rights,
    plan: &mut WritePlan<Vec<String>>,
) -> ApiResult<()> {
    let is_forced = request.query.strict_flag("force")?;
    if rights.has(Right::Deploy) {
        for stack in &rights.stacks {
            restrict_stack(view, stack, is_forced, plan)?;
        }
    }

    Ok(())
}

fn restrict_stack(
    view: &View,
    stack: &str,
    is_forced: bool,
    plan: &mut WritePlan<Vec<String>>,
) -> ApiResult<()> {
    let state = &view.state;
    let differs_only_in_case = state
        .access()
        .policies()
        .any(|other| other.name != stack && other.name.eq_ignore_ascii_case(stack));
    if differs_only_in_case {
        return Err(UserError::StackCase(stack.to_owned()).into());
    }

    let mut policy = stack_policy::stored_or_new(state, stack);
    let may_use_managers = policy.grants.has(GrantKind::Managers, "");
    if !may_use_managers && state.nodes().all(|node| node.api.spec.role == Role::Manager) {
        plan.output.push(format!(
            "the cluster has no worker to run stack {stack}; add one, or run \
             `swarm stack grant {stack} --managers`"
        ));
    }

    if policy.restricted {
        // The guard conflicts with a concurrent reset of the stack.
        plan.guards.push(Guard::At(Key::StackPolicy(policy.id), policy.version));
        return Ok(());
    }

    stack_policy::restrict(view, &mut policy, is_forced)
        .map_err(|reason| Denial(format!("{reason}\n--force restricts the stack anyway")))?;
    plan.output.extend(stack_policy::describe_isolation(state, stack));
    plan.changes.push(Change::update(Object::StackPolicy(policy)));
    Ok(())
}

/// Adds a new credential and the user to `plan`. The output lacks the addresses.
pub(crate) fn plan_credential(
    view: &View,
    subject: Subject,
    mut user: User,
    request: &CredentialRequest,
    plan: WritePlan<Vec<String>>,
) -> ApiResult<WritePlan<IssuedCredential>> {
    check_is_manual(&user)?;
    let WritePlan { guards, mut changes, output: mut warnings, detail, .. } = plan;
    let now = crate::now();

    let expiry = u64::try_from(request.expiry)
        .ok()
        .map(Duration::from_nanos)
        .filter(|expiry| *expiry <= EXPIRY_MAX)
        .ok_or(UserError::Expiry)?;
    let mut expires_at = now.after(if expiry.is_zero() { EXPIRY_DEFAULT } else { expiry });
    if let Some(end) = expiry_max(view, subject).filter(|end| *end < expires_at) {
        warnings.push(format!(
            "the credential expires with your own, at {end}; an admin of the cluster can issue a \
             longer one on a manager"
        ));
        expires_at = end;
    }

    if view.state.api_port().is_none() {
        warnings.push(
            "the API port is off, so the credential has no use yet; run `swarm update --api=on`"
                .to_owned(),
        );
    }

    if request.keep {
        let deploying = DeploymentAuthors::of(&view.state).credentials;
        user.api
            .credentials
            .retain(|credential| credential.expires_at > now || deploying.contains(&credential.id));
    } else {
        warnings.extend(describe_dependents(view, &user, "stay valid"));
        user.api.credentials.clear();
    }
    user.digests.retain(|id, _| user.api.credentials.iter().any(|credential| credential.id == *id));
    if user.api.credentials.len() >= CREDENTIALS_MAX {
        return Err(UserError::Credentials(CREDENTIALS_MAX).into());
    }

    let cluster = require_cluster(&view.state)?;
    let root = match &cluster.user_ca {
        Some(root) => root.clone(),
        // This is the first credential, and the API port has never been on.
        None => {
            let root = credentials::create_root(cluster)?;
            let cluster = Cluster { user_ca: Some(root.clone()), ..Cluster::clone(cluster) };
            changes.push(Change::update(Object::Cluster(Arc::new(cluster))));
            root
        }
    };

    let origin = plan_origin(view, subject, Some(user.api.id))?;
    let credential = Credential {
        id: CredentialId::from_random(rand::random()),
        kind: request.kind,
        created_at: now,
        expires_at,
        origin,
        suspended: false,
    };
    let credentials::CredentialMaterial { certificate, key, token, digest } =
        credentials::issue(&root, user.api.id, &credential)?;

    user.digests.insert(credential.id, digest);
    user.api.credentials.push(credential);
    user.api.updated_at = now;
    changes.push(Change::update(Object::User(Arc::new(user.clone()))));

    let issued = IssuedCredential {
        user: user.api,
        expires_at,
        addresses: Vec::new(),
        ca_certificate: root.chain,
        certificate,
        key,
        token,
        warnings,
    };
    Ok(WritePlan {
        guards,
        detail: format!("{detail}, {} until {expires_at}", request.kind),
        ..WritePlan::new(changes, issued)
    })
}

/// Returns the expiry of the client's own credential. An admin of the cluster has no such limit,
/// because it is root on the managers. With single sign-on it has one, or a person would keep a
/// certificate after leaving the company.
pub(crate) fn expiry_max(view: &View, subject: Subject) -> Option<Timestamp> {
    if view.principal.is_cluster_admin() && !depends_on_login(&view.state, subject) {
        return None;
    }

    swarm_admission::session_admission::expiry_of(&view.state, subject)
}

#[cfg(test)]
mod tests {
    use super::counts_toward_limit;
    use std::collections::BTreeSet;
    use swarm_types::{
        SsoProviderId, UserId, Version,
        access::{Rights, SsoIdentity, User},
    };

    #[test]
    fn a_login_does_not_count_toward_the_users_of_a_stack() {
        let manual = User {
            id: UserId::from_random([1; 16]),
            version: Version::default(),
            created_at: crate::now(),
            updated_at: crate::now(),
            name: "ada".to_owned(),
            rights: Rights { stacks: BTreeSet::from(["shop".to_owned()]), ..Rights::default() },
            credentials: Vec::new(),
            sso: None,
        };
        let identity = SsoIdentity {
            provider: SsoProviderId::from_random([2; 16]),
            subject: "job".to_owned(),
            is_job: true,
            rules: BTreeSet::new(),
            url: String::new(),
        };
        let job = User { sso: Some(identity), ..manual.clone() };

        assert!(counts_toward_limit(&manual, "shop"));
        assert!(!counts_toward_limit(&manual, "blog"));
        assert!(!counts_toward_limit(&job, "shop"));
    }
}
