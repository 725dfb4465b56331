//! Decides under which reference the engine keeps a pinned image, so that
//! `docker image prune --all` keeps the operator's tag.
//!
//! Of an image with a container, the classic store keeps only the tag that sorts last. The agent
//! therefore adds no tag beside the operator's, and uses the id. The containerd store keeps the tag
//! in the container's reference. It needs the agent's tag too, because the next build may delete an
//! image without a tag.

use swarm_engine::EngineImage;
use swarm_protocol::images::ImageName;

pub(super) fn needs_agent_tag(image: &EngineImage, name: &ImageName) -> bool {
    name.digest() != Some(&image.id) || operator_tag(image, name).is_none()
}

/// Returns the reference for a new container. It names this image even if the operator's tag moves
/// meanwhile.
pub(super) fn container_reference(
    image: &EngineImage,
    name: &ImageName,
    is_containerd: bool,
) -> String {
    let tag_of_pinned = if name.digest().is_some() { operator_tag(image, name) } else { None };

    match tag_of_pinned {
        Some(tag) if is_containerd => format!("{tag}@{}", image.id),
        None if image.tags().any(|tag| *tag == name.agent_tag()) => name.agent_tag(),
        _ => image.id.clone(),
    }
}

fn operator_tag<'a>(image: &'a EngineImage, name: &ImageName) -> Option<&'a String> {
    let is_in_repository = |tag: &str| {
        ImageName::parse(tag)
            .is_some_and(|tag| tag.digest().is_none() && tag.repository() == name.repository())
    };
    image.tags().find(|tag| is_in_repository(tag) && ImageName::from_agent_tag(tag).is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_agents_tag_never_competes_with_the_operators() {
        let [config, manifest] = ["1", "2"].map(|digit| format!("sha256:{}", digit.repeat(64)));
        let name = ImageName::parse(&format!("shop@{config}")).unwrap();
        let pinned = name.agent_tag();
        for (id, tags, needs_tag, reference) in [
            (&config, &["shop:latest"][..], false, &config),
            (&config, &["shop:latest", &pinned], false, &config),
            (&config, &["other:1", &pinned], true, &pinned),
            (&config, &[], true, &config),
            (&manifest, &[&pinned, "shop:latest"], true, &format!("shop:latest@{manifest}")),
            (&manifest, &[&pinned], true, &pinned),
        ] {
            let repo_tags = Some(tags.iter().map(ToString::to_string).collect());
            let image = EngineImage { id: id.clone(), repo_tags, ..EngineImage::default() };
            assert_eq!(
                (
                    needs_agent_tag(&image, &name),
                    &container_reference(&image, &name, *id == manifest)
                ),
                (needs_tag, reference),
                "{tags:?}"
            );
        }
    }
}
