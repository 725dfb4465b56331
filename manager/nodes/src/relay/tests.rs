//! Node N has its session on manager N. `m1` asks, `m2` responds, `m3` lacks the call, and `m4`
//! hangs.

use super::{testing::manager, *};
use axum::{body::Body, response::IntoResponse as _};
use http::{Request, Response, StatusCode};
use std::{
    collections::{BTreeMap, BTreeSet},
    future::{pending, ready},
    time::Duration,
};
use swarm_protocol::{
    Call as _,
    images::{ImageName, ImageQuery, ImageSearch, SearchMethod},
    questions::{EncodedValue, Question, QuestionRelay},
};
use swarm_rpc::RpcError;
use swarm_state::{Batch, Change, Object, State};
use swarm_store::{call::Msgpack, peer::Transport, testing::LocalLog};
use swarm_types::{Actor, Timestamp};
use tokio::time::Instant;

enum UptimeDays {}

impl Question for UptimeDays {
    const NAME: &str = "uptime-days";
    type Request = ();
    type Response = u32;
}

fn node(number: u8) -> NodeId {
    manager(number).node_id
}

struct FakeCluster;

impl OwnSessions for FakeCluster {
    /// Node 5 responds with another type.
    fn ask<'a>(&'a self, _: &'a QuestionRelay) -> BoxFuture<'a, BTreeMap<NodeId, EncodedValue>> {
        let responses = [(node(1), EncodedValue::new(&10)), (node(5), EncodedValue::new(&"long"))];
        Box::pin(ready(BTreeMap::from(responses)))
    }

    fn request_stream(&self, called: NodeId, _: StreamCall) -> CallDelivery {
        if called == node(1) { CallDelivery::Forbidden } else { CallDelivery::NoSession }
    }
}

impl Transport for FakeCluster {
    fn send<'a>(
        &'a self,
        addr: &'a str,
        request: Request<Body>,
    ) -> BoxFuture<'a, Result<Response<Body>, RpcError>> {
        let response = match (addr, request.uri().path()) {
            ("m2", calls::RelayQuestion::PATH) => {
                Msgpack(BTreeMap::from([(node(2), EncodedValue::new(&20))])).into_response()
            }
            ("m2", calls::RelayImageSearch::PATH) => {
                let search = ImageSearch { holders: [node(2)].into(), ..ImageSearch::default() };
                Msgpack(search).into_response()
            }
            ("m2", calls::RelayStreamCall::PATH) => Msgpack(CallDelivery::Sent).into_response(),
            ("m3", _) => StatusCode::NOT_FOUND.into_response(),
            ("m4", _) => return Box::pin(pending()),
            unexpected => panic!("{unexpected:?}"),
        };
        Box::pin(ready(Ok(response)))
    }

    fn accepts_connections<'a>(&'a self, _: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(ready(true))
    }
}

async fn cluster() -> Nodes {
    let (store, log, _leadership_tx) = LocalLog::store(State::default());
    let stored = (1..=5).map(|n| swarm_fixtures::ready_node(node(n), "host", Timestamp::default()));
    let changes = stored.map(|node| Change::create(Object::Node(Arc::new(node)))).collect();
    store.propose(Batch { by: Actor::Operator, guards: vec![], changes }).await.unwrap();
    log.set_peers((1..=4).map(manager).collect());

    let peers = Arc::new(Peers::with_transport(Arc::new(FakeCluster)));
    Nodes::new(store, peers, node(1), Arc::new(FakeCluster))
}

#[tokio::test(start_paused = true)]
async fn a_new_question_reaches_all_managers_and_names_the_silent_nodes() {
    let nodes = cluster().await;
    let start = Instant::now();

    let responses = nodes.ask::<UptimeDays>(Selection::All, &()).await;

    assert_eq!(responses.by_node, BTreeMap::from([(node(1), 10), (node(2), 20)]));
    assert_eq!(responses.silent, BTreeSet::from([3, 4, 5].map(node)));
    assert_eq!(start.elapsed().as_secs(), 4);
}

#[tokio::test(start_paused = true)]
async fn only_the_selected_nodes_count() {
    let nodes = cluster().await;

    let responses = nodes.ask::<UptimeDays>(Selection::Only([2, 3].map(node).into()), &()).await;

    assert_eq!(responses.by_node, BTreeMap::from([(node(2), 20)]));
    assert_eq!(responses.silent, BTreeSet::from([node(3)]));
}

#[tokio::test(start_paused = true)]
async fn only_the_search_for_a_digest_ends_soon_after_its_first_result() {
    let nodes = cluster().await;
    for (name, seconds) in [(format!("shop@sha256:{}", "1".repeat(64)), 1), ("shop".into(), 6)] {
        let request = SearchImage {
            query: ImageQuery::new(&ImageName::parse(&name).unwrap(), false),
            method: SearchMethod::ByList,
            time_limit: Duration::from_secs(5),
        };
        let start = Instant::now();

        let search = nodes.ask::<SearchImage>(Selection::All, &request).await;

        assert_eq!(search.holders, BTreeSet::from([node(2)]));
        assert_eq!(start.elapsed().as_secs(), seconds, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_call_reaches_other_managers_only_without_an_own_session() {
    let nodes = cluster().await;
    let id = StreamId::from_random([1; 16]);

    assert_eq!(nodes.request_stream(node(1), id, None).await, CallDelivery::Forbidden);
    assert_eq!(nodes.request_stream(node(2), id, None).await, CallDelivery::Sent);
}
