//! Tells the rules of `manager/core/health` which rollback could repair a problem.

use crate::{
    history::{choose_target_without, is_deployed, plan_rollback, visible_stack},
    service_history::choose_service_rollback,
};
use swarm_access::{Admission, View};
use swarm_health::RollbackTargets;
use swarm_planner::revisions::service_revisions;
use swarm_state::Service;
use swarm_types::{
    ServiceSpec,
    access::Right,
    deploy::{Outcome, RollbackMethod, ServiceRollback},
};

/// Has the targets of the commands that name no revision.
pub struct DefaultRollbacks;

impl RollbackTargets for DefaultRollbacks {
    fn of_stack(&self, view: &View, stack: &str) -> Option<u64> {
        find_admitted_target(view, stack, None)
    }

    fn of_service(&self, view: &View, service: &Service) -> Option<ServiceRollback> {
        let (rollback, stored) = choose_service_rollback(&view.state, service).ok()?;

        let revisions = service_revisions(&view.state, service);
        let target = revisions.iter().find(|former| Some(former.api.number) == rollback.revision);
        let may_repair = match rollback.method {
            RollbackMethod::Stay => false,
            RollbackMethod::Resume | RollbackMethod::Restore => true,
            // The previous spec may have failed too, or may differ only in its count.
            RollbackMethod::Previous => target.is_none_or(|target| {
                target.api.number != revisions[0].api.number
                    && !matches!(target.api.outcome, Outcome::Failed | Outcome::RolledBack)
            }),
        };

        if may_repair && !exceeds_grants(view, &stored.spec) { Some(rollback) } else { None }
    }

    fn after_failed_rollback(&self, view: &View, stack: &str, broken: &[&str]) -> Option<u64> {
        let entry = choose_target_without(&view.state, visible_stack(view, stack)?, broken)?;
        find_admitted_target(view, stack, Some(entry.api.number))
    }
}

/// Returns the revision that the rollback restores, unless the manager would refuse it.
fn find_admitted_target(view: &View, stack: &str, to: Option<u64>) -> Option<u64> {
    let (number, revision) = plan_rollback(view, stack, to).ok()?;

    let mut changed = revision.services.iter().filter(|service| !is_deployed(&view.state, service));
    if changed.any(|service| exceeds_grants(view, &service.spec)) { None } else { Some(number) }
}

/// Whether a deployer may not restore the spec, such as one to which an admin has added a bind.
fn exceeds_grants(view: &View, spec: &ServiceSpec) -> bool {
    // A viewer gets no action, and passes the advice on.
    if !view.principal.rights.has(Right::Deploy) {
        return false;
    }

    // The revision of a stack has the names of its networks, and admission reads ids.
    let mut spec = spec.clone();
    for config in &mut spec.task_template.networks {
        if let Some(network) = view.state.network_named(&config.target) {
            config.target = network.id.to_string();
        }
    }

    match Admission::of(view, &spec.labels, None) {
        Ok(Some(admission)) => admission.is_privileged(&spec),
        Ok(None) => false,
        Err(_) => true,
    }
}
