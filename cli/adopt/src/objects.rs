//! Plans the nodes, networks, secrets, configs, volumes and standalone containers.

use crate::inventory::{Choices, Inventory};
use crate::plan::{ContainerPlan, PayloadPlan, Remarks, ServicePlan, VolumePlan};
use crate::service::{AGENT_SOCKET, is_docker_socket};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use swarm_types::{
    Availability, DRIVER_OVERLAY, ENGINE_NETWORKS, Network, NetworkCreate, Node, NodeState,
    OPTION_ENCRYPTED, OPTION_VXLAN_IDS, Payload, PayloadSpec, Role, SCOPE_SWARM,
    validate::check_network,
};

pub(crate) fn plan_nodes(inventory: &Inventory, remarks: &mut Remarks) -> Vec<Node> {
    let mut nodes = inventory.nodes.clone();
    nodes.sort_by_key(|node| {
        (
            node.id != inventory.local_node,
            node.spec.role != Role::Manager,
            node.description.hostname.clone(),
        )
    });

    let mut hostnames = BTreeSet::new();
    for node in &nodes {
        let hostname = &node.description.hostname;
        let object = format!("node {hostname}");
        if node.status.state != NodeState::Ready || !inventory.engines.contains_key(&node.id) {
            remarks.block(
                &object,
                format!(
                    "is not ready. Start it, or give up its data with `docker node rm {}`.",
                    node.id
                ),
            );
        } else if !hostnames.insert(hostname.to_lowercase()) {
            remarks.block(&object, "another node has the same host name. Rename one host.");
        }

        // The name may become a part of a constraint.
        let is_plain = hostname.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
        if hostname.is_empty() || !is_plain {
            remarks.block(
                &object,
                "a host name may have only letters, digits and -_. Rename the host.",
            );
        }

        let has_control_character = node.spec.labels.iter().any(|(name, value)| {
            name.contains(char::is_control) || value.contains(char::is_control)
        });
        if has_control_character {
            remarks.block(
                &object,
                "a label has a control character. Remove it with `docker node update --label-rm`.",
            );
        }
    }

    nodes
}

fn swarm_networks(inventory: &Inventory) -> impl Iterator<Item = &Network> {
    inventory.networks.iter().filter(|network| !ENGINE_NETWORKS.contains(&network.name.as_str()))
}

pub(crate) fn plan_networks(inventory: &Inventory, remarks: &mut Remarks) -> Vec<NetworkCreate> {
    let mut networks: Vec<_> = swarm_networks(inventory).cloned().map(convert_network).collect();
    networks.sort_by_key(|network| (network.ingress, network.name.clone()));

    for network in &mut networks {
        let object = format!("network {}", network.name);
        // Our ingress network gets a route in each host.
        if network.ingress && inventory.nodes.iter().any(|node| contains_node(network, node)) {
            network.ipam = None;
            remarks.note(
                &object,
                "gets another subnet, because Docker's contains the address of a host.",
            );
        }

        if let Err(error) = check_network(network.clone()) {
            remarks.block(&object, format!("{error}. Replace the network in Docker."));
        }
        if network.driver == DRIVER_OVERLAY && network.config_from.is_some() {
            remarks.block(
                &object,
                "--config-from is not supported for an overlay. Replace the network in Docker.",
            );
        }
        if ![DRIVER_OVERLAY, "bridge", "macvlan", "ipvlan"].contains(&network.driver.as_str()) {
            remarks.block(
                &object,
                format!(
                    "the driver {} is not supported. Replace the network in Docker.",
                    network.driver
                ),
            );
        }

        if network.options.contains_key(OPTION_ENCRYPTED) && inventory.nodes.len() > 1 {
            remarks
                .note(&object, "WireGuard replaces IPsec. Open UDP 51820 between the hosts first.");
        }
    }

    networks
}

fn contains_node(network: &NetworkCreate, node: &Node) -> bool {
    let manager =
        node.manager_status.as_ref().and_then(|status| status.addr.parse::<SocketAddr>().ok());
    let address = manager.map(|address| address.ip()).or(node.status.addr.parse().ok());

    let mut subnets = network
        .ipam
        .iter()
        .flat_map(|ipam| &ipam.config)
        .filter_map(|config| config.subnet.parse::<ipnet::IpNet>().ok());
    address.is_some_and(|address| subnets.any(|subnet| subnet.contains(&address)))
}

fn convert_network(mut network: Network) -> NetworkCreate {
    network.options.remove(OPTION_VXLAN_IDS);
    let common = NetworkCreate {
        name: network.name,
        driver: network.driver,
        scope: SCOPE_SWARM.to_owned(),
        internal: network.internal,
        attachable: network.attachable,
        ingress: network.ingress,
        ..NetworkCreate::default()
    };

    if !network.config_from.network.is_empty() {
        return NetworkCreate { config_from: Some(network.config_from), ..common };
    }

    let common =
        NetworkCreate { labels: network.labels, enable_ipv6: Some(network.enable_ipv6), ..common };
    // Docker ignores the subnets and the options of the other drivers, and shows what the local
    // engine chose.
    if common.driver == DRIVER_OVERLAY {
        NetworkCreate { ipam: Some(network.ipam), options: network.options, ..common }
    } else {
        common
    }
}

/// `are_copied` means that an earlier run has stored the values.
pub(crate) fn plan_secrets(
    inventory: &Inventory,
    choices: &Choices,
    are_copied: bool,
    remarks: &mut Remarks,
) -> Vec<PayloadPlan> {
    let has_reader = inventory.nodes.iter().any(|node| {
        node.manager_status.is_some() && node.spec.availability == Availability::Active
    });

    let mut secrets = Vec::new();
    for secret in &inventory.secrets {
        let name = &secret.spec.name;
        let object = format!("secret {name}");
        let file = choices.secret_files.get(name).cloned();

        // A task must read the value from Docker.
        if file.is_none() && !are_copied {
            if secret.spec.driver.is_some() {
                remarks.block(
                    &object,
                    format!(
                        "secret drivers are not supported. Supply a value with --secret-file \
                         {name}=FILE."
                    ),
                );
            } else if secret.spec.templating.is_some() {
                remarks.block(
                    &object,
                    format!(
                        "Docker never reveals its template. Supply it with --secret-file \
                         {name}=FILE."
                    ),
                );
            } else if !has_reader {
                remarks.block(
                    "secrets",
                    "only a task on a manager may read them, and no manager accepts tasks. Run \
                     `docker node update --availability active MANAGER`, or supply each with \
                     --secret-file NAME=FILE.",
                );
            }
        }
        if secret.spec.templating.is_some() {
            remarks.note(&object, TEMPLATE_NOTE);
        }

        secrets.push(PayloadPlan {
            docker_id: secret.id.to_string(),
            created_at: secret.created_at,
            spec: secret.spec.clone(),
            file,
        });
    }

    secrets.sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
    secrets
}

const TEMPLATE_NOTE: &str = "is a template. The ids in it change, and .Node.Hostname, which \
    Docker leaves empty, gets a value.";

pub(crate) fn plan_configs(inventory: &Inventory, remarks: &mut Remarks) -> Vec<PayloadPlan> {
    let mut configs = Vec::new();
    for config in &inventory.configs {
        if config.spec.templating.is_some() {
            remarks.note(&format!("config {}", config.spec.name), TEMPLATE_NOTE);
        }

        let spec = PayloadSpec { data: Payload::default(), ..config.spec.clone() };
        configs.push(PayloadPlan {
            docker_id: config.id.to_string(),
            created_at: config.created_at,
            spec,
            file: None,
        });
    }

    configs.sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
    configs
}

pub(crate) fn plan_containers(inventory: &Inventory, remarks: &mut Remarks) -> Vec<ContainerPlan> {
    let mut containers = Vec::new();
    for (node, container) in
        inventory.containers().filter(|(_, container)| container.is_standalone())
    {
        let name = container.name().to_owned();
        let attached = &container.network_settings.networks;
        let networks = swarm_networks(inventory).filter(|network| {
            attached.contains_key(&network.name) || attached.contains_key(&network.id)
        });
        let networks: Vec<_> = networks.collect();

        let object = format!("container {name} on {}", inventory.hostname(node));
        for Network { name, .. } in
            networks.iter().filter(|network| network.driver != DRIVER_OVERLAY)
        {
            remarks.block(
                &object,
                format!(
                    "its network {name} is no overlay. Disconnect it now, and connect it again \
                     afterwards."
                ),
            );
        }

        let is_node_inactive = inventory
            .nodes
            .iter()
            .any(|other| other.id == node && other.spec.availability != Availability::Active);
        if !networks.is_empty() && is_node_inactive {
            remarks.block(
                &object,
                "Docker could not connect it again on this node. Run `docker node update \
                 --availability active NODE`.",
            );
        }

        let networks = networks.iter().map(|network| network.name.clone()).collect();
        if container.mounts.iter().any(|mount| is_docker_socket(&mount.source)) {
            remarks.note(
                &object,
                format!(
                    "keeps Docker's socket. If it reads services, create it again with \
                     {AGENT_SOCKET}."
                ),
            );
        }
        containers.push(ContainerPlan {
            node,
            id: container.id.clone(),
            name,
            is_running: container.is_running(),
            networks,
        });
    }

    containers.sort_by(|a, b| a.name.cmp(&b.name));
    containers
}

pub(crate) fn plan_volumes(
    inventory: &Inventory,
    choices: &Choices,
    services: &[ServicePlan],
) -> Vec<VolumePlan> {
    let mut users: BTreeMap<_, BTreeSet<String>> = BTreeMap::new();
    for (node, container) in inventory.containers() {
        // The stopped container of a task uses no volume, but a stopped standalone container does.
        let service = if container.is_running() {
            container.labels.get("com.docker.swarm.service.name")
        } else {
            None
        };
        let is_renewed = service.is_some_and(|name| choices.renew_anonymous_volumes.contains(name));
        let user = if container.is_standalone() {
            Some(container.name().to_owned())
        } else {
            service.cloned()
        };

        for mount in &container.mounts {
            let is_abandoned = is_renewed && mount.has_generated_name();
            if !is_abandoned {
                users.entry((&mount.name, node)).or_default().extend(user.clone());
            }
        }
    }

    for service in services {
        for used in &service.volumes {
            users.entry((&used.volume, used.node)).or_default().insert(service.spec.name.clone());
        }
    }

    let copies = inventory
        .engines
        .iter()
        .flat_map(|(node, engine)| engine.volumes.keys().map(|name| (name, *node)));
    let mut volumes: Vec<_> = copies
        .map(|(name, node)| VolumePlan {
            name: name.clone(),
            node,
            users: users.remove(&(name, node)).unwrap_or_default(),
        })
        .collect();
    volumes.sort_by_cached_key(|volume| (volume.name.clone(), inventory.hostname(volume.node)));
    volumes
}
