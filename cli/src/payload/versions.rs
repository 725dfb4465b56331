//! Describes the versions of secrets and configs, and the services that run them.

use super::kind::PayloadKind;
use crate::cli::{Cli, decode};
use crate::error::CliResult;
use std::collections::BTreeMap;
use swarm_client::paths;
use swarm_types::deploy::PayloadUsage;

/// The usage by id. An object without an entry is at version 1 and unused.
#[derive(Default)]
pub(super) struct VersionList(BTreeMap<String, PayloadUsage>);

impl VersionList {
    /// The list is empty on Docker Swarm, and behind a proxy that permits only Docker's paths.
    pub(super) async fn fetch(kind: PayloadKind, cli: &Cli) -> CliResult<Self> {
        let path = if kind == PayloadKind::Secret {
            paths::LIST_SECRET_VERSIONS
        } else {
            paths::LIST_CONFIG_VERSIONS
        };
        let Some(text) = cli.api.find_permitted_text(path).await? else {
            return Ok(Self::default());
        };

        let list: Vec<PayloadUsage> = decode(text.as_bytes())?;
        Ok(Self(list.into_iter().map(|usage| (usage.id.clone(), usage)).collect()))
    }

    pub(super) fn current(&self, id: &str) -> u64 {
        self.0.get(id).map_or(1, |usage| usage.current)
    }

    /// Whether the service or one of its tasks has this version or a later one. Also true if the
    /// service no longer uses the object.
    pub(super) fn has_reached(&self, id: &str, service: &str, number: u64) -> bool {
        self.0
            .get(id)
            .and_then(|usage| usage.services.get(service))
            .is_none_or(|numbers| numbers.iter().any(|own| *own >= number))
    }

    pub(super) fn has_changed(&self, id: &str) -> bool {
        self.0.get(id).is_some_and(|usage| {
            usage.current > 1 || usage.services.values().flatten().any(|number| *number > 1)
        })
    }

    /// Returns a text such as `db (v1), web (v1, v2)`.
    pub(super) fn services(&self, id: &str) -> String {
        Vec::from_iter(self.service_entries(id)).join(", ")
    }

    /// Returns the lines for `inspect --pretty`, each after a line end.
    pub(super) fn pretty(&self, id: &str) -> String {
        if !self.has_changed(id) {
            return String::new();
        }

        let heading = format!("\nVersion:           {}\nServices:", self.current(id));
        self.service_entries(id).fold(heading, |text, entry| format!("{text}\n - {entry}"))
    }

    fn service_entries(&self, id: &str) -> impl Iterator<Item = String> {
        let services = self.0.get(id).into_iter().flat_map(|usage| &usage.services);
        services.map(|(name, numbers)| {
            let versions = Vec::from_iter(numbers.iter().map(|number| format!("v{number}")));
            format!("{name} ({})", versions.join(", "))
        })
    }
}
