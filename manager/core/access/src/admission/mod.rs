//! Checks the specs of clients that are no admins of the cluster. `docs/reference/admission.md`
//! lists the rules.
//!
//! Example: a deployer of `shop` sends a service with `cap_add: [SYS_ADMIN]` and no memory limit.
//! Admission adds the limit, and refuses the capability with the command that grants it.
//!
//! Each check destructures its struct without `..`, so a new field does not compile until it has a
//! rule. `field: _` marks a free field.

mod checker;

mod container;
mod host_options;
mod labels;
mod logging;
mod mounts;
mod objects;
mod refusal;
mod service;
mod sidecars;

mod completion;
mod restriction;

pub use completion::complete_admin_limits;
pub(crate) use completion::{
    DEFAULT_MEMORY_BYTES, default_cpus, default_memory, insert_built_in_limits, insert_constraints,
    missing_constraints,
};
pub use host_options::stack_host_access;
pub use restriction::{ProxyCompiler, check_restriction};
pub use sidecars::check_sidecar_group;

use crate::{
    Denial, PrincipalName, StackNames, View, grants::is_stack_name, principal::provider_of,
};
use checker::{Checker, Origin, Risk, StackFile};
use refusal::AdmissionRefusal;
use std::sync::Arc;
use swarm_specs::predicates::is_on_node;
use swarm_state::{State, Task};
use swarm_types::{
    Labels, Mount, MountType, NetworkCreate, PayloadSpec, ROUTE_LABEL, ServiceSpec, StackPolicyId,
    access::{
        API_LABEL, Grant, GrantKind, Grants, ServiceAccount, StackCheck, StackPolicy, Violation,
        stack_of,
    },
};

/// The rules for the objects of one stack.
pub struct Admission<'a> {
    view: &'a View,
    pub(crate) policy: Arc<StackPolicy>,
    names: StackNames<'a>,
}

impl<'a> Admission<'a> {
    /// Returns the rules for an object with these labels, or `None` for an admin of the cluster. An
    /// update passes the `stored` labels.
    pub fn of(
        view: &'a View,
        labels: &Labels,
        stored: Option<&Labels>,
    ) -> Result<Option<Self>, Denial> {
        let principal = &view.principal;
        if principal.is_cluster_admin() {
            return Ok(None);
        }

        let refusal = match stack_of(labels) {
            // An update would take the object from `bank` to `shop`.
            stack if stored.is_some_and(|stored| stack_of(stored) != stack) => {
                AdmissionRefusal::ChangesStack
            }
            // `service create` without the label of a stack.
            None => {
                let stack = principal.rights.stacks.first().map_or("STACK", String::as_str);
                AdmissionRefusal::NoStack { principal, stack }
            }
            // The stack `shop_eu` would own some of the names of `shop`.
            Some(stack) if !is_deployable(stack) => AdmissionRefusal::InvalidStackName,
            // A deployer of `shop` deploys to `shop`.
            Some(stack) if view.covers(labels) => return Ok(Some(Self::of_stack(view, stack))),
            // A deployer of `shop` deploys to `bank`.
            Some(stack) => match &principal.name {
                PrincipalName::User(user) => match provider_of(user) {
                    Some(provider) => {
                        AdmissionRefusal::LoginLacksStack { principal, stack, provider }
                    }
                    None => AdmissionRefusal::UserLacksStack { principal, stack, user },
                },
                _ => AdmissionRefusal::AccountLacksStack { principal, stack },
            },
        };
        Err(refusal.into())
    }

    /// Whether a task of the stack may read this path or volume. Only then may a deployer learn
    /// which nodes have it.
    #[must_use]
    pub fn may_read(&self, source: &str) -> bool {
        let kind = if swarm_types::claims::is_bind_path(source) {
            MountType::Bind
        } else {
            MountType::Volume
        };
        let mount = Mount { kind, source: source.to_owned(), read_only: true, ..Mount::default() };

        self.list(String::new(), Origin::Request, |checker| mounts::check_mount(checker, &mount))
            .is_empty()
    }

    /// Returns the constraints that admission adds to each service.
    pub fn required_constraints(&self) -> impl Iterator<Item = &str> {
        completion::required_constraints(&self.policy)
    }

    pub(crate) fn of_stack(view: &'a View, stack: &str) -> Self {
        let without_grants =
            || Arc::new(StackPolicy::new(StackPolicyId::from_random([0; 16]), stack));
        Self {
            view,
            names: StackNames::new(&view.state, stack),
            policy: view.state.access().policy(stack).map_or_else(without_grants, Arc::clone),
        }
    }

    /// Checks a valid spec as it is with all limits and constraints of the stack.
    pub fn admit_service(&self, spec: &ServiceSpec) -> Result<(), Denial> {
        self.enforce(format!("service {}", spec.name), |checker| {
            complete_and_check(checker, &mut spec.clone())
        })
    }

    /// Whether a stored spec reaches a host or another stack beyond the current grants.
    #[must_use]
    pub fn is_privileged(&self, spec: &ServiceSpec) -> bool {
        let violations = self.list(String::new(), Origin::Stored(Risk::OtherStacks), |checker| {
            service::check_service(checker, spec)
        });
        !violations.is_empty()
    }

    /// Lists what would keep a deployer from deploying a stored spec now, and the constraints that
    /// it lacks.
    pub(crate) fn list_stored(&self, stored: &ServiceSpec) -> Vec<Violation> {
        let mut spec = stored.clone();
        // The table of the built-in proxy follows the grants by itself.
        if self.view.state.proxy().is_some() {
            spec.labels.retain(|name, _| name != ROUTE_LABEL && !name.starts_with("traefik.http."));
        }

        self.list(String::new(), Origin::Stored(Risk::Deployment), |checker| {
            complete_and_check(checker, &mut spec);
            for constraint in missing_constraints(&self.policy, &stored.task_template) {
                // A grant lifts only the constraint that keeps the tasks off the managers.
                let grant = if self.policy.constraints.contains(constraint) {
                    None
                } else {
                    Some(Grant::new(GrantKind::Managers, ""))
                };
                checker.report(
                    Risk::Host,
                    "Placement",
                    format!("the service lacks the constraint {constraint}"),
                    grant,
                );
            }
        })
    }

    pub fn admit_network(&self, spec: &NetworkCreate) -> Result<(), Denial> {
        self.enforce(format!("network {}", spec.name), |checker| {
            objects::check_network(checker, spec)
        })
    }

    /// `kind` tells a secret from a config. `hosts` are the names in the certificate that a secret
    /// offers to the proxy.
    pub fn admit_payload(
        &self,
        kind: GrantKind,
        spec: &PayloadSpec,
        hosts: &[String],
    ) -> Result<(), Denial> {
        self.enforce(format!("{kind} {}", spec.name), |checker| {
            objects::check_payload(checker, kind, spec, hosts)
        })
    }

    fn enforce(&self, object: String, check: impl FnOnce(&mut Checker<'_>)) -> Result<(), Denial> {
        let violations = self.list(object, Origin::Request, check);
        let Some(first) = violations.first() else { return Ok(()) };

        Err(self.refuse(&format!("may not deploy {}", first.object), &violations))
    }

    fn list(
        &self,
        object: String,
        origin: Origin<'_>,
        check: impl FnOnce(&mut Checker<'_>),
    ) -> Vec<Violation> {
        let mut checker = Checker {
            view: self.view,
            policy: &self.policy,
            names: &self.names,
            origin,
            object,
            violations: Vec::new(),
        };
        check(&mut checker);
        checker.violations
    }

    fn refuse(&self, summary: &str, violations: &[Violation]) -> Denial {
        let mut lines = vec![format!("{} {summary}:", self.view.principal)];
        lines.extend(
            violations
                .iter()
                .map(|violation| format!("- {}: {}", violation.field, violation.message)),
        );

        let grants =
            Grants(violations.iter().filter_map(|violation| violation.grant.clone()).collect());
        if !grants.0.is_empty() && is_stack_name(&self.policy.name) {
            let extent = if violations.iter().all(|violation| violation.grant.is_some()) {
                "this"
            } else {
                "a part of this"
            };
            lines.push(format!(
                "an admin grants {extent} with `{}`",
                grants.command(&self.policy.name)
            ));
        }

        Denial(lines.join("\n"))
    }
}

/// With a `_` in its name, a stack would own a part of the names of another.
fn is_deployable(stack: &str) -> bool {
    is_stack_name(stack) && !stack.contains(['_', '.'])
}

fn complete_and_check(checker: &mut Checker<'_>, spec: &mut ServiceSpec) {
    completion::complete(&checker.view.state, checker.policy, &mut spec.task_template);
    service::check_service(checker, spec);
}

/// Lists what would keep a deployer from deploying the objects of a stack file.
#[must_use]
pub fn check_stack(view: &View, stack: &str, objects: &StackCheck) -> Vec<Violation> {
    let admission = Admission::of_stack(view, stack);
    let file = StackFile::new(&view.state, stack, objects);
    let origin = Origin::File(&file);
    if !is_deployable(stack) {
        return admission.list(format!("stack {stack}"), origin, |checker| {
            let message = AdmissionRefusal::InvalidStackName.to_string();
            checker.report(Risk::OtherStacks, "Name", message, None)
        });
    }

    let StackCheck { services, networks, secrets, configs } = objects;
    let mut violations = Vec::new();
    for spec in networks {
        violations.extend(admission.list(format!("network {}", spec.name), origin, |checker| {
            objects::check_network(checker, spec)
        }));
    }

    let secrets = secrets.iter().map(|spec| (GrantKind::Secret, spec));
    let configs = configs.iter().map(|spec| (GrantKind::Config, spec));
    for (kind, spec) in secrets.chain(configs) {
        violations.extend(admission.list(format!("{kind} {}", spec.name), origin, |checker| {
            objects::check_payload(checker, kind, spec, &[])
        }));
    }

    for spec in services {
        violations.extend(admission.list(format!("service {}", spec.name), origin, |checker| {
            complete_and_check(checker, &mut spec.clone())
        }));
    }

    violations
}

/// Checks that the principal gains nothing beyond its rights and the stack's grants by an exec or a
/// copy in a visible task.
///
/// The task's own template counts, because its service may have changed since. So do the tasks
/// whose namespaces it shares.
pub fn check_task_access(view: &View, task: &Task) -> Result<(), Denial> {
    check_task_entry(view, task, AccountLimit::OwnRights)
}

/// The most rights that the service account of an entered task may have.
#[derive(Clone, Copy)]
pub(crate) enum AccountLimit {
    /// A client gains no right through an exec.
    OwnRights,
    /// The author of a spec can run its code under every account that the stack is granted.
    Grants,
}

pub(crate) fn check_task_entry(
    view: &View,
    task: &Task,
    accounts: AccountLimit,
) -> Result<(), Denial> {
    namespace_group(&view.state, task)
        .into_iter()
        .try_for_each(|member| check_template_access(view, member, accounts))
}

/// Returns the task, and then its primary and the sidecars of that primary.
pub(crate) fn namespace_group<'a>(state: &'a State, task: &'a Task) -> Vec<&'a Task> {
    let primary = task.primary().unwrap_or(task.id);
    let neighbours = task.node_id.into_iter().flat_map(|node| state.tasks_of_node(node));

    let mut group = vec![task];
    for other in neighbours.filter(|other| other.id != task.id) {
        let is_sidecar = other.primary() == Some(primary) && is_on_node(other);
        if other.id == primary || is_sidecar {
            group.push(other);
        }
    }
    group
}

fn check_template_access(view: &View, task: &Task, accounts: AccountLimit) -> Result<(), Denial> {
    let View { state, principal } = view;
    if principal.is_cluster_admin() {
        return Ok(());
    }

    let (spec, labels) = match (state.spec(task.spec), state.task_owner_labels(task)) {
        (Some(spec), Some(labels)) if view.covers(labels) => (spec, labels),
        _ => return Err(AdmissionRefusal::ForeignTask { principal, task: task.id }.into()),
    };
    let summary = format!("may not enter this task of service {}", spec.service_name);

    // A process in the task reaches the API with the rights of the task's service account.
    if let AccountLimit::OwnRights = accounts
        && let Some(account) = ServiceAccount::rights(&spec.service_labels)
        && !principal.rights.includes(&account)
    {
        let mut reason =
            format!("{principal} {summary}: its service account ({API_LABEL}) has more rights");
        if matches!(principal.name, PrincipalName::User(_)) {
            let advice =
                principal.advise_role(account.role.max(principal.rights.role), account.cluster);
            reason = format!("{reason}; an admin grants them with {advice}");
        }
        return Err(Denial(reason));
    }

    // A client with rights for all stacks gains something only from a task that reaches the host.
    let admission = Admission::of_stack(view, stack_of(labels).unwrap_or_default());
    let origin =
        Origin::Stored(if principal.rights.cluster { Risk::Host } else { Risk::OtherStacks });
    let violations = admission.list(String::new(), origin, |checker| {
        if let (AccountLimit::Grants, Some(account)) =
            (accounts, spec.service_labels.get(API_LABEL))
        {
            labels::check_service_account(checker, account);
        }
        host_options::check_host_options(checker, &spec.service_labels);
        service::check_template(checker, &spec.template);
    });

    if violations.is_empty() { Ok(()) } else { Err(admission.refuse(&summary, &violations)) }
}
