//! Creates the services of a group in our cluster, parked. Nothing stops here.

use super::mover::Mover;
use super::orchestrator::Orchestrator;
use super::ports::prepare_ports;
use super::signals::announce;
use crate::adoption_journal::{GroupRecord, GroupState, Journal};
use crate::hosts::SwarmHost;
use crate::inventory::FindLogin;
use crate::standalone::{self, Direction};
use crate::{copy, data};
use futures_util::{StreamExt as _, future::join_all};
use serde_json::json;
use swarm_adopt::transfer::{Side, parking, record_services};
use swarm_adopt::{Group, Handover, IdMap, ServicePlan};
use swarm_client::RequestBuilder;
use swarm_console::error::{CliError, CliResult};
use swarm_console::output::warn;
use swarm_console::wait::{REQUEST_TIMEOUT, within};

/// Returns the index of the group in the journal.
pub(crate) async fn prepare_group(
    mover: Mover<'_>,
    journal: &mut Journal,
    group: &Group,
    ids: &IdMap,
    find_login: FindLogin<'_>,
) -> CliResult<usize> {
    announce(&format!("{}: preparing", group.name));
    let hosts = mover.hosts;
    let swarm = Orchestrator::new(hosts, Side::Swarm);

    let mut services = record_services(group);
    for service in &services {
        if swarm.find(&service.name).await?.is_some() {
            return Err(format!(
                "Swarm has another service with the name {}: remove it",
                service.name
            )
            .into());
        }
    }

    let record = GroupRecord {
        name: group.name.clone(),
        state: GroupState::In(Side::Docker),
        services: services.clone(),
        docker_ids: group.services.iter().map(|service| service.docker_id).collect(),
        containers: standalone::observe(hosts, &group.networks, Direction::ToSwarm, &[]).await?,
        networks: group.networks.clone(),
    };
    let index = journal.adoption.groups.len();
    journal.commit(|adoption| adoption.groups.push(record))?;

    standalone::reserve(hosts, &journal.adoption.groups[index].containers, Direction::ToSwarm)
        .await?;
    prepare_ports(swarm, &services).await?;

    for (service, record) in group.services.iter().zip(&mut services) {
        create_service(mover, service, ids, find_login)
            .await
            .map_err(|error| error.context(&format!("service {}", record.name)))?;
        let created = swarm.require(&record.name).await?;
        record.swarm_digest = parking::digest_spec(&created.spec, &record.anonymous_mounts);
    }
    journal.commit(|adoption| adoption.groups[index].services = services)?;
    Ok(index)
}

async fn create_service(
    mover: Mover<'_>,
    service: &ServicePlan,
    ids: &IdMap,
    find_login: FindLogin<'_>,
) -> CliResult {
    let local = mover.hosts.local();
    let auth = copy::registry_auth(find_login, &service.spec)?;
    let auth = auth.as_ref().map(swarm_types::RegistryAuth::header);

    if matches!(service.handover, Handover::StopFirst { .. }) && service.running_tasks > 0 {
        ensure_image(mover, service, auth).await?;
    }
    data::prepare_data(mover.hosts, ids, service).await?;

    let mut spec = json!(ids.translate(&service.spec).map_err(|error| error.to_string())?);
    if service.handover != Handover::Idle {
        parking::park(&mut spec);
    }

    let request = authorize(local.agent.post("/services/create"), auth).unversioned().json(&spec);
    within(REQUEST_TIMEOUT, request.finish()).await
}

/// Pulls the image of a service that stops before it starts. A service without data needs it on one
/// host, and may not fit the others.
async fn ensure_image(mover: Mover<'_>, service: &ServicePlan, auth: Option<&str>) -> CliResult {
    let Some(container) = &service.spec.task_template.container_spec else { return Ok(()) };
    let image = &container.image;
    let hosts = mover.hosts.iter().filter(|host| {
        service.data_nodes.is_empty() || service.data_nodes.contains(&host.record.docker_node_id)
    });
    let results = join_all(hosts.map(async |host| {
        let pulled = within(mover.timeout, pull_if_missing(host, image, auth)).await;
        pulled.map_err(|error| error.context(&format!("cannot pull {image} on {}", host.name())))
    }))
    .await;

    let can_start = service.data_nodes.is_empty() && results.iter().any(Result::is_ok);
    let failures = Vec::from_iter(results.into_iter().filter_map(Result::err));
    if !can_start {
        return CliError::join(failures);
    }

    failures.iter().for_each(|failure| warn(&format!("WARNING: {failure}")));
    Ok(())
}

async fn pull_if_missing(host: &SwarmHost, image: &str, auth: Option<&str>) -> CliResult {
    let inspect = || host.docker.get(&format!("/images/{image}/json")).finish();
    match inspect().await {
        Err(error) if error.is_not_found() => {}
        result => return Ok(result?),
    }

    // Without a tag the engine pulls all tags.
    let has_tag = image.rsplit('/').next().is_some_and(|name| name.contains(':'));
    let tag = if has_tag { "" } else { ":latest" };
    let mut progress = authorize(host.docker.post("/images/create"), auth)
        .query("fromImage", format!("{image}{tag}"))
        .send()
        .await?
        .stream();
    while progress.next().await.transpose()?.is_some() {}

    Ok(inspect().await?)
}

fn authorize(request: RequestBuilder, auth: Option<&str>) -> RequestBuilder {
    match auth {
        Some(auth) => request.header("X-Registry-Auth", auth),
        None => request,
    }
}
