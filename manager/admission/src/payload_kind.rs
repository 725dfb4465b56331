//! Abstracts over the differences between secrets and configs, which together are called payloads.

use serde::Serialize;
use std::{fmt, str::FromStr, sync::Arc};
use swarm_state::{Object, State};
use swarm_types::{
    Config, ConfigId, ContainerSpec, PayloadId, PayloadObject, Secret, SecretId, access::GrantKind,
};

/// Implemented by the id types of secrets and configs.
pub trait PayloadKind:
    Copy + Ord + FromStr + From<PayloadId> + Into<PayloadId> + Serialize + fmt::Display + 'static
{
    /// The noun in error messages.
    const NOUN: &'static str;
    /// Lets another stack use the object.
    const GRANT: GrantKind;
    /// The exclusive limit for the data size.
    const BYTES_LIMIT: usize;
    /// Whether Docker's spec has the field `Driver`.
    const HAS_DRIVER: bool;
    const FILTERS: &'static [&'static str];

    fn get(state: &State, id: Self) -> Option<&Arc<PayloadObject<Self>>>;
    fn named<'a>(state: &'a State, name: &str) -> Option<&'a Arc<PayloadObject<Self>>>;
    fn all(state: &State) -> impl Iterator<Item = &Arc<PayloadObject<Self>>>;
    fn into_object(object: Arc<PayloadObject<Self>>) -> Object;
    fn is_used(self, container: &ContainerSpec) -> bool;
}

impl PayloadKind for SecretId {
    const NOUN: &'static str = "secret";
    const GRANT: GrantKind = GrantKind::Secret;
    const BYTES_LIMIT: usize = 512_000;
    const HAS_DRIVER: bool = true;
    const FILTERS: &'static [&'static str] = &["id", "label", "name", "names"];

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

    fn is_used(self, container: &ContainerSpec) -> bool {
        container.secrets.iter().any(|reference| reference.secret_id == self.as_str())
    }
}

impl PayloadKind for ConfigId {
    const NOUN: &'static str = "config";
    const GRANT: GrantKind = GrantKind::Config;
    const BYTES_LIMIT: usize = swarm_types::limits::CONFIG_BYTES_END;
    const HAS_DRIVER: bool = false;
    const FILTERS: &'static [&'static str] = &["id", "label", "name"];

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

    fn is_used(self, container: &ContainerSpec) -> bool {
        container.configs.iter().any(|reference| reference.config_id == self.as_str())
    }
}
