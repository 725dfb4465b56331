//! Tests the summaries, alone and on a WebSocket.

use super::*;
use futures_util::{SinkExt as _, StreamExt as _};
use swarm_types::autoscale::{AutoscaleStatus, Obstacle};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{Message, protocol},
};

const NAMES: &str = "overview problems events map search stacks stack services service slots task nodes node drain networks secrets configs \
    volumes routes users audit usage alerts";

struct Watcher {
    socket: WebSocketStream<DuplexStream>,
    _serving: AbortOnDropHandle<()>,
}

impl Watcher {
    async fn open(world: &World, user: &IssuedCredential) -> Result<Self, u16> {
        let request = "GET /swarm/watch HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
            Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n";
        let (mut stream, _serving) = send_in_memory(&world.port, user, request).await;
        let status = read_status(&mut stream).await;
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap());
        }
        let socket = WebSocketStream::from_raw_socket(stream, protocol::Role::Client, None).await;
        if status == 101 { Ok(Self { socket, _serving }) } else { Err(status) }
    }

    async fn as_viewer(world: &World) -> Self {
        Self::open(world, &create_user(world, "ann", of_cluster("viewer"), "token").await)
            .await
            .unwrap()
    }

    async fn request(&mut self, queries: &[&str]) {
        self.socket.send(Message::text(json!({"Queries": queries}).to_string())).await.unwrap();
    }

    /// Also checks that the manager is never silent for longer than it promises.
    async fn next(&mut self) -> Value {
        let message =
            timeout(Duration::from_secs(5), self.socket.next()).await.unwrap().unwrap().unwrap();
        serde_json::from_str::<Value>(message.to_text().unwrap()).unwrap()["Results"].take()
    }

    async fn next_result(&mut self, query: &str) -> Value {
        for _ in 0..20 {
            if let Some(result) = self.next().await.get(query) {
                return result.clone();
            }
        }
        panic!("no result for {query}");
    }

    async fn ask(&mut self, query: &str) -> Value {
        self.request(&[]).await;
        self.request(&[query]).await;
        let result = self.next_result(query).await;
        if let Some(value) = result.get("Value") {
            reference::check_response("GET", &format!("/swarm/summaries/{query}"), 200, value);
        }
        result
    }
}

/// Creates one object of each kind, a running task and a failed one.
async fn deploy(world: &World, stack: &str, task_number: u8) {
    let name = format!("{stack}_x");
    let create = async |kind: &str, object| {
        let object = with(
            with(object, "/Name", json!(name)),
            "/Labels/com.docker.stack.namespace",
            json!(stack),
        );
        let (status, body) = world.post(&format!("/{kind}/create"), &object).await;
        assert_eq!(status, 201, "{body}");
    };
    create("networks", json!({"Driver": "overlay"})).await;
    create("secrets", json!({"Data": "eA=="})).await;
    create("configs", json!({"Data": "eA=="})).await;
    let container = json!({"Image": "nginx", "Env": ["KEY=hunter2"], "Mounts": [{"Type": "volume", "Source": name, "Target": "/data"}]});
    let template = json!({"ContainerSpec": container, "Networks": [{"Target": "blog_x"}]});
    create(
        "services",
        json!({"Labels": {"swarm.route": format!("{stack}.test:80")}, "TaskTemplate": template}),
    )
    .await;
    create_user(world, &format!("{stack}-viewer"), of_stack("viewer", stack), "token").await;
    let service = world.store.state().service_named(&name).unwrap().id;
    let running = world.task(task_number, service, 1, Some(task_number)).await;
    let mut task = (**world.store.state().task(running).unwrap()).clone();
    (task.id, task.version, task.slot) =
        (TaskId::from_random([task_number + 10; 16]), Version::default(), 2);
    (task.status.state, task.status.err) =
        (TaskState::Failed, "invalid environment variable KEY=hunter2".into());
    world.put(Object::Task(Arc::new(task))).await;
}

fn all_queries(stack: &str, task_number: u8) -> Vec<String> {
    let task = TaskId::from_random([task_number; 16]);
    let filters = format!(
        " sort=tasks node=w1 stack={stack} service={stack}_x network=blog_x network={stack}_x secret={stack}_x config={stack}_x \
        task={task} search={stack} search=x.1 search={task}"
    );
    NAMES
        .split(' ')
        .flat_map(|name| filters.split(' ').map(move |filter| format!("{name}?{filter}")))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn another_stack_changes_no_summary() {
    let world = World::new();
    assert_eq!(
        update_settings(
            &world,
            with(world.get("/swarm").await.1["Spec"].take(), "/Proxy/Enabled", json!(true))
        )
        .await
        .0,
        200
    );
    world.worker(2, "w1").await;
    deploy(&world, "blog", 1).await;

    let mut viewer = Watcher::as_viewer(&world).await;
    world
        .post(
            "/swarm/stacks/blog/update",
            &json!({"Grant": [{"Kind": "host", "Value": "blog.test"}]}),
        )
        .await;
    let mut eve = Watcher::open(
        &world,
        &create_user(&world, "eve", of_stack("admin", "blog"), "token").await,
    )
    .await
    .unwrap();

    let mut before = Vec::new();
    for query in all_queries("shop", 2) {
        before.push((eve.ask(&query).await, query));
        viewer.ask("overview").await;
    }

    deploy(&world, "shop", 2).await;
    let mut showing = Vec::new();
    for (expected, query) in before {
        // The viewer goes first, so that its snapshot is in the cache.
        let of_viewer = viewer.ask(&query).await["Value"].to_string();
        assert!(
            !of_viewer.contains("hunter2") && !of_viewer.contains("shop-viewer"),
            "{query}: {of_viewer}"
        );
        showing.extend(
            query.split('?').next().filter(|_| of_viewer.contains("\"shop")).map(str::to_owned),
        );
        assert_eq!(eve.ask(&query).await, expected, "{query}");
    }

    showing.dedup();
    assert_eq!(
        showing.join(" "),
        "problems events map search stacks stack services service slots task networks secrets configs routes"
    );

    for query in ["users", "alerts", "audit", "drain?node=w1"] {
        assert_eq!(viewer.ask(query).await["Error"]["Status"], 403);
    }
}

#[tokio::test]
async fn a_wrong_request_gets_one_clear_error() {
    let world = World::new();
    for (query, status, text) in [
        ("nope", 404, "summary nope not found"),
        ("service", 400, "this summary needs the parameter service"),
        ("slots?service=web", 404, "service web not found"),
        ("nodes?limit=201", 400, "invalid value for limit: expected a number from 0 to 200"),
        ("users?sort=-age", 400, "invalid value for sort: expected one of name, role"),
    ] {
        let (got, body) = world.get(&format!("/swarm/summaries/{query}")).await;
        assert_eq!((got.as_u16(), message(&body)), (status, text));
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_sends_a_value_and_then_patches_until_its_user_is_removed() {
    let world = World::new();
    let mut watcher = Watcher::as_viewer(&world).await;
    let query = "service?service=web";
    assert_eq!(
        watcher.ask(query).await,
        json!({"Error": {"Status": 404, "Message": "service web not found"}})
    );
    assert_eq!(watcher.next().await, json!({}));
    let service = world.service("web").await;
    assert_eq!(watcher.next_result(query).await["Value"]["Running"], 0);
    world.task(1, service, 1, Some(1)).await;
    assert_eq!(
        watcher.next_result(query).await,
        json!({"Patch": [{"op": "replace", "path": "/Running", "value": 1}]})
    );
    assert_eq!(watcher.next().await, json!({}));
    assert_eq!(watcher.ask(query).await["Value"]["Running"], 1);
    world.delete("/swarm/users/ann").await;
    assert!(watcher.socket.next().await.unwrap().is_err());
}

#[tokio::test(start_paused = true)]
async fn a_large_change_delays_the_next_one_but_no_new_query() {
    let world = World::new();
    let mut watcher = Watcher::as_viewer(&world).await;
    let query = "service?service=web";
    watcher.ask(query).await;
    world
        .post("/services/create", &with(spec("web"), "/Labels/text", json!("x".repeat(160_000))))
        .await;
    watcher.next_result(query).await;
    let start = Instant::now();
    world.delete("/services/web").await;
    watcher.request(&[query, "nodes"]).await;
    watcher.next_result("nodes").await;
    assert_eq!(start.elapsed().as_secs(), 0);
    watcher.next_result(query).await;
    assert!((10..=11).contains(&start.elapsed().as_secs()));
}

#[tokio::test(start_paused = true)]
async fn a_hostile_client_meets_limits() {
    let world = World::new();
    let user = create_user(&world, "eve", of_cluster("viewer"), "token").await;
    for queries in
        [json!(7), (0..13).map(|number| number.to_string()).collect(), json!(["x".repeat(40_000)])]
    {
        let mut watcher = Watcher::open(&world, &user).await.unwrap();
        watcher.socket.send(Message::text(json!({"Queries": queries}).to_string())).await.unwrap();
        assert!(
            matches!(watcher.socket.next().await, Some(Ok(Message::Close(Some(frame)))) if u16::from(frame.code) == 1008)
        );
    }
    let mut watchers = vec![Watcher::open(&world, &user).await.unwrap()];
    let start = Instant::now();
    for _ in 0..50 {
        watchers[0].ask("nodes").await;
    }
    assert!(start.elapsed() >= Duration::from_secs(3));
    while let Ok(mut watcher) = Watcher::open(&world, &user).await {
        watcher.request(&["overview", "nodes", "map"]).await;
        watchers.push(watcher);
        assert!(watchers.len() < 100);
    }
    // The sockets that are never read lose their share.
    tokio::time::sleep(Duration::from_secs(31)).await;
    assert!(Watcher::open(&world, &user).await.is_ok());
}

struct Leader(World);

impl Forwarder for Leader {
    fn forward<'a>(&'a self, _: &'a RemoteManager, request: Request<Body>) -> ForwardFuture<'a> {
        Box::pin(async { Ok(self.0.send(request).await) })
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_knows_which_managers_the_leader_reaches() {
    let leader = World::new();
    for number in [2, 3] {
        leader
            .put(Object::Node(Arc::new(node(number, &format!("m{number}"), Role::Manager))))
            .await;
    }
    let peers = [peer(1, false, true), peer(2, true, true), peer(3, false, false)];
    leader.log.set_peers(peers.to_vec());
    let follower = World::with(leader.store.state(), Arc::new(Leader(leader)));
    follower.log.set_peers(peers.map(|peer| Peer { reachable: None, ..peer }).to_vec());
    follower.leadership.send_replace(Leadership::Other(RemoteManager {
        node_id: node_id(2),
        addr: String::new(),
    }));
    assert_eq!(
        field(&follower.get("/swarm/summaries/nodes").await.1["Rows"], "/State"),
        ["ready", "ready", "unreachable"]
    );
    let (_, problems) = follower.get("/swarm/summaries/problems").await;
    assert_eq!(
        field(&problems["Rows"], "/Advice"),
        ["Start or demote the managers at 10.0.0.3:2377 (m3)."]
    );
}

#[tokio::test(start_paused = true)]
async fn a_follower_lists_the_problems_that_only_the_leader_observes() {
    let leader = World::new();
    let web = with(spec("web"), "/Labels", json!({"swarm.autoscale": "max=3,cpu=1"}));
    assert_eq!(leader.post("/services/create", &web).await.0, StatusCode::CREATED);
    let state = leader.store.state();
    let web = state.service_named("web").unwrap();
    let status = AutoscaleStatus {
        obstacle: Some(Obstacle::Quota),
        message: "the quota is used up".to_owned(),
        ..Default::default()
    };
    let context = leader.context.clone();
    context.status.autoscaling.replace([(web.id, (web.spec_version, status))].into());
    context.status.controller_failures.send_replace(
        [("planner", (tokio::time::Instant::now(), "the disk is full".to_owned()))].into(),
    );
    tokio::time::advance(Duration::from_secs(31)).await;
    let list = async |world: &World| {
        let (_, problems) = world.get("/swarm/summaries/problems").await;
        let rows = problems["Rows"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|row| row["Check"] == "autoscale" || row["Check"] == "controller");
        Vec::from_iter(
            rows.map(|row| ["Key", "Severity", "Title", "Cause"].map(|field| row[field].clone())),
        )
    };
    let of_leader = list(&leader).await;
    assert_eq!(of_leader.len(), 2, "{of_leader:?}");
    let follower = World::with(leader.store.state(), Arc::new(Leader(leader)));
    follower.leadership.send_replace(Leadership::Other(RemoteManager {
        node_id: node_id(2),
        addr: String::new(),
    }));
    assert_eq!(list(&follower).await, of_leader);

    context.status.autoscaling.replace(Default::default());
    context.status.controller_failures.send_replace(Default::default());
    tokio::time::advance(Duration::from_secs(3)).await;
    assert!(list(&follower).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_doctor_and_the_overview_list_the_same_problems() {
    let world = World::new();
    let mut down = node(2, "w1", Role::Worker);
    down.api.status.state = NodeState::Down;
    world.put(Object::Node(Arc::new(down))).await;
    world.log.set_peers(vec![peer(1, true, true), peer(2, false, false), peer(3, false, true)]);
    for name in ["exhausted", "paused"] {
        assert_eq!(world.post("/services/create", &spec(name)).await.0, StatusCode::CREATED);
    }
    let state = world.store.state();
    let id = world.task(7, state.service_named("exhausted").unwrap().id, 1, Some(1)).await;
    let mut task = (**world.store.state().task(id).unwrap()).clone();
    task.status.state = TaskState::Failed;
    task.desired_state = TaskState::Shutdown;
    let changes = vec![Change::update(Object::Task(Arc::new(task)))];
    world.store.propose(Batch { by: Actor::Agent, guards: vec![], changes }).await.unwrap();
    let mut paused = (**state.service_named("paused").unwrap()).clone();
    paused.update.get_or_insert_default().state = swarm_types::UpdateState::Paused;
    world.put(Object::Service(Arc::new(paused))).await;
    world.context.status.controller_failures.send_replace(
        [("planner", (tokio::time::Instant::now(), "the disk is full".to_owned()))].into(),
    );
    tokio::time::advance(Duration::from_secs(31)).await;
    tokio::time::resume();

    // The agent of the manager is not connected, which only the doctor notices.
    let list = |rows: &Value| {
        let rows = rows
            .as_array()
            .unwrap()
            .iter()
            .filter(|row| row["Severity"] != "ok" && row["Hostname"] != "m1");
        Vec::from_iter(rows.map(|row| {
            ["Check", "Severity", "Key", "Since"]
                .map(|field| row[field].as_str().unwrap().to_owned())
        }))
    };
    let of_doctor = list(&world.get("/swarm/doctor").await.1);
    assert_eq!(
        Vec::from_iter(of_doctor.iter().map(|row| &row[0])),
        ["quorum", "controller", "node", "tasks", "tasks"]
    );
    assert_eq!(list(&world.get("/swarm/summaries/problems").await.1["Rows"]), of_doctor);
}

#[tokio::test]
async fn the_doctor_quotes_the_status_of_a_silent_node() {
    for (state, hostname) in [(NodeState::Ready, "w1"), (NodeState::Unknown, "")] {
        let world = World::new();
        let mut refused = node(2, hostname, Role::Worker);
        refused.api.status.state = state;
        refused.api.status.message = "its agent is too old".into();
        world.put(Object::Node(Arc::new(refused))).await;

        let findings = world.get("/swarm/doctor").await.1.to_string();

        assert!(findings.contains("its status says: its agent is too old"), "{findings}");
    }
}
