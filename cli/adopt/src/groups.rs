//! Forms the groups that move together.

use crate::inventory::Inventory;
use crate::plan::{ContainerPlan, Group, ServicePlan};
use std::collections::BTreeSet;
use swarm_types::{ENGINE_NETWORKS, MountType, STACK_LABEL, ServiceSpec, validate::ImageReference};

/// All users of one resource belong to one group.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum SharedResource {
    Stack(String),
    Network(String),
    Volume(String),
    Traefik,
}

/// The groups without data come first, so that a fault of the new cluster shows where it costs
/// least.
pub(crate) fn form_groups(
    inventory: &Inventory,
    services: Vec<ServicePlan>,
    containers: Vec<ContainerPlan>,
) -> Vec<Group> {
    let services = services.into_iter().map(|service| {
        (resources_of(&service), Group { services: vec![service], ..Group::default() })
    });
    let containers = containers.into_iter().map(|container| {
        (
            container.networks.iter().cloned().map(SharedResource::Network).collect(),
            Group { containers: vec![container], ..Group::default() },
        )
    });

    // Each service and container starts as its own group, and absorbs the groups with which it
    // shares a resource.
    let mut merged: Vec<(BTreeSet<SharedResource>, Group)> = Vec::new();
    for (mut resources, mut group) in services.chain(containers) {
        let related: Vec<_> =
            merged.extract_if(.., |(other, _)| !other.is_disjoint(&resources)).collect();
        for (other_resources, other) in related {
            resources.extend(other_resources);
            group.services.extend(other.services);
            group.containers.extend(other.containers);
        }
        merged.push((resources, group));
    }

    let mut groups: Vec<_> = merged
        .into_iter()
        .map(|(resources, group)| complete_group(inventory, resources, group))
        .collect();
    groups.sort_by_cached_key(|group| {
        let has_data = group.services.iter().any(|service| !service.data_nodes.is_empty());
        (has_data, group.name.clone())
    });
    groups
}

fn resources_of(service: &ServicePlan) -> BTreeSet<SharedResource> {
    let spec = &service.spec;
    let networks = spec
        .task_template
        .networks
        .iter()
        .map(|network| &network.target)
        .filter(|name| !ENGINE_NETWORKS.contains(&name.as_str()));

    let mounts = spec.task_template.container_spec.iter().flat_map(|container| &container.mounts);
    let sources = mounts.filter(|mount| mount.kind == MountType::Volume).map(|mount| &mount.source);
    let volumes = sources
        .filter(|name| !name.is_empty() && !name.contains("{{"))
        .chain(service.volumes.iter().map(|used| &used.volume));

    let mut resources: BTreeSet<_> = networks.cloned().map(SharedResource::Network).collect();
    resources.extend(volumes.cloned().map(SharedResource::Volume));
    resources.extend(spec.labels.get(STACK_LABEL).cloned().map(SharedResource::Stack));
    if is_traefik(spec) || is_routed(spec) {
        resources.insert(SharedResource::Traefik);
    }
    resources
}

fn is_traefik(spec: &ServiceSpec) -> bool {
    spec.task_template.container_spec.iter().any(|container| {
        let has_name = |path: &str| path.rsplit('/').next() == Some("traefik");
        let mut settings = container.command.iter().chain(&container.args).chain(&container.env);

        ImageReference::parse(&container.image).is_ok_and(|image| has_name(&image.path))
            || settings.any(|text| {
                has_name(text)
                    || text.starts_with("--providers.")
                    || text.starts_with("TRAEFIK_PROVIDERS_")
            })
    })
}

fn is_routed(spec: &ServiceSpec) -> bool {
    spec.labels.keys().any(|name| name.to_ascii_lowercase().starts_with("traefik."))
        && spec.labels.get("traefik.enable").is_none_or(|value| value != "false")
}

fn complete_group(
    inventory: &Inventory,
    resources: BTreeSet<SharedResource>,
    mut group: Group,
) -> Group {
    group.services.sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
    group.containers.sort_by(|a, b| a.name.cmp(&b.name));

    let specs = group.services.iter().map(|service| &service.spec);
    let mut names: BTreeSet<&str> =
        specs.map(|spec| spec.labels.get(STACK_LABEL).unwrap_or(&spec.name).as_str()).collect();
    if names.is_empty() {
        names.extend(group.containers.iter().map(|container| container.name.as_str()));
    }
    group.name = Vec::from_iter(names).join(", ");

    for resource in resources {
        if let SharedResource::Network(name) = resource {
            group.networks.push(name);
        }
    }

    for index in 0..group.services.len() {
        group.services[index].calls =
            find_calls(inventory, &group.services[index].spec, &group.services);
    }

    group
}

fn find_calls(
    inventory: &Inventory,
    caller: &ServiceSpec,
    services: &[ServicePlan],
) -> BTreeSet<String> {
    let Some(container) = &caller.task_template.container_spec else { return BTreeSet::new() };

    // A setting such as `DATABASE_URL=postgres://db:5432` has the word `db`.
    let configs = inventory
        .configs
        .iter()
        .filter(|config| container.configs.iter().any(|used| used.config_id == config.id.as_str()));
    let settings =
        container.command.iter().chain(&container.args).chain(&container.env).map(String::as_str);
    let texts =
        settings.chain(configs.filter_map(|config| str::from_utf8(config.spec.data.bytes()).ok()));
    let words: BTreeSet<&str> = texts
        .flat_map(|text| text.split(|c: char| !c.is_ascii_alphanumeric() && !"-_".contains(c)))
        .collect();

    let is_caller_traefik = is_traefik(caller);
    let is_called = |spec: &ServiceSpec| {
        if is_caller_traefik && is_routed(spec) {
            return true;
        }

        let networks = spec.task_template.networks.iter();
        let mut shared = networks.filter(|network| {
            caller.task_template.networks.iter().any(|own| own.target == network.target)
        });
        shared.any(|network| {
            network.aliases.iter().chain([&spec.name]).any(|name| words.contains(name.as_str()))
        })
    };

    let others =
        services.iter().map(|service| &service.spec).filter(|spec| spec.name != caller.name);
    others.filter(|spec| is_called(spec)).map(|spec| spec.name.clone()).collect()
}
