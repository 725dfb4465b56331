//! Tests the writes that need a port on which another program of a host answers.

use super::{
    deployments::{DEPLOY, file, idle},
    plans::plan_of,
    *,
};
use futures_util::future::BoxFuture;
use std::future::ready;
use swarm_health::find_taken_port;
use swarm_protocol::questions::{EncodedValue, QuestionRelay};
use swarm_types::{PortConfig, PortHandover, PortProtocol, causes::TakenPort};

const REFUSAL: &str = "another program (nginx) answers on port 8080/tcp of node w1";

fn nginx() -> TakenPort {
    TakenPort { protocol: PortProtocol::Tcp, port: 8080, program: Some("nginx".to_owned()) }
}

/// `w1` responds, and `m1` stays silent.
struct NodeWithNginx;

impl OwnSessions for NodeWithNginx {
    fn ask<'a>(&'a self, _: &'a QuestionRelay) -> BoxFuture<'a, BTreeMap<NodeId, EncodedValue>> {
        Box::pin(ready(BTreeMap::from([(node_id(2), EncodedValue::new(&vec![nginx()]))])))
    }
}

async fn shop_beside_nginx() -> (World, Client) {
    let (world, deployer) = shop().await;
    let state = world.store.state();
    let world = World::with_sessions(state, Arc::new(NoOtherManager), Arc::new(NodeWithNginx));

    let deployer = Client { subject: deployer.subject, ..Client::admin(&world) };
    (world, deployer)
}

fn publish(spec: Value, port: u16) -> Value {
    with(spec, "/EndpointSpec/Ports", json!([{"TargetPort": 80, "PublishedPort": port}]))
}

#[tokio::test]
async fn a_new_port_of_another_program_is_refused_and_changes_nothing() {
    let (world, _) = shop_beside_nginx().await;
    let admin = Client::admin(&world);
    allowed(admin.create(&publish(spec("old"), 8081)).await);
    let before = stored(&world, "old").current;

    let creation = admin.create(&publish(spec("new"), 8080)).await;
    let update = admin.update("old", "", |spec| publish(spec, 8080)).await;

    for (_, refusal) in [creation, update] {
        assert!(message(&refusal).contains(REFUSAL), "{refusal}");
    }
    assert!(world.store.state().service_named("new").is_none());
    assert_eq!(stored(&world, "old").current, before);
}

#[tokio::test]
async fn a_stack_with_a_port_of_another_program_is_refused_in_its_plan_too() {
    let (world, _) = shop_beside_nginx().await;
    let admin = Client::admin(&world);
    let web = publish(idle("shop_web", "web:1")["Spec"].take(), 8080);
    let request = file("AAAA", &[json!({"Spec": web})]);

    let errors = plan_of(&admin, &request).await.errors.concat();
    let (_, refusal) = admin.post(DEPLOY, &request).await;

    assert!(errors.contains(REFUSAL), "{errors}");
    assert!(message(&refusal).contains(REFUSAL), "{refusal}");
    assert!(world.store.state().service_named("shop_web").is_none());
}

#[tokio::test]
async fn a_deployer_learns_only_of_a_granted_port_and_of_no_program() {
    let (world, deployer) = shop_beside_nginx().await;
    let web = publish(service("shop_web"), 8080);

    denied(deployer.create(&web).await, "--port 8080");
    grant(&world, "--port 8080").await;
    let (_, refusal) = deployer.create(&web).await;

    assert!(message(&refusal).contains("another program answers on port 8080/tcp"), "{refusal}");
}

#[tokio::test]
async fn an_adoption_shares_its_ports_and_a_kept_port_refuses_no_update() {
    let (world, _) = shop_beside_nginx().await;
    let admin = Client::admin(&world);
    let set_labels = async |labels: swarm_types::Labels| {
        let mut cluster = Cluster::clone(world.store.state().cluster().unwrap());
        cluster.api.spec.labels = labels;
        world.put(Object::Cluster(Arc::new(cluster))).await;
    };

    set_labels([(PortHandover::label("web"), "standby".to_owned())].into()).await;
    allowed(admin.create(&publish(spec("web"), 8080)).await);
    set_labels(swarm_types::Labels::new()).await;

    allowed(admin.update("web", "", |spec| with_container(spec, "Image", json!("web:2"))).await);
}

#[tokio::test]
async fn the_report_of_a_node_concerns_the_service_with_that_port() {
    let (world, _) = shop().await;
    world.service("web").await;
    let mut worker = Node::clone(world.store.state().node(node_id(2)).unwrap());
    worker.causes.taken_ports.push(nginx());
    world.put(Object::Node(Arc::new(worker))).await;

    let found = [8080, 8081].map(|published_port| {
        let mut web = stored(&world, "web");
        web.endpoint.ports = vec![PortConfig { published_port, ..PortConfig::default() }];
        find_taken_port(&world.store.state(), &web).map(|port| (port.node, port.taken))
    });

    assert_eq!(found, [Some((node_id(2), nginx())), None]);
}
