//! Asks the nodes that have a session on this manager for an image.

use super::shared::DispatcherState;
use futures_util::{Stream, StreamExt as _, stream};
use std::{collections::BTreeSet, pin::pin, time::Duration};
use swarm_protocol::{
    FromManager,
    images::{ImageQuery, ImageSearch, ImageSource},
};
use swarm_types::NodeId;
use tokio::time::{Instant, timeout_at};

/// A busy engine has needed five seconds for an inspection.
const NODE_TIMEOUT: Duration = Duration::from_secs(8);
/// Every source of a digest has the same image, so further sources only share the load.
const FURTHER_SOURCES_WAIT: Duration = Duration::from_millis(200);

pub(super) async fn search_sessions(shared: &DispatcherState, query: &ImageQuery) -> ImageSearch {
    let mut outstanding = BTreeSet::<NodeId>::new();
    let responses_rx = {
        let sessions = shared.sessions.lock().expect("the lock is not poisoned");
        let (request_id, responses_rx) = shared.image_searches.add(sessions.len());
        let message = FromManager::FindImage { request_id, query: query.clone() };
        let asked = sessions
            .iter()
            .filter(|(_, session)| session.services.has_images && session.calls_tx.try_send(Box::new(message.clone())).is_ok());
        outstanding.extend(asked.map(|(node, _)| *node));
        responses_rx
    };
    let state = &shared.store.state();
    let responses = stream::unfold((responses_rx, outstanding), |(mut responses_rx, mut outstanding)| async move {
        outstanding.first()?;
        let (node, copy) = responses_rx.recv().await?;
        let hostname = state.node(node).map(|node| node.api.description.hostname.clone()).filter(|_| outstanding.remove(&node));
        let response_count = hostname.iter().count();
        let source = copy.zip(hostname).map(|(copy, hostname)| ImageSource { node, hostname, copy });
        Some((ImageSearch { sources: Vec::from_iter(source), response_count }, (responses_rx, outstanding)))
    });
    collect_sources(query, responses, NODE_TIMEOUT).await
}

/// Collects the responses that arrive within `time_limit`. The search for a digest ends soon after the first source.
pub(crate) async fn collect_sources(query: &ImageQuery, responses: impl Stream<Item = ImageSearch>, time_limit: Duration) -> ImageSearch {
    let (mut responses, mut deadline, mut search) = (pin!(responses), Instant::now() + time_limit, ImageSearch::default());
    while let Ok(Some(response)) = timeout_at(deadline, responses.next()).await {
        search.sources.extend(response.sources);
        search.response_count += response.response_count;
        // The copy under a registry's digest may be for another platform.
        if !search.sources.is_empty() && query.name.digest().is_some() && !query.accepts_registry_digest {
            deadline = deadline.min(Instant::now() + FURTHER_SOURCES_WAIT);
        }
    }
    search
}
