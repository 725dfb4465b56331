//! Keeps a service on the image that it runs now.

use super::draft::ServiceDraft;
use std::collections::BTreeSet;
use swarm_types::{NodeId, validate::ImageReference};

pub(super) fn keep_image(draft: &mut ServiceDraft) {
    let name = draft.container().image.clone();
    let Ok(image) = ImageReference::parse(&name) else { return };

    let has_host = name.starts_with(&format!("{}/", image.domain));
    let may_be_private =
        !image.path.starts_with("library/") && (has_host || image.digest.is_some());
    if may_be_private && !draft.inventory.images_with_login.contains(&name) {
        let text = "Docker does not reveal its logins, and this user has none. If an image is \
            private, run `docker login` first.";
        draft.remarks.note(&format!("registry {}", image.domain), text);
    }

    if image.digest.is_none() {
        keep_unpinned_image(draft, &name);
    }
}

fn keep_unpinned_image(draft: &mut ServiceDraft, name: &str) {
    let inventory = draft.inventory;
    let containers =
        draft.running_tasks().into_iter().filter_map(|task| inventory.container_of(task));
    let running: BTreeSet<&String> = containers.map(|container| &container.image_id).collect();

    // If all tasks run one image that the registry has, its digest pins the service.
    let digests: BTreeSet<_> = running
        .iter()
        .map(|id| inventory.registry_digests.get(&(name.to_owned(), (*id).clone())))
        .collect();
    if let [Some(digest)] = Vec::from_iter(digests)[..] {
        draft.container().image = format!("{name}@{digest}");
        return;
    }

    // Otherwise the tag must still name the running image. `None` means that a node lacks the tag.
    let is_same = |node: &NodeId| {
        let tagged = inventory.engines.get(node)?.image_ids.get(name)?;
        Some(running.contains(tagged))
    };
    let changed: Vec<_> =
        draft.running_nodes().into_iter().filter(|node| is_same(node) != Some(true)).collect();
    if !changed.is_empty() {
        let hosts = inventory.hostnames(&changed);
        return draft.block(format!(
            "on {hosts}, {name} no longer names the image that runs. Tag it again, or run \
             `docker service update --force`."
        ));
    }

    // A node without the tag fetches the image from a manager.
    let managers = inventory.nodes.iter().filter(|node| node.manager_status.is_some());
    let is_shared = managers.filter_map(|node| is_same(&node.id)).min() == Some(true);
    let nodes = inventory
        .nodes
        .iter()
        .map(|node| node.id)
        .filter(|node| is_same(node).unwrap_or(is_shared))
        .collect();
    draft.restrict_to(&nodes, &format!("this build of {name}"));
}
