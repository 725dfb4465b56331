//! Asks the nodes that have a session on this manager for an image.

use crate::shared::DispatcherState;
use futures_util::{Stream, StreamExt as _, stream};
use std::{collections::BTreeSet, pin::pin, time::Duration};
use swarm_protocol::{
    FromManager,
    images::{
        ImageCopy, ImageList, ImageQuery, ImageSearch, ImageSearchRequest, ImageSource,
        SearchMethod,
    },
};
use swarm_types::NodeId;
use tokio::time::{Instant, timeout_at};

/// Every honest source of a digest has the same image. The wait keeps the quick response of a
/// dishonest one from hiding them.
const FURTHER_SOURCES_WAIT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) enum ImageResponse {
    Copy(Option<ImageCopy>),
    List(ImageList),
}

pub(crate) async fn search_sessions(
    shared: &DispatcherState,
    request: &ImageSearchRequest,
) -> ImageSearch {
    let ImageSearchRequest { query, method, nodes, time_limit } = request;
    let state = &shared.store.state();

    let mut outstanding = BTreeSet::<NodeId>::new();
    let responses_rx = {
        let sessions = shared.sessions.lock().expect("the lock is not poisoned");
        let (request_id, responses_rx) = shared.image_searches.add(sessions.len());
        for (node, session) in sessions
            .iter()
            .filter(|(node, session)| session.services.has_images && nodes.contains(node))
        {
            let message = match method {
                SearchMethod::ByName => FromManager::FindImage { request_id, query: query.clone() },
                SearchMethod::ByList => FromManager::ListImages { request_id },
            };
            if session.calls_tx.try_send(Box::new(message)).is_ok() {
                outstanding.insert(*node);
            }
        }
        responses_rx
    };

    let responses = stream::unfold(
        (responses_rx, outstanding),
        |(mut responses_rx, mut outstanding)| async move {
            if outstanding.is_empty() {
                return None;
            }
            let (node, response) = responses_rx.recv().await?;

            let mut search = ImageSearch::default();
            // Only the first response of a node that was asked counts.
            if let Some(stored) = state.node(node)
                && outstanding.remove(&node)
            {
                search.response_count = 1;
                match (method, response) {
                    (SearchMethod::ByName, ImageResponse::Copy(Some(copy))) => {
                        search.sources.push(ImageSource {
                            node,
                            hostname: stored.api.description.hostname.clone(),
                            copy,
                            is_trusted: false,
                        });
                    }
                    (SearchMethod::ByList, ImageResponse::List(images)) => {
                        search.holders.extend(images.contains(&query.name).then_some(node))
                    }
                    _ => {}
                }
            }

            Some((search, (responses_rx, outstanding)))
        },
    );
    collect_sources(query, responses, *time_limit).await
}

/// Collects the responses that arrive within `time_limit`. The search for a digest ends soon after
/// the first source.
pub async fn collect_sources(
    query: &ImageQuery,
    responses: impl Stream<Item = ImageSearch>,
    time_limit: Duration,
) -> ImageSearch {
    let mut responses = pin!(responses);
    let mut deadline = Instant::now() + time_limit;
    let mut search = ImageSearch::default();

    while let Ok(Some(response)) = timeout_at(deadline, responses.next()).await {
        search.sources.extend(response.sources);
        search.holders.extend(response.holders);
        search.response_count += response.response_count;

        let has_result = !search.sources.is_empty() || !search.holders.is_empty();
        // The copy under a registry's digest may be for another platform.
        if has_result && query.name.digest().is_some() && !query.accepts_registry_digest {
            deadline = deadline.min(Instant::now() + FURTHER_SOURCES_WAIT);
        }
    }

    search
}
