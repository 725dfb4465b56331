//! Containers that come and go, with managers that only note what they are asked.

use super::*;
use crate::network::{config::Member, driver::Driver};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use swarm_protocol::{Generation, NetworkEndpoint, NetworkTable, NetworkView, NodeNetwork, TaskAttachment};
use swarm_types::NodeId;
use tokio::{sync::mpsc, task::JoinHandle};

fn network() -> NetworkId {
    NetworkId::from_random([1; 16])
}

fn node_network() -> NodeNetwork {
    serde_json::from_value(json!({"id": network(), "name": "blue", "subnets": [], "vni": 4097, "attachable": true})).expect("a network")
}

/// Managers that give 10.0.1.2, .3 and so on, and tell the node at once.
struct Fake {
    told: watch::Sender<Told>,
    given: Mutex<BTreeMap<TaskId, (String, IpNet)>>,
    count: Mutex<u8>,
    is_away: AtomicBool,
}

impl Fake {
    fn tell(&self) {
        let given = self.given.lock().expect("no panic");
        let endpoint = |(task, (container, address)): (&TaskId, &(String, IpNet))| NetworkEndpoint {
            network: network(),
            task: *task,
            addresses: vec![address.addr()],
            node: NodeId::from_random([1; 16]),
            service: None,
            service_name: String::new(),
            name: container.clone(),
            aliases: vec![],
            task_aliases: vec![],
            in_service: true,
            host_ports: vec![],
        };
        let mut table = NetworkTable::new(node_network());
        table.endpoints.extend(given.iter().map(|entry| (*entry.0, Arc::new(endpoint(entry)))));
        let view = NetworkView { tables: BTreeMap::from([(network(), Arc::new(table))]), ..NetworkView::default() };
        let member = Member { node: NodeId::from_random([1; 16]), generation: Generation::of(1), view, name_servers: BTreeMap::new() };
        self.told.send_replace(Told::Member(member));
    }

    fn away(&self) -> Result<(), Unheard> {
        let away = Unheard { why: "away".into(), is_doubtful: false };
        if self.is_away.load(Ordering::Relaxed) { Err(away) } else { Ok(()) }
    }

    fn containers(&self) -> Vec<String> {
        self.given.lock().expect("no panic").values().map(|(container, address)| format!("{container} {address}")).collect()
    }
}

impl Managers for Fake {
    fn find(&self, _: String) -> BoxFuture<'_, Result<FindNetworkResponse, Unheard>> {
        Box::pin(async { Ok(FindNetworkResponse::Found(Box::new(node_network()))) })
    }

    fn attach(&self, request: AttachRequest) -> BoxFuture<'_, Result<AttachResponse, Unheard>> {
        Box::pin(async move {
            self.away()?;
            let known = self.given.lock().expect("no panic").iter().find(|(_, (c, _))| *c == request.container).map(|(t, (_, a))| (*t, *a));
            let (task, address) = known.unwrap_or_else(|| {
                let mut count = self.count.lock().expect("no panic");
                *count += 1;
                let address = request.addresses.first().map_or_else(|| format!("10.0.1.{}", *count + 1), ToString::to_string);
                (TaskId::from_random([*count; 16]), format!("{address}/24").parse().expect("an address"))
            });
            self.given.lock().expect("no panic").insert(task, (request.container, address));
            self.tell();
            let attachment = TaskAttachment { network: network(), addresses: vec![address], aliases: vec![], driver_opts: BTreeMap::new() };
            Ok(AttachResponse::Attached { task, attachment, network: Box::new(node_network()) })
        })
    }

    fn detach(&self, request: DetachRequest) -> BoxFuture<'_, Result<(), Unheard>> {
        Box::pin(async move {
            self.away()?;
            let DetachRequest::AllBut(kept) = request else { panic!("containers are told together") };
            self.given.lock().expect("no panic").retain(|task, _| kept.contains(task));
            self.tell();
            Ok(())
        })
    }
}

struct Bed {
    managers: Arc<Fake>,
    link: watch::Sender<ManagerLink>,
    driver: Driver,
    /// The loop of the agent that runs.
    running: JoinHandle<()>,
    dir: tempfile::TempDir,
}

/// An agent that makes no links.
fn start(dir: &std::path::Path, link: &watch::Sender<ManagerLink>, told: watch::Receiver<Told>) -> (Driver, JoinHandle<()>) {
    let book = Arc::new(Mutex::new(Book::open(&dir.join("driver.json"))));
    let attachments = Attachments::new(Arc::clone(&book), link.subscribe(), told, NameServers::default());
    let (requests, received) = mpsc::channel(1);
    let driver = Driver::new(book, requests, Arc::clone(&attachments));
    let running = tokio::spawn(async move {
        let _open = received;
        attachments.run().await;
    });
    (driver, running)
}

impl Bed {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        let told = watch::Sender::new(Told::Unknown);
        let fake = Fake { told, given: Mutex::default(), count: Mutex::default(), is_away: AtomicBool::new(false) };
        let managers = Arc::new(fake);
        let link = watch::Sender::default();
        let (driver, running) = start(dir.path(), &link, managers.told.subscribe());
        driver.book().add_network("n", network()).expect("writes");
        let bed = Self { managers, link, driver, running, dir };
        bed.accept();
        bed
    }

    fn accept(&self) {
        let managers = Arc::clone(&self.managers) as Arc<dyn Managers>;
        self.link.send_modify(|link| *link = ManagerLink { managers: Some(managers), accepted: link.accepted + 1 });
    }

    /// The address that a start of the container gets.
    async fn begin(&self, endpoint: &str, container: &str) -> Value {
        let wish = json!({"container": container, "name": container}).to_string();
        let call = json!({"NetworkID": "n", "EndpointID": endpoint, "Options": {"swarm.container": wish}});
        self.driver
            .call("/NetworkDriver.CreateEndpoint", call.to_string().as_bytes())
            .await
            .map_or_else(|error| error.to_string().into(), |made| made["Interface"]["Address"].clone())
    }

    async fn end(&self, endpoint: &str) {
        self.driver.delete_endpoint(endpoint).await.expect("is forgotten");
    }

    async fn until(&self, expected: &[&str]) {
        let mut told = self.managers.told.subscribe();
        let there = told.wait_for(|_| self.managers.containers() == expected);
        timeout(Duration::from_secs(60), there).await.map(drop).unwrap_or_else(|_| panic!("{:?}", self.managers.containers()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_container_has_an_address_as_long_as_it_runs() {
    let bed = Bed::new();
    assert_eq!((bed.begin("e1", "a").await, bed.begin("e2", "b").await), (json!("10.0.1.2/24"), json!("10.0.1.3/24")));
    bed.end("e1").await;
    bed.until(&["b 10.0.1.3/24"]).await;
    assert_eq!(bed.begin("e3", "a").await, "10.0.1.4/24");
}

#[tokio::test(start_paused = true)]
async fn without_managers_a_container_starts_again_where_it_was() {
    let bed = Bed::new();
    bed.begin("e1", "a").await;
    bed.managers.is_away.store(true, Ordering::Relaxed);
    bed.end("e1").await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(bed.begin("e2", "a").await, "10.0.1.2/24");
    assert_eq!(bed.begin("e3", "new").await, "no manager could be asked: away");
    bed.managers.is_away.store(false, Ordering::Relaxed);
    tokio::time::sleep(Duration::from_secs(10)).await;
    bed.until(&["a 10.0.1.2/24"]).await;
}

#[tokio::test(start_paused = true)]
async fn what_was_cut_short_is_put_right_when_a_manager_accepts_the_node() {
    let mut bed = Bed::new();
    bed.begin("e1", "a").await;
    // The agent was killed after the managers gave an address, and before the book had it.
    let lost = AttachRequest { container: "lost".into(), name: "lost".into(), network: "blue".into(), addresses: vec![], aliases: vec![] };
    bed.managers.attach(lost).await.expect("an answer");
    bed.running.abort();
    (bed.driver, bed.running) = start(bed.dir.path(), &bed.link, bed.managers.told.subscribe());
    bed.until(&["a 10.0.1.2/24"]).await;
    // The cluster gave the node up, and has it again.
    bed.managers.given.lock().expect("no panic").clear();
    bed.accept();
    bed.until(&["a 10.0.1.2/24"]).await;
    bed.end("e1").await;
    bed.until(&[]).await;
}

#[tokio::test(start_paused = true)]
async fn the_end_of_an_old_life_leaves_the_new_one_its_address() {
    let bed = Bed::new();
    // The engine was killed, so nobody said that the first life ended.
    assert_eq!((bed.begin("old", "a").await, bed.begin("new", "a").await), (json!("10.0.1.2/24"), json!("10.0.1.2/24")));
    bed.end("old").await;
    assert_eq!(bed.driver.book().attached().len(), 1);
    tokio::time::sleep(Duration::from_secs(10)).await;
    bed.until(&["a 10.0.1.2/24"]).await;
}
