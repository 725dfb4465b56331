//! Keeps the names of images in a request of the cluster socket from the nodes that lack those
//! images. Does no I/O.

use crate::{
    http::{filters::Filters, status::ApiError, target::Target},
    routes::MergedRequest,
};
use http::StatusCode;
use swarm_protocol::images::{ImageList, ImageName};

/// The places in which a request names images.
pub(super) struct ImageNames<'a> {
    target: &'a Target,
    filters: Filters,
    /// The engine fails without one of these.
    required: Vec<String>,
    /// A filter whose values are alternatives.
    selector: &'static str,
}

impl<'a> ImageNames<'a> {
    /// Returns `None` if the request names no image.
    pub(super) fn in_request(request: MergedRequest, target: &'a Target) -> Option<Self> {
        let filters = Filters::of(&target.query).unwrap_or_default();
        let in_path = target.path.strip_prefix("/images/");
        let (required, selector) = match request {
            MergedRequest::Inspection => (vec![in_path?.strip_suffix("/json")?], ""),
            MergedRequest::ImageRemoval => (vec![in_path?], ""),
            MergedRequest::Images => {
                ([filters.words("before"), filters.words("since")].concat(), "reference")
            }
            MergedRequest::Containers => (Vec::new(), "ancestor"),
            _ => return None,
        };

        let required: Vec<_> = required.into_iter().map(str::to_owned).collect();
        if required.is_empty() && filters.words(selector).is_empty() {
            return None;
        }

        Some(Self { target, filters, required, selector })
    }

    /// Returns the request for a node with these images, or `None` if its list would be empty.
    /// Fails with the engine's own 404.
    pub(super) fn restrict_to(&self, images: &ImageList) -> Result<Option<Target>, ApiError> {
        if let Some(missing) = self.required.iter().find(|name| images.id_of(name).is_none()) {
            return Err(ApiError::new(StatusCode::NOT_FOUND, format!("No such image: {missing}")));
        }

        let words = self.filters.words(self.selector);
        if words.is_empty() {
            return Ok(Some(self.target.clone()));
        }

        let is_known = |word: &&str| {
            if self.selector == "reference" {
                may_match(images, word)
            } else {
                may_be_ancestor(images, word)
            }
        };
        let known: Vec<_> = words.into_iter().filter(is_known).collect();
        if known.is_empty() {
            return Ok(None);
        }

        let mut filters = self.filters.clone();
        filters.remove(self.selector);
        for word in known {
            filters.add(self.selector, word);
        }
        Ok(Some(self.target.with_query(filters.replace_in(&self.target.query))))
    }
}

/// A container may have asked for a fetched build of the repository by this name. That build has
/// only the agent's tag.
fn may_be_ancestor(images: &ImageList, reference: &str) -> bool {
    let mut copies = images
        .0
        .iter()
        .flat_map(|image| image.repo_tags.iter().flatten())
        .filter_map(|tag| ImageName::from_agent_tag(tag));
    let has_copy = |name: ImageName| copies.any(|copy| copy.repository() == name.repository());

    images.id_of(reference).is_some() || ImageName::parse(reference).is_some_and(has_copy)
}

/// Whether one listed name contains all literal parts of a shell pattern. The engine decides the
/// match itself.
fn may_match(images: &ImageList, pattern: &str) -> bool {
    let before_classes = pattern.split(['[', '\\']).next().unwrap_or_default();

    // Newer engines also match the full name.
    let forms = |name: &String| [format!("docker.io/{name}"), format!("docker.io/library/{name}")];
    let mut names = images
        .0
        .iter()
        .flat_map(|image| image.repo_tags.iter().chain(&image.repo_digests).flatten())
        .flat_map(forms);

    names.any(|name| before_classes.split(['*', '?']).all(|literal| name.contains(literal)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_node_receives_only_the_names_that_it_has() {
        let images = serde_json::from_value(
            json!([{"Id": "sha256:ab12", "RepoTags": ["shop:1", "mail:shared-1"]}]),
        )
        .expect("a list");
        for (request, key, given, expected) in [
            (MergedRequest::Images, "reference", &["pay", "shop"][..], "shop"),
            (
                MergedRequest::Images,
                "reference",
                &["sh*:?", "docker.io/library/s[h]op", "*pay*"],
                "docker.io/library/s[h]op sh*:?",
            ),
            (MergedRequest::Images, "reference", &["pay:1"], "nothing"),
            (MergedRequest::Images, "since", &["pay:1"], "No such image: pay:1"),
            (MergedRequest::Containers, "ancestor", &["pay:1", "shop:1", "ab"], "ab shop:1"),
            (MergedRequest::Containers, "ancestor", &["shop:2"], "nothing"),
            (MergedRequest::Containers, "ancestor", &["mail:1"], "mail:1"),
        ] {
            let mut filters = Filters::default();
            given.iter().for_each(|word| filters.add(key, word));
            let target = Target::unversioned("/list").with_query(filters.replace_in(""));
            let sent = match ImageNames::in_request(request, &target)
                .expect("it names images")
                .restrict_to(&images)
            {
                Ok(Some(sent)) => {
                    let filters = Filters::of(&sent.query).expect("valid filters");
                    let mut words = filters.words(key);
                    words.sort_unstable();
                    words.join(" ")
                }
                Ok(None) => "nothing".to_owned(),
                Err(error) => error.message,
            };
            assert_eq!(sent, expected, "{given:?}");
        }
    }
}
