//! Admits service creations, updates and rollbacks.

mod autoscale;
pub mod bound_ports;
pub mod data_warnings;
pub mod host_access;
mod primary;
mod random_names;
pub mod service_spec;
pub mod templates;

use crate::{
    ApiError, Committer, api_port,
    commit::WritePlan,
    pipeline::{StatefulSteps, StatelessSteps, plan_write},
    request::ApiRequest,
    resolve,
    stack_policy::restriction_warning,
    status::ApiResult,
};
use data_warnings::{add_data_warnings, check_new_job, describe_second_writer};
use std::sync::Arc;
use swarm_access::{
    Admission, PrincipalName, ReplacedService, View, check_data_stays_reachable,
    check_sidecar_group, complete_admin_limits, complete_restored_spec, complete_restricted_spec,
    describe_first_defaults, describe_new_defaults, scaled_spec,
    user_data::{attribute_update, check_user_data, complete_placement, describe_takeover},
};
use swarm_data::volumes::{
    SecondWriterError, SharedCopyError, check_shared_copies, check_sole_writers,
    check_unlisted_takeover, track_writers,
};
use swarm_deploy::{repository_of, rollback_target};
use swarm_planner::{
    allocator::awaited_ports::find_awaited_port,
    canary::{CanaryError, check_canary_sidecars, check_canary_spec, check_canary_update},
    commands::{
        new_service_with, rollback_service, set_registry_auth, start_rollback, update_service_with,
    },
    payloads::choose_payload_versions,
    revisions::is_same_spec,
    rollbacks::rollback_versions,
    sidecars::{SidecarError, check_sidecar_pairs},
    unfinished_updates::{carry_over_update, list_fallbacks},
    volume_moves::end_renamed_homes,
};
use swarm_state::{Change, Guard, Key, Network, Object, Service, State, StoredSpec, Table};
use swarm_types::{
    ENGINE_NETWORKS, Extensions, FailureAction, NetworkId, RegistryAuth, ServiceId, ServiceMode,
    ServiceSpec, Version,
    access::{Right, stack_of},
    canary::CanaryPolicy,
    deploy::PayloadVersions,
    distribution::{has_platforms, keep_stack_pin},
    sidecar::{is_sidecar, primary_name},
    validate::{PortHolder, check_ports_free},
};
use tokio::sync::Mutex;

/// After this many collisions, the generated name gets a numeric suffix.
const NAME_ATTEMPTS_MAX: usize = 20;

pub struct CreateService {
    spec: ServiceSpec,
    is_unnamed: bool,
    step: Option<StackStep>,
    auth: Option<Arc<RegistryAuth>>,
    connection: u64,
}

impl StatelessSteps for CreateService {
    type Valid = Self;

    fn decode(request: &ApiRequest) -> ApiResult<Self> {
        let spec: ServiceSpec = request.json()?;
        Ok(Self {
            is_unnamed: spec.name.is_empty(),
            step: None,
            spec,
            auth: registry_auth(request),
            connection: request.caller.connection,
        })
    }

    fn complete(mut self) -> Self {
        if self.is_unnamed {
            // Validation needs a name. `resolve` replaces it with an unused one.
            self.spec.name = random_names::name(rand::random());
        }

        Self { spec: service_spec::complete(self.spec), ..self }
    }

    fn validate(self, request: &ApiRequest) -> ApiResult<Self> {
        templates::check_count(request.subject, &self.spec)?;
        service_spec::validate(&self.spec)?;
        Ok(self)
    }
}

impl CreateService {
    #[must_use]
    pub fn sent_spec(&self) -> &ServiceSpec {
        &self.spec
    }
}

pub struct ResolvedCreation {
    spec: ServiceSpec,
    limited_author: Option<String>,
    warning: Option<String>,
}

impl StatefulSteps for CreateService {
    type Resolved = ResolvedCreation;
    type Output = (ServiceId, Option<String>);

    fn lock<'a>(&self, committer: &'a Committer) -> Option<&'a Mutex<()>> {
        depends_on_all_services(committer, &self.spec).then_some(&committer.ports_lock)
    }

    fn resolve(&self, view: &View, _: &str) -> ApiResult<Self::Resolved> {
        let mut spec = self.spec.clone();
        apply_policy(view, &mut spec, None)?;

        if self.is_unnamed {
            spec.name = unused_name(&view.state);
        } else if view.state.service_named(&spec.name).is_some() {
            return Err(ApiError::ServiceExists(spec.name));
        }
        let mut spec = resolve_networks(view, spec)?;
        if matches!(self.step, Some(StackStep::Restore(..))) {
            complete_restored_spec(view, &mut spec);
        } else {
            complete_restricted_spec(view, &mut spec, None);
        }

        let restored_author = match &self.step {
            Some(StackStep::Restore(_, author)) => author.clone(),
            _ => None,
        };
        let limited_author = view.principal.limited_author().or(restored_author);
        let versions = choose_versions(&view.state, None, &spec, self.step.as_ref());
        complete_placement(&view.state, &mut spec, limited_author.is_some(), &versions);

        check_exposure(view, &spec, None, self.step.as_ref())?;
        let warning = describe_consequences(view, &spec, None)
            .into_iter()
            .chain(describe_first_defaults(view, &self.spec, &spec))
            .reduce(|first, second| format!("{first}\n{second}"));
        Ok(ResolvedCreation { spec, limited_author, warning })
    }

    fn check(
        &self,
        _: &Committer,
        state: &State,
        ResolvedCreation { spec, .. }: &Self::Resolved,
    ) -> ApiResult<Vec<Guard>> {
        check_labels(spec, None)?;
        // The steps of a rollback must not fail halfway.
        if !matches!(self.step, Some(StackStep::Restore(..))) {
            check_sole_writers(state, None, spec).map_err(ApiError::failed_precondition)?;
        }

        autoscale::check_spec(spec, None).map_err(ApiError::Autoscale)?;
        check_dependencies(state, spec, None)
    }

    fn plan(
        &self,
        state: &State,
        ResolvedCreation { spec, limited_author, warning }: Self::Resolved,
    ) -> ApiResult<WritePlan<Self::Output>> {
        let versions = choose_versions(state, None, &spec, self.step.as_ref());
        let is_rollback = matches!(self.step, Some(StackStep::Restore(..)));
        let ended_homes = if is_rollback { None } else { end_renamed_homes(state, None, &spec) };

        let (id, mut changes) =
            new_service_with(spec, versions, crate::now(), &mut rand::random::<[u8; 16]>);
        changes.extend(ended_homes);
        set_registry_auth(&mut changes, self.auth.clone());
        set_limited_author(&mut changes, limited_author);
        track_writers(state, &mut changes, self.connection);
        check_unlisted_takeover(state, id, &changes).map_err(ApiError::failed_precondition)?;

        // The plan of a stack has the data warnings for all its services.
        let warning = if self.step.is_none() {
            check_new_job(state, id, &changes)?;
            add_data_warnings(warning, state, id, &changes)
        } else {
            warning
        };
        Ok(WritePlan::new(changes, (id, warning)))
    }
}

pub struct UpdateService {
    /// `None` for a rollback, which ignores the spec in the request.
    spec: Option<ServiceSpec>,
    version: Version,
    auth: Option<Arc<RegistryAuth>>,
    uses_previous_auth: bool,
    step: Option<StackStep>,
    connection: u64,
}

impl StatelessSteps for UpdateService {
    type Valid = Self;

    fn decode(request: &ApiRequest) -> ApiResult<Self> {
        let spec = request.json()?;
        let version = request.query.version("service")?;
        let spec = match request.query.get("rollback") {
            "" | "none" => Some(spec),
            "previous" => None,
            other => {
                return Err(ApiError::bad_request(format!("unrecognized rollback option {other}")));
            }
        };

        Ok(Self {
            spec,
            version,
            auth: registry_auth(request),
            uses_previous_auth: false,
            step: None,
            connection: request.caller.connection,
        })
    }

    fn complete(self) -> Self {
        Self { spec: self.spec.map(service_spec::complete), ..self }
    }

    fn validate(self, request: &ApiRequest) -> ApiResult<Self> {
        match &self.spec {
            Some(spec) if spec.name.is_empty() => return Err(ApiError::Rename),
            Some(spec) => {
                templates::check_count(request.subject, spec)?;
                service_spec::validate(spec)?;
            }
            None => {}
        }

        // This parameter is read here, because errors in the spec take precedence.
        match request.query.get("registryAuthFrom") {
            "" | "spec" => Ok(self),
            "previous-spec" => Ok(Self { uses_previous_auth: self.auth.is_none(), ..self }),
            _ => Err(ApiError::bad_request("unsupported registryAuthFrom value")),
        }
    }
}

/// The stored service, and the spec that replaces its current one.
pub struct ResolvedUpdate {
    service: Arc<Service>,
    spec: ServiceSpec,
    auth: Option<Arc<RegistryAuth>>,
    /// The versions of secrets and configs for a rollback.
    restored: Option<PayloadVersions>,
    limited_author: Option<String>,
    only_scales: bool,
    /// Keeps a failing update from restoring a spec that its client may not deploy.
    drops_previous: bool,
    warning: Option<String>,
    /// Names the defaults of the stack that the service gets with this update.
    new_defaults: Option<String>,
}

impl StatefulSteps for UpdateService {
    type Resolved = ResolvedUpdate;
    type Output = (ServiceId, Option<String>);

    fn lock<'a>(&self, committer: &'a Committer) -> Option<&'a Mutex<()>> {
        let needs_lock = match &self.spec {
            Some(spec) => depends_on_all_services(committer, spec),
            // The spec of a rollback is not known yet.
            None => true,
        };
        needs_lock.then_some(&committer.ports_lock)
    }

    fn resolve(&self, view: &View, target: &str) -> ApiResult<Self::Resolved> {
        let service = resolve::service(view, target)?;

        let scaled = self.as_scaling(view, service);
        if scaled.is_none() {
            view.principal.require(Right::Deploy)?;
        }
        self.check_applies_to(service)?;

        let service = Arc::clone(service);
        if let Some(spec) = scaled {
            let auth = service.current.registry_auth.clone();
            let limited_author = service.current.limited_author.clone();
            return Ok(ResolvedUpdate {
                service,
                spec,
                auth,
                limited_author,
                restored: None,
                only_scales: true,
                drops_previous: false,
                warning: None,
                new_defaults: None,
            });
        }

        // A rollback resolves and checks the previous spec again, because its dependencies or its
        // grants may have been removed.
        let rollback =
            if self.spec.is_none() { rollback_target(&view.state, &service)? } else { None };
        let previous = rollback.as_ref().map(|rollback| &rollback.stored);
        let previous_spec = previous.map(|previous| &*previous.spec);
        let mut spec = self
            .spec
            .as_ref()
            .or(previous_spec)
            .ok_or(ApiError::NoPreviousSpec(service.id))?
            .clone();

        let pin_warning = self.keep_pin(&service, &mut spec);
        let sent = spec.clone();
        let admission = apply_policy(view, &mut spec, Some(&service.current.spec))?;
        let mut spec = resolve_networks(view, spec)?;

        let restored = previous.map(|previous| previous.payload_versions.clone());
        let keeps_versions = self.resolve_versions(view, &service, previous, &spec)
            == service.current.payload_versions;
        let replaced = ReplacedService {
            service: &service,
            is_rollback: self.is_rollback(),
            keeps_versions,
            deploys_versions: self.step.is_some() && !keeps_versions,
        };
        if replaced.deploys_versions {
            add_admin_limits(view, &mut spec);
        }
        complete_restricted_spec(view, &mut spec, Some(replaced));
        check_data_stays_reachable(view, &service, &spec)?;

        let limited_author = if admission.is_some() && replaced.stays_with_admin(view, &spec) {
            None
        } else {
            self.choose_author(view, &service, previous, &spec)
        };
        let versions = self.resolve_versions(view, &service, previous, &spec);
        complete_placement(&view.state, &mut spec, limited_author.is_some(), &versions);
        check_exposure(view, &spec, Some(&service), self.step.as_ref())?;

        let takeover = if limited_author.is_none() {
            describe_takeover(view, &service.current, &spec)
        } else {
            None
        };
        let consequences = describe_consequences(view, &spec, Some(&service.current.spec));
        let warnings = takeover.into_iter().chain(consequences.or(pin_warning));

        let has_canary = CanaryPolicy::of(&spec).count > 0;
        let rolls_back_on_failure = spec
            .update_config
            .as_ref()
            .is_some_and(|config| config.failure_action == Some(FailureAction::Rollback));
        let drops_previous = match admission {
            // The update of a deployer may return to the fallback without a further admission.
            Some(admission) if has_canary || rolls_back_on_failure => {
                list_fallbacks(&service).any(|fallback| admission.is_privileged(&fallback.spec))
            }
            _ => false,
        };

        Ok(ResolvedUpdate {
            auth: self.choose_auth(view, &service, previous, &spec),
            restored,
            limited_author,
            only_scales: false,
            drops_previous,
            warning: warnings
                .reduce(|first, second| format!("{first}\n{second}"))
                .or_else(|| rollback?.warning),
            new_defaults: describe_new_defaults(&service.current.spec, &sent, &spec),
            service,
            spec,
        })
    }

    fn check(
        &self,
        _: &Committer,
        state: &State,
        ResolvedUpdate { service, spec, .. }: &ResolvedUpdate,
    ) -> ApiResult<Vec<Guard>> {
        check_labels(spec, Some(service))?;
        match (self.is_rollback(), &self.step) {
            (false, step) => {
                // The labels of a deployment come from its file.
                if step.is_none() {
                    swarm_deploy::check_members_get_copies(&service.current.spec, spec)
                        .map_err(ApiError::failed_precondition)?;
                }
                check_shared_copies(state, service, spec).map_err(ApiError::failed_precondition)?;
            }
            (true, None) => check_rollback_writers(state, spec)?,
            // The request has passed that check, and its steps must not fail halfway.
            (true, Some(_)) => {}
        }

        autoscale::check_spec(spec, Some(service)).map_err(ApiError::Autoscale)?;
        check_dependencies(state, spec, Some(service))
    }

    fn plan(&self, state: &State, update: ResolvedUpdate) -> ApiResult<WritePlan<Self::Output>> {
        let ResolvedUpdate {
            service,
            spec,
            auth,
            restored,
            limited_author,
            only_scales,
            drops_previous,
            warning,
            new_defaults,
        } = update;

        let warning = warning.or_else(|| match (&self.spec, &self.step) {
            (Some(sent), None) => autoscale::ignored_count_warning(sent, &service),
            _ => None,
        });

        let previous = if self.spec.is_none() { service.previous.as_ref() } else { None };
        let keeps_rotation =
            previous.is_some_and(|previous| restored.as_ref() != Some(&previous.payload_versions));

        let ended_homes = if self.is_rollback() {
            None
        } else {
            end_renamed_homes(state, Some(&service.current.spec), &spec)
        };

        // A rollback whose spec has gained limits, constraints or a rotation is stored as an
        // update, and then marked as a rollback.
        let is_exact_rollback =
            !keeps_rotation && previous.is_some_and(|previous| *previous.spec == spec);
        let mut changes = if is_exact_rollback {
            rollback_service(&service, crate::now())
                .map_err(|_| ApiError::NoPreviousSpec(service.id))?
        } else {
            let versions =
                restored.unwrap_or_else(|| self.choose_admitted_versions(state, &service, &spec));
            update_service_with(
                &service,
                spec,
                versions,
                crate::now(),
                &mut rand::random::<[u8; 16]>,
            )
        };
        changes.extend(ended_homes);
        set_registry_auth(&mut changes, auth);
        set_limited_author(&mut changes, limited_author);

        let of_pause = if self.is_rollback() {
            None
        } else {
            carry_over_update(state, &service, &mut changes, crate::now())
        };
        let warning = warning
            .into_iter()
            .chain(new_defaults)
            .chain(of_pause)
            .reduce(|first, second| format!("{first}\n{second}"));

        for change in &mut changes {
            if let Change::Put { object: Object::Service(updated), .. } = change {
                finish_update(Arc::make_mut(updated), self.is_rollback(), drops_previous)?;
                if self.spec.is_none() && !is_exact_rollback {
                    start_rollback(
                        Arc::make_mut(updated),
                        "manually requested rollback",
                        crate::now(),
                    );
                }
            }
        }

        track_writers(state, &mut changes, self.connection);

        // The plan of a stack checks its services, and its steps must not fail halfway.
        if self.step.is_none() && service.current.spec.mode.global.is_some() {
            let after = state.preview_changes(changes.clone());
            swarm_deploy::check_global_keeps_node(state, &after, service.id)
                .map_err(ApiError::failed_precondition)?;
        }

        let warning = if self.step.is_none() {
            add_data_warnings(warning, state, service.id, &changes)
        } else {
            warning
        };
        Ok(WritePlan { only_scales, ..WritePlan::new(changes, (service.id, warning)) })
    }
}

impl UpdateService {
    /// Returns `None` for a rollback.
    #[must_use]
    pub fn sent_spec(&self) -> Option<&ServiceSpec> {
        self.spec.as_ref()
    }

    fn is_rollback(&self) -> bool {
        self.spec.is_none() || matches!(self.step, Some(StackStep::Restore(..)))
    }

    fn resolve_versions(
        &self,
        view: &View,
        service: &Service,
        restored: Option<&StoredSpec>,
        spec: &ServiceSpec,
    ) -> PayloadVersions {
        match restored {
            Some(restored) => restored.payload_versions.clone(),
            None => choose_versions(&view.state, Some(service), spec, self.step.as_ref()),
        }
    }

    /// An admin's rollback restores a spec together with its author.
    fn choose_author(
        &self,
        view: &View,
        service: &Service,
        restored: Option<&StoredSpec>,
        spec: &ServiceSpec,
    ) -> Option<String> {
        if let Some(deployer) = view.principal.limited_author() {
            return Some(deployer);
        }

        match (&self.spec, &self.step) {
            // An admin rolls back to the previous spec.
            (None, _) => restored?.limited_author.clone(),
            // An admin restores a revision.
            (_, Some(StackStep::Restore(_, author))) => author.clone(),
            // An admin sends a spec.
            _ => attribute_update(view, &service.current, spec).into_limited_author(),
        }
    }

    /// A version that the service may not follow must not keep a client from scaling it.
    fn choose_admitted_versions(
        &self,
        state: &State,
        service: &Service,
        spec: &ServiceSpec,
    ) -> PayloadVersions {
        let stored = &service.current;
        let chosen = StoredSpec {
            payload_versions: choose_versions(state, Some(service), spec, self.step.as_ref()),
            ..stored.clone()
        };

        let is_withheld = self.step.is_none()
            && check_user_data(state, &chosen).is_err()
            && is_same_spec(&stored.spec, spec);
        if is_withheld { stored.payload_versions.clone() } else { chosen.payload_versions }
    }

    /// Returns the spec to store if the request needs only the right to scale. The spec of an admin
    /// is always stored as sent.
    fn as_scaling(&self, view: &View, service: &Service) -> Option<ServiceSpec> {
        let sent = self.spec.as_ref()?;
        let keeps_auth = self.auth.is_none() && !self.uses_previous_auth;
        if !keeps_auth || view.principal.is_cluster_admin() {
            return None;
        }

        let scaled = scaled_spec(view, &service.current.spec, sent)?;

        // A step of a deployment may bring other versions of secrets and configs to the same spec.
        if let Some(step) = &self.step {
            let versions = choose_versions(&view.state, Some(service), &scaled, Some(step));
            if versions != service.current.payload_versions {
                return None;
            }
        }

        Some(scaled)
    }

    /// Serves `docker stack deploy`, which sends no platforms after a failed look-up. A client that
    /// removes the digest on purpose sends back the stored platforms. The dry run of a deployment
    /// has already done this for its steps.
    fn keep_pin(&self, service: &Service, spec: &mut ServiceSpec) -> Option<String> {
        let is_from_file =
            self.spec.is_some() && self.step.is_none() && !has_platforms(&spec.task_template);
        if is_from_file { keep_stack_pin(&service.current.spec, spec) } else { None }
    }

    /// Stored credentials may be an admin's. A deployer must neither send them to another registry
    /// nor pull another repository with them.
    fn choose_auth(
        &self,
        view: &View,
        service: &Service,
        restored: Option<&StoredSpec>,
        spec: &ServiceSpec,
    ) -> Option<Arc<RegistryAuth>> {
        let StoredSpec { spec: source, registry_auth, .. } = match (&self.spec, &self.auth) {
            // The update brings its own credentials.
            (Some(_), Some(auth)) => return Some(Arc::clone(auth)),
            // The update keeps the current ones.
            (Some(_), None) if !self.uses_previous_auth => &service.current,
            // A rollback, or `registryAuthFrom=previous-spec`.
            _ => restored.or(service.previous.as_ref())?,
        };
        let stored_auth = registry_auth.as_ref()?;

        let may_reuse =
            view.principal.is_cluster_admin() || repository_of(source) == repository_of(spec);
        if may_reuse { Some(Arc::clone(stored_auth)) } else { None }
    }

    /// Checks that the request fits this service and version. These errors take precedence over
    /// unknown network names.
    fn check_applies_to(&self, service: &Service) -> ApiResult<()> {
        if self.uses_previous_auth && service.previous.is_none() {
            return Err(ApiError::bad_request("service does not have a previous spec"));
        }

        if let Some(spec) = &self.spec {
            let stored = &service.current.spec;
            if primary_name(&spec.labels) != primary_name(&stored.labels) {
                return Err(SidecarError::PrimaryChange.into());
            }
            if mode_name(&spec.mode) != mode_name(&stored.mode) {
                return Err(ApiError::ModeChange);
            }
            if spec.name != stored.name {
                return Err(ApiError::Rename);
            }
        }

        check_version(service, Some(self.version))
    }
}

/// Accepts any version since the last spec change, so that the updater's progress does not fail the
/// request.
pub fn check_version(service: &Service, version: Option<Version>) -> ApiResult<()> {
    let is_current =
        version.is_none_or(|version| (service.spec_version..=service.version).contains(&version));
    if is_current { Ok(()) } else { Err(ApiError::OutOfSequence) }
}

/// Refuses a rollback that a client asks for, if `spec` would give data a second writer that no
/// revision has had. The automatic rollback of a failed update or deployment is never refused.
pub fn check_rollback_writers(state: &State, spec: &ServiceSpec) -> ApiResult<()> {
    swarm_deploy::check_volumes_still_free(state, spec).map_err(ApiError::failed_precondition)?;

    let Some(service) = state.service_named(&spec.name) else { return Ok(()) };
    match check_shared_copies(state, service, spec) {
        // A rollback keeps the replica count, so the one member of a revision may become three.
        Err(error @ SharedCopyError::Members { .. }) => Err(ApiError::failed_precondition(error)),
        // Plain replicas have shared the copy until now, and an urgent rollback must not wait.
        Err(SharedCopyError::Replicas { .. }) | Ok(()) => Ok(()),
        // One replica has filled the data since the revision that had several.
        Err(error @ SharedCopyError::SecondWriter(SecondWriterError::Replicas { .. })) => {
            Err(ApiError::failed_precondition(error))
        }
        // The revision has had that order, or has written beside that service.
        Err(SharedCopyError::SecondWriter(_)) => Ok(()),
    }
}

/// Marks a write as a part of a stack's deployment, and gives it the versions of its secrets and
/// configs.
#[derive(Clone)]
pub enum StackStep {
    /// The versions of the stack file. A pin overrides them.
    Deploy(PayloadVersions),
    /// The versions of an earlier revision, which a rotation overrides, and its limited author.
    Restore(PayloadVersions, Option<String>),
}

/// Admits a completed spec as a creation, or as an update of the service with its name. The caller
/// checks the routes.
pub fn plan_stack_service(
    committer: &Committer,
    view: &View,
    spec: ServiceSpec,
    auth: Option<Arc<RegistryAuth>>,
    step: StackStep,
) -> ApiResult<WritePlan<(ServiceId, Option<String>)>> {
    validate_stack_service(view, &spec)?;

    let step = Some(step);
    let Some(stored) = view.state.service_named(&spec.name) else {
        let creation = CreateService { spec, is_unnamed: false, auth, step, connection: 0 };
        return plan_write(&creation, committer, view, "");
    };

    let update = UpdateService {
        spec: Some(spec),
        version: stored.version,
        auth,
        uses_previous_auth: false,
        step,
        connection: 0,
    };
    plan_write(&update, committer, view, stored.id.as_str())
}

/// Checks a completed spec by itself.
pub fn validate_stack_service(view: &View, spec: &ServiceSpec) -> ApiResult<()> {
    if view.principal.name != PrincipalName::Local {
        templates::limit_count(spec)?;
    }
    service_spec::validate(spec)
}

fn set_limited_author(changes: &mut [Change], author: Option<String>) {
    for change in changes {
        if let Change::Put { object: Object::Service(service), .. } = change {
            Arc::make_mut(service).current.limited_author.clone_from(&author);
        }
    }
}

fn choose_versions(
    state: &State,
    existing: Option<&Service>,
    spec: &ServiceSpec,
    step: Option<&StackStep>,
) -> PayloadVersions {
    match step {
        None => choose_payload_versions(state, existing, spec, None),
        Some(StackStep::Deploy(versions)) => {
            choose_payload_versions(state, existing, spec, Some(versions))
        }
        Some(StackStep::Restore(versions, _)) => match existing {
            Some(service) => rollback_versions(state, service, spec, versions),
            None => versions.clone(),
        },
    }
}

/// A deployment checks the routes of all its services together, because a route may move between
/// them.
fn check_exposure(
    view: &View,
    spec: &ServiceSpec,
    existing: Option<&Service>,
    step: Option<&StackStep>,
) -> ApiResult<()> {
    api_port::check_service(&view.state, spec)?;
    check_sidecar_pairs(&view.state, spec)?;
    check_canary_sidecars(&view.state, spec)?;
    check_sidecar_group(view, spec, existing.map(|service| &*service.current.spec))?;

    if let Some(old) = existing
        && step.is_none()
    {
        bound_ports::check_stays_bound(&old.current.spec, spec)?;
    }

    // A rollback returns to the data of its revision, and must not fail halfway.
    let is_restore = matches!(step, Some(StackStep::Restore(..)));
    if !is_restore {
        if let Some(old) = existing {
            swarm_deploy::check_project_data_kept(&old.current.spec, spec)
                .map_err(|error| ApiError::invalid_stack(error.to_string()))?;
        }
        swarm_deploy::check_volumes_not_taken(&view.state, spec)
            .map_err(ApiError::failed_precondition)?;
    }

    if step.is_some() { Ok(()) } else { crate::routes::check_service(view, spec, existing) }
}

/// Returns the warnings about a new restriction, new host access, a second writer and a lost
/// `--compose`, one in each line.
fn describe_consequences(
    view: &View,
    spec: &ServiceSpec,
    stored: Option<&ServiceSpec>,
) -> Option<String> {
    let is_compose =
        |spec: &ServiceSpec| spec.labels.contains_key(swarm_types::deploy::COMPOSE_LABEL);
    let loses_compose = stored.is_some_and(is_compose) && !is_compose(spec);

    let lines = [
        restriction_warning(view, &spec.labels),
        host_access::describe_new_access(stored, spec),
        describe_second_writer(view, spec),
    ];
    let mut lines = Vec::from_iter(lines.into_iter().flatten());
    if loses_compose {
        lines.push(
            "the service was deployed with --compose, and this update is not: check its \
             variables, mounts and ports"
                .to_owned(),
        );
    }

    if lines.is_empty() { None } else { Some(lines.join("\n")) }
}

/// Checks the canary that the update has started. A rollback starts none.
fn finish_update(
    updated: &mut Service,
    is_rollback: bool,
    drops_previous: bool,
) -> Result<(), CanaryError> {
    if is_rollback && updated.canary.take().is_some() {
        updated.update = None;
    }

    if drops_previous {
        if updated.canary.is_some() {
            return Err(CanaryError::Privileged);
        }
        updated.previous = None;
    }

    check_canary_update(updated)
}

/// Adds the limits that an admin has set for the stack. Admits the spec of a deployer, and returns
/// its rules.
fn apply_policy<'a>(
    view: &'a View,
    spec: &mut ServiceSpec,
    stored: Option<&ServiceSpec>,
) -> ApiResult<Option<Admission<'a>>> {
    let admission = Admission::of(view, &spec.labels, stored.map(|stored| &stored.labels))?;

    // New limits would replace the tasks of a service that the client only scales.
    if stored.is_none_or(|stored| scaled_spec(view, stored, spec).is_none()) {
        add_admin_limits(view, spec);
    }
    let Some(admission) = admission else { return Ok(None) };

    // Admission must see the network that an id prefix selects. It reports the missing ones
    // together with all other violations.
    let networks = spec.task_template.networks.iter_mut();
    for config in networks.filter(|config| !ENGINE_NETWORKS.contains(&config.target.as_str())) {
        if let Ok(network) = resolve::network(view, &config.target) {
            config.target = network.id.to_string();
        }
    }

    admission.admit_service(spec)?;
    Ok(Some(admission))
}

fn add_admin_limits(view: &View, spec: &mut ServiceSpec) {
    if let Some(policy) = stack_of(&spec.labels).and_then(|stack| view.state.access().policy(stack))
    {
        complete_admin_limits(policy, &mut spec.task_template);
    }
}

/// Replaces network names with ids. The engine's predefined networks keep their names.
fn resolve_networks(view: &View, mut spec: ServiceSpec) -> ApiResult<ServiceSpec> {
    let networks = spec.task_template.networks.iter_mut();
    for config in networks.filter(|config| !ENGINE_NETWORKS.contains(&config.target.as_str())) {
        let network = resolve::network(view, &config.target)?;
        if network.spec.ingress {
            return Err(ApiError::ExplicitIngress(network.spec.name.clone()));
        }
        config.target = network.id.to_string();
    }

    Ok(spec)
}

/// Rejects a malformed label unless `existing` already has it, because clients send all labels back
/// when they scale a service.
pub fn check_labels(spec: &ServiceSpec, existing: Option<&Service>) -> ApiResult<()> {
    let (extensions, malformed) = Extensions::parse(&spec.labels);
    let has_stack_account = extensions.service_account.is_some_and(|account| !account.cluster);
    if has_stack_account && stack_of(&spec.labels).is_none() {
        return Err(ApiError::bad_request(
            "the label swarm.api needs a stack: add the label com.docker.stack.namespace, or \
             write ROLE:cluster",
        ));
    }

    swarm_planner::cron::check_schedule_spec(spec, existing, crate::now())?;
    swarm_data::volumes::check_sticky_spec(spec)?;
    swarm_data::backups::check_backup_spec(spec, existing)?;
    check_canary_spec(spec)?;

    let newly_malformed = malformed.into_iter().find(|label| {
        existing.is_none_or(|service| !service.has_stored_label(label.name, &label.value))
    });
    match newly_malformed {
        Some(label) => Err(label.into()),
        None => Ok(()),
    }
}

/// Checks the ports, networks, secrets and configs of a resolved spec. `existing` is the service
/// that is being updated.
fn check_dependencies(
    state: &State,
    spec: &ServiceSpec,
    existing: Option<&Service>,
) -> ApiResult<Vec<Guard>> {
    let has_same_ports = existing
        .is_some_and(|service| service.current.spec.claimed_ports().eq(spec.claimed_ports()));
    // A service that waits for a port may be scaled. Any other change would succeed, and not serve.
    let awaits_port = existing.is_some_and(|service| {
        find_awaited_port(state, service.id, spec).is_some()
            && !is_same_spec(&service.current.spec, spec)
    });
    let mut guards = if has_same_ports && !awaits_port {
        Vec::new()
    } else {
        check_ports(state, spec, existing)?
    };

    if is_sidecar(&spec.labels) {
        guards.push(Guard::Unchanged(Table::Services, state.changed(Table::Services)));
    }
    guards.extend(host_access::check_service(state, spec, existing)?);

    for network in required_networks(state, spec)? {
        guards.push(Guard::At(Key::Network(network.id), network.version));
    }

    let container = spec.task_template.container_spec.as_ref();
    guards.extend(crate::payloads::check_references_exist(state, container)?);
    Ok(guards)
}

/// Checks the published ports against all services except `existing`. The guard covers the whole
/// service table.
fn check_ports(
    state: &State,
    spec: &ServiceSpec,
    existing: Option<&Service>,
) -> ApiResult<Vec<Guard>> {
    if !has_fixed_ports(spec) {
        return Ok(Vec::new());
    }

    let others = state.services().filter(|s| existing.is_none_or(|existing| existing.id != s.id));
    let claims =
        Vec::from_iter(others.map(|s| (s, Vec::from_iter(s.current.spec.claimed_ports()))));
    let holders = claims.iter().map(|(s, ports)| PortHolder {
        id: s.id,
        name: &s.current.spec.name,
        ports: [ports, &s.endpoint.ports],
    });

    check_ports_free(&Vec::from_iter(spec.claimed_ports()), holders)?;
    Ok(vec![Guard::Unchanged(Table::Services, state.changed(Table::Services))])
}

/// Returns the cluster networks that a resolved spec needs, including the ingress network.
pub fn required_networks<'a>(
    state: &'a State,
    spec: &ServiceSpec,
) -> ApiResult<Vec<&'a Arc<Network>>> {
    let ids = spec.task_template.networks.iter().filter_map(|n| NetworkId::parse(&n.target).ok());
    let mut needed: Vec<&Arc<Network>> = ids.filter_map(|id| state.live_network(id)).collect();

    if swarm_specs::predicates::needs_ingress(spec) {
        needed.push(state.ingress().ok_or(ApiError::failed_precondition(
            "service needs ingress network, but no ingress network is present",
        ))?);
    }
    Ok(needed)
}

pub fn mode_name(mode: &ServiceMode) -> &'static str {
    if mode.global.is_some() {
        "global"
    } else if mode.replicated_job.is_some() {
        "replicated-job"
    } else if mode.global_job.is_some() {
        "global-job"
    } else {
        "replicated"
    }
}

/// Malformed credentials are ignored here. The response warns about them.
fn registry_auth(request: &ApiRequest) -> Option<Arc<RegistryAuth>> {
    RegistryAuth::parse(request.registry_auth()).ok().flatten().map(Arc::new)
}

fn unused_name(state: &State) -> String {
    let mut tried = (0..NAME_ATTEMPTS_MAX).map(|_| random_names::name(rand::random()));
    let free = tried.find(|name| state.service_named(name).is_none());
    free.unwrap_or_else(|| {
        format!("{}{}", random_names::name(rand::random()), rand::random::<u32>())
    })
}

fn depends_on_all_services(committer: &Committer, spec: &ServiceSpec) -> bool {
    if has_fixed_ports(spec) || is_sidecar(&spec.labels) {
        return true;
    }

    // Routes conflict only while the proxy is on.
    swarm_routing::has_routing_labels(&spec.labels) && committer.store.state().proxy().is_some()
}

fn has_fixed_ports(spec: &ServiceSpec) -> bool {
    spec.claimed_ports().any(|port| port.published_port != 0)
}
