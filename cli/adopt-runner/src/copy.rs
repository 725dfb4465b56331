//! Copies the networks, secrets and configs into our cluster. A second run creates only what is
//! missing.

use super::hosts::{SwarmHost, SwarmHosts, read};
use super::inventory::FindLogin;
use super::{cluster, secrets};
use ipnet::IpNet;
use serde::Serialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use swarm_adopt::{IdMap, PayloadPlan, Plan};
use swarm_console::error::{CliError, CliResult};
use swarm_console::wait::require;
use swarm_types::{
    Config, Ipam, Network, NetworkCreate, Payload, PayloadObject, PayloadSpec, RegistryAuth,
    SCOPE_SWARM, ServiceSpec, validate::overlap,
};

pub(super) async fn copy_objects(hosts: &SwarmHosts, plan: &Plan) -> CliResult<IdMap> {
    let local = hosts.local();
    local.run_step(copy_networks(local, &plan.networks)).await?;

    for config in missing_payloads(local, "config", &plan.configs).await? {
        let original: Config =
            read(&local.docker, &format!("/configs/{}", config.docker_id)).await?;
        create_payload(local, "config", config, original.spec.data).await?;
    }

    let mut unread = Vec::new();
    for secret in missing_payloads(local, "secret", &plan.secrets).await? {
        match &secret.file {
            Some(file) => {
                create_payload(local, "secret", secret, secrets::read_file(file)?).await?
            }
            None => unread.push(secret),
        }
    }
    let values = secrets::read_values(hosts, plan, &unread).await?;
    for (secret, value) in unread.iter().zip(values) {
        create_payload(local, "secret", secret, value).await?;
    }

    Ok(IdMap {
        nodes: cluster::node_ids(hosts).await?,
        secrets: read_ids(local, "/secrets").await?,
        configs: read_ids(local, "/configs").await?,
    })
}

/// Returns the operator's login, as `--with-registry-auth` does.
pub(super) fn registry_auth(
    find_login: FindLogin<'_>,
    spec: &ServiceSpec,
) -> CliResult<Option<RegistryAuth>> {
    let Some(container) = &spec.task_template.container_spec else { return Ok(None) };
    find_login(&container.image)
}

async fn copy_networks(local: &SwarmHost, planned: &[NetworkCreate]) -> CliResult {
    let mut present: Vec<Network> = read(&local.agent, "/networks").await?;
    present.retain(|network| network.scope == SCOPE_SWARM);

    // An unsuitable ingress network is deleted only while our cluster has no service.
    if let Some(index) =
        present.iter().position(|network| network.ingress && !suits_as_ingress(network, planned))
        && read::<Vec<Value>>(&local.agent, "/services").await?.is_empty()
    {
        local.agent.delete(&format!("/networks/{}", present.remove(index).id)).finish().await?;
    }

    for network in planned {
        match present.iter().find(|copy| copy.name == network.name) {
            Some(copy) => require(
                copy.ingress || is_copy_of(copy, network),
                outdated("network", &network.name),
            )?,
            None => create(local, "network", &network.name, network).await?,
        }
    }
    Ok(())
}

/// A new cluster has an ingress network with default settings.
fn suits_as_ingress(ours: &Network, planned: &[NetworkCreate]) -> bool {
    let has_options = |network: &NetworkCreate| {
        network.options.iter().all(|(name, value)| ours.options.get(name) == Some(value))
    };
    let mut taken = planned
        .iter()
        .filter(|network| !network.ingress)
        .flat_map(|network| &network.ipam)
        .flat_map(subnets);

    let is_planned = planned.iter().any(|network| {
        network.ingress
            && is_copy_of(ours, network)
            && has_options(network)
            && network.labels == ours.labels
    });
    is_planned && !taken.any(|subnet| subnets(&ours.ipam).iter().any(|own| overlap(own, &subnet)))
}

fn is_copy_of(ours: &Network, planned: &NetworkCreate) -> bool {
    ours.name == planned.name
        && ours.driver == planned.driver
        && ours.internal == planned.internal
        && ours.attachable == planned.attachable
        && planned.ipam.iter().all(|ipam| subnets(ipam).is_subset(&subnets(&ours.ipam)))
}

fn subnets(ipam: &Ipam) -> BTreeSet<IpNet> {
    ipam.config
        .iter()
        .filter_map(|config| config.subnet.parse::<IpNet>().ok())
        .map(|subnet| subnet.trunc())
        .collect()
}

/// Docker never changes the data of an object, so a copy is outdated only if the original is newer.
async fn missing_payloads<'a>(
    local: &SwarmHost,
    kind: &str,
    planned: &'a [PayloadPlan],
) -> CliResult<Vec<&'a PayloadPlan>> {
    let copies: Vec<PayloadObject<String>> = read(&local.agent, &format!("/{kind}s")).await?;
    let copied_at: BTreeMap<_, _> =
        copies.into_iter().map(|copy| (copy.spec.name, copy.created_at)).collect();

    for PayloadPlan { spec, created_at, .. } in planned {
        let is_current = copied_at.get(&spec.name).is_none_or(|copied_at| copied_at >= created_at);
        require(is_current, outdated(kind, &spec.name))?;
    }

    Ok(planned.iter().filter(|payload| !copied_at.contains_key(&payload.spec.name)).collect())
}

fn outdated(kind: &str, name: &str) -> String {
    format!(
        "Docker's {kind} {name} has changed since it was copied; run `swarm {kind} rm {name}`, or \
         `swarm adopt undo`"
    )
}

async fn create_payload(
    local: &SwarmHost,
    kind: &str,
    payload: &PayloadPlan,
    data: Payload,
) -> CliResult {
    let spec = PayloadSpec { data, driver: None, ..payload.spec.clone() };
    local.run_step(create(local, kind, &payload.spec.name, &spec)).await
}

async fn create(local: &SwarmHost, kind: &str, name: &str, body: &impl Serialize) -> CliResult {
    let created = local.agent.post(&format!("/{kind}s/create")).json(body).finish().await;
    created
        .map_err(|error| CliError::from(error).context(&format!("could not create {kind} {name}")))
}

async fn read_ids(local: &SwarmHost, path: &str) -> CliResult<BTreeMap<String, String>> {
    let objects: Vec<PayloadObject<String>> = read(&local.agent, path).await?;
    Ok(objects.into_iter().map(|object| (object.spec.name, object.id)).collect())
}
