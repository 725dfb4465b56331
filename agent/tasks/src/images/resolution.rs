//! Decides which image a tag names. Does no I/O.
//!
//! The manager has already dropped the nodes whose tags do not count, and put the best
//! [rank](swarm_protocol::images::ImageCopy::rank) first. That step needs the roles of the nodes,
//! and a worker must not learn of the dropped ones.

use super::ImageError;
use swarm_protocol::images::{FindImageResponse, ImageName, ImageSource, SearchKind};

/// The reason for the decision, with what this host knows besides the search.
#[derive(Debug, Clone, Copy)]
pub(super) enum Purpose<'a> {
    /// A container needs the image on this host, which may have fetched a copy earlier.
    Container { has_copy: bool },
    /// A client names the image.
    Client {
        kind: SearchKind,
        /// The image that has the name on this host.
        own: Option<&'a ImageSource>,
        /// The verified sources of [`FindImageResponse::deployed`]. `None` before
        /// [`Choice::LocateDeployed`].
        deployed: Option<&'a [(ImageName, ImageSource)]>,
    },
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Choice<'a> {
    /// The image that the source has under this name.
    Source(&'a ImageName, &'a ImageSource),
    /// The builds that services have pinned compete. The caller locates them and asks again.
    LocateDeployed,
    /// No node decides. The copy on this host or the registry does.
    NoSource,
}

/// Chooses the image that `name` stands for.
///
/// # Errors
/// [`ImageError::OnlyOnWorker`] if the only tag is one that does not count, and
/// [`ImageError::OtherArchitecture`] if this host can run none of the builds.
pub(super) fn choose_image<'a>(
    name: &'a ImageName,
    search: &'a FindImageResponse,
    purpose: Purpose<'a>,
) -> Result<Choice<'a>, ImageError> {
    let offered = search.sources.first();
    let without_source = || match search.ignored_worker.clone() {
        Some(hostname) => Err(ImageError::OnlyOnWorker { name: name.to_string(), hostname }),
        None => Ok(Choice::NoSource),
    };

    match purpose {
        // The copy of a tag serves while the node that built the image is away.
        Purpose::Container { has_copy } => {
            match offered.filter(|offered| offered.copy.has_name || !has_copy) {
                Some(source) => Ok(Choice::Source(name, source)),
                None if has_copy || name.has_registry() => Ok(Choice::NoSource),
                None => match search.other_architecture.clone() {
                    Some(architecture) => {
                        Err(ImageError::OtherArchitecture { name: name.to_string(), architecture })
                    }
                    None => without_source(),
                },
            }
        }
        Purpose::Client { kind, own, deployed } => {
            let own = if search.is_sharing_on { own } else { None };
            // The last of equal elements is the maximum.
            let best = offered.into_iter().chain(own).max_by_key(|source| source.copy.rank());
            let tag = best.filter(|best| best.copy.has_name);
            let mut chosen = best.map(|source| (name, source));

            // A silent node may have the newest build. Without any tag, the alternative is a
            // service that cannot start.
            if search.is_incomplete || (kind == SearchKind::ForService && tag.is_none()) {
                let Some(deployed) = deployed else { return Ok(Choice::LocateDeployed) };
                let newest = deployed.iter().max_by_key(|(_, build)| build.copy.created_at);
                if let Some((pinned, build)) = newest
                    && tag.is_none_or(|tag| tag.copy.tagged_at < build.copy.created_at)
                {
                    chosen = Some((pinned, build));
                }
            }

            // The containerd store may not tell that it has pulled an image.
            let is_from_registry = |source: &ImageSource| {
                source.copy.is_in_registry || !search.recorded_configs.is_empty()
            };
            match chosen {
                // The registry of a pulled image is only unavailable. Its copy may be old, and is
                // for one platform.
                Some((_, source)) if kind == SearchKind::ForService && is_from_registry(source) => {
                    Ok(Choice::NoSource)
                }
                Some((name, source)) => Ok(Choice::Source(name, source)),
                None => without_source(),
            }
        }
    }
}

/// Returns the search that [`choose_image`] needs for a client. No other node competes with a
/// digest or a pulled image on this host.
pub(super) fn required_search(
    name: &ImageName,
    kind: SearchKind,
    own: Option<&ImageSource>,
) -> SearchKind {
    if own.is_some_and(|own| own.copy.is_in_registry || name.digest().is_some()) {
        SearchKind::SettingsOnly
    } else {
        kind
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use SearchKind::{ForClient, ForService, SettingsOnly};
    use swarm_protocol::images::ImageCopy;
    use swarm_types::{NodeId, Platform, Timestamp};

    /// Finds a fact such as `own:tag:5`: the node, how it got the image (`tag`, `pull`, `fetch`),
    /// and the time of the build.
    fn sources(facts: &str, node: &str) -> Vec<ImageSource> {
        let parse = |fact: &str| {
            let (origin, time) = fact.strip_prefix(node)?.strip_prefix(':')?.split_once(':')?;
            let time = Timestamp::from_nanos(time.parse().unwrap());
            let copy = ImageCopy {
                platform: Platform::default(),
                has_name: origin != "fetch",
                is_in_registry: origin == "pull",
                created_at: time,
                tagged_at: time,
                manifest_digest: None,
                exposed_ports: None,
            };
            Some(ImageSource {
                node: NodeId::from_random([1; 16]),
                hostname: fact.to_owned(),
                copy,
                is_trusted: true,
            })
        };
        facts.split(' ').filter_map(parse).collect()
    }

    fn describe_choice(name: &ImageName, facts: &str, purpose: Purpose) -> String {
        let search = FindImageResponse {
            is_sharing_on: !facts.contains("off"),
            sources: sources(facts, "other"),
            is_incomplete: facts.contains("silent"),
            ignored_worker: facts.contains("worker").then(String::new),
            other_architecture: facts.contains("arm64").then(|| "arm64".to_owned()),
            recorded_configs: facts.contains("recorded").then(String::new).into_iter().collect(),
            ..FindImageResponse::default()
        };
        match choose_image(name, &search, purpose) {
            Ok(Choice::Source(stored, source)) => {
                assert_eq!(stored.digest().is_some(), source.hostname.starts_with("deployed"));
                source.hostname.clone()
            }
            Ok(Choice::LocateDeployed) => "locate".to_owned(),
            Ok(Choice::NoSource) => "none".to_owned(),
            Err(ImageError::OtherArchitecture { architecture, .. }) => {
                format!("only for {architecture}")
            }
            Err(_) => "only on a worker".to_owned(),
        }
    }

    #[test]
    fn a_client_gets_the_newest_build_that_is_known() {
        let name = ImageName::parse("shop").unwrap();
        let pinned = ImageName::parse(&format!("shop@sha256:{}", "1".repeat(64))).unwrap();
        for (kind, facts, locates_deployed, expected) in [
            (ForClient, "", false, "none"),
            (ForClient, "worker", false, "only on a worker"),
            (ForClient, "worker own:tag:1", false, "own:tag:1"),
            (ForClient, "off own:tag:1", false, "none"),
            (ForClient, "own:tag:1 other:tag:2", false, "other:tag:2"),
            (ForClient, "own:tag:2 other:tag:2", false, "own:tag:2"),
            (ForClient, "own:tag:1 other:fetch:9", false, "own:tag:1"),
            (ForClient, "other:pull:1", false, "other:pull:1"),
            (ForClient, "deployed:fetch:5", false, "none"),
            (ForClient, "silent deployed:fetch:5", true, "deployed:fetch:5"),
            (ForClient, "silent other:tag:1 deployed:fetch:5", true, "deployed:fetch:5"),
            (ForService, "other:pull:1", false, "none"),
            (ForService, "recorded own:tag:1", false, "none"),
            (ForService, "worker own:pull:1", false, "none"),
            (ForService, "worker", true, "only on a worker"),
            (ForService, "worker deployed:fetch:5", true, "deployed:fetch:5"),
            (ForService, "deployed:fetch:6 deployed:fetch:5", true, "deployed:fetch:6"),
            (ForService, "other:fetch:9", true, "other:fetch:9"),
            (ForService, "other:fetch:9 deployed:fetch:5", true, "deployed:fetch:5"),
            (ForService, "other:tag:1 deployed:fetch:5", false, "other:tag:1"),
            (ForService, "silent other:tag:1 deployed:fetch:5", true, "deployed:fetch:5"),
            (ForService, "silent other:tag:5 deployed:fetch:5", true, "other:tag:5"),
            (ForService, "silent other:tag:9 deployed:fetch:5", true, "other:tag:9"),
        ] {
            let own = sources(facts, "own");
            let deployed: Vec<_> = sources(facts, "deployed")
                .into_iter()
                .map(|build| (pinned.clone(), build))
                .collect();
            let choice = |deployed| {
                describe_choice(&name, facts, Purpose::Client { kind, own: own.first(), deployed })
            };
            assert_eq!(
                choice(None),
                if locates_deployed { "locate" } else { expected },
                "{kind:?} {facts}"
            );
            assert_eq!(choice(Some(&deployed)), expected, "{kind:?} {facts}");
        }
    }

    #[test]
    fn a_container_keeps_its_copy_unless_a_node_has_the_tag() {
        for (image, has_copy, facts, expected) in [
            ("shop", true, "other:tag:1 other:tag:2", "other:tag:1"),
            ("shop", true, "other:fetch:9", "none"),
            ("shop", false, "other:fetch:9", "other:fetch:9"),
            ("shop", false, "silent", "none"),
            ("shop", false, "worker", "only on a worker"),
            ("shop", true, "worker", "none"),
            ("shop", false, "arm64", "only for arm64"),
            ("shop", false, "arm64 other:tag:1", "other:tag:1"),
            ("registry.example/shop", false, "worker", "none"),
        ] {
            let choice = describe_choice(
                &ImageName::parse(image).unwrap(),
                facts,
                Purpose::Container { has_copy },
            );
            assert_eq!(choice, expected, "{image} {has_copy} {facts}");
        }
    }

    #[test]
    fn a_pulled_image_or_a_digest_on_this_host_needs_no_search() {
        let digest = format!("shop@sha256:{}", "1".repeat(64));
        for (image, facts, expected) in [
            ("shop", "own:tag:1", ForClient),
            ("shop", "own:pull:1", SettingsOnly),
            (&digest, "", ForClient),
            (&digest, "own:fetch:1", SettingsOnly),
        ] {
            let search = required_search(
                &ImageName::parse(image).unwrap(),
                ForClient,
                sources(facts, "own").first(),
            );
            assert_eq!(search, expected, "{image} {facts}");
        }
    }
}
