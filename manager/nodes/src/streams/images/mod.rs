//! Finds the nodes that have an image, and relays its parts ([`swarm_protocol::images`]).

pub(super) mod rules;

use super::backups::images::{SavedArchive, backup_source_id};
use super::{NodeStreams, OpenError};
use crate::relay::{SearchImage, Selection};
use axum::body::Body;
use bytes::Bytes;
use futures_util::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, Shared},
    stream,
};
use http::StatusCode;
use rand::seq::SliceRandom as _;
use rules::{
    NODE_TIMEOUT, ServiceSources, SharingSettings, SourceFilter, admit_sources, image_of,
    informed_nodes, may_fetch, role_of,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::Mutex,
    time::Duration,
};
use swarm_protocol::{
    images::{
        FetchImageRequest, FindImageRequest, FindImageResponse, ImageGrant, ImageName, ImageQuery,
        ImageRequest, ImageSearch, SearchKind, SearchMethod,
    },
    node_stream::OpenStreamQuery,
};
use swarm_state::{Service, State};
use swarm_store::call::CallError;
use swarm_types::{ImageSharing, NodeId, NodeState, Role, ServiceSpec, TaskState, Timestamp};
use tokio::{sync::oneshot, time::Instant};

/// The nodes of one deployment share a search for this time, because a search may reach all nodes.
const SEARCH_LIFETIME: Duration = Duration::from_secs(1);
/// The number of images that one node searches within [`SEARCH_LIFETIME`]. The node repeats a
/// rejected search.
const SEARCHES_PER_NODE_MAX: usize = 32;
/// Both rounds of a search end before the caller's request times out.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(12);

type Search = Shared<BoxFuture<'static, FindImageResponse>>;

/// Holds the start of each search, and the node that caused it.
#[derive(Default)]
pub(super) struct RecentSearches(Mutex<BTreeMap<ImageQuery, (Instant, NodeId, Search)>>);

impl NodeStreams {
    pub(super) async fn find_image(
        &self,
        caller: NodeId,
        FindImageRequest { name, kind, grant, service }: FindImageRequest,
    ) -> Result<FindImageResponse, CallError> {
        let state = self.store.state();
        let settings = SharingSettings::of(&state);
        let is_sharing_on = settings.sharing != ImageSharing::Off;

        if is_sharing_on && let Some(service) = service {
            let allowed = ServiceSources::find(&state, caller, service, &name);
            return self.find_service_sources(caller, &name, allowed).await;
        }

        let accepts_registry_digest =
            settings.shares_pulled && kind != SearchKind::Pinned && name.digest().is_some();
        // A service is pinned to a config only if its image has no registry.
        let is_for_registry =
            name.digest().is_some() && name.has_registry() && kind != SearchKind::Pinned;
        let must_pull = is_for_registry && !accepts_registry_digest;
        if !is_sharing_on || must_pull || kind == SearchKind::SettingsOnly {
            return Ok(FindImageResponse { is_sharing_on, ..FindImageResponse::default() });
        }

        check_caller(&state, caller, &name, grant.as_ref())?;

        let query = ImageQuery::new(&name, accepts_registry_digest).for_search(kind);
        let is_client = matches!(kind, SearchKind::ForClient | SearchKind::ForService)
            && role_of(&state, caller) == Role::Manager;
        let is_for_task = matches!(kind, SearchKind::ForTask | SearchKind::ForRestrictedTask);
        let filter = SourceFilter {
            name: &query.name,
            caller,
            accepts_any_platform: is_client,
            is_for_task,
            is_for_registry,
        };
        let select = |mut response: FindImageResponse| {
            // Only the record of a service verifies an image that a worker has pulled.
            if accepts_registry_digest {
                response.sources.retain(|source| {
                    !source.copy.has_name || role_of(&state, source.node) == Role::Manager
                });
            }

            response.sources.shuffle(&mut rand::rng());
            response.other_architecture = filter.find_other_architecture(&state, &response.sources);
            FindImageResponse { sources: filter.select(&state, response.sources), ..response }
        };

        // A client may have built the image a moment ago.
        let mut response = select(if is_client {
            self.search(&query).await
        } else {
            self.shared_search(caller, &query)?.await
        });
        if is_client {
            add_deployed_images(&mut response, &state, &query.name);
            let digests = || response.deployed.iter().filter_map(ImageName::digest);
            let records = state.services().flat_map(|service| {
                digests().filter_map(|digest| service.image_configs.get(digest))
            });
            response.recorded_configs = records.flatten().cloned().collect();
        }

        // No node can send the image, but the last backup may have it.
        if response.sources.is_empty() && is_for_task {
            response.sources.extend(
                SavedArchive::newest(&state).and_then(|archive| archive.offer(caller, &name)),
            );
        }

        if response.sources.is_empty() && accepts_registry_digest && is_for_task {
            match puller(&state, caller, &query.name).filter(|node| *node != caller) {
                Some(node) => response.puller = Some(state.hostname(node)),
                // The puller may have finished after the start of a shared search.
                None => response = select(self.search(&query).await),
            }
        }

        Ok(response)
    }

    async fn find_service_sources(
        &self,
        caller: NodeId,
        name: &ImageName,
        allowed: ServiceSources,
    ) -> Result<FindImageResponse, CallError> {
        let mut sources = if allowed.is_empty() {
            Vec::new()
        } else {
            self.shared_search(caller, &ImageQuery::new(name, true))?.await.sources
        };
        sources.shuffle(&mut rand::rng());

        let sources = allowed.select(sources);
        Ok(FindImageResponse {
            is_sharing_on: true,
            sources,
            recorded_configs: allowed.recorded_configs,
            ..FindImageResponse::default()
        })
    }

    /// Returns the sources for any caller. The sources of a tag are all trusted.
    pub(super) async fn search(&self, query: &ImageQuery) -> FindImageResponse {
        let state = self.store.state();
        let name = &query.name;
        let settings = SharingSettings::of(&state);
        let deadline = Instant::now() + SEARCH_TIMEOUT;

        let ask = async |method, nodes| {
            let time_limit = NODE_TIMEOUT.min(deadline.saturating_duration_since(Instant::now()));
            let request = SearchImage { query: query.clone(), method, time_limit };
            self.nodes.ask::<SearchImage>(Selection::Only(nodes), &request).await
        };
        let all_nodes = || BTreeSet::from_iter(state.nodes().map(|node| node.id()));

        let mut response =
            FindImageResponse { is_sharing_on: true, ..FindImageResponse::default() };
        let nodes = if settings.searches_workers(name) {
            let listed = ask(SearchMethod::ByList, all_nodes()).await;
            response.is_incomplete = listed.response_count < state.node_count();
            listed.holders
        } else {
            informed_nodes(&state, name)
        };

        let node_count = nodes.len();
        let ImageSearch { sources, response_count, .. } = ask(SearchMethod::ByName, nodes).await;
        response.is_incomplete |= response_count < node_count;
        response.sources = admit_sources(&state, query, sources);

        if response.sources.is_empty()
            && name.digest().is_none()
            && !settings.searches_workers(name)
        {
            let workers = all_nodes()
                .into_iter()
                .filter(|node| role_of(&state, *node) == Role::Worker)
                .collect();
            let listed = ask(SearchMethod::ByList, workers).await;
            response.ignored_worker = listed.holders.first().map(|node| state.hostname(*node));
        }

        response
    }

    fn shared_search(&self, caller: NodeId, query: &ImageQuery) -> Result<Search, CallError> {
        let mut searches = self.image_searches.0.lock().expect("the lock is not poisoned");
        searches.retain(|_, (started_at, ..)| started_at.elapsed() < SEARCH_LIFETIME);

        let of_caller = searches.values().filter(|(_, node, _)| *node == caller);
        if !searches.contains_key(query) && of_caller.count() >= SEARCHES_PER_NODE_MAX {
            return Err(CallError::new(
                StatusCode::TOO_MANY_REQUESTS,
                "this node searches for too many images",
            ));
        }

        let (_, _, search) = searches.entry(query.clone()).or_insert_with(|| {
            let streams = self.clone();
            let query = query.clone();
            (Instant::now(), caller, async move { streams.search(&query).await }.boxed().shared())
        });
        Ok(search.clone())
    }

    pub(super) async fn fetch_image(
        &self,
        caller: NodeId,
        FetchImageRequest { source, name, grant, part, service }: FetchImageRequest,
    ) -> Result<Body, CallError> {
        let state = self.store.state();
        let settings = SharingSettings::of(&state);
        if settings.sharing == ImageSharing::Off {
            return Err(CallError::new(
                StatusCode::FORBIDDEN,
                "image sharing is off in this swarm",
            ));
        }

        check_caller(&state, caller, &name, grant.as_ref())?;

        if source == backup_source_id()
            && let Some(archive) = SavedArchive::newest(&state)
        {
            return Ok(archive.serve(caller, &name, part).await);
        }

        let source_role = state.node(source).ok_or(OpenError::UnknownNode(source))?.role;
        let is_trusted = settings.trusts(source_role, &name);
        if name.digest().is_none() && !is_trusted {
            return Err(CallError::new(
                StatusCode::FORBIDDEN,
                format!("the tag {name} of a worker does not count; see --image-sharing"),
            ));
        }

        let runs_service = service.is_some_and(|service| {
            ServiceSources::find(&state, caller, service, &name).contains(source)
        });
        let query = ImageQuery::new(&name, is_trusted || runs_service);
        Ok(self.request_part(source, ImageRequest { query, part }).await?)
    }

    pub(super) async fn request_part(
        &self,
        source: NodeId,
        request: ImageRequest,
    ) -> Result<Body, OpenError> {
        // The source keeps its connection until the caller has read all bytes.
        let (reading_tx, reading_rx) = oneshot::channel::<()>();
        let to_node = Body::from_stream(
            stream::pending::<Result<Bytes, Infallible>>().take_until(reading_rx),
        );

        let from_node = self
            .call(OpenStreamQuery { node: source, wait: false }, Some(request), to_node)
            .await?;
        Ok(Body::from_stream(from_node.into_data_stream().inspect(move |_| {
            let _ = &reading_tx;
        })))
    }
}

/// Keeps the images of services, of their previous specs, of all revisions, and of tasks that have
/// not ended.
pub(super) fn retain_needed(state: &State, names: &mut BTreeSet<String>) {
    let of_services = state
        .services()
        .flat_map(|service| std::iter::once(&service.current).chain(&service.previous));
    let of_tasks =
        state.tasks().filter(|task| !task.status.state.is_terminal()).map(|task| task.spec);
    let specs: BTreeSet<_> = of_services.map(|stored| stored.template).chain(of_tasks).collect();
    let images = specs
        .into_iter()
        .filter_map(|id| Some(state.spec(id)?.template.container_spec.as_ref()?.image.as_str()));

    let of_history = state
        .services()
        .flat_map(|service| state.former_revisions(service.id))
        .map(|revision| &revision.stored.spec.task_template);
    let of_stacks = state
        .stacks()
        .revisions()
        .flat_map(|revision| &revision.services)
        .map(|service| &service.spec.task_template);
    let of_revisions = of_history
        .chain(of_stacks)
        .filter_map(|task| Some(task.container_spec.as_ref()?.image.as_str()));

    let images: BTreeSet<_> = images.chain(of_revisions).collect();
    let needed: BTreeSet<_> =
        images.iter().filter_map(|image| ImageName::parse(image)).map(String::from).collect();
    // A spec may also hold an id, or the start of one.
    let has_id =
        |hex: &str| images.iter().any(|image| hex.starts_with(image.trim_start_matches("sha256:")));
    // The id in the classic store is the digest of the config.
    let digests: BTreeSet<_> =
        images.iter().filter_map(|image| Some(image.split_once('@')?.1)).collect();

    names.retain(|name| {
        needed.contains(name)
            || digests.contains(name.as_str())
            || name.strip_prefix("sha256:").is_some_and(has_id)
    });
}

fn check_caller(
    state: &State,
    caller: NodeId,
    name: &ImageName,
    grant: Option<&ImageGrant>,
) -> Result<(), CallError> {
    if may_fetch(state, caller, name, grant) {
        return Ok(());
    }

    Err(CallError::new(StatusCode::FORBIDDEN, format!("no task of this node has the image {name}")))
}

/// Adds what the services with the tag run.
fn add_deployed_images(response: &mut FindImageResponse, state: &State, tag: &ImageName) {
    for service in state.services() {
        let image = image_in(&service.current.spec);
        let named = image.split_once('@').map_or(image, |(named, _)| named);
        if ImageName::parse(named).as_ref() != Some(tag) {
            continue;
        }

        if named == image {
            response.is_deployed_unpinned = true;
        } else if let Some(pinned) = ImageName::parse(image) {
            let latest = response.deployed_at.entry(pinned.clone()).or_default();
            *latest = find_image_time(state, service).max(*latest);
            response.deployed.insert(pinned);
        }
    }
}

/// Returns when the service got its image, as far as its history tells.
fn find_image_time(state: &State, service: &Service) -> Timestamp {
    let image = image_in(&service.current.spec);
    let newest_first = state.former_revisions(service.id).iter().rev();

    match newest_first.take_while(|former| image_in(&former.stored.spec) == image).last() {
        Some(first_with_image) => first_with_image.api.created_at,
        None => service.revision.created_at,
    }
}

fn image_in(spec: &ServiceSpec) -> &str {
    spec.task_template.container_spec.as_ref().map_or("", |container| &container.image)
}

/// Returns the manager with the oldest task that awaits the image. All managers choose the same
/// one, without a write.
fn puller(state: &State, caller: NodeId, name: &ImageName) -> Option<NodeId> {
    let specs: BTreeMap<_, _> = state
        .specs()
        .filter(|spec| image_of(spec).as_ref() == Some(name))
        .map(|spec| (spec.id, spec.service_id))
        .collect();
    let services: BTreeSet<_> = specs.values().flatten().collect();

    let platform = &state.node(caller)?.api.description.platform;
    let can_pull = |node| {
        let manager = state.node(node).filter(|node| node.role == Role::Manager);
        manager.is_some_and(|node| {
            node.api.status.state == NodeState::Ready && node.api.description.platform == *platform
        })
    };

    let tasks =
        services.into_iter().flat_map(|service| state.tasks_of_service(*service)).filter(|task| {
            let is_preparing =
                (TaskState::Assigned..=TaskState::Preparing).contains(&task.status.state);
            specs.contains_key(&task.spec)
                && is_preparing
                && task.desired_state.is_desired()
                && task.node_id.is_some_and(can_pull)
        });
    tasks.min_by_key(|task| (task.created_at, task.id))?.node_id
}
