//! Applies an admin's change to the policy of a stack.

use crate::{
    grants::{Bind, InvalidGrant, equals_root, is_stack_name, normalize_grant},
    quota::{format_amount, stack_usage},
};
use std::{collections::BTreeSet, path::Path};
use swarm_data::backups::share_of;
use swarm_routing::is_host_granted;
use swarm_specs::{Constraint, ConstraintError};
use swarm_state::State;
use swarm_types::{
    access::{Grant, GrantKind, Grants, QuotaResource, StackPolicy, StackPolicyUpdate},
    validate::{CPU_NANOS_MIN, MEMORY_BYTES_MIN},
};

/// Limits the grants and the constraints of a stack together, because a write under a quota stores
/// the whole policy.
const ENTRIES_MAX: usize = 1000;

#[derive(Debug, thiserror::Error)]
pub enum PolicyError {
    #[error(
        "a stack with grants or a quota needs a name of up to 63 lower-case letters, digits, `-`, \
         `_` and `.`"
    )]
    Name,
    #[error(transparent)]
    Grant(#[from] InvalidGrant),
    #[error(transparent)]
    Constraint(#[from] ConstraintError),
    #[error("stack {stack} does not have {entry}; `swarm stack inspect {stack}` shows what it has")]
    Absent { stack: String, entry: String },
    #[error(
        "the bind {inner} is inside of {outer}, where stack {writer} could replace it with a \
         symbolic link; grant paths side by side, or the outer one with :ro"
    )]
    NestedBind { inner: String, outer: String, writer: String },
    #[error("the default limits must be at least 0.001 CPUs and 4 MiB")]
    DefaultLimit,
    #[error("a stack has at most {ENTRIES_MAX} grants and constraints")]
    TooLarge,
    #[error(
        "user {user} may deploy stack {stack}; first run \
         `swarm user update {user} --stack-rm {stack}` or `swarm user rm {user}`"
    )]
    HasDeployer { stack: String, user: String },
}

/// Changes `policy`, and returns the warnings for the admin. The result for a new bind depends on
/// all policies in `state`.
pub fn update_policy(
    state: &State,
    policy: &mut StackPolicy,
    update: &StackPolicyUpdate,
) -> Result<Vec<String>, PolicyError> {
    let StackPolicyUpdate {
        grant,
        revoke,
        quota,
        unlimited,
        default_limits,
        add_constraints,
        remove_constraints,
    } = update;
    if !is_stack_name(&policy.name) {
        return Err(PolicyError::Name);
    }

    let former_binds = Vec::from_iter(binds(&policy.grants));

    // A typing error in a revocation must not look like a success.
    for grant in &revoke.0 {
        if !policy.grants.0.remove(&normalize_grant(grant)?) {
            return Err(PolicyError::Absent {
                stack: policy.name.clone(),
                entry: format!("the grant {grant}"),
            });
        }
    }
    if let Some(absent) = remove_constraints.iter().find(|text| !policy.constraints.remove(*text)) {
        return Err(PolicyError::Absent {
            stack: policy.name.clone(),
            entry: format!("the constraint {absent}"),
        });
    }

    add_constraints.iter().try_for_each(|text| Constraint::parse(text).map(drop))?;
    policy.constraints.extend(add_constraints.iter().cloned());

    let added = Grants(grant.0.iter().map(normalize_grant).collect::<Result<_, _>>()?);
    policy.grants.0.extend(added.0.iter().cloned());
    if policy.grants.0.len() + policy.constraints.len() > ENTRIES_MAX {
        return Err(PolicyError::TooLarge);
    }
    binds(&added).try_for_each(|bind| check_nesting(state, policy, &bind))?;
    protect_new_binds(policy, &former_binds, &added);

    policy.quota.retain(|resource, _| !unlimited.contains(resource));
    policy.quota.extend(quota);
    if unlimited.contains(&QuotaResource::BackupBytes) {
        policy.backup_bytes = Some(u64::MAX);
    }
    // The stored quota has only the resources that specs take.
    if let Some(bytes) = policy.quota.remove(&QuotaResource::BackupBytes) {
        policy.backup_bytes = Some(bytes);
    }

    for (stored, new, minimum) in [
        (&mut policy.default_limits.nano_cpus, default_limits.nano_cpus, CPU_NANOS_MIN),
        (&mut policy.default_limits.memory_bytes, default_limits.memory_bytes, MEMORY_BYTES_MIN),
        (&mut policy.default_limits.pids, default_limits.pids, 1),
    ] {
        *stored = new.or(*stored).filter(|limit| *limit != 0);
        if stored.is_some_and(|limit| limit < minimum.unsigned_abs()) {
            return Err(PolicyError::DefaultLimit);
        }
    }

    let mut warnings: Vec<_> =
        added.0.iter().filter_map(|grant| warn_of_grant(state, &policy.name, grant)).collect();
    for (resource, used) in stack_usage(state, &policy.name, Some(policy)) {
        if quota.get(&resource).is_some_and(|limit| used > *limit) {
            warnings.push(format!(
                "stack {} already uses {resource} {}, so it can only shrink",
                policy.name,
                format_amount(resource, used)
            ));
        }
    }
    if let Some(limit) = quota.get(&QuotaResource::BackupBytes)
        && share_of(state, &policy.name).used_bytes >= *limit
    {
        warnings.push(format!(
            "the backups of stack {} already fill this quota, so its next backups fail",
            policy.name
        ));
    }

    Ok(warnings)
}

fn binds(grants: &Grants) -> impl Iterator<Item = Bind> {
    grants.values(GrantKind::Bind).filter_map(Bind::parse)
}

/// A script that repeats a grant changes nothing. Otherwise the nodes could begin to reject the
/// tasks of a running stack.
fn protect_new_binds(policy: &mut StackPolicy, former: &[Bind], added: &Grants) {
    for bind in binds(added) {
        let was_granted = former
            .iter()
            .any(|old| old.path == bind.path && (old.is_writable || !bind.is_writable));
        if !was_granted {
            policy.protected_binds.insert(bind.path);
        }
    }

    // The replicas keep a revoked bind, so its path stays protected while the set has room.
    if policy.protected_binds.len() > ENTRIES_MAX {
        let granted: BTreeSet<String> = binds(&policy.grants).map(|bind| bind.path).collect();
        policy.protected_binds.retain(|path| granted.contains(path));
    }
}

/// A node checks a path for symbolic links before the engine mounts it. A task that writes to a
/// parent could swap it in between.
fn check_nesting(state: &State, policy: &StackPolicy, new: &Bind) -> Result<(), PolicyError> {
    let others =
        state.access().policies().map(|other| &**other).filter(|other| other.name != policy.name);
    for (owner, old) in
        others.chain([policy]).flat_map(|owner| binds(&owner.grants).map(move |bind| (owner, bind)))
    {
        for (inner, outer, writer) in [(new, &old, owner), (&old, new, policy)] {
            if outer.is_writable
                && inner.path != outer.path
                && Path::new(&inner.path).starts_with(&outer.path)
            {
                return Err(PolicyError::NestedBind {
                    inner: inner.path.clone(),
                    outer: outer.path.clone(),
                    writer: writer.name.clone(),
                });
            }
        }
    }

    Ok(())
}

fn warn_of_grant(state: &State, stack: &str, grant: &Grant) -> Option<String> {
    let effect = match (grant.kind, grant.value.as_str()) {
        _ if equals_root(grant) => "can become root on a host".to_owned(),
        (GrantKind::Api, "operator:cluster" | "deployer:cluster") => {
            "can enter the tasks of all stacks".to_owned()
        }
        (GrantKind::Capability, "NET_RAW" | "NET_ADMIN") => {
            "can forge the packets of other stacks on a shared network".to_owned()
        }
        (GrantKind::Host, host) => {
            let new = Grants([grant.clone()].into());
            let overlaps = |old: &Grants| {
                is_host_granted(old, host)
                    || old.values(GrantKind::Host).any(|old| is_host_granted(&new, old))
            };
            let other = state
                .access()
                .policies()
                .find(|other| other.name != stack && overlaps(&other.grants))?;
            format!(
                "shares a host with stack {}, and each can take the requests of the other",
                other.name
            )
        }
        _ => return None,
    };

    Some(format!("with {grant}, a deployer of stack {stack} {effect}"))
}

/// Writes an update as the flags of `swarm stack grant`, `revoke` and `quota`.
#[must_use]
pub fn describe_update(update: &StackPolicyUpdate) -> String {
    let StackPolicyUpdate {
        grant,
        revoke,
        quota,
        unlimited,
        default_limits,
        add_constraints,
        remove_constraints,
    } = update;

    let mut limits: Vec<_> = quota
        .iter()
        .map(|(resource, limit)| format!("--{resource} {}", format_amount(*resource, *limit)))
        .collect();
    limits.extend(unlimited.iter().map(|resource| format!("--{resource} unlimited")));
    for (resource, limit) in [
        (QuotaResource::Cpu, default_limits.nano_cpus),
        (QuotaResource::Memory, default_limits.memory_bytes),
    ] {
        if let Some(limit) = limit {
            limits.push(format!("--default-{resource} {}", format_amount(resource, limit)));
        }
    }
    limits.extend(default_limits.pids.map(|pids| format!("--default-pids {pids}")));
    limits.extend(add_constraints.iter().map(|text| format!("--constraint-add {text}")));
    limits.extend(remove_constraints.iter().map(|text| format!("--constraint-rm {text}")));

    let grant = Vec::from_iter(grant.0.iter().map(Grant::to_string));
    let revoke = Vec::from_iter(revoke.0.iter().map(Grant::to_string));
    let commands = [("grant", grant), ("revoke", revoke), ("quota", limits)]
        .into_iter()
        .filter(|(_, flags)| !flags.is_empty());
    commands
        .map(|(verb, flags)| format!("{verb} {}", flags.join(" ")))
        .collect::<Vec<_>>()
        .join(", ")
}
