//! Decides which images a snapshot has, and where the leader reads them. Does no I/O.

use super::saved::SavedArchive;
use crate::streams::images::rules::{image_of, role_of};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use swarm_protocol::{
    images::{FindImageResponse, ImageName, ImageQuery},
    volumes::VolumeError,
};
use swarm_state::{SavedImage, State};
use swarm_types::{NodeId, NodeState, Role, TaskState};

/// Each failure of a node restarts the archive.
const NODES_PER_IMAGE_MAX: usize = 3;

/// The most important use of an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ImageUse {
    PreviousSpec,
    CurrentSpec,
    RunningTask,
}

pub(super) struct SelectedImage<'a> {
    pub(super) name: ImageName,
    pub(super) architecture: String,
    pub(super) image_use: ImageUse,
    /// The leader reads from the first, and drops it after a failure.
    pub(super) origins: VecDeque<ImageOrigin<'a>>,
}

#[derive(Clone, Copy)]
pub(super) enum ImageOrigin<'a> {
    Node { id: NodeId, forces_export: bool },
    Backup(SavedArchive<'a>, &'a SavedImage),
}

/// Omits the digests that are known to be a registry's.
pub(super) fn list_used_images(state: &State) -> BTreeMap<ImageName, ImageUse> {
    let mut images = BTreeMap::new();
    let is_ready =
        |node| state.node(node).is_some_and(|node| node.api.status.state == NodeState::Ready);

    for service in state.services() {
        let mut specs = BTreeMap::from_iter(
            service.previous.iter().map(|previous| (previous.template, ImageUse::PreviousSpec)),
        );
        specs.insert(service.current.template, ImageUse::CurrentSpec);
        let running = state
            .tasks_of_service(service.id)
            .filter(|task| task.status.state == TaskState::Running);
        specs.extend(
            running
                .filter(|task| task.node_id.is_some_and(is_ready))
                .map(|task| (task.spec, ImageUse::RunningTask)),
        );

        for (spec, image_use) in specs {
            let Some(name) = state.spec(spec).and_then(|spec| image_of(spec)) else { continue };
            let is_of_registry = name.digest().is_some_and(|digest| {
                name.has_registry() || service.image_configs.contains_key(digest)
            });
            if !is_of_registry {
                let known = images.entry(name).or_insert(image_use);
                *known = image_use.max(*known);
            }
        }
    }

    images
}

/// Returns the used tags that are not among the `selected` images, each with the nodes that have or
/// had a task with it.
pub(super) fn list_unselected_tags(
    state: &State,
    selected: &[SelectedImage<'_>],
) -> BTreeMap<ImageName, BTreeSet<NodeId>> {
    let unselected = list_used_images(state)
        .into_keys()
        .filter(|name| name.digest().is_none() && selected.iter().all(|image| image.name != *name));
    let mut tags = BTreeMap::from_iter(unselected.map(|tag| (tag, BTreeSet::new())));

    let placements = state.tasks().filter_map(|task| Some((task.spec, task.node_id?)));
    for (spec, node) in BTreeSet::from_iter(placements) {
        if let Some(tag) = state.spec(spec).and_then(|spec| image_of(spec))
            && let Some(nodes) = tags.get_mut(&tag)
        {
            nodes.insert(node);
        }
    }
    tags
}

/// A restricted stack must not gain the image of another repository by naming its digest.
pub(super) fn query_for(name: &ImageName) -> ImageQuery {
    ImageQuery { requires_repository: true, ..ImageQuery::new(name, true) }
}

/// Returns one image for a digest, one per architecture for a tag, and none if the nodes have it
/// from a registry.
pub(super) fn select_origins<'a>(
    state: &'a State,
    name: &ImageName,
    image_use: ImageUse,
    FindImageResponse { mut sources, is_incomplete, .. }: FindImageResponse,
) -> Result<Vec<SelectedImage<'a>>, VolumeError> {
    let on_node = |id| [false, true].map(|forces_export| ImageOrigin::Node { id, forces_export });
    let mut origins = BTreeMap::<String, VecDeque<_>>::new();
    if let Some(archive) = SavedArchive::newest(state) {
        origins.extend(archive.images_named(name).map(|image| {
            (image.architecture.clone(), [ImageOrigin::Backup(archive, image)].into())
        }));
    }

    if name.digest().is_some() {
        // A task runs the image, so a node that has not responded may have the only copy.
        let has_no_origin = sources.is_empty() && origins.is_empty();
        if has_no_origin && is_incomplete && image_use == ImageUse::RunningTask {
            return Err(VolumeError::Interrupted(format!(
                "no node with the image {name} responds"
            )));
        }

        // An engine knows a digest by its name only from a registry.
        sources.retain(|source| !source.copy.has_name);
        sources.sort_by_key(|source| role_of(state, source.node) != Role::Manager);
        let nodes =
            sources.iter().take(NODES_PER_IMAGE_MAX).flat_map(|source| on_node(source.node));
        let saved = origins.into_values().flatten();
        origins = BTreeMap::from([(String::new(), nodes.chain(saved).collect())]);
    } else {
        // The newest build comes last, and replaces the others. A node's copy of a tag may be older
        // than the saved one.
        sources.sort_by_key(|source| (source.copy.rank(), source.node));
        for source in sources {
            let chosen = origins.entry(source.copy.platform.architecture).or_default();
            let is_saved = matches!(chosen.front(), Some(ImageOrigin::Backup(..)));
            if source.copy.has_name || !is_saved {
                *chosen = if source.copy.is_in_registry {
                    VecDeque::new()
                } else {
                    on_node(source.node).into()
                };
            }
        }
    }

    origins.retain(|_, origins| !origins.is_empty());
    Ok(origins
        .into_iter()
        .map(|(architecture, origins)| SelectedImage {
            name: name.clone(),
            architecture,
            image_use,
            origins,
        })
        .collect())
}
