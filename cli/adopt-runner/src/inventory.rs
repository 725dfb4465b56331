//! Reads Docker's swarm from its local manager and from the engine of each host. Changes nothing.

use super::hosts::{SwarmHost, SwarmHosts, on_each, read};
use super::{adoption_journal::Adoption, secrets};
use futures_util::{StreamExt as _, stream};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use swarm_adopt::{
    Choices, DockerTask, EngineInventory, EngineVolume, HELPER_LABEL, Inventory, Plan,
    plan_adoption, transfer::Side,
};
use swarm_client::Client;
use swarm_console::error::CliResult;
use swarm_console::output::warn;
use swarm_console::response::decode;
use swarm_types::{
    Availability, Config, Network, RegistryAuth, SCOPE_SWARM, Swarm, validate::ImageReference,
};

/// An image stays unpinned if its registry needs longer.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(5);
const CONCURRENT_QUERIES_MAX: usize = 8;

/// Returns the operator's login for the registry of an image, or `None` if none is stored.
pub type FindLogin<'a> = &'a dyn Fn(&str) -> CliResult<Option<RegistryAuth>>;

#[derive(clap::Args, Debug, Clone, Default)]
pub struct ChoiceFlags {
    /// Take the value of a secret from a file (format: SECRET=FILE)
    #[arg(long, value_name = "list", value_parser = parse_pair)]
    secret_file: Vec<(String, String)>,
    /// Name the node with the current copy of a volume (format: VOLUME=NODE)
    #[arg(long, value_name = "list", value_parser = parse_pair)]
    volume_node: Vec<(String, String)>,
    /// Start a service on new anonymous volumes
    #[arg(long, value_name = "list")]
    renew_anonymous_volumes: Vec<String>,
}

fn parse_pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() && !value.is_empty() => {
            Ok((name.to_owned(), value.to_owned()))
        }
        _ => Err("expected two names with = between them".to_owned()),
    }
}

/// The services that have moved cause no blocker, and neither do the nodes that the adoption has
/// paused.
pub(super) async fn read_plan(
    find_login: FindLogin<'_>,
    hosts: &SwarmHosts,
    flags: &ChoiceFlags,
    adoption: &Adoption,
) -> CliResult<Plan> {
    let choices = Choices {
        secret_files: flags
            .secret_file
            .iter()
            .map(|(name, file)| (name.clone(), file.into()))
            .collect(),
        volume_nodes: flags.volume_node.iter().cloned().collect(),
        renew_anonymous_volumes: flags.renew_anonymous_volumes.iter().cloned().collect(),
    };

    // An unusable file fails the plan, before the adoption needs its value.
    for file in choices.secret_files.values() {
        secrets::read_file(file)?;
    }

    let mut inventory = hosts.local().run_step(read_manager(hosts.local())).await?;
    for node in
        inventory.nodes.iter_mut().filter(|node| node.spec.availability == Availability::Pause)
    {
        let earlier =
            adoption.pauses.get(&Side::Docker).and_then(|pause| pause.availabilities.get(&node.id));
        node.spec.availability = earlier.copied().unwrap_or(Availability::Pause);
    }

    let images: BTreeSet<&str> = inventory
        .services
        .iter()
        .filter_map(|service| service["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"].as_str())
        .collect();
    let engines = on_each(hosts.iter(), async |host| {
        Ok((host.record.docker_node_id, read_engine(&host.docker, &images).await?))
    })
    .await?;

    let mut logins = BTreeMap::new();
    for image in images {
        if let Some(login) = find_login(image)? {
            logins.insert(image.to_owned(), login);
        }
    }

    inventory.engines.extend(engines);
    inventory.registry_digests = read_digests(hosts, &inventory, &logins).await?;
    inventory.images_with_login.extend(logins.into_keys());
    Ok(plan_adoption(&inventory, &choices, &adoption.moved_services()))
}

async fn read_manager(local: &SwarmHost) -> CliResult<Inventory> {
    let docker = &local.docker;
    let swarm: Swarm = read(docker, "/swarm").await?;

    // The engine omits the fields that are newer than the version of a request.
    let mut services: Vec<Value> = docker.get("/services").unversioned().fetch().await?;
    services.retain(|service| service["Spec"]["Labels"][HELPER_LABEL].is_null());
    let mut configs: Vec<Config> = read(docker, "/configs").await?;
    configs.retain(|config| !config.spec.labels.contains_key(HELPER_LABEL));

    Ok(Inventory {
        cluster: swarm.id,
        has_external_ca: !swarm.spec.ca_config.external_cas.is_empty(),
        local_node: local.record.docker_node_id,
        nodes: read(docker, "/nodes").await?,
        tasks: read(docker, "/tasks").await?,
        networks: read_networks(docker, &services).await?,
        secrets: read(docker, "/secrets").await?,
        services,
        configs,
        engines: BTreeMap::new(),
        registry_digests: BTreeMap::new(),
        images_with_login: BTreeSet::new(),
    })
}

async fn read_networks(docker: &Client, services: &[Value]) -> CliResult<Vec<Network>> {
    let mut networks: Vec<Network> = read(docker, "/networks").await?;
    networks.retain(|network| network.scope == SCOPE_SWARM);

    // The list lacks the ids that the swarm has for `host` and `bridge`.
    let lists = services.iter().flat_map(|service| {
        [&service["Spec"]["Networks"], &service["Spec"]["TaskTemplate"]["Networks"]]
    });
    let attachments = lists.filter_map(Value::as_array).flatten();
    for id in attachments.filter_map(|attachment| attachment["Target"].as_str()) {
        let is_listed = networks.iter().any(|network| network.id == id);
        if !is_listed
            && let Some(network) = find::<Network>(docker, &format!("/networks/{id}")).await?
        {
            networks.push(Network { id: id.to_owned(), ..network });
        }
    }
    Ok(networks)
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct VolumeList {
    volumes: Vec<EngineVolume>,
    warnings: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct InspectedImage {
    id: String,
    repo_digests: Vec<String>,
}

async fn read_engine(docker: &Client, images: &BTreeSet<&str>) -> CliResult<EngineInventory> {
    let containers = read(docker, "/containers/json?all=1").await?;
    let VolumeList { volumes, warnings } = read(docker, "/volumes").await?;
    if !warnings.is_empty() {
        return Err(format!("the list of volumes is incomplete: {}", warnings.join("; ")).into());
    }

    let mut image_ids = BTreeMap::new();
    for name in images.iter().filter(|name| is_unpinned(name)) {
        let path = format!("/images/{name}/json");
        if let Some(image) = find::<InspectedImage>(docker, &path).await? {
            image_ids.insert((*name).to_owned(), image.id);
        }
    }

    Ok(EngineInventory {
        containers,
        volumes: volumes.into_iter().map(|volume| (volume.name.clone(), volume)).collect(),
        image_ids,
    })
}

fn is_unpinned(image: &str) -> bool {
    ImageReference::parse(image).is_ok_and(|image| image.digest.is_none())
}

/// A new task would pull whatever its tag names by then.
async fn read_digests(
    hosts: &SwarmHosts,
    inventory: &Inventory,
    logins: &BTreeMap<String, RegistryAuth>,
) -> CliResult<BTreeMap<(String, String), String>> {
    let locate = |task: &DockerTask| {
        let image_id = inventory.container_of(task)?.image_id.clone();
        Some(((task.image().to_owned(), image_id), task.node_id?))
    };
    let running: BTreeMap<_, _> = inventory
        .tasks
        .iter()
        .filter(|task| task.is_running() && is_unpinned(task.image()))
        .filter_map(locate)
        .collect();

    let queries = stream::iter(running).map(async |((name, id), node)| {
        let host = hosts.get(node)?;
        let path = format!("/images/{}/json", swarm_engine_api::percent_encode(&id));
        let image = host.run_step(find(&host.docker, &path)).await?.unwrap_or_default();
        let digest = confirm_digest(&hosts.local().docker, &name, image, logins.get(&name)).await;
        Ok(digest.map(|digest| ((name, id), digest)))
    });

    let results = queries.buffered(CONCURRENT_QUERIES_MAX).collect::<Vec<CliResult<_>>>().await;
    results.into_iter().filter_map(Result::transpose).collect()
}

/// Asks the registry, because the containerd store also reports a digest for a local build.
async fn confirm_digest(
    docker: &Client,
    name: &str,
    image: InspectedImage,
    login: Option<&RegistryAuth>,
) -> Option<String> {
    let named = ImageReference::parse(name).ok()?;
    let mut pulled = image.repo_digests.iter().filter_map(|text| ImageReference::parse(text).ok());
    let digest =
        pulled.find(|other| other.domain == named.domain && other.path == named.path)?.digest?;

    let request = docker
        .get(&format!("/distribution/{name}@{digest}/json"))
        .header("X-Registry-Auth", login.map_or("", RegistryAuth::header));
    let is_confirmed =
        matches!(tokio::time::timeout(REGISTRY_TIMEOUT, request.finish()).await, Ok(Ok(())));
    if is_confirmed {
        return Some(digest);
    }

    if digest != image.id {
        warn(&format!(
            "WARNING: the registry does not confirm the digest of {name}, so the new tasks may \
             pull a newer image."
        ));
    }
    None
}

async fn find<T: DeserializeOwned>(docker: &Client, path: &str) -> CliResult<Option<T>> {
    match docker.get(path).send().await {
        Err(error) if error.is_not_found() => Ok(None),
        response => decode(&response?.bytes().await?).map(Some),
    }
}
