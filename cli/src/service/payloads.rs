//! Resolves the secret and config names on the command line to references with ids.

use super::flags::{CredentialFlag, FileFlag};
use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use crate::query::Filters;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use swarm_types::{ConfigReference, ContainerSpec, SecretReference};

/// The id and name of a secret or config.
#[derive(Deserialize)]
struct PayloadSummary {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "Spec")]
    spec: SpecName,
}

#[derive(Deserialize)]
struct SpecName {
    #[serde(rename = "Name", default)]
    name: String,
}

pub(super) struct ReferenceChanges<'a> {
    pub(super) add: &'a [FileFlag],
    pub(super) remove: &'a [String],
}

/// Removes and adds secrets. Fails if a new secret does not exist or two new secrets share a
/// target.
pub(super) async fn secrets(
    change: ReferenceChanges<'_>,
    container: &mut ContainerSpec,
    cli: &Cli,
) -> CliResult {
    container.secrets.retain(|secret| !change.remove.contains(&secret.secret_name));

    let ids = resolve_ids("secret", change.add, cli).await?;
    for FileFlag { source, file } in change.add.iter().cloned() {
        container.secrets.push(SecretReference {
            secret_id: ids[&source].clone(),
            secret_name: source,
            file: Some(file),
        });
    }
    Ok(())
}

/// Like [`secrets`], for configs.
pub(super) async fn configs(
    change: ReferenceChanges<'_>,
    container: &mut ContainerSpec,
    cli: &Cli,
) -> CliResult {
    container.configs.retain(|config| !change.remove.contains(&config.config_name));

    let ids = resolve_ids("config", change.add, cli).await?;
    for FileFlag { source, file } in change.add.iter().cloned() {
        container.configs.push(ConfigReference {
            config_id: ids[&source].clone(),
            config_name: source,
            file: Some(file),
            runtime: None,
        });
    }
    Ok(())
}

/// Sets or removes the Windows credential spec.
pub(super) async fn credential(
    flag: Option<&CredentialFlag>,
    container: &mut ContainerSpec,
    cli: &Cli,
) -> CliResult {
    let Some(flag) = flag else { return Ok(()) };

    let ids = ids_by_name("config", flag.config().into_iter(), cli).await?;
    let id = match flag.config() {
        Some(name) => ids
            .get(name)
            .map(String::as_str)
            .ok_or_else(|| CliError::new(format!("config not found: {name}")))?,
        None => "",
    };

    flag.apply(container, id);
    Ok(())
}

/// Returns ids by name. Fails on unknown names and duplicate targets.
async fn resolve_ids(
    kind: &str,
    given: &[FileFlag],
    cli: &Cli,
) -> CliResult<BTreeMap<String, String>> {
    let mut targets = BTreeSet::new();
    if let Some(duplicate) = given.iter().find(|flag| !targets.insert(&flag.file.name)) {
        return Err(CliError::new(format!(
            "duplicate {kind} target for {} not allowed",
            duplicate.source
        )));
    }

    let ids = ids_by_name(kind, given.iter().map(|flag| flag.source.as_str()), cli).await?;
    match given.iter().find(|flag| !ids.contains_key(&flag.source)) {
        Some(missing) => Err(CliError::new(format!("{kind} not found: {}", missing.source))),
        None => Ok(ids),
    }
}

/// Returns the ids of the existing secrets or configs among `names`. Sends no request if `names` is
/// empty.
async fn ids_by_name(
    kind: &str,
    names: impl Iterator<Item = &str>,
    cli: &Cli,
) -> CliResult<BTreeMap<String, String>> {
    let mut filters = Filters::default();
    let mut names = names.peekable();
    if names.peek().is_none() {
        return Ok(BTreeMap::new());
    }

    names.for_each(|name| filters.add("name", name));
    let stored: Vec<PayloadSummary> = cli.api.get(&filters.url(&format!("/{kind}s"), &[])).await?;
    Ok(stored.into_iter().map(|stored| (stored.spec.name, stored.id)).collect())
}
