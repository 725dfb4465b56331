//! The agent's secrets, configs and registry credentials. They stay in memory only. A restarted
//! agent receives them again in the complete assignment that starts each session.

use crate::PayloadDelta;
use std::{collections::BTreeMap, sync::Arc};
use swarm_types::{
    Config, ConfigId, PayloadSpec, PayloadVersionId, RegistryAuth, Secret, SecretId, SpecId,
};

#[derive(Debug, Clone, Default, PartialEq)]
pub struct PayloadCache {
    pub secrets: BTreeMap<SecretId, Arc<Secret>>,
    pub configs: BTreeMap<ConfigId, Arc<Config>>,
    /// The versions after the first.
    pub versions: BTreeMap<PayloadVersionId, Arc<PayloadSpec>>,
    pub registry_auths: BTreeMap<SpecId, Arc<RegistryAuth>>,
    /// Whether a complete assignment has arrived. From then on, a template that is missing from
    /// `registry_auths` has no credentials.
    pub complete: bool,
}

impl PayloadCache {
    #[must_use]
    pub fn get(&self, id: PayloadVersionId) -> Option<&PayloadSpec> {
        if id.number != 1 {
            return self.versions.get(&id).map(Arc::as_ref);
        }

        let secret = self.secrets.get(&id.payload.into()).map(|secret| &secret.spec);
        secret.or_else(|| self.configs.get(&id.payload.into()).map(|config| &config.spec))
    }

    /// A complete delta replaces the cache. Returns whether the cache changed.
    pub fn apply(&mut self, complete: bool, delta: PayloadDelta) -> bool {
        let before = self.clone();
        if complete {
            *self = Self { complete, ..Self::default() };
        }

        for id in &delta.secrets_removed {
            self.secrets.remove(id);
        }
        for id in &delta.configs_removed {
            self.configs.remove(id);
        }
        for id in &delta.registry_auths_removed {
            self.registry_auths.remove(id);
        }
        for id in &delta.versions_removed {
            self.versions.remove(id);
        }

        self.versions.extend(delta.versions);
        self.registry_auths.extend(delta.registry_auths);
        self.secrets.extend(delta.secrets.into_iter().map(|secret| (secret.id, secret)));
        self.configs.extend(delta.configs.into_iter().map(|config| (config.id, config)));

        *self != before
    }
}

impl PayloadDelta {
    /// Splits the secrets and configs into parts of up to `bytes`, with at least one object each.
    /// Keeps the first part and returns the rest.
    pub fn split_off(&mut self, bytes: usize) -> Vec<Self> {
        let secrets = std::mem::take(&mut self.secrets);
        let configs = std::mem::take(&mut self.configs);

        let mut parts = vec![Self::default()];
        let mut filled = 0;
        let mut part_for = |length: usize, parts: &mut Vec<Self>| {
            if filled > 0 && filled + length > bytes {
                parts.push(Self::default());
                filled = 0;
            }
            filled += length;
            parts.len() - 1
        };

        for secret in secrets {
            let part = part_for(secret.spec.data.bytes().len(), &mut parts);
            parts[part].secrets.push(secret);
        }
        for config in configs {
            let part = part_for(config.spec.data.bytes().len(), &mut parts);
            parts[part].configs.push(config);
        }
        for (id, spec) in std::mem::take(&mut self.versions) {
            let part = part_for(spec.data.bytes().len(), &mut parts);
            parts[part].versions.push((id, spec));
        }

        let first = parts.remove(0);
        self.versions = first.versions;
        self.secrets = first.secrets;
        self.configs = first.configs;
        parts
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_types::{PayloadObject, PayloadSpec, Timestamp, Version};

    fn secret(n: u8) -> Arc<Secret> {
        let created_at = Timestamp::default();
        let updated_at = Timestamp::default();
        let spec = PayloadSpec { data: vec![n].into(), ..PayloadSpec::default() };
        Arc::new(PayloadObject {
            id: SecretId::from_random([n; 16]),
            version: Version::default(),
            created_at,
            updated_at,
            spec,
        })
    }

    #[test]
    fn a_large_delta_is_split() {
        let id = secret(9).id;
        let all = PayloadDelta {
            secrets: (1..=5).map(secret).collect(),
            secrets_removed: vec![id],
            ..PayloadDelta::default()
        };
        let mut first = all.clone();
        let rest = first.split_off(2);
        assert_eq!(
            std::iter::once(&first).chain(&rest).map(|part| part.secrets.len()).collect::<Vec<_>>(),
            [2, 2, 1]
        );
        assert_eq!(
            (first.secrets_removed.len(), rest[0].secrets_removed.len()),
            (1, 0),
            "removals stay in the first part"
        );
        let mut cache = PayloadCache::default();
        let mut whole = PayloadCache::default();
        cache.apply(true, first);
        for part in rest {
            cache.apply(false, part);
        }
        whole.apply(true, all.clone());
        assert_eq!(cache, whole);
        let mut fits = all.clone();
        assert!(fits.split_off(5).is_empty() && fits == all);
        assert_eq!(PayloadDelta::default().split_off(5), []);
    }

    #[test]
    fn deltas_add_and_remove_payloads() {
        let mut cache = PayloadCache::default();
        assert!(cache.apply(
            true,
            PayloadDelta { secrets: vec![secret(1), secret(2)], ..PayloadDelta::default() }
        ));
        assert!(!cache.apply(false, PayloadDelta::default()));
        let change = PayloadDelta {
            secrets: vec![secret(3)],
            secrets_removed: vec![secret(1).id],
            ..PayloadDelta::default()
        };
        assert!(cache.apply(false, change));
        assert_eq!(cache.secrets.keys().copied().collect::<Vec<_>>(), [secret(2).id, secret(3).id]);
        assert!(cache.apply(true, PayloadDelta::default()));
        assert_eq!(cache, PayloadCache { complete: true, ..PayloadCache::default() });
    }
}
