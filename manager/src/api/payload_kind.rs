//! Abstracts over the differences between secrets and configs, which together are called payloads.

use serde::Serialize;
use std::{fmt, sync::Arc};
use swarm_state::{Object, State};
use swarm_types::{Config, ConfigId, ContainerSpec, Payload, PayloadObject, PayloadSpec, Secret, SecretId};

/// Implemented by the id types of secrets and configs.
pub(super) trait PayloadKind: Copy + Ord + Serialize + fmt::Display + 'static {
    /// The noun in error messages.
    const NOUN: &'static str;
    /// The exclusive limit for the data size.
    const BYTES_LIMIT: usize;
    /// Whether Docker's spec has the field `Driver`.
    const HAS_DRIVER: bool;
    const FILTERS: &'static [&'static str];

    fn parse(text: &str) -> Option<Self>;
    fn random() -> Self;
    fn get(state: &State, id: Self) -> Option<&Arc<PayloadObject<Self>>>;
    fn named<'a>(state: &'a State, name: &str) -> Option<&'a Arc<PayloadObject<Self>>>;
    fn all(state: &State) -> impl Iterator<Item = &Arc<PayloadObject<Self>>>;
    fn into_object(object: Arc<PayloadObject<Self>>) -> Object;
    /// Returns the object without secret data.
    fn to_api(object: &Arc<PayloadObject<Self>>) -> Arc<PayloadObject<Self>>;
    fn is_used(self, container: &ContainerSpec) -> bool;
}

impl PayloadKind for SecretId {
    const NOUN: &'static str = "secret";
    const BYTES_LIMIT: usize = 512_000;
    const HAS_DRIVER: bool = true;
    const FILTERS: &'static [&'static str] = &["id", "label", "name", "names"];

    fn parse(text: &str) -> Option<Self> {
        Self::parse(text).ok()
    }

    fn random() -> Self {
        Self::from_random(rand::random())
    }

    fn get(state: &State, id: Self) -> Option<&Arc<Secret>> {
        state.secret(id)
    }

    fn named<'a>(state: &'a State, name: &str) -> Option<&'a Arc<Secret>> {
        state.secret_named(name)
    }

    fn all(state: &State) -> impl Iterator<Item = &Arc<Secret>> {
        state.secrets()
    }

    fn into_object(object: Arc<Secret>) -> Object {
        Object::Secret(object)
    }

    fn to_api(object: &Arc<Secret>) -> Arc<Secret> {
        let PayloadSpec { name, labels, data: _, driver, templating } = &object.spec;
        let spec = PayloadSpec {
            name: name.clone(),
            labels: labels.clone(),
            data: Payload::default(),
            driver: driver.clone(),
            templating: templating.clone(),
        };
        Arc::new(Secret { spec, id: object.id, version: object.version, created_at: object.created_at, updated_at: object.updated_at })
    }

    fn is_used(self, container: &ContainerSpec) -> bool {
        container.secrets.iter().any(|reference| reference.secret_id == self.as_str())
    }
}

impl PayloadKind for ConfigId {
    const NOUN: &'static str = "config";
    const BYTES_LIMIT: usize = 1_024_000;
    const HAS_DRIVER: bool = false;
    const FILTERS: &'static [&'static str] = &["id", "label", "name"];

    fn parse(text: &str) -> Option<Self> {
        Self::parse(text).ok()
    }

    fn random() -> Self {
        Self::from_random(rand::random())
    }

    fn get(state: &State, id: Self) -> Option<&Arc<Config>> {
        state.config(id)
    }

    fn named<'a>(state: &'a State, name: &str) -> Option<&'a Arc<Config>> {
        state.config_named(name)
    }

    fn all(state: &State) -> impl Iterator<Item = &Arc<Config>> {
        state.configs()
    }

    fn into_object(object: Arc<Config>) -> Object {
        Object::Config(object)
    }

    fn to_api(object: &Arc<Config>) -> Arc<Config> {
        Arc::clone(object)
    }

    fn is_used(self, container: &ContainerSpec) -> bool {
        container.configs.iter().any(|reference| reference.config_id == self.as_str())
    }
}
