//! Converts `container_name` and `links` into aliases.
//!
//! The alias of a link holds for a whole network, and in Compose only for one container. So it must
//! not name a second service there.

use crate::error::Result;
use crate::node::Node;
use crate::stack::context::StackContext;
use crate::work_budget::{VALUE_COST, text_cost};
use std::collections::{BTreeMap, BTreeSet};
use swarm_types::NetworkAttachmentConfig;
use swarm_types::deploy::StackServiceSpec;
use swarm_types::validate::PREDEFINED_NETWORKS;

/// A further name of a service.
pub(in crate::stack) struct Alias<'a> {
    pub(in crate::stack) service_key: String,
    pub(in crate::stack) node: Node<'a>,
    name: String,
}

/// Returns nothing without `--compose`.
pub(in crate::stack) fn read_links<'a>(
    context: &StackContext<'_>,
    service: &Node<'a>,
) -> Result<Vec<Alias<'a>>> {
    let entries = match service.get("links") {
        Some(links) if context.is_compose() => links.items()?,
        _ => return Ok(Vec::new()),
    };

    let mut aliases = Vec::new();
    for node in entries {
        let text = node.text()?;
        let (key, name) = text.split_once(':').unwrap_or((&text, &text));
        if context.object("services", key).is_none() {
            return Err(
                node.invalid("names a service that is undefined or whose profile is not enabled")
            );
        }
        aliases.push(Alias { service_key: key.to_owned(), name: name.to_owned(), node });
    }
    Ok(aliases)
}

/// `services` has the order of the keys.
pub(in crate::stack) fn add_to_services(
    context: &StackContext<'_>,
    services: &mut [StackServiceSpec],
) -> Result<()> {
    if !context.is_compose() {
        return Ok(());
    }

    let nodes = context.section("services");
    let mut attachments: BTreeMap<&str, &mut Vec<NetworkAttachmentConfig>> = nodes
        .keys()
        .map(String::as_str)
        .zip(services.iter_mut().map(|service| &mut service.spec.task_template.networks))
        .collect();

    // Maps a network and an alias to the key of the service that has the alias there.
    let mut owners = BTreeMap::new();
    for (key, attachment) in attachments
        .iter()
        .flat_map(|(key, list)| list.iter().map(move |attachment| (*key, attachment)))
    {
        context
            .load_options
            .budget
            .charge(|| attachment.aliases.len() * (attachment.target.len() + key.len()))?;
        for name in &attachment.aliases {
            owners.insert((attachment.target.clone(), name.clone()), key.to_owned());
        }
    }

    for (key, service) in nodes {
        let mut aliases = read_links(context, service)?;
        if let Some(node) = service.get("container_name") {
            aliases.push(Alias { service_key: key.clone(), name: node.text()?, node });
        }

        let mut networks = BTreeSet::from_iter(
            attachments[key.as_str()].iter().map(|attachment| attachment.target.clone()),
        );
        networks.retain(|network| !PREDEFINED_NETWORKS.contains(&network.as_str()));

        for Alias { service_key, node, name } in
            aliases.into_iter().filter(|alias| !alias.name.is_empty())
        {
            let linked =
                attachments.get_mut(service_key.as_str()).expect("a link names a defined service");
            for attachment in linked.iter_mut() {
                context
                    .load_options
                    .budget
                    .charge(|| VALUE_COST + text_cost(&name) + attachment.target.len())?;
                if !networks.contains(&attachment.target) {
                    continue;
                }

                match owners.insert((attachment.target.clone(), name.clone()), service_key.clone())
                {
                    None => attachment.aliases.push(name.clone()),
                    Some(owner) if owner == service_key => {}
                    Some(owner) => {
                        return Err(node.invalid(format!(
                            "makes {name} a name of both {owner} and {service_key} on one \
                             network; rename one"
                        )));
                    }
                }
            }
        }
    }
    Ok(())
}
