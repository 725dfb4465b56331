//! Tests the attachment of standalone containers against fake managers.

use super::*;
use crate::{config::MemberConfig, driver::Driver};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use swarm_host::engine_error::{ExecutorError, ExecutorFuture};
use swarm_protocol::{
    Generation, NetworkEndpoint, NetworkTable, NetworkView, NodeNetwork, TaskAttachment,
};
use swarm_types::NodeId;
use tokio::{sync::mpsc, task::JoinHandle};

fn network() -> NetworkId {
    NetworkId::from_random([1; 16])
}

fn node_network() -> NodeNetwork {
    serde_json::from_value(
        json!({"id": network(), "name": "blue", "subnets": [], "vni": 4097, "attachable": true}),
    )
    .expect("a network")
}

/// Allocates 10.0.1.2, 10.0.1.3 and so on, and updates the node's config immediately.
struct FakeManagers {
    config: watch::Sender<NetworkConfig>,
    allocated: Mutex<BTreeMap<TaskId, (String, IpNet)>>,
    count: Mutex<u8>,
    is_down: AtomicBool,
}

impl FakeManagers {
    fn publish(&self) {
        let allocated = self.allocated.lock().expect("the lock is not poisoned");
        let endpoint =
            |(task, (container, address)): (&TaskId, &(String, IpNet))| NetworkEndpoint {
                network: network(),
                task: *task,
                addresses: vec![address.addr()],
                node: NodeId::from_random([1; 16]),
                service: None,
                service_name: String::new(),
                name: container.clone(),
                aliases: vec![],
                task_aliases: vec![],
                is_proxy_only: false,
                lifecycle: Default::default(),
                has_contested_address: false,
                in_service: true,
                host_ports: vec![],
            };
        let mut table = NetworkTable::new(node_network());
        table.endpoints.extend(allocated.iter().map(|entry| (*entry.0, Arc::new(endpoint(entry)))));
        let view = NetworkView {
            tables: BTreeMap::from([(network(), Arc::new(table))]),
            ..NetworkView::default()
        };
        let member = MemberConfig {
            tasks: Arc::default(),
            task_networks: [].into(),
            node: NodeId::from_random([1; 16]),
            generation: Generation::of(1),
            view,
            name_servers: BTreeMap::new(),
            compose_tasks: [].into(),
            claims: [].into(),
        };
        self.config.send_replace(NetworkConfig::Member(member));
    }

    fn check_up(&self) -> Result<(), ManagersUnavailable> {
        let check_up = ManagersUnavailable { reason: "away".into(), may_have_applied: false };
        if self.is_down.load(Ordering::Relaxed) { Err(check_up) } else { Ok(()) }
    }

    fn containers(&self) -> Vec<String> {
        self.allocated
            .lock()
            .expect("the lock is not poisoned")
            .values()
            .map(|(container, address)| format!("{container} {address}"))
            .collect()
    }
}

impl AttachmentApi for FakeManagers {
    fn find(&self, _: String) -> BoxFuture<'_, Result<FindNetworkResponse, ManagersUnavailable>> {
        Box::pin(async { Ok(FindNetworkResponse::Found(Box::new(node_network()))) })
    }

    fn attach(
        &self,
        request: swarm_protocol::AttachRequest,
    ) -> BoxFuture<'_, Result<AttachResponse, ManagersUnavailable>> {
        Box::pin(async move {
            self.check_up()?;
            let known = self
                .allocated
                .lock()
                .expect("the lock is not poisoned")
                .iter()
                .find(|(_, (c, _))| *c == request.container)
                .map(|(t, (_, a))| (*t, *a));
            let (task, address) = known.unwrap_or_else(|| {
                let mut count = self.count.lock().expect("the lock is not poisoned");
                *count += 1;
                let address = request
                    .addresses
                    .first()
                    .map_or_else(|| format!("10.0.1.{}", *count + 1), ToString::to_string);
                (
                    TaskId::from_random([*count; 16]),
                    format!("{address}/24").parse().expect("an address"),
                )
            });
            self.allocated
                .lock()
                .expect("the lock is not poisoned")
                .insert(task, (request.container, address));
            self.publish();
            let attachment = TaskAttachment {
                network: network(),
                addresses: vec![address],
                aliases: vec![],
                driver_opts: BTreeMap::new(),
                node_local: None,
            };
            Ok(AttachResponse::Attached { task, attachment, network: Box::new(node_network()) })
        })
    }

    fn detach(&self, request: DetachRequest) -> BoxFuture<'_, Result<(), ManagersUnavailable>> {
        Box::pin(async move {
            self.check_up()?;

            self.allocated.lock().expect("the lock is not poisoned").retain(
                |task, _| match &request {
                    DetachRequest::AllBut(kept) => kept.contains(task),
                    DetachRequest::One(removed) => task != removed,
                },
            );
            self.publish();
            Ok(())
        })
    }
}

#[derive(Default)]
struct FakeDockerd {
    is_down: AtomicBool,
}

impl StandaloneContainers for FakeDockerd {
    fn ping(&self) -> ExecutorFuture<'_, ()> {
        Box::pin(async {
            if self.is_down.load(Ordering::Relaxed) {
                Err(ExecutorError::Rejected("down".into()))
            } else {
                Ok(())
            }
        })
    }

    fn recover<'a>(&'a self, _: &'a BTreeSet<String>) -> ExecutorFuture<'a, ()> {
        unreachable!("the tests run no recovery")
    }
}

struct Fixture {
    engine: Arc<FakeDockerd>,
    released: watch::Receiver<BTreeSet<String>>,
    managers: Arc<FakeManagers>,
    link: watch::Sender<ManagerLink>,
    driver: Driver,
    running: JoinHandle<()>,
    dir: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        let config = watch::Sender::new(NetworkConfig::Unknown);
        let managers = FakeManagers {
            config,
            allocated: Mutex::default(),
            count: Mutex::default(),
            is_down: AtomicBool::new(false),
        };
        managers.publish();
        let fixture = Self::start(tempfile::tempdir().expect("a directory"), Arc::new(managers));
        fixture.driver.state().add_network("n", network()).expect("writes");
        fixture.accept();
        fixture
    }

    /// Starts a driver that has no session and creates no links.
    fn start(dir: tempfile::TempDir, managers: Arc<FakeManagers>) -> Self {
        let link = watch::Sender::default();
        let engine = Arc::new(FakeDockerd::default());
        let state = Arc::new(Mutex::new(DriverState::open(&dir.path().join("driver.json"))));
        let attachments = Attachments::new(
            Arc::clone(&state),
            link.subscribe(),
            managers.config.subscribe(),
            NameServers::default(),
        );
        let (requests, requests_rx) = mpsc::channel(1);
        let redirects = crate::dns::redirects::DnsRedirects::without_config(&state);
        let driver = Driver::new(state, requests, Arc::clone(&attachments), redirects);
        let released = attachments.released_endpoints();
        let dockerd = Arc::clone(&engine);
        let running = tokio::spawn(async move {
            let _open = requests_rx;
            attachments.run(&*dockerd).await;
        });
        Self { engine, released, managers, link, driver, running, dir }
    }

    fn restart(self) -> Self {
        self.running.abort();
        Self::start(self.dir, self.managers)
    }

    fn accept(&self) {
        let managers = Arc::clone(&self.managers) as Arc<dyn AttachmentApi>;
        self.link.send_modify(|link| {
            *link = ManagerLink { managers: Some(managers), session_count: link.session_count + 1 }
        });
    }

    /// Returns the container's address, or the error text.
    async fn start_container(&self, endpoint: &str, container: &str) -> Value {
        self.start_with(endpoint, json!({"container": container, "name": container})).await
    }

    async fn start_with(&self, endpoint: &str, request: Value) -> Value {
        let request = request.to_string();
        let call = json!({"NetworkID": "n", "EndpointID": endpoint, "Options": {"swarm.container": request}});
        self.driver
            .call("/NetworkDriver.CreateEndpoint", call.to_string().as_bytes())
            .await
            .map_or_else(
                |error| error.to_string().into(),
                |created| created["Interface"]["Address"].clone(),
            )
    }

    async fn stop_container(&self, endpoint: &str) {
        self.driver.delete_endpoint(endpoint).await.expect("is forgotten");
    }

    async fn until(&self, expected: &[&str]) {
        let mut config = self.managers.config.subscribe();
        let there = config.wait_for(|_| self.managers.containers() == expected);
        timeout(Duration::from_secs(60), there)
            .await
            .map(drop)
            .unwrap_or_else(|_| panic!("{:?}", self.managers.containers()));
    }
}

#[tokio::test(start_paused = true)]
async fn an_address_is_free_when_dockerd_has_deleted_the_endpoint() {
    let fixture = Fixture::new();
    sleep(RETRY_AFTER).await;
    assert_eq!(fixture.start_container("e1", "a").await, "10.0.1.2/24");
    fixture
        .driver
        .call("/NetworkDriver.DeleteEndpoint", br#"{"EndpointID": "e1"}"#)
        .await
        .expect("deletes");
    assert!(fixture.managers.containers().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_container_has_an_address_as_long_as_it_runs() {
    let fixture = Fixture::new();
    assert_eq!(
        (fixture.start_container("e1", "a").await, fixture.start_container("e2", "b").await),
        (json!("10.0.1.2/24"), json!("10.0.1.3/24"))
    );
    fixture.stop_container("e1").await;
    fixture.until(&["b 10.0.1.3/24"]).await;
    assert_eq!(fixture.start_container("e3", "a").await, "10.0.1.4/24");
}

#[tokio::test(start_paused = true)]
async fn a_container_keeps_its_address_when_it_restarts_without_managers() {
    let fixture = Fixture::new();
    fixture.start_container("e1", "a").await;
    fixture.managers.is_down.store(true, Ordering::Relaxed);
    fixture.stop_container("e1").await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(fixture.start_container("e2", "a").await, "10.0.1.2/24");
    assert_eq!(fixture.start_container("e3", "new").await, "no manager is reachable: away");
    fixture.managers.is_down.store(false, Ordering::Relaxed);
    tokio::time::sleep(Duration::from_secs(10)).await;
    fixture.until(&["a 10.0.1.2/24"]).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_session_repairs_interrupted_attachments() {
    let mut fixture = Fixture::new();
    fixture.start_container("e1", "a").await;
    // The agent was killed after the managers allocated an address and before it saved that
    // address.
    let lost = swarm_protocol::AttachRequest {
        container: "lost".into(),
        name: "lost".into(),
        network: "blue".into(),
        addresses: vec![],
        aliases: vec![],
    };
    fixture.managers.attach(lost).await.expect("a response");
    fixture = fixture.restart();
    fixture.accept();
    fixture.until(&["a 10.0.1.2/24"]).await;
    // The managers released the node's attachments, and the node reconnects.
    fixture.managers.allocated.lock().expect("the lock is not poisoned").clear();
    fixture.accept();
    fixture.until(&["a 10.0.1.2/24"]).await;
    fixture.stop_container("e1").await;
    fixture.until(&[]).await;
}

#[tokio::test(start_paused = true)]
async fn deleting_a_stale_endpoint_keeps_the_restarted_containers_address() {
    let fixture = Fixture::new();
    // dockerd was killed, so it never deleted the first endpoint.
    assert_eq!(
        (fixture.start_container("old", "a").await, fixture.start_container("new", "a").await),
        (json!("10.0.1.2/24"), json!("10.0.1.2/24"))
    );
    fixture.stop_container("old").await;
    assert_eq!(fixture.driver.state().attachments().len(), 1);
    tokio::time::sleep(Duration::from_secs(10)).await;
    fixture.until(&["a 10.0.1.2/24"]).await;
}

#[tokio::test(start_paused = true)]
async fn a_reboot_keeps_the_addresses_of_the_containers_that_return() {
    let fixture = Fixture::new();
    for name in ["a", "b", "c"] {
        fixture.start_container(name, name).await;
    }
    fixture.engine.is_down.store(true, Ordering::Relaxed);
    for name in ["b", "c"] {
        fixture.stop_container(name).await;
    }
    sleep(Duration::from_secs(10)).await;

    let fixture = fixture.restart();
    assert_eq!(fixture.start_container("a2", "a").await, "10.0.1.2/24");
    assert_eq!(fixture.start_container("b2", "b").await, "10.0.1.3/24");
    fixture.accept();
    sleep(Duration::from_secs(10)).await;
    assert_eq!(
        BTreeSet::from_iter(fixture.managers.containers()),
        ["a 10.0.1.2/24".to_owned(), "b 10.0.1.3/24".to_owned()].into()
    );
    assert!(fixture.released.borrow().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_container_that_booted_with_a_released_address_needs_a_restart() {
    let fixture = Fixture::new();
    fixture.start_container("old", "a").await;
    let fixture = fixture.restart();
    fixture.managers.allocated.lock().expect("the lock is not poisoned").clear();
    fixture.start_container("new", "a").await;
    fixture.accept();
    sleep(Duration::from_secs(10)).await;
    assert!(fixture.released.borrow().contains("new"));
}

#[tokio::test(start_paused = true)]
async fn an_unreleased_attachment_yields_to_a_new_request() {
    let fixture = Fixture::new();
    fixture.engine.is_down.store(true, Ordering::Relaxed);
    fixture.start_container("e", "a").await;
    for container in ["a", "b"] {
        fixture.stop_container("e").await;
        fixture.start_with("e", json!({"container": container, "addresses": ["10.0.1.9"]})).await;
        assert_eq!(fixture.managers.containers(), [format!("{container} 10.0.1.9/24")]);
    }
}
