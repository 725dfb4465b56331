
use super::{
    ApiError, Context,
    api_version::without_newer,
    check,
    commit::{Decision, commit},
    names, networks, payloads,
    request::Call,
    resolve,
    services::mode_word,
    status::{empty, json},
    swarm,
};
use axum::body::Body;
use http::{Response, StatusCode};
use serde::Serialize;
use std::sync::Arc;
use swarm_planner::{new_service, remove_service, rollback_service, set_registry_auth, update_service};
use swarm_state::{Guard, Key, Service, State, Table};
use swarm_types::{
    Actor, PortConfig, RegistryAuth, ServiceId, ServiceSpec,
    validate::{PortHolder, check_ports_free},
};

/// After this many collisions, the generated name gets a numeric suffix.
const NAMES_TRIED: usize = 20;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Created {
    #[serde(rename = "ID")]
    id: ServiceId,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Updated {
    /// `null` if there are none, as in Docker.
    warnings: Option<Vec<String>>,
}

pub(super) async fn create(context: &Context, call: &Call) -> Result<Response<Body>, ApiError> {
    let mut spec = without_newer(call.json::<ServiceSpec>()?, call.version);
    let unnamed = spec.name.is_empty();
    if unnamed {
        spec.name = names::name(rand::random());
    }
    let mut spec = check::checked(spec)?;
    let auth = registry_auth(call);
    let _alone = alone(context, has_fixed_ports(&spec)).await;
    let decide = |state: &State| {
        swarm::required(state)?;
        if unnamed {
            spec.name = free_name(state);
        } else if state.service_named(&spec.name).is_some() {
            return Err(ApiError::ServiceExists(spec.name.clone()));
        }
        let spec = networks::with_ids(state, spec.clone())?;
        let mut guards = check_ports(state, &spec, None)?;
        guards.extend(check_networks(state, &spec)?);
        guards.extend(payloads::check_stored(state, spec.task_template.container_spec.as_ref())?);
        let (id, mut changes) = new_service(spec, Context::now(), &mut random);
        set_registry_auth(&mut changes, auth.clone());
        Ok(Decision { by: Actor::Operator, guards, changes, answer: id })
    };
    let id = commit(&context.store, decide).await?;
    json(StatusCode::CREATED, &Created { id, warnings: warnings(context, call, id) })
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Wanted {
    Spec,
    Previous,
}

pub(super) async fn update(context: &Context, call: &Call, input: &str) -> Result<Response<Body>, ApiError> {
    let spec = without_newer(call.json::<ServiceSpec>()?, call.version);
    let version = call.query.version("service")?;
    let wanted = match call.query.get("rollback") {
        "" | "none" => Wanted::Spec,
        "previous" => Wanted::Previous,
        other => return Err(ApiError::RollbackOption(other.to_owned())),
    };
    let spec = match wanted {
        Wanted::Spec if spec.name.is_empty() => return Err(ApiError::Rename),
        Wanted::Spec => check::checked(spec)?,
        Wanted::Previous => spec,
    };
    let auth = registry_auth(call);
    let auth_of_previous = match call.query.get("registryAuthFrom") {
        "" | "spec" => false,
        "previous-spec" => auth.is_none(),
        _ => return Err(ApiError::RegistryAuthFrom),
    };
    let _alone = alone(context, wanted == Wanted::Previous || has_fixed_ports(&spec)).await;
    let decide = |state: &State| {
        swarm::required(state)?;
        let service = resolve::service(state, input)?;
        if auth_of_previous && service.previous.is_none() {
            return Err(ApiError::NoPreviousAuth);
        }
        let current = &service.current.spec;
        if wanted == Wanted::Spec && mode_word(&current.mode) != mode_word(&spec.mode) {
            return Err(ApiError::ModeChange);
        }
        if wanted == Wanted::Spec && current.name != spec.name {
            return Err(ApiError::Rename);
        }
        if version < service.spec_version || version > service.version {
            return Err(ApiError::OutOfSequence);
        }
        if wanted == Wanted::Previous {
            let changes = rollback_service(service, Context::now()).map_err(|_| ApiError::NoPreviousSpec(service.id))?;
            let mut guards = Vec::new();
            if let Some(previous) = &service.previous {
                guards = check_change(state, service, &networks::with_ids(state, (*previous.spec).clone())?)?;
                guards.extend(payloads::check_stored(state, previous.spec.task_template.container_spec.as_ref())?);
            }
            return Ok(Decision { by: Actor::Operator, guards, changes, answer: service.id });
        }
        let spec = networks::with_ids(state, spec.clone())?;
        let mut guards = check_change(state, service, &spec)?;
        guards.extend(payloads::check_stored(state, spec.task_template.container_spec.as_ref())?);
        let mut changes = update_service(service, spec, Context::now(), &mut random);
        let previous = || service.previous.as_ref().filter(|_| auth_of_previous).map(|previous| previous.registry_auth.clone());
        if let Some(auth) = auth.clone().map(Some).or_else(previous) {
            set_registry_auth(&mut changes, auth);
        }
        Ok(Decision { by: Actor::Operator, guards, changes, answer: service.id })
    };
    let id = commit(&context.store, decide).await?;
    json(StatusCode::OK, &Updated { warnings: Some(warnings(context, call, id)).filter(|list| !list.is_empty()) })
}

pub(super) async fn remove(context: &Context, input: &str) -> Result<Response<Body>, ApiError> {
    let decide = |state: &State| {
        swarm::required(state)?;
        let service = resolve::service(state, input)?;
        Ok(Decision { by: Actor::Operator, guards: Vec::new(), changes: remove_service(service), answer: () })
    };
    commit(&context.store, decide).await?;
    Ok(empty(StatusCode::OK))
}

fn warnings(context: &Context, call: &Call, id: ServiceId) -> Vec<String> {
    let mut warnings = Vec::new();
    warnings.extend(RegistryAuth::parse(call.registry_auth()).err().map(|error| error.to_string()));
    warnings.extend(networks::shortages(&context.store.state(), id));
    warnings
}

/// Malformed credentials are ignored here. The response warns about them.
fn registry_auth(call: &Call) -> Option<Arc<RegistryAuth>> {
    RegistryAuth::parse(call.registry_auth()).ok().flatten().map(Arc::new)
}

fn random() -> [u8; 16] {
    rand::random()
}

fn free_name(state: &State) -> String {
    let mut tried = (0..NAMES_TRIED).map(|_| names::name(rand::random()));
    let free = tried.find(|name| state.service_named(name).is_none());
    free.unwrap_or_else(|| format!("{}{}", names::name(rand::random()), rand::random::<u32>()))
}

fn published(spec: &ServiceSpec) -> &[PortConfig] {
    spec.endpoint_spec.as_ref().map_or(&[], |endpoint| &endpoint.ports)
}

fn has_fixed_ports(spec: &ServiceSpec) -> bool {
    published(spec).iter().any(|port| port.published_port != 0)
}

async fn alone(context: &Context, looks_at_all: bool) -> Option<tokio::sync::OwnedMutexGuard<()>> {
    match looks_at_all {
        true => Some(std::sync::Arc::clone(&context.ports).lock_owned().await),
        false => None,
    }
}

fn check_change(state: &State, service: &Service, spec: &ServiceSpec) -> Result<Vec<Guard>, ApiError> {
    let ports_stay = service.current.spec.endpoint_spec == spec.endpoint_spec;
    let mut guards = if ports_stay { Vec::new() } else { check_ports(state, spec, Some(service))? };
    guards.extend(check_networks(state, spec)?);
    Ok(guards)
}

fn check_networks(state: &State, spec: &ServiceSpec) -> Result<Vec<Guard>, ApiError> {
    let needed = networks::needed(state, spec)?;
    Ok(needed.into_iter().map(|network| Guard::At(Key::Network(network.id), network.version)).collect())
}

/// Checks the published ports against all services except `own`. The guard covers the whole service table.
fn check_ports(state: &State, spec: &ServiceSpec, own: Option<&Service>) -> Result<Vec<Guard>, ApiError> {
    if !has_fixed_ports(spec) {
        return Ok(Vec::new());
    }
    let others = state.services().filter(|s| own.is_none_or(|own| own.id != s.id));
    let holders =
        others.map(|s| PortHolder { id: s.id, name: &s.current.spec.name, ports: [published(&s.current.spec), &s.endpoint.ports] });
    check_ports_free(published(spec), holders)?;
    Ok(vec![Guard::Unchanged(Table::Services, state.changed(Table::Services))])
}
