//! Says how each question travels between managers, and how their responses merge.
//!
//! Every [`Question`] travels in the same envelope. [`Diagnose`], [`SearchImage`] and
//! [`CollectUsage`] have their own calls, because their responses exceed its limit, or merge in
//! their own way.

use super::managers::NO_TIME_LIMIT;
use futures_util::future::BoxFuture;
use std::{
    collections::{BTreeMap, BTreeSet},
    future::ready,
    time::Duration,
};
use swarm_protocol::{
    Call, DiagnoseRequest, calls,
    images::{ImageQuery, ImageSearch, ImageSearchRequest, SearchMethod},
    questions::{EncodedQuestion, EncodedValue, Question, QuestionRelay, Selection},
    usage::{NodeReport, UsageRequest},
};
use swarm_state::State;
use swarm_store::sessions::OwnSessions;
use swarm_types::{NodeDiagnosis, NodeId};

/// The time for another manager to return the result of its search for an image.
const IMAGE_RELAY_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct NodeResponses<R> {
    /// A node that changes its manager may respond twice. One of its responses counts.
    pub by_node: BTreeMap<NodeId, R>,
    /// The selected nodes without a response, including those that are down.
    pub silent: BTreeSet<NodeId>,
}

impl<R> NodeResponses<R> {
    fn new(state: &State, selection: &Selection, mut by_node: BTreeMap<NodeId, R>) -> Self {
        by_node.retain(|node, _| selection.contains(*node));

        let mut silent = selected_nodes(state, selection);
        silent.retain(|node| !by_node.contains_key(node));
        Self { by_node, silent }
    }
}

fn selected_nodes(state: &State, selection: &Selection) -> BTreeSet<NodeId> {
    match selection {
        Selection::All => state.nodes().map(|node| node.id()).collect(),
        Selection::Only(nodes) => nodes.clone(),
    }
}

/// What [`Nodes::ask`](super::Nodes::ask) can ask. A new question implements [`Question`] instead.
pub trait RelayedQuestion: 'static {
    type Request: Sync;
    type Outcome;
    /// Makes one manager ask its own sessions.
    type Call: Call;

    fn to_relayed(
        state: &State,
        selection: &Selection,
        request: &Self::Request,
    ) -> <Self::Call as Call>::Request;

    /// Does on this manager what the call does on another one.
    fn ask_own<'a>(
        sessions: &'a dyn OwnSessions,
        relayed: &'a <Self::Call as Call>::Request,
    ) -> BoxFuture<'a, <Self::Call as Call>::Response>;

    /// Limits the wait for all managers. `relay_time` suffices for one that waits for no node.
    fn time_limit(request: &Self::Request, relay_time: Duration) -> Duration;

    /// Returns how much longer to wait after this response, or `None` to keep the deadline.
    fn remaining_wait(
        _request: &Self::Request,
        _response: &<Self::Call as Call>::Response,
    ) -> Option<Duration> {
        None
    }

    fn merge(
        state: &State,
        selection: &Selection,
        responses: Vec<<Self::Call as Call>::Response>,
    ) -> Self::Outcome;
}

impl<Q: Question> RelayedQuestion for Q {
    type Request = <Q as Question>::Request;
    type Outcome = NodeResponses<Q::Response>;
    type Call = calls::RelayQuestion;

    fn to_relayed(_: &State, selection: &Selection, request: &Self::Request) -> QuestionRelay {
        QuestionRelay {
            selection: selection.clone(),
            question: EncodedQuestion::new::<Q>(request),
            time_limit: Q::TIME_LIMIT,
        }
    }

    fn ask_own<'a>(
        sessions: &'a dyn OwnSessions,
        relayed: &'a QuestionRelay,
    ) -> BoxFuture<'a, BTreeMap<NodeId, EncodedValue>> {
        sessions.ask(relayed)
    }

    fn time_limit(_: &Self::Request, relay_time: Duration) -> Duration {
        Q::TIME_LIMIT + relay_time
    }

    fn merge(
        state: &State,
        selection: &Selection,
        responses: Vec<BTreeMap<NodeId, EncodedValue>>,
    ) -> Self::Outcome {
        let mut by_node = BTreeMap::new();
        for (node, encoded) in responses.into_iter().flatten() {
            match encoded.decode() {
                Ok(response) => {
                    by_node.insert(node, response);
                }
                Err(error) => {
                    tracing::warn!(%node, question = Q::NAME, %error, "could not read a response");
                }
            }
        }

        NodeResponses::new(state, selection, by_node)
    }
}

/// The nodes compare their networks, or run the checks of the doctor. The call carries no
/// selection, so all nodes do the work.
pub enum Diagnose {}

impl RelayedQuestion for Diagnose {
    type Request = DiagnoseRequest;
    type Outcome = NodeResponses<NodeDiagnosis>;
    type Call = calls::RelayDiagnose;

    fn to_relayed(_: &State, _: &Selection, request: &DiagnoseRequest) -> DiagnoseRequest {
        *request
    }

    fn ask_own<'a>(
        sessions: &'a dyn OwnSessions,
        relayed: &'a DiagnoseRequest,
    ) -> BoxFuture<'a, Vec<NodeDiagnosis>> {
        sessions.diagnose(*relayed)
    }

    /// The call carries no time limit either. Each manager applies its own.
    fn time_limit(_: &DiagnoseRequest, _: Duration) -> Duration {
        NO_TIME_LIMIT
    }

    fn merge(
        state: &State,
        selection: &Selection,
        responses: Vec<Vec<NodeDiagnosis>>,
    ) -> Self::Outcome {
        let diagnoses = responses.into_iter().flatten();
        let by_node = diagnoses.filter_map(|diagnosis| Some((diagnosis.node_id?, diagnosis)));
        NodeResponses::new(state, selection, by_node.collect())
    }
}

/// The nodes look for an image. The call only counts those that lack it, so the outcome cannot name
/// the silent ones.
pub(crate) struct SearchImage {
    pub(crate) query: ImageQuery,
    pub(crate) method: SearchMethod,
    /// A node that responds later counts as silent.
    pub(crate) time_limit: Duration,
}

impl RelayedQuestion for SearchImage {
    type Request = Self;
    type Outcome = ImageSearch;
    type Call = calls::RelayImageSearch;

    fn to_relayed(state: &State, selection: &Selection, request: &Self) -> ImageSearchRequest {
        ImageSearchRequest {
            query: request.query.clone(),
            method: request.method,
            nodes: selected_nodes(state, selection),
            time_limit: request.time_limit,
        }
    }

    fn ask_own<'a>(
        sessions: &'a dyn OwnSessions,
        relayed: &'a ImageSearchRequest,
    ) -> BoxFuture<'a, ImageSearch> {
        sessions.find_image(relayed)
    }

    fn time_limit(request: &Self, _: Duration) -> Duration {
        request.time_limit + IMAGE_RELAY_TIMEOUT
    }

    fn remaining_wait(request: &Self, response: &ImageSearch) -> Option<Duration> {
        response.remaining_wait(&request.query)
    }

    fn merge(_: &State, _: &Selection, responses: Vec<ImageSearch>) -> ImageSearch {
        let mut search = ImageSearch::default();
        for response in responses {
            search.sources.extend(response.sources);
            search.holders.extend(response.holders);
            search.response_count += response.response_count;
        }
        search
    }
}

/// Collects the reports that the sessions keep, and waits for no node. A node that has just changed
/// its manager has two reports of different ages.
pub enum CollectUsage {}

impl RelayedQuestion for CollectUsage {
    type Request = UsageRequest;
    type Outcome = Vec<NodeReport>;
    type Call = calls::RelayUsage;

    fn to_relayed(_: &State, _: &Selection, request: &UsageRequest) -> UsageRequest {
        request.clone()
    }

    fn ask_own<'a>(
        sessions: &'a dyn OwnSessions,
        relayed: &'a UsageRequest,
    ) -> BoxFuture<'a, Vec<NodeReport>> {
        Box::pin(ready(sessions.usage_reports(relayed)))
    }

    fn time_limit(_: &UsageRequest, relay_time: Duration) -> Duration {
        relay_time
    }

    fn merge(_: &State, selection: &Selection, responses: Vec<Vec<NodeReport>>) -> Vec<NodeReport> {
        responses.into_iter().flatten().filter(|report| selection.contains(report.node)).collect()
    }
}
