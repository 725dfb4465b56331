//! Stages networks, secrets and configs, and the removal of any object.

use super::Staging;
use crate::{
    ApiError, ineffective,
    networks::ValidNetwork,
    payload_kind::PayloadKind,
    payloads::{CreatePayload, UpdatePayload, plan_removal, templating_driver},
    pipeline::plan_write,
    status::ApiResult,
    unsupported,
};
use swarm_access::user_data::attribute_payload_version;
use swarm_planner::{allocator::remove_network, commands::remove_service, payloads::stage_payload};
use swarm_state::Object;
use swarm_types::{
    DRIVER_OVERLAY, Network, NetworkCreate, OPTION_ENCRYPTED, Payload, PayloadSpec,
    PayloadVersionId,
};

impl Staging<'_> {
    /// An existing network cannot change. A new setting that protects is an error, and any other
    /// one causes a warning.
    pub fn put_network(&mut self, spec: &NetworkCreate) -> ApiResult<()> {
        self.ensure_network(spec).map_err(|error| self.name_object("network", &spec.name, error))
    }

    fn ensure_network(&mut self, spec: &NetworkCreate) -> ApiResult<()> {
        let name = &spec.name;
        let stored = self.state().network_named(name);
        self.check_owner(&spec.labels, stored.map(|stored| &stored.spec.labels))?;

        if let Some(stored) = stored.filter(|stored| stored.spec.name == *name) {
            let stored = stored.to_api();
            let missing = find_missing_protections(&stored, spec);
            if !missing.is_empty() {
                return Err(ApiError::invalid_stack(format!(
                    "an existing network cannot get {}; give it another `name` in the file, or \
                     remove the stack first",
                    missing.join(" and ")
                )));
            }

            if !has_settings(&stored, spec) {
                self.warnings.push(format!(
                    "Ignoring the changed settings of network {name}: remove the stack to create \
                     it again"
                ));
            }
            return Ok(());
        }

        let network = ValidNetwork::new(spec.clone())?;
        let plan = plan_write(&network, self.committer, &self.view, "")?;
        let (id, _) = self.add_plan(plan)?;

        let warning =
            self.state().network(id).map(|network| ineffective::network_warning(&network.spec));
        self.warnings.extend(
            warning.filter(|text| !text.is_empty()).map(|text| format!("network {name}: {text}")),
        );
        Ok(())
    }

    /// Returns the version that has the data. Changed data becomes a version that is not current
    /// yet, and no data selects the current one.
    pub fn put_payload<K: PayloadKind>(&mut self, spec: &PayloadSpec) -> ApiResult<(K, u64)> {
        self.ensure_payload(spec).map_err(|error| self.name_object(K::NOUN, &spec.name, error))
    }

    fn ensure_payload<K: PayloadKind>(&mut self, spec: &PayloadSpec) -> ApiResult<(K, u64)> {
        let stored = K::named(self.state(), &spec.name).cloned();
        self.check_owner(&spec.labels, stored.as_ref().map(|stored| &stored.spec.labels))?;

        let Some(stored) = stored.filter(|stored| stored.spec.name == spec.name) else {
            let object = CreatePayload::<K>::new(spec.clone()).into_object()?;
            let plan = plan_write(&object, self.committer, &self.view, "")?;
            return Ok((self.add_plan(plan)?, 1));
        };

        let admit = |spec| {
            plan_write(
                &UpdatePayload::<K>::staged(spec, stored.version),
                self.committer,
                &self.view,
                &stored.id.to_string(),
            )
        };
        // The plan is discarded, because it would make the new data current at once.
        admit(spec.clone())?;

        // An update keeps both drivers. A task would thus read `{{secret "key"}}` as its password.
        if spec.driver.is_some() {
            return Err(unsupported::SECRET_DRIVER.into());
        }
        if templating_driver(spec) != templating_driver(&stored.spec) {
            return Err(ApiError::TemplatingChange(K::NOUN));
        }

        // The labels apply at once, so they must also suit the data that is still current.
        if spec.labels != stored.spec.labels {
            self.add_plan(admit(PayloadSpec { data: Payload::default(), ..spec.clone() })?)?;
        }

        let data = if spec.data.is_empty() { &stored.spec.data } else { &spec.data };
        let (version, mut changes) = stage_payload(self.state(), stored.id.into(), data);
        if !spec.data.is_empty() {
            let id = PayloadVersionId { payload: stored.id.into(), number: version };
            attribute_payload_version(
                self.state(),
                self.view.principal.limited_author(),
                id,
                &mut changes,
            );
        }

        self.add(Vec::new(), changes)?;
        Ok((stored.id, version))
    }

    /// Removes a service, a network, a secret or a config. One that is in use stays, and the batch
    /// remains valid.
    pub fn remove(&mut self, object: &Object) -> ApiResult<()> {
        let (kind, name, result) = match object {
            Object::Service(service) => {
                let changes = self
                    .state()
                    .service(service.id)
                    .map(|staged| remove_service(staged))
                    .unwrap_or_default();
                ("service", &service.current.spec.name, self.add(Vec::new(), changes))
            }
            Object::Network(network) => {
                let removal =
                    remove_network(self.state(), network, crate::now()).map_err(Into::into);
                (
                    "network",
                    &network.spec.name,
                    removal.and_then(|(guards, changes)| self.add(guards, changes)),
                )
            }
            Object::Secret(secret) => (
                "secret",
                &secret.spec.name,
                plan_removal(&self.view, secret).and_then(|plan| self.add_plan(plan)),
            ),
            Object::Config(config) => (
                "config",
                &config.spec.name,
                plan_removal(&self.view, config).and_then(|plan| self.add_plan(plan)),
            ),
            _ => return Ok(()),
        };

        result.map_err(|error| self.name_object(kind, name, error))
    }
}

/// Names the settings of `desired` without which `stored` is more open than the file says.
fn find_missing_protections(stored: &Network, desired: &NetworkCreate) -> Vec<&'static str> {
    let mut missing = Vec::new();
    if desired.internal && !stored.internal {
        missing.push("`internal: true`");
    }
    if stored.attachable && !desired.attachable {
        missing.push("`attachable: false`");
    }

    let driver = if desired.driver.is_empty() { DRIVER_OVERLAY } else { &desired.driver };
    if stored.driver != driver {
        missing.push("another driver");
    } else if driver == DRIVER_OVERLAY {
        if desired.options.contains_key(OPTION_ENCRYPTED)
            && !stored.options.contains_key(OPTION_ENCRYPTED)
        {
            missing.push("the option `encrypted`");
        }
    } else if !has_options(stored, desired) {
        // Any option of another driver may protect, such as the VLAN in the `parent` of a macvlan.
        missing.push("other driver options");
    }
    missing
}

/// Allows for the options and subnets that the managers add. The drivers are equal.
fn has_settings(stored: &Network, desired: &NetworkCreate) -> bool {
    let mut subnets = desired.ipam.iter().flat_map(|ipam| &ipam.config);

    let has_subnets = subnets
        .all(|desired| stored.ipam.config.iter().any(|stored| stored.subnet == desired.subnet));
    let has_same_encryption = stored.options.contains_key(OPTION_ENCRYPTED)
        == desired.options.contains_key(OPTION_ENCRYPTED);
    let wants_ipv6 = desired.enable_ipv6 == Some(true);

    stored.labels == desired.labels
        && stored.internal == desired.internal
        && stored.attachable == desired.attachable
        && stored.enable_ipv6 == wants_ipv6
        && has_same_encryption
        && has_options(stored, desired)
        && has_subnets
}

fn has_options(stored: &Network, desired: &NetworkCreate) -> bool {
    desired.options.iter().all(|(name, value)| stored.options.get(name) == Some(value))
}
