//! Asks the nodes that have a session on this manager, and waits for their responses.
//!
//! [`ask`] carries any question. Diagnoses and image searches have their own messages, because
//! their responses may be large, and a search ends early.

use crate::{
    responses::PendingRequests,
    shared::{AgentServices, DispatcherState},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use swarm_protocol::{
    DiagnoseRequest, FromAgent, FromManager,
    images::{ImageSearch, ImageSearchRequest, ImageSource, SearchMethod},
    questions::{EncodedValue, QuestionRelay, RESPONSE_BYTES_MAX},
};
use swarm_types::{NodeDiagnosis, NodeId};
use tokio::{
    sync::mpsc,
    time::{Instant, timeout_at},
};

/// Longer than the checks of a node whose packets are all lost, and shorter than the timeout of a
/// request to the API.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_secs(14);

pub(crate) async fn ask(
    shared: &DispatcherState,
    relay: &QuestionRelay,
) -> BTreeMap<NodeId, EncodedValue> {
    let mut open = OpenQuestion::send(
        shared,
        &shared.questions,
        relay.time_limit,
        |node, _| relay.selection.contains(node),
        |request_id| FromManager::Question { request_id, question: relay.question.clone() },
    );

    let mut responses = BTreeMap::new();
    while let Some((node, response)) = open.next_response().await {
        match response {
            Some(response) if response.byte_count() <= RESPONSE_BYTES_MAX => {
                responses.insert(node, response);
            }
            Some(_) => tracing::warn!(%node, relay.question.name, "a node's response is too long"),
            // The agent does not know the question.
            None => {}
        }
    }
    responses
}

pub(crate) async fn diagnose(
    shared: &DispatcherState,
    DiagnoseRequest { network, run_checks }: DiagnoseRequest,
) -> Vec<NodeDiagnosis> {
    let mut open = OpenQuestion::send(
        shared,
        &shared.typed_questions,
        DIAGNOSIS_TIMEOUT,
        |_, _| true,
        |request_id| FromManager::Diagnose { request_id, network, run_checks },
    );

    let mut diagnoses = Vec::new();
    while let Some((node, response)) = open.next_response().await {
        if let FromAgent::Diagnosis { diagnosis, .. } = response {
            diagnoses.push(NodeDiagnosis { node_id: Some(node), ..*diagnosis });
        }
    }
    diagnoses
}

pub(crate) async fn find_image(
    shared: &DispatcherState,
    request: &ImageSearchRequest,
) -> ImageSearch {
    let ImageSearchRequest { query, method, nodes, time_limit } = request;
    let state = shared.store.state();
    let mut open = OpenQuestion::send(
        shared,
        &shared.typed_questions,
        *time_limit,
        |node, services| services.has_images && nodes.contains(&node),
        |request_id| match method {
            SearchMethod::ByName => FromManager::FindImage { request_id, query: query.clone() },
            SearchMethod::ByList => FromManager::ListImages { request_id },
        },
    );

    let mut search = ImageSearch::default();
    while let Some((node, response)) = open.next_response().await {
        let Some(stored) = state.node(node) else { continue };
        // A node whose engine has failed may have the image, like a silent one.
        if let FromAgent::ImageCopy { has_failed: true, .. }
        | FromAgent::ImageList { has_failed: true, .. } = response
        {
            continue;
        }
        search.response_count += 1;

        match (method, response) {
            (SearchMethod::ByName, FromAgent::ImageCopy { copy: Some(copy), .. }) => {
                let hostname = stored.api.description.hostname.clone();
                search.sources.push(ImageSource { node, hostname, copy, is_trusted: false });
            }
            (SearchMethod::ByList, FromAgent::ImageList { images, .. })
                if images.contains(&query.name) =>
            {
                search.holders.insert(node);
            }
            _ => {}
        }

        if let Some(wait) = search.remaining_wait(query) {
            open.deadline = open.deadline.min(Instant::now() + wait);
        }
    }
    search
}

/// A question that waits for its responses. Dropping it discards the later ones.
struct OpenQuestion<T> {
    outstanding: BTreeSet<NodeId>,
    responses_rx: mpsc::Receiver<(NodeId, T)>,
    deadline: Instant,
}

impl<T> OpenQuestion<T> {
    /// `message` gets the id of the request.
    fn send(
        shared: &DispatcherState,
        pending: &PendingRequests<T>,
        time_limit: Duration,
        is_selected: impl Fn(NodeId, AgentServices) -> bool,
        message: impl Fn(u64) -> FromManager,
    ) -> Self {
        let deadline = Instant::now() + time_limit;
        let sessions = shared.sessions.lock().expect("the lock is not poisoned");
        let (request_id, responses_rx) = pending.add(sessions.len());

        let mut outstanding = BTreeSet::new();
        for (node, session) in sessions.iter() {
            if !is_selected(*node, session.services) {
                continue;
            }
            // A full queue means a slow agent, which counts as silent.
            if session.calls_tx.try_send(Box::new(message(request_id))).is_ok() {
                outstanding.insert(*node);
            }
        }

        Self { outstanding, responses_rx, deadline }
    }

    /// Returns `None` once all nodes have responded, or at the deadline.
    async fn next_response(&mut self) -> Option<(NodeId, T)> {
        while !self.outstanding.is_empty() {
            let Ok(received) = timeout_at(self.deadline, self.responses_rx.recv()).await else {
                tracing::debug!(count = self.outstanding.len(), "nodes did not respond in time");
                return None;
            };

            // Only the first response of a node that was asked counts.
            let (node, response) = received?;
            if self.outstanding.remove(&node) {
                return Some((node, response));
            }
        }
        None
    }
}
