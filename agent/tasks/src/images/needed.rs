//! Finds the images of this host that the swarm needs. Neither a prune nor `gc.rs` removes them.
//!
//! For example, `shop` runs its second build, and only h1 has the first. No container uses that one,
//! but `stack rollback` returns to it.
//!
//! Each node keeps its own copy. If it relied on another node, a prune on all hosts at once would
//! leave none. A registry does not count either, because it may have deleted an old digest.

use super::{ImageError, Images};
use std::collections::{BTreeMap, BTreeSet};
use swarm_engine::{ContainerListing, EngineImage};
use swarm_protocol::images::ImageName;

impl Images {
    /// Returns the images that no container uses, not even a stopped one.
    pub async fn list_unused(&self) -> Result<Vec<EngineImage>, ImageError> {
        // The engine removes a parent without a tag together with its last child.
        self.tag_times.ensure_pins_are_tagged(&self.engine).await?;

        let mut images = self.engine.inspect_all_images().await?;
        let containers =
            self.engine.list_containers(ContainerListing::All, &[]).json_items().await?;

        let used_ids: BTreeSet<&str> =
            containers.iter().filter_map(|container| container["ImageID"].as_str()).collect();
        images.retain(|image| !used_ids.contains(image.id.as_str()));
        Ok(images)
    }

    /// Returns the ids of the images that a service, a job, a rollback or a task needs. The list
    /// precedes this question, so a task that has caused a listed image is in the manager's state.
    ///
    /// # Errors
    /// Fails without a leader. The caller must then keep all images.
    pub async fn select_needed(
        &self,
        images: &[EngineImage],
    ) -> Result<BTreeSet<String>, ImageError> {
        if images.is_empty() {
            return Ok(BTreeSet::new());
        }

        let pins = self.tag_times.pins();
        let names = images.iter().flat_map(|image| names_of(image, &pins)).collect();
        let needed_names = self.managers()?.needed(&names).await?;

        let needed =
            images.iter().filter(|image| !names_of(image, &pins).is_disjoint(&needed_names));
        Ok(needed.map(|image| image.id.clone()).collect())
    }

    /// Drops the images of services, of their revisions and of running tasks.
    pub async fn without_needed(
        &self,
        mut names: BTreeSet<ImageName>,
    ) -> Result<BTreeSet<ImageName>, ImageError> {
        let needed =
            self.managers()?.needed(&names.iter().map(ImageName::to_string).collect()).await?;
        names.retain(|name| !needed.contains(&name.to_string()));
        Ok(names)
    }
}

/// Returns the names under which a service may refer to the image. In the containerd store, only
/// `pins` leads to a build that has lost the agent's tag.
fn names_of(image: &EngineImage, pins: &BTreeMap<ImageName, String>) -> BTreeSet<String> {
    let mut names = BTreeSet::from([image.id.clone()]);

    for reference in image.references() {
        names.extend(ImageName::parse(reference).map(String::from));
        names.extend(ImageName::from_agent_tag(reference).map(String::from));
    }

    let own_pins = pins.iter().filter(|(_, id)| **id == image.id);
    names.extend(own_pins.map(|(name, _)| name.to_string()));
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_has_the_names_of_its_tags_and_of_its_pins() {
        let [own, other] = ["1", "2"].map(|digit| format!("shop@sha256:{}", digit.repeat(64)));
        let pin = |name: &str, id: &str| (ImageName::parse(name).unwrap(), id.to_owned());
        let image = EngineImage {
            id: "id".to_owned(),
            repo_tags: Some(vec!["shop:shared-1".to_owned()]),
            ..EngineImage::default()
        };

        let names = names_of(&image, &[pin(&own, "id"), pin(&other, "another")].into());

        assert_eq!(Vec::from_iter(names), ["id", "shop:1", "shop:shared-1", &own]);
    }
}
