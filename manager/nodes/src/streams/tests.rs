use super::{locate::find_task_container, *};
use futures_util::future::BoxFuture;
use http_body_util::BodyExt as _;
use swarm_protocol::{
    images::{
        FetchImageRequest, FindImageRequest, ImageCopy, ImageName, ImagePart, ImageSearch,
        ImageSearchRequest, ImageSource, SearchKind, SearchMethod,
    },
    node_stream::StreamCall,
};
use swarm_state::{Batch, Change, Cluster, Object};
use swarm_store::{sessions::OwnSessions, testing::LocalLog};
use swarm_types::{ClusterId, ContainerStatus, ServiceId, SpecId, TaskId, TaskState, Timestamp};
use tokio::sync::mpsc;

fn node(number: u8) -> NodeId {
    NodeId::from_random([number; 16])
}

fn batch(changes: Vec<Change>) -> Batch {
    Batch { by: swarm_types::Actor::Operator, guards: vec![], changes }
}

struct FakeSessions(CallDelivery, mpsc::Sender<StreamId>);

impl OwnSessions for FakeSessions {
    fn request_stream(&self, _: NodeId, call: StreamCall) -> CallDelivery {
        let _ = self.1.try_send(call.id);
        self.0
    }

    /// Every node claims to have every image.
    fn find_image<'a>(&'a self, request: &'a ImageSearchRequest) -> BoxFuture<'a, ImageSearch> {
        let platform = swarm_types::Platform::default();
        let time = Timestamp::default();
        let copy = ImageCopy {
            platform,
            has_name: true,
            is_in_registry: false,
            created_at: time,
            tagged_at: time,
            manifest_digest: None,
            exposed_ports: None,
        };
        let source = |node: &NodeId| ImageSource {
            node: *node,
            hostname: String::new(),
            copy: copy.clone(),
            is_trusted: true,
        };
        let mut search =
            ImageSearch { response_count: request.nodes.len(), ..ImageSearch::default() };
        match request.method {
            SearchMethod::ByName => search.sources.extend(request.nodes.iter().map(source)),
            SearchMethod::ByList => search.holders.clone_from(&request.nodes),
        }
        Box::pin(std::future::ready(search))
    }
}

async fn streams(delivery: CallDelivery) -> (NodeStreams, mpsc::Receiver<StreamId>) {
    let (store, ..) = LocalLog::store(State::default());
    let now = Timestamp::default();
    let cluster =
        Cluster::new(swarm_fixtures::swarm(ClusterId::from_random([1; 16]), now), String::new());
    let objects = [
        Object::Cluster(Arc::new(cluster)),
        Object::Node(Arc::new(swarm_fixtures::ready_node(node(1), "h1", now))),
    ];
    store.propose(batch(objects.map(Change::create).into())).await.unwrap();
    let (calls_tx, calls_rx) = mpsc::channel(1);
    let nodes = Nodes::of_single_manager(&store, Arc::new(FakeSessions(delivery, calls_tx)));
    (NodeStreams::new(store, nodes, EventLog::default()), calls_rx)
}

#[tokio::test(start_paused = true)]
async fn only_the_called_node_accepts_a_stream_and_its_removal_ends_it() {
    let (streams, mut calls_rx) = streams(CallDelivery::Sent).await;
    let endless = || Body::from_stream(futures_util::stream::pending::<std::io::Result<Vec<u8>>>());
    let accept = async {
        let id = calls_rx.recv().await.unwrap();
        assert!(streams.accept(node(2), id, endless()).is_none());
        let to_node = streams.accept(node(1), id, endless()).unwrap();
        assert!(streams.accept(node(1), id, endless()).is_none());
        to_node
    };
    let (from_node, mut to_node) = tokio::join!(
        streams.open(OpenStreamQuery { node: node(1), wait: true }, endless()),
        accept
    );
    assert!(
        timeout(Duration::from_secs(86_400), to_node.frame()).await.is_err(),
        "an idle stream stays open"
    );
    let key = swarm_state::Key::Node(node(1));
    streams
        .store
        .propose(batch(vec![Change::Delete {
            replaces: streams.store.state().version(key).unwrap(),
            key,
        }]))
        .await
        .unwrap();
    assert!(to_node.frame().await.is_none() && from_node.unwrap().frame().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn a_failed_call_names_its_reason_and_leaves_nothing_behind() {
    let name = || "h1".to_owned();
    for (delivery, wait, error) in [
        (CallDelivery::Forbidden, true, OpenError::NodeForbids(name())),
        (CallDelivery::NoSession, false, OpenError::NoSession(name())),
        (CallDelivery::NoSession, true, OpenError::Timeout(name())),
        (CallDelivery::Sent, false, OpenError::Timeout(name())),
    ] {
        let (streams, _) = streams(delivery).await;
        assert_eq!(
            streams.open(OpenStreamQuery { node: node(1), wait }, Body::empty()).await.err(),
            Some(error)
        );
        assert!(streams.pending.lock().unwrap().is_empty());
    }
}

#[test]
fn names_and_ids_select_a_container() {
    let service = ServiceId::from_random([1; 16]);
    let spec = SpecId::from_random([1; 16]);
    let id = |number: u8| TaskId::from_random([number; 16]);
    let mut objects = vec![
        Object::Node(Arc::new(swarm_fixtures::ready_node(node(1), "h1", Timestamp::default()))),
        Object::Spec(Arc::new(swarm_fixtures::spec(spec))),
        Object::Service(Arc::new(swarm_fixtures::service(
            service,
            "web",
            spec,
            Timestamp::default(),
        ))),
    ];
    use TaskState::{Failed, Ready, Running};
    for (number, slot, state) in [
        (21, 1, Running),
        (22, 1, Failed),
        (23, 2, Failed),
        (24, 2, Failed),
        (25, 2, Ready),
        (26, 0, Running),
    ] {
        let mut task = swarm_fixtures::task(id(number), spec, Timestamp::from_nanos(number.into()));
        (task.service_id, task.node_id, task.slot, task.status.state) =
            (Some(service), Some(node(1)), slot, state);
        task.status.container_status = Some(ContainerStatus {
            container_id: format!("abcdefabcdef{number}"),
            ..ContainerStatus::default()
        });
        objects.push(Object::Task(Arc::new(task)));
    }
    let mut state = State::default();
    state.apply(
        1,
        vec![Batch {
            by: swarm_types::Actor::Planner,
            ..batch(objects.into_iter().map(Change::create).collect())
        }],
    );
    let find = |name: &str| {
        find_task_container(&state, name)
            .map(|found| found.map(|found| found.container_id[12..].to_owned()))
    };
    for (name, expected) in [
        ("web.1".to_owned(), Some("21")),
        ("web.2".to_owned(), Some("24")),
        (format!("web.{}", node(1)), Some("26")),
        (format!("web.1.{}", id(22)), Some("22")),
        (id(23).as_str()[..6].to_owned(), Some("23")),
        ("abcdefabcdef25".to_owned(), Some("25")),
        (format!("web.2.{}", id(22)), None),
        (id(23).as_str()[..3].to_owned(), None),
        ("web".to_owned(), None),
        ("web.3".to_owned(), None),
        ("abcdef".to_owned(), None),
    ] {
        assert_eq!(find(&name), Ok(expected.map(str::to_owned)), "{name}");
    }
    assert!(find("abcdefabcdef").is_err());
}

#[tokio::test(start_paused = true)]
async fn a_worker_without_a_task_neither_offers_nor_gets_an_image() {
    let (streams, _calls_rx) = streams(CallDelivery::NoSession).await;
    for (number, role) in [(8, swarm_types::Role::Manager), (9, swarm_types::Role::Worker)] {
        let added = swarm_state::Node {
            role,
            ..swarm_fixtures::ready_node(node(number), "h", Timestamp::default())
        };
        streams
            .store
            .propose(batch(vec![Change::create(Object::Node(Arc::new(added)))]))
            .await
            .unwrap();
    }
    for name in ["shop".to_owned(), format!("shop@sha256:{}", "1".repeat(64))]
        .map(|text| ImageName::parse(&text).unwrap())
    {
        let request = FindImageRequest::new(&name, SearchKind::ForClient);
        let sources = streams.find_image(node(8), request.clone()).await.unwrap().sources;
        assert!(
            sources.iter().all(
                |source| source.node != node(9) && source.is_trusted == name.digest().is_none()
            ),
            "{sources:?}"
        );
        let refusal = format!("no task of this node has the image {name}");
        assert_eq!(streams.find_image(node(9), request).await.unwrap_err().message, refusal);
        let fetch = FetchImageRequest {
            source: node(8),
            name,
            grant: None,
            part: ImagePart::Manifest,
            service: None,
        };
        assert_eq!(streams.fetch_image(node(9), fetch).await.unwrap_err().message, refusal);
    }
}
