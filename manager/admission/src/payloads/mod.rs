//! Admits secrets and configs, and checks the references of services to them.

pub mod updates;

use crate::{
    ApiError, Committer,
    commit::{WritePlan, check_ownership},
    payload_kind::PayloadKind,
    pipeline::{StatefulSteps, StatelessSteps},
    request::ApiRequest,
    resolve,
    status::ApiResult,
    unsupported,
};
use std::{marker::PhantomData, sync::Arc};
use swarm_access::{
    Admission, View, check_new_payload_data, check_payload_canaries, check_version_space,
    user_data::attribute_payload_version,
};
use swarm_planner::{
    payloads::{remove_payload_versions, replace_payload_data},
    pending_rollbacks::{ROLLBACK_HINT, list_rollback_users},
};
use swarm_state::{Change, Guard, Service, State, Table};
use swarm_types::{
    CERTIFICATE_LABEL, ConfigId, ContainerSpec, Labels, Payload, PayloadId, PayloadObject,
    PayloadSpec, PayloadVersionId, SecretId, ServiceSpec, Version, validate::check_payload,
};

pub struct CreatePayload<K> {
    spec: PayloadSpec,
    kind: PhantomData<K>,
}

impl<K: PayloadKind> StatelessSteps for CreatePayload<K> {
    type Valid = Arc<PayloadObject<K>>;

    fn decode(request: &ApiRequest) -> ApiResult<Self> {
        request.json().map(Self::new)
    }

    fn validate(self, _: &ApiRequest) -> ApiResult<Self::Valid> {
        self.into_object()
    }
}

impl<K: PayloadKind> CreatePayload<K> {
    pub fn new(spec: PayloadSpec) -> Self {
        // In a config, `Driver` is an unknown field and therefore ignored.
        let driver = if K::HAS_DRIVER { spec.driver } else { None };
        Self { spec: PayloadSpec { driver, ..spec }, kind: PhantomData }
    }

    pub fn into_object(self) -> ApiResult<Arc<PayloadObject<K>>> {
        if self.spec.driver.is_some() {
            return Err(unsupported::SECRET_DRIVER.into());
        }
        check_payload(&self.spec, K::NOUN, K::BYTES_LIMIT)?;
        check_certificate::<K>(&self.spec.labels, &self.spec.data)?;

        let now = crate::now();
        let id = K::from(PayloadId::from_random(rand::random()));
        Ok(Arc::new(PayloadObject {
            id,
            version: Version::default(),
            created_at: now,
            updated_at: now,
            spec: self.spec,
        }))
    }
}

impl<K: PayloadKind> StatefulSteps for Arc<PayloadObject<K>> {
    /// The limited author.
    type Resolved = Option<String>;
    type Output = K;

    fn resolve(&self, view: &View, _: &str) -> ApiResult<Self::Resolved> {
        if let Some(admission) = Admission::of(view, &self.spec.labels, None)? {
            let hosts = check_certificate::<K>(&self.spec.labels, &self.spec.data)?;
            admission.admit_payload(K::GRANT, &self.spec, &hosts)?;
        }
        check_certificate_size::<K>(&view.state, &self.spec, &self.spec.data)?;

        match K::named(&view.state, &self.spec.name) {
            Some(_) => Err(ApiError::already_exists(format!(
                "{} {} already exists",
                K::NOUN,
                self.spec.name
            ))),
            None => Ok(view.principal.limited_author()),
        }
    }

    fn plan(&self, state: &State, author: Self::Resolved) -> ApiResult<WritePlan<K>> {
        let mut changes = vec![Change::create(K::into_object(Arc::clone(self)))];
        let first_version = PayloadVersionId { payload: self.id.into(), number: 1 };
        attribute_payload_version(state, author, first_version, &mut changes);
        Ok(WritePlan::new(changes, self.id))
    }
}

/// An update may change the labels and the data. New data becomes the current version.
pub struct UpdatePayload<K> {
    spec: PayloadSpec,
    version: Version,
    /// Whether the client says that it will not update the services of the stack itself.
    follows_now: bool,
    /// A deployment checks the services that use the data as it leaves them.
    is_staged: bool,
    kind: PhantomData<K>,
}

impl<K: PayloadKind> StatelessSteps for UpdatePayload<K> {
    type Valid = Self;

    fn decode(request: &ApiRequest) -> ApiResult<Self> {
        let spec = request.json()?;
        let version = request
            .query
            .version(K::NOUN)
            .map_err(|_| ApiError::bad_request(format!("invalid {} version", K::NOUN)))?;

        Ok(Self {
            spec,
            version,
            follows_now: request.query.strict_flag("follow")?,
            is_staged: false,
            kind: PhantomData,
        })
    }

    fn validate(self, _: &ApiRequest) -> ApiResult<Self> {
        Ok(self)
    }
}

impl<K> UpdatePayload<K> {
    pub fn staged(spec: PayloadSpec, version: Version) -> Self {
        Self { spec, version, follows_now: false, is_staged: true, kind: PhantomData }
    }

    /// Clients send back the spec that they read, which has no data for a secret.
    fn new_data(&self, stored: &PayloadSpec) -> Option<&Payload> {
        let data = &self.spec.data;
        if data.is_empty() || *data == stored.data { None } else { Some(data) }
    }
}

impl<K: PayloadKind> StatefulSteps for UpdatePayload<K> {
    /// With the limited author.
    type Resolved = (PayloadObject<K>, Option<String>);
    type Output = ();

    fn resolve(&self, view: &View, target: &str) -> ApiResult<Self::Resolved> {
        let object = resolve::payload::<K>(view, target)?;

        // This refuses a granted object before any comparison, so only a client that can mount the
        // data learns whether it is equal.
        if let Some(admission) = Admission::of(view, &self.spec.labels, Some(&object.spec.labels))?
        {
            let new_data = self.new_data(&object.spec);
            let hosts =
                check_certificate::<K>(&self.spec.labels, new_data.unwrap_or(&object.spec.data))?;
            admission.admit_payload(K::GRANT, &self.spec, &hosts)?;

            if new_data.is_some() && !self.is_staged {
                check_new_payload_data(view, object.id.into())?;
                check_payload_canaries(view, object.id.into())?;
            }
            if new_data.is_some() {
                check_version_space(view, object.id.into())?;
            }
        }

        Ok((PayloadObject::clone(object), view.principal.limited_author()))
    }

    fn check(
        &self,
        _: &Committer,
        state: &State,
        (object, _): &Self::Resolved,
    ) -> ApiResult<Vec<Guard>> {
        if self.spec.name != object.spec.name {
            return Err(ApiError::invalid_argument("only updates to Labels are allowed"));
        }

        let new_data = self.new_data(&object.spec);
        if new_data.is_some() {
            check_payload(
                &PayloadSpec { driver: None, ..self.spec.clone() },
                K::NOUN,
                K::BYTES_LIMIT,
            )?;

            let old = templating_driver(&object.spec);
            let new = templating_driver(&self.spec);
            if !new.is_empty() && new != old {
                return Err(ApiError::TemplatingChange(K::NOUN));
            }
        }
        check_certificate_size::<K>(state, &self.spec, new_data.unwrap_or(&object.spec.data))?;

        if self.version == object.version { Ok(Vec::new()) } else { Err(ApiError::OutOfSequence) }
    }

    fn plan(
        &self,
        state: &State,
        (mut object, author): Self::Resolved,
    ) -> ApiResult<WritePlan<()>> {
        object.spec.labels.clone_from(&self.spec.labels);
        object.updated_at = crate::now();

        let mut plan = WritePlan::new(Vec::new(), ());
        let payload = object.id.into();
        let mut number = state.current_payload_version(payload);
        if let Some(data) = self.new_data(&object.spec) {
            object.spec.data = data.clone();
            (number, plan.changes) = replace_payload_data(
                state,
                payload,
                (!self.follows_now).then_some(object.updated_at),
            );
            plan.detail = format!("version {number}");
        }

        if !self.spec.data.is_empty() {
            attribute_payload_version(
                state,
                author,
                PayloadVersionId { payload, number },
                &mut plan.changes,
            );
        }

        plan.changes.insert(0, Change::update(K::into_object(Arc::new(object))));
        Ok(plan)
    }
}

pub(crate) fn templating_driver(spec: &PayloadSpec) -> &str {
    spec.templating.as_ref().map_or("", |driver| &driver.name)
}

fn check_certificate_size<K: PayloadKind>(
    state: &State,
    spec: &PayloadSpec,
    data: &Payload,
) -> ApiResult<()> {
    let names = check_certificate::<K>(&spec.labels, data)?.len();
    swarm_routes::check_secret_size(state, &spec.name, &spec.labels, data.bytes(), names)
        .map_err(|reason| ApiError::Routes(vec![reason]))
}

/// Returns the names for which the proxy would use the data.
fn check_certificate<K: PayloadKind>(labels: &Labels, data: &Payload) -> ApiResult<Vec<String>> {
    let is_certificate = K::NOUN == SecretId::NOUN && labels.contains_key(CERTIFICATE_LABEL);
    if !is_certificate {
        return Ok(Vec::new());
    }

    let certificate = swarm_pki::ServerCertificate::from_pem(data.bytes())
        .map_err(ApiError::CertificateSecret)?;
    Ok(Vec::from_iter(certificate.names))
}

/// Checks that the referenced secrets and configs exist under the given names, and returns guards
/// for them.
pub(crate) fn check_references_exist(
    state: &State,
    container: Option<&ContainerSpec>,
) -> ApiResult<Vec<Guard>> {
    let Some(container) = container else { return Ok(Vec::new()) };
    let secrets = container.secrets.iter().map(|r| (r.secret_id.as_str(), r.secret_name.as_str()));
    let configs = container.configs.iter().map(|r| (r.config_id.as_str(), r.config_name.as_str()));

    let mut guards = guard_references::<SecretId>(state, secrets)?;
    guards.extend(guard_references::<ConfigId>(state, configs)?);
    Ok(guards)
}

fn guard_references<'a, K: PayloadKind>(
    state: &State,
    references: impl Iterator<Item = (&'a str, &'a str)>,
) -> ApiResult<Vec<Guard>> {
    let mut guards = Vec::new();
    let mut names = Vec::new();
    for (id, name) in references {
        let found = id
            .parse::<K>()
            .ok()
            .and_then(|id| K::get(state, id))
            .filter(|object| object.spec.name == name);
        match found {
            Some(object) => {
                guards.push(Guard::At(K::into_object(Arc::clone(object)).key(), object.version))
            }
            None => names.push(name.to_owned()),
        }
    }

    if names.is_empty() {
        Ok(guards)
    } else {
        Err(ApiError::PayloadsMissing { kind: K::NOUN, names })
    }
}

pub fn plan_removal<K: PayloadKind>(
    view: &View,
    object: &Arc<PayloadObject<K>>,
) -> ApiResult<WritePlan<()>> {
    let state = &view.state;
    let mut changes = vec![Change::delete(&K::into_object(Arc::clone(object)))];
    changes.extend(remove_payload_versions(state, object.id.into()));

    // Only the owner learns whether the object is in use.
    check_ownership(view, &changes)?;
    check_unused(state, object)?;

    // The guard conflicts with a concurrent write that starts to use the object.
    let guards = vec![Guard::Unchanged(Table::Services, state.changed(Table::Services))];
    Ok(WritePlan { guards, ..WritePlan::new(changes, ()) })
}

fn check_unused<K: PayloadKind>(state: &State, object: &PayloadObject<K>) -> ApiResult<()> {
    let needs_object = |spec: &ServiceSpec| {
        spec.task_template.container_spec.iter().any(|container| object.id.is_used(container))
    };
    let refuse = |users: Vec<&Arc<Service>>, hint| {
        let services = users.iter().map(|user| user.current.spec.name.clone()).collect();
        let name = object.spec.name.clone();
        Err(ApiError::PayloadInUse { kind: K::NOUN, name, services, hint })
    };

    let users = state.services().filter(|s| s.active_specs().any(|own| needs_object(&own.spec)));
    let users = Vec::from_iter(users);
    if !users.is_empty() {
        return refuse(users, "");
    }

    let rollback_users = list_rollback_users(state, needs_object);
    if !rollback_users.is_empty() {
        return refuse(rollback_users, ROLLBACK_HINT);
    }

    Ok(())
}
