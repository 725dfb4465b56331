//! Stages the services of a stack.
//!
//! A published port has one holder, so the service that loses it is staged first. If its own step
//! comes later, it keeps an ingress port until then, and loses a port in host mode now. A pruned
//! service keeps its ports until its removal. The claimant waits for a port that is kept. A route
//! may have two claimants for a while.

use super::Staging;
use crate::{
    ApiError,
    commit::WritePlan,
    payload_kind::PayloadKind,
    resolve::ResolveError,
    services::{StackStep, host_access::describe_new_access, plan_stack_service, service_spec},
    status::ApiResult,
};
use std::{collections::BTreeSet, sync::Arc};
use swarm_access::{
    View, describe_first_defaults, describe_new_defaults, user_data::describe_takeover,
};
use swarm_deploy::needs_retry;
use swarm_planner::{
    allocator::{
        awaited_ports::{find_awaited_port, without_claimed_ports},
        leave_taken_ports,
        moved_entry_points::list_port_moves,
    },
    commands::update_service,
    cron::runs_on_update,
    revisions::canonical_spec,
};
use swarm_state::{Change, Object, RevisionService, Service, State, StoredSpec};
use swarm_types::{
    ADDRESS_LABEL, ConfigId, ContainerSpec, RegistryAuth, SecretId, ServiceId, ServiceSpec,
    backups::policy::INCLUDE_LABEL,
    deploy::{COMPOSE_LABEL, NODE_CONSTRAINT, PayloadVersions},
    members::UNHEALTHY_LABEL,
    validate::ImageReference,
};

pub struct ServiceStep<'a> {
    /// Refers to networks, secrets and configs by name.
    pub spec: &'a ServiceSpec,
    /// `None` keeps the stored credentials.
    pub auth: Option<Arc<RegistryAuth>>,
    /// The revision to which a rollback returns. It starts no canary.
    pub restored: Option<&'a RevisionService>,
}

/// The services that give up the ports and routes that a step claims.
#[derive(Clone, Copy)]
struct Yielding<'a> {
    all: &'a BTreeSet<ServiceId>,
    /// These give up a port only with their removal.
    pruned: &'a BTreeSet<ServiceId>,
}

impl Staging<'_> {
    /// Stages the due services of an accepted deployment. Returns the id of each, and whether its
    /// spec was written.
    ///
    /// A secret or config without an entry in `versions` gets the version that a single update
    /// would get.
    pub(in crate::stacks) fn put_services(
        &mut self,
        steps: &[ServiceStep<'_>],
        versions: &PayloadVersions,
    ) -> ApiResult<Vec<(ServiceId, bool)>> {
        let others = self.services_beside(steps);
        let pruned: BTreeSet<ServiceId> = match self.state().stacks().named(&self.stack) {
            Some(stack) => stack.deployment.prune.values().map(|pruned| pruned.id).collect(),
            None => BTreeSet::new(),
        };

        let yielding = Yielding { all: &others, pruned: &pruned };
        self.put_in_port_order(steps, versions, yielding).into_iter().collect()
    }

    /// Returns the services of the stack that no step names.
    pub fn services_beside(&self, steps: &[ServiceStep<'_>]) -> BTreeSet<ServiceId> {
        let names: BTreeSet<_> = steps.iter().map(|step| &step.spec.name).collect();
        let services = self
            .state()
            .stack_objects(&self.stack)
            .filter_map(|object| object.as_service().cloned());
        services
            .filter(|service| !names.contains(&service.current.spec.name))
            .map(|service| service.id)
            .collect()
    }

    /// Returns a result for each step. The steps may claim the ports and routes of the `pruned`
    /// services.
    pub fn put_each_service(
        &mut self,
        steps: &[ServiceStep<'_>],
        versions: &PayloadVersions,
        pruned: &BTreeSet<ServiceId>,
    ) -> Vec<ApiResult<(ServiceId, bool)>> {
        self.put_in_port_order(steps, versions, Yielding { all: pruned, pruned })
    }

    fn put_in_port_order(
        &mut self,
        steps: &[ServiceStep<'_>],
        versions: &PayloadVersions,
        yielding: Yielding<'_>,
    ) -> Vec<ApiResult<(ServiceId, bool)>> {
        let mut results: Vec<_> =
            steps.iter().map(|step| self.put_service(step, versions, yielding)).collect();
        let mut written: Vec<_> = results
            .iter()
            .flatten()
            .filter(|(_, is_written)| *is_written)
            .map(|(id, _)| *id)
            .collect();

        // A written service may have released the port that an earlier step lacked.
        let mut holders = written.clone();
        while let Some(holder) = holders.pop() {
            for (step, result) in steps.iter().zip(&mut results) {
                if matches!(result, Err(ApiError::PortInUse(conflict)) if conflict.id == holder) {
                    *result = self.put_service(step, versions, yielding);
                    if let Ok((id, true)) = *result {
                        holders.push(id);
                        written.push(id);
                    }
                }
            }
        }

        let mut route_errors =
            crate::routes::check_staged_services(&self.view, &self.base, &written, yielding.all);
        let finish = |(step, result): (&ServiceStep<'_>, ApiResult<(ServiceId, bool)>)| {
            let result = result.and_then(|staged| match route_errors.remove(&staged.0) {
                Some(errors) => Err(ApiError::Routes(errors)),
                None => Ok(staged),
            });
            result.map_err(|error| {
                self.name_object("service", &step.spec.name, explain_missing_network(error))
            })
        };
        steps.iter().zip(results).map(finish).collect()
    }

    fn put_service(
        &mut self,
        step: &ServiceStep<'_>,
        versions: &PayloadVersions,
        yielding: Yielding<'_>,
    ) -> ApiResult<(ServiceId, bool)> {
        let stored = self.state().service_named(&step.spec.name).cloned();
        self.check_owner(
            &step.spec.labels,
            stored.as_ref().map(|stored| &stored.current.spec.labels),
        )?;

        let spec = complete(&self.view, step.spec, stored.as_deref())?;
        let kind = match step.restored {
            Some(old) => {
                StackStep::Restore(old.payload_versions.clone(), old.limited_author.clone())
            }
            None => StackStep::Deploy(versions.clone()),
        };

        let plan = self.claim_ports(&spec, step.auth.as_ref(), &kind, yielding)?;

        let access =
            describe_new_access(stored.as_ref().map(|stored| &*stored.current.spec), &spec);
        self.warnings.extend(access.map(|text| format!("service {}: {text}", spec.name)));

        let planned = plan.changes.iter().find_map(|change| {
            if let Change::Put { object, .. } = change { object.as_service() } else { None }
        });
        if let Some(stored) = &stored
            && let Some(planned) = planned
            && planned.current.limited_author.is_none()
        {
            let takeover = describe_takeover(&self.view, &stored.current, &planned.current.spec);
            self.warnings.extend(takeover.map(|text| format!("service {}: {text}", spec.name)));
        }

        let mut postponed = Vec::new();
        let mut new_defaults = None;
        if let (Some(stored), Some(planned)) = (&stored, planned) {
            postponed = find_postponed_settings(self.state(), stored, &spec, &planned.current);
            new_defaults =
                describe_new_defaults(&stored.current.spec, &spec, &planned.current.spec);
        } else if let Some(planned) = planned {
            new_defaults = describe_first_defaults(&self.view, &spec, &planned.current.spec);
        }
        for setting in &postponed {
            self.warnings.push(format!(
                "service {}: the job does not run again, and gets {setting} with its next change",
                spec.name
            ));
        }

        match (stored, planned) {
            (Some(mut stored), Some(planned))
                if !postponed.is_empty() || is_equivalent(&stored.current, &planned.current) =>
            {
                let id = stored.id;
                // Many registries issue a new token at each login. It must neither run a job again
                // nor replace the previous spec.
                if stored.current.registry_auth != planned.current.registry_auth {
                    Arc::make_mut(&mut stored)
                        .current
                        .registry_auth
                        .clone_from(&planned.current.registry_auth);
                    self.add(Vec::new(), vec![Change::update(Object::Service(stored))])?;
                }
                Ok((id, false))
            }
            _ => {
                let (id, _) = self.add_plan(plan)?;
                self.warnings
                    .extend(new_defaults.map(|text| format!("service {}: {text}", spec.name)));
                Ok((id, true))
            }
        }
    }

    /// Plans the write of a service, after the yielding services have released its ports.
    fn claim_ports(
        &mut self,
        spec: &ServiceSpec,
        auth: Option<&Arc<RegistryAuth>>,
        kind: &StackStep,
        yielding: Yielding<'_>,
    ) -> ApiResult<WritePlan<(ServiceId, Option<String>)>> {
        let mut released = BTreeSet::new();
        // Admission assumes that the kept ports are free, and the batch leaves their holders alone.
        let mut assumed = Vec::new();
        loop {
            let mut view = self.view.clone();
            if !assumed.is_empty() {
                view.state = view.state.preview_changes(assumed.clone());
            }

            let planned = plan_stack_service(
                self.committer,
                &view,
                spec.clone(),
                auth.cloned(),
                kind.clone(),
            )
            .and_then(|plan| check_awaited_ports(&view.state, spec, kind).map(|()| plan));
            match planned {
                // Each holder gets one attempt to release its ports, so the loop ends.
                Err(ApiError::PortInUse(conflict))
                    if yielding.all.contains(&conflict.id) && released.insert(conflict.id) =>
                {
                    let release = plan_release(self.state(), conflict.id, spec);
                    if yielding.pruned.contains(&conflict.id)
                        || self.keeps_port_for(conflict.id, spec, kind)
                    {
                        assumed.extend(release);
                    } else {
                        self.add(Vec::new(), release)?;
                    }
                }
                result => {
                    let mut plan = result?;
                    leave_taken_ports(self.state(), &mut plan.changes);
                    return Ok(plan);
                }
            }
        }
    }

    /// Whether `holder` gives its port to `claimant` only with its own step. A service to which a
    /// failed deployment gives its port back takes it at once.
    fn keeps_port_for(&self, holder: ServiceId, claimant: &ServiceSpec, kind: &StackStep) -> bool {
        let Some(stack) = self.state().stacks().named(&self.stack) else { return false };
        if matches!(kind, StackStep::Restore(..)) && !stack.deployment.is_rollback {
            return false;
        }

        list_port_moves(self.state(), stack)
            .iter()
            .any(|moved| moved.giver.id == holder && moved.receiver == claimant.name)
    }
}

/// A deployment must not succeed with a service that still waits for a port, even if its spec is
/// unchanged. The steps of a rollback must not fail halfway.
fn check_awaited_ports(state: &State, spec: &ServiceSpec, kind: &StackStep) -> ApiResult<()> {
    let Some(stored) = state.service_named(&spec.name) else { return Ok(()) };
    if matches!(kind, StackStep::Restore(..)) {
        return Ok(());
    }

    match find_awaited_port(state, stored.id, spec) {
        Some(conflict) => Err(ApiError::PortInUse(conflict)),
        None => Ok(()),
    }
}

fn plan_release(state: &State, id: ServiceId, claimant: &ServiceSpec) -> Vec<Change> {
    // An update would run a job again, so a job keeps its ports.
    let Some(holder) = state.service(id).filter(|holder| holder.job.is_none()) else {
        return Vec::new();
    };

    let claimed = Vec::from_iter(claimant.claimed_ports());
    let spec = without_claimed_ports(&holder.current.spec, &claimed);
    update_service(holder, spec, crate::now(), &mut rand::random::<[u8; 16]>)
}

fn is_equivalent(old: &StoredSpec, new: &StoredSpec) -> bool {
    old.payload_versions == new.payload_versions
        && (old.spec == new.spec || canonical_spec(&old.spec) == canonical_spec(&new.spec))
}

/// Names the new labels and the first tie of a job, if they are its only change and must not run it
/// again.
///
/// `--compose` derives them, so the stored job may lack them although the file is unchanged. A job
/// that has failed runs again anyway, and may need them.
fn find_postponed_settings(
    state: &State,
    stored: &Service,
    sent: &ServiceSpec,
    new: &StoredSpec,
) -> Vec<String> {
    let old = &stored.current;
    if !runs_on_update(stored) || !old.spec.labels.contains_key(COMPOSE_LABEL) {
        return Vec::new();
    }

    let mut rest = new.clone();
    let ServiceSpec { labels, task_template, .. } = Arc::make_mut(&mut rest.spec);
    let mut added = Vec::new();
    for label in [ADDRESS_LABEL, INCLUDE_LABEL, UNHEALTHY_LABEL] {
        if !old.spec.labels.contains_key(label) && labels.remove(label).is_some() {
            added.push(format!("the label {label}"));
        }
    }

    // The constraints of the stack come with any change, so they wait too.
    if let Some(placement) = &mut task_template.placement {
        let placements =
            sent.task_template.placement.iter().chain(&old.spec.task_template.placement);
        let known = Vec::from_iter(placements.flat_map(|placement| &placement.constraints));
        placement.constraints.retain(|text| known.contains(&text));
    }

    let is_tie = |text: &str| text.starts_with(NODE_CONSTRAINT);
    let mut old_constraints =
        old.spec.task_template.placement.iter().flat_map(|placement| &placement.constraints);
    if !old_constraints.any(|text| is_tie(text))
        && let Some(placement) = &mut task_template.placement
    {
        let ties = placement.constraints.extract_if(.., |text| is_tie(text));
        added.extend(ties.map(|text| format!("the constraint {text}")));
    }

    if is_equivalent(old, &rest) && !needs_retry(state, stored) { added } else { Vec::new() }
}

/// Adds what the docker CLI adds to the service of a stack file before it sends it.
fn complete(view: &View, spec: &ServiceSpec, stored: Option<&Service>) -> ApiResult<ServiceSpec> {
    let mut spec = service_spec::complete(spec.clone());
    if let Some(stored) = stored {
        spec.task_template.force_update = stored.current.spec.task_template.force_update;
    }

    let Some(container) = &mut spec.task_template.container_spec else { return Ok(spec) };
    if let Some(image) = ImageReference::parse(&container.image)
        .ok()
        .filter(|image| image.tag.is_none() && image.digest.is_none())
    {
        container.image = image.with_default_tag().familiar();
    }

    fill_ids(
        container,
        |name| find_payload::<SecretId>(view, name),
        |name| find_payload::<ConfigId>(view, name),
    )?;
    Ok(spec)
}

/// Gives each reference to a secret or config the id for its name.
pub fn fill_ids(
    container: &mut ContainerSpec,
    secret_id: impl Fn(&str) -> ApiResult<String>,
    config_id: impl Fn(&str) -> ApiResult<String>,
) -> ApiResult<()> {
    for secret in &mut container.secrets {
        secret.secret_id = secret_id(&secret.secret_name)?;
    }

    for config in &mut container.configs {
        config.config_id = config_id(&config.config_name)?;
        let credentials = container
            .privileges
            .as_mut()
            .and_then(|privileges| privileges.credential_spec.as_mut());
        if let Some(credentials) = credentials
            && config.runtime.is_some()
        {
            credentials.config.clone_from(&config.config_id);
        }
    }
    Ok(())
}

fn find_payload<K: PayloadKind>(view: &View, name: &str) -> ApiResult<String> {
    let found =
        K::named(&view.state, name).filter(|object| view.shows_payload(K::GRANT, &object.spec));
    found
        .map(|object| object.id.to_string())
        .ok_or_else(|| ApiError::PayloadsMissing { kind: K::NOUN, names: vec![name.to_owned()] })
}

fn explain_missing_network(error: ApiError) -> ApiError {
    let ApiError::Resolve(ResolveError::NotFound { kind: "network", input }) = &error else {
        return error;
    };
    ApiError::invalid_stack(format!(
        "network {input:?} is declared as external, but could not be found. You need to create a \
         swarm-scoped network before the stack is deployed"
    ))
}
