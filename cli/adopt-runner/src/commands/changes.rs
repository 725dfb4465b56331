//! Finds what the operator has changed in either swarm since the adoption began.

use crate::adoption_journal::{Adoption, GroupState};
use crate::hosts::SwarmHosts;
use crate::transfer::{Orchestrator, StoredObject};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use swarm_adopt::transfer::{Concurrency, Side, parking};
use swarm_client::paths;
use swarm_console::error::{CliError, CliResult};
use swarm_console::output::warn;
use swarm_types::access::StackStatus;

/// Fails if Docker runs a service that has moved, as it does after a `docker stack deploy`.
pub(super) async fn check_parked_services(hosts: &SwarmHosts, adoption: &Adoption) -> CliResult {
    let mut failures = Vec::new();
    let moved = adoption.groups.iter().filter(|group| group.state == GroupState::In(Side::Swarm));
    for service in moved.flat_map(|group| &group.services) {
        let name = &service.name;
        let Some(stored) = Orchestrator::new(hosts, Side::Docker).find(name).await? else {
            continue;
        };

        if service.concurrency != Concurrency::Idle && !parking::is_parked(&stored.spec) {
            let command = parking::park_command(&stored.spec);
            let problem = format!(
                "service {name} has moved, but was deployed in Docker again: run `{command}`, or \
                 `swarm adopt undo`"
            );
            failures.push(problem.into());
        } else if !service.matches(&stored.spec, &service.docker_digest) {
            warn(&format!(
                "WARNING: service {name} was changed in Docker after its move, and Swarm lacks \
                 that change"
            ));
        }
    }
    CliError::join(failures)
}

pub(super) struct SwarmChanges {
    pub(super) lines: Vec<String>,
    pub(super) new_services: Vec<String>,
}

pub(super) async fn list_swarm_changes(
    hosts: &SwarmHosts,
    adoption: &Adoption,
) -> CliResult<SwarmChanges> {
    let mut lines = compare(&adoption.baseline, &digest_objects(hosts, adoption).await?);
    let services: Vec<StoredObject> =
        Orchestrator::new(hosts, Side::Swarm).get("/services").await?;
    let mut specs: BTreeMap<&str, &Value> =
        services.iter().map(|service| (service.name(), &service.spec)).collect();

    let recorded = adoption
        .groups
        .iter()
        .flat_map(|group| group.services.iter().map(move |service| (group, service)));
    for (group, service) in recorded {
        let spec = specs.remove(service.name.as_str());
        if group.state == GroupState::In(Side::Docker) {
            continue;
        }

        let should_run =
            group.state == GroupState::In(Side::Swarm) && service.concurrency != Concurrency::Idle;
        let change = match spec {
            None => "removed",
            Some(spec) if !service.matches(spec, &service.swarm_digest) => "changed",
            Some(spec) if should_run && parking::is_parked(spec) => "changed",
            Some(_) => continue,
        };
        lines.push(format!("service {}: {change}", service.name));
    }

    // The journal knows none of the remaining services.
    lines.extend(specs.keys().map(|name| format!("service {name}: created")));
    Ok(SwarmChanges { lines, new_services: specs.into_keys().map(str::to_owned).collect() })
}

/// Returns a digest for each object of our cluster except the services, under a key such as
/// `secret NAME`.
pub(super) async fn digest_objects(
    hosts: &SwarmHosts,
    adoption: &Adoption,
) -> CliResult<BTreeMap<String, String>> {
    /// The kind, the path of the list, the name, and the fields that only an operator changes.
    const KINDS: [(&str, &str, &str, &[&str]); 5] = [
        ("node", "/nodes", "/Description/Hostname", &["Spec"]),
        ("network", "/networks", "/Name", &["Id"]),
        ("secret", "/secrets", "/Spec/Name", &["ID", "UpdatedAt"]),
        ("config", "/configs", "/Spec/Name", &["ID", "UpdatedAt"]),
        ("user", paths::LIST_USERS, "/Name", &[]),
    ];

    let swarm = Orchestrator::new(hosts, Side::Swarm);
    let mut settings = swarm.get::<StoredObject>("/swarm").await?.spec;
    let labels = settings["Labels"].as_object().into_iter().flatten();
    settings["Labels"] = labels
        .filter(|(key, _)| !key.starts_with("swarm.adopt"))
        .map(|label| json!(label))
        .collect();
    let mut digests =
        BTreeMap::from([("settings of the cluster".to_owned(), parking::digest(settings))]);

    for (kind, path, name, fields) in KINDS {
        let mut objects: Vec<Value> = swarm.get(path).await?;
        objects.retain(|object| kind != "network" || object["Scope"] == "swarm");
        for object in &mut objects {
            // A pause by the adoption is no change by the operator.
            let mut paused = adoption.pauses.values().flat_map(|pause| &pause.availabilities);
            if let Some((_, availability)) = paused.find(|(node, _)| object["ID"] == node.as_str())
            {
                object["Spec"]["Availability"] = availability.as_str().into();
            }

            let name = object.pointer(name).and_then(Value::as_str).unwrap_or_default();
            digests.insert(
                format!("{kind} {name}"),
                parking::digest(fields.iter().map(|field| object[field].clone()).collect()),
            );
        }
    }

    let stacks: Vec<StackStatus> = swarm.get(paths::LIST_STACKS).await?;
    for stack in stacks.iter().filter(|stack| stack.policy.is_some()) {
        digests.insert(
            format!("grants and quota of stack {}", stack.name),
            parking::digest(json!(stack.policy)),
        );
    }
    Ok(digests)
}

fn compare(baseline: &BTreeMap<String, String>, current: &BTreeMap<String, String>) -> Vec<String> {
    let removed = baseline
        .keys()
        .filter(|object| !current.contains_key(*object))
        .map(|object| format!("{object}: removed"));
    let differing = current.iter().filter(|(object, digest)| baseline.get(*object) != Some(digest));
    let describe = |object| {
        format!("{object}: {}", if baseline.contains_key(object) { "changed" } else { "created" })
    };
    differing.map(|(object, _)| describe(object)).chain(removed).collect()
}
