//! Finds the nodes that have an image, and relays its parts ([`swarm_protocol::images`]).

use super::{NodeStreams, OpenError, hostname};
use crate::server::CallError;
use axum::body::Body;
use bytes::Bytes;
use futures_util::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, Shared, join_all},
    stream,
};
use http::StatusCode;
use rand::seq::SliceRandom as _;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::{Arc, Mutex},
    time::Duration,
};
use swarm_protocol::{
    images::{
        FetchImageRequest, FindImageRequest, FindImageResponse, ImageName, ImageQuery, ImageRequest, ImageSearch, ImageSource, SearchKind,
    },
    node_stream::OpenStreamQuery,
};
use swarm_state::State;
use swarm_types::{ImageSharing, NodeId, NodeState, Role, SharedSpec, TaskState};
use tokio::{sync::oneshot, time::Instant};

/// The nodes of one deployment share a search for this time, because each search reaches all nodes.
const SEARCH_LIFETIME: Duration = Duration::from_secs(1);
/// The number of images that one node searches within [`SEARCH_LIFETIME`]. The node repeats a rejected search.
const SEARCHES_PER_NODE_MAX: usize = 32;
/// Bounds the response.
const SOURCES_MAX: usize = 16;

type Search = Shared<BoxFuture<'static, ImageSearch>>;

/// Holds the start of each search, and the node that caused it.
#[derive(Default)]
pub(super) struct RecentSearches(Mutex<BTreeMap<ImageQuery, (Instant, NodeId, Search)>>);

impl NodeStreams {
    pub(super) async fn find_image(
        &self,
        caller: NodeId,
        FindImageRequest { name, kind }: FindImageRequest,
    ) -> Result<FindImageResponse, CallError> {
        let state = self.store.state();
        let (sharing, shares_pulled) = settings(&state);
        let accepts_registry_digest = shares_pulled && kind != SearchKind::Pinned && name.digest().is_some();
        let mut response = FindImageResponse { is_sharing_on: sharing != ImageSharing::Off, accepts_registry_digest, ..Default::default() };
        // A service is pinned to a config only if its image has no registry.
        let is_for_registry = name.digest().is_some() && name.has_registry() && !shares_pulled && kind != SearchKind::Pinned;
        if !response.is_sharing_on || is_for_registry || kind == SearchKind::SettingsOnly {
            return Ok(response);
        }
        check_caller(&state, caller, &name)?;
        let query = ImageQuery { name, accepts_registry_digest };
        // A client may have built the image a moment ago.
        let is_client = kind == SearchKind::ForClient && is_manager(&state, caller);
        let ImageSearch { mut sources, response_count } =
            if is_client { self.link.find_image(&query).await } else { self.shared_search(caller, &query)?.await };
        let architecture = |node| state.node(node).map(|node| &node.api.description.platform.architecture);
        let is_same_everywhere = query.name.digest().is_some() && !accepts_registry_digest;
        sources.retain(|source| is_client || is_same_everywhere || architecture(source.node) == architecture(caller));
        if query.name.digest().is_some() {
            sources.retain(|source| source.node != caller);
            sources.shuffle(&mut rand::rng());
        } else {
            sources.retain(|source| sharing == ImageSharing::On || is_manager(&state, source.node));
            sources.sort_by_key(|source| Reverse((source.copy.rank(), source.node)));
        }
        if is_client
            && response_count < state.node_count()
            && let Some((name, source)) = self.newest_deployed(&state, &query.name).await
            && sources.first().is_none_or(|best| best.copy.tagged_at < source.copy.created_at)
        {
            return Ok(FindImageResponse { sources: vec![source], deployed: Some(name), ..response });
        }
        sources.truncate(SOURCES_MAX);
        if sources.is_empty() && accepts_registry_digest && kind == SearchKind::ForTask {
            response.puller = puller(&state, caller, &query.name).filter(|node| *node != caller).map(|node| hostname(&state, node));
            // The puller may have finished after the start of a shared search.
            if response.puller.is_none() {
                sources = self.link.find_image(&query).await.sources;
                sources.retain(|source| source.node != caller && architecture(source.node) == architecture(caller));
                sources.truncate(SOURCES_MAX);
            }
        }
        Ok(FindImageResponse { sources, ..response })
    }

    /// Returns the newest build to which a service pins the tag. A deployment must not replace it only because its builder is away.
    async fn newest_deployed(&self, state: &State, tag: &ImageName) -> Option<(ImageName, ImageSource)> {
        let images = state.services().filter_map(|service| Some(&service.current.spec.task_template.container_spec.as_ref()?.image));
        let has_tag = |image: &&String| image.split_once('@').is_some_and(|(named, _)| ImageName::parse(named).as_ref() == Some(tag));
        let names: BTreeSet<_> = images.filter(has_tag).filter_map(|image| ImageName::parse(image)).collect();
        let searches = names.into_iter().map(async |name| {
            let query = ImageQuery { name, accepts_registry_digest: false };
            let source = self.link.find_image(&query).await.sources.pop()?;
            Some((query.name, source))
        });
        join_all(searches).await.into_iter().flatten().max_by_key(|(_, source)| source.copy.created_at)
    }

    fn shared_search(&self, caller: NodeId, query: &ImageQuery) -> Result<Search, CallError> {
        let mut searches = self.image_searches.0.lock().expect("the lock is not poisoned");
        searches.retain(|_, (started_at, ..)| started_at.elapsed() < SEARCH_LIFETIME);
        if !searches.contains_key(query) && searches.values().filter(|(_, node, _)| *node == caller).count() >= SEARCHES_PER_NODE_MAX {
            return Err(CallError::new(StatusCode::TOO_MANY_REQUESTS, "this node searches for too many images"));
        }
        let (_, _, search) = searches.entry(query.clone()).or_insert_with(|| {
            let (link, query) = (Arc::clone(&self.link), query.clone());
            (Instant::now(), caller, async move { link.find_image(&query).await }.boxed().shared())
        });
        Ok(search.clone())
    }

    pub(super) async fn fetch_image(
        &self,
        caller: NodeId,
        FetchImageRequest { source, name, part }: FetchImageRequest,
    ) -> Result<Body, CallError> {
        let state = self.store.state();
        let (sharing, shares_pulled) = settings(&state);
        if sharing == ImageSharing::Off {
            return Err(CallError::new(StatusCode::FORBIDDEN, "image sharing is off in this swarm"));
        }
        check_caller(&state, caller, &name)?;
        state.node(source).ok_or(OpenError::UnknownNode(source))?;
        let query = ImageQuery { name, accepts_registry_digest: shares_pulled || is_manager(&state, caller) };
        // The source keeps its connection until the caller has read all bytes.
        let (reading_tx, reading_rx) = oneshot::channel::<()>();
        let to_node = Body::from_stream(stream::pending::<Result<Bytes, Infallible>>().take_until(reading_rx));
        let from_node = self.call(OpenStreamQuery { node: source, wait: false }, Some(ImageRequest { query, part }), to_node).await?;
        Ok(Body::from_stream(from_node.into_data_stream().inspect(move |_| {
            let _ = &reading_tx;
        })))
    }
}

/// Keeps the images of services, of their previous specs, and of tasks that have not ended.
pub(super) fn retain_needed(state: &State, names: &mut BTreeSet<String>) {
    let of_services = state.services().flat_map(|service| std::iter::once(&service.current).chain(&service.previous));
    let of_tasks = state.tasks().filter(|task| !task.status.state.is_terminal()).map(|task| task.spec);
    let specs: BTreeSet<_> = of_services.map(|stored| stored.template).chain(of_tasks).collect();
    let images = specs.into_iter().filter_map(|id| Some(state.spec(id)?.template.container_spec.as_ref()?.image.as_str()));
    let images: BTreeSet<_> = images.collect();
    let needed: BTreeSet<_> = images.iter().filter_map(|image| ImageName::parse(image)).map(String::from).collect();
    // A spec may also hold an id, or the start of one.
    let has_id = |hex: &str| images.iter().any(|image| hex.starts_with(image.trim_start_matches("sha256:")));
    names.retain(|name| needed.contains(name) || name.strip_prefix("sha256:").is_some_and(has_id));
}

fn settings(state: &State) -> (ImageSharing, bool) {
    let spec = state.cluster().map(|cluster| &cluster.api.spec);
    let sharing = spec.and_then(|spec| spec.image_sharing).unwrap_or_default();
    (sharing, sharing != ImageSharing::Off && spec.is_some_and(|spec| spec.share_pulled_images == Some(true)))
}

/// A tag can be guessed, unlike a digest.
fn check_caller(state: &State, caller: NodeId, name: &ImageName) -> Result<(), CallError> {
    let mut specs = state.tasks_of_node(caller).filter_map(|task| state.spec(task.spec));
    if name.digest().is_some() || is_manager(state, caller) || specs.any(|spec| image_of(spec).as_ref() == Some(name)) {
        return Ok(());
    }
    Err(CallError::new(StatusCode::FORBIDDEN, format!("no task of this node has the image {name}")))
}

/// Returns the node of the oldest task that awaits the image. All managers choose the same one, without a write.
fn puller(state: &State, caller: NodeId, name: &ImageName) -> Option<NodeId> {
    let specs: BTreeMap<_, _> =
        state.specs().filter(|spec| image_of(spec).as_ref() == Some(name)).map(|spec| (spec.id, spec.service_id)).collect();
    let services: BTreeSet<_> = specs.values().flatten().collect();
    let platform = &state.node(caller)?.api.description.platform;
    let can_pull =
        |node| state.node(node).is_some_and(|node| node.api.status.state == NodeState::Ready && node.api.description.platform == *platform);
    let tasks = services.into_iter().flat_map(|service| state.tasks_of_service(*service)).filter(|task| {
        let is_preparing = (TaskState::Assigned..=TaskState::Preparing).contains(&task.status.state);
        specs.contains_key(&task.spec) && is_preparing && task.desired_state <= TaskState::Complete && task.node_id.is_some_and(can_pull)
    });
    tasks.min_by_key(|task| (task.created_at, task.id))?.node_id
}

fn image_of(spec: &SharedSpec) -> Option<ImageName> {
    ImageName::parse(&spec.template.container_spec.as_ref()?.image)
}

fn is_manager(state: &State, node: NodeId) -> bool {
    state.node(node).is_some_and(|node| node.role == Role::Manager)
}
