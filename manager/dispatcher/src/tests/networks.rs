//! Tests the network updates that nodes receive, draining, and container attachments.

use super::world::{Agent, World, at, node, put, task, world};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use swarm_protocol::FromAgent;
use swarm_state::{Object, Task};
use swarm_types::{Actor, TaskId, TaskState, Version};

/// A network, and a running task on it on each of the nodes 1 and 2.
async fn two_tasks_on_a_network(world: &World) -> swarm_types::NetworkId {
    let id = swarm_types::NetworkId::from_random([9; 16]);
    let network = serde_json::json!({
        "id": id, "version": Version::default(), "created_at": at(), "spec": {"Name": "blue"}, "vni": 4096,
        "subnets": [{"subnet": "10.0.1.0/24", "gateway": "10.0.1.1"}],
    });
    let network: swarm_state::Network = serde_json::from_value(network).expect("a network");
    put(&world.store, Actor::Operator, vec![Object::Network(Arc::new(network))]).await;
    for n in [1, 2] {
        let addresses = vec![format!("10.0.1.{}/24", n + 1).parse().expect("an address")];
        let mut task = task(n, node(n));
        task.attachments = [swarm_state::Attachment { network: id, addresses }].into();
        task.status.state = TaskState::Running;
        put(&world.store, Actor::Planner, vec![Object::Task(Arc::new(task))]).await;
    }
    id
}

fn endpoints(assign: &swarm_protocol::Assignment) -> Vec<&swarm_protocol::NetworkEndpoint> {
    assign.networks.parts().flat_map(|part| &part.endpoints).collect()
}

#[tokio::test(start_paused = true)]
async fn a_task_has_names_of_its_own_once_it_may_start() {
    let world = world().await;
    let network = two_tasks_on_a_network(&world).await;
    let mut agent = Agent::connect(&world, node(2), node(2), 0).await;
    assert_eq!(
        endpoints(&agent.receive_assignment().await)
            .iter()
            .map(|e| e.task_aliases.len())
            .collect::<Vec<_>>(),
        [0, 0]
    );
    let service = swarm_types::ServiceId::from_random([5; 16]);
    let state = world.store.state();
    let first = state.task(TaskId::from_random([1; 16])).expect("is stored");
    let mut spec = (**state.spec(first.spec).expect("is stored")).clone();
    spec.id = swarm_types::SpecId::from_random([6; 16]);
    spec.service_id = Some(service);
    spec.service_name = "shop_web".to_owned();
    spec.service_labels.insert(swarm_types::STACK_LABEL.to_owned(), "shop".to_owned());
    swarm_types::deploy::add_compose_labels(&mut spec.service_labels);
    let hostname = "kafka-{{.Task.Slot}}.{{.Service.Name}}".to_owned();
    spec.template.container_spec =
        Some(swarm_types::ContainerSpec { hostname, ..Default::default() });
    let mut third = (**first).clone();
    third.id = TaskId::from_random([3; 16]);
    third.spec = spec.id;
    third.service_id = Some(service);
    third.slot = 7;
    third.attachments = [swarm_state::Attachment {
        network,
        addresses: vec!["10.0.1.9/24".parse().expect("an address")],
    }]
    .into();
    third.version = Version::default();
    third.status.state = TaskState::Ready;
    third.desired_state = TaskState::Ready;
    third.status.container_status = Some(swarm_types::ContainerStatus {
        container_id: "0123456789abcdef".repeat(4),
        ..Default::default()
    });
    put(&world.store, Actor::Operator, vec![Object::Spec(Arc::new(spec))]).await;
    put(&world.store, Actor::Planner, vec![Object::Task(Arc::new(third.clone()))]).await;
    assert_eq!(endpoints(&agent.receive_assignment().await)[0].task_aliases, Vec::<String>::new());
    third = (**world.store.state().task(third.id).expect("is stored")).clone();
    third.desired_state = TaskState::Running;
    put(&world.store, Actor::Planner, vec![Object::Task(Arc::new(third.clone()))]).await;
    assert_eq!(
        endpoints(&agent.receive_assignment().await)[0].task_aliases,
        ["kafka-7.shop_web", "shop-web-7"]
    );
    third = (**world.store.state().task(third.id).expect("is stored")).clone();
    third.status.state = TaskState::Starting;
    put(&world.store, Actor::Agent, vec![Object::Task(Arc::new(third))]).await;
    assert_eq!(
        endpoints(&agent.receive_assignment().await)[0].task_aliases,
        ["0123456789ab", "kafka-7.shop_web", "shop-web-7"]
    );
    // Services that share nothing but the routing mesh do not see each other.
    let mut mesh = (**world.store.state().network(network).expect("is stored")).clone();
    mesh.spec.ingress = true;
    put(&world.store, Actor::Operator, vec![Object::Network(Arc::new(mesh))]).await;
    let mut other = Agent::connect(&world, node(1), node(1), 0).await;
    let assign = other.receive_assignment().await;
    assert!(
        endpoints(&assign).len() == 3
            && endpoints(&assign).iter().all(|e| e.task_aliases.is_empty()),
        "{:?}",
        endpoints(&assign)
    );
}

async fn stop_tasks(world: &World, tasks: &[u8]) {
    let state = world.store.state();
    let stopped = |n: &u8| {
        let task = state.task(TaskId::from_random([*n; 16])).expect("is stored");
        Object::Task(Arc::new(
            Task::clone(task).with(|task| task.desired_state = TaskState::Shutdown),
        ))
    };
    put(&world.store, Actor::Planner, tasks.iter().map(stopped).collect()).await;
}

#[tokio::test(start_paused = true)]
async fn a_task_stops_after_every_node_confirmed_its_removal() {
    let world = world().await;
    two_tasks_on_a_network(&world).await;
    let mut own = Agent::connect(&world, node(1), node(1), 0).await;
    let mut other = Agent::connect(&world, node(2), node(2), 0).await;
    for agent in [&mut own, &mut other] {
        let first = agent.receive_assignment().await;
        assert_eq!((first.tasks.len(), endpoints(&first).len()), (1, 2));
        agent.send(FromAgent::Applied { generation: first.generation }).await;
    }
    stop_tasks(&world, &[1]).await;
    let mut generations = Vec::new();
    for agent in [&mut own, &mut other] {
        let change = agent.receive_assignment().await;
        assert_eq!(change.tasks, []);
        assert_eq!(endpoints(&change).iter().map(|e| e.in_service).collect::<Vec<_>>(), [false]);
        generations.push(change.generation);
    }
    own.send(FromAgent::Applied { generation: generations[0] }).await;
    let early = tokio::time::timeout(Duration::from_millis(150), own.receive_assignment()).await;
    assert!(early.is_err(), "the other node has not confirmed: {early:?}");
    other.send(FromAgent::Applied { generation: generations[1] }).await;
    let stop = own.receive_assignment().await;
    assert_eq!(
        stop.tasks.iter().map(|t| t.desired_state).collect::<Vec<_>>(),
        [TaskState::Shutdown]
    );
}

#[tokio::test(start_paused = true)]
async fn an_updated_sidecar_stops_after_its_primary_has_left_the_load_balancer() {
    let world = world().await;
    two_tasks_on_a_network(&world).await;
    let stored = |n: u8| {
        Task::clone(world.store.state().task(TaskId::from_random([n; 16])).expect("is stored"))
    };
    let mut sidecar = task(3, node(1));
    sidecar.primary = Some(Box::new(stored(1).id));
    sidecar.status.state = TaskState::Running;
    put(&world.store, Actor::Planner, vec![Object::Task(Arc::new(sidecar))]).await;
    let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
    let first = agent.receive_assignment().await;
    agent.send(FromAgent::Applied { generation: first.generation }).await;
    let changed = [
        stored(1).with(Task::begin_sidecar_wait),
        stored(3).with(|task| task.desired_state = TaskState::Shutdown),
    ];
    put(&world.store, Actor::Planner, changed.map(|task| Object::Task(Arc::new(task))).into())
        .await;
    let change = agent.receive_assignment().await;
    assert_eq!(change.tasks, []);
    assert_eq!(endpoints(&change).iter().map(|e| e.in_service).collect::<Vec<_>>(), [false]);
    agent.send(FromAgent::Applied { generation: change.generation }).await;
    let stop = agent.receive_assignment().await;
    assert_eq!(
        stop.tasks.iter().map(|t| (t.id, t.desired_state)).collect::<Vec<_>>(),
        [(stored(3).id, TaskState::Shutdown)]
    );
}

#[tokio::test(start_paused = true)]
async fn a_sidecar_that_has_not_reported_its_start_waits_for_the_drain_of_its_primary() {
    let world = world().await;
    two_tasks_on_a_network(&world).await;
    let mut sidecar = task(3, node(1));
    sidecar.primary = Some(Box::new(TaskId::from_random([1; 16])));
    put(&world.store, Actor::Planner, vec![Object::Task(Arc::new(sidecar))]).await;
    let seen_index = world.store.state().applied();

    stop_tasks(&world, &[1, 3]).await;
    let mut agent = Agent::connect(&world, node(1), node(1), seen_index).await;

    let desired_states = |tasks: &[swarm_protocol::AssignedTask]| {
        let of_sidecar = tasks.iter().find(|task| task.primary.is_some());
        let of_primary = tasks.iter().find(|task| task.primary.is_none());
        [of_primary, of_sidecar].map(|task| task.map(|task| task.desired_state))
    };
    let first = agent.receive_assignment().await;
    assert_eq!(desired_states(&first.tasks), [Some(TaskState::Running), Some(TaskState::Ready)]);

    agent.send(FromAgent::Applied { generation: first.generation }).await;
    let stop = agent.receive_assignment().await;
    assert_eq!(desired_states(&stop.tasks), [Some(TaskState::Shutdown); 2]);
}

#[tokio::test(start_paused = true)]
async fn concurrent_drains_share_one_request() {
    let world = world().await;
    two_tasks_on_a_network(&world).await;
    let mut agents =
        futures_util::future::join_all([1, 2].map(|n| Agent::connect(&world, node(n), node(n), 0)))
            .await;
    for agent in &mut agents {
        let first = agent.receive_assignment().await;
        agent.send(FromAgent::Applied { generation: first.generation }).await;
    }
    stop_tasks(&world, &[1, 2]).await;
    for agent in &mut agents {
        let change = agent.receive_assignment().await;
        assert_eq!(
            endpoints(&change).iter().map(|e| e.in_service).collect::<Vec<_>>(),
            [false, false]
        );
        agent.send(FromAgent::Applied { generation: change.generation }).await;
    }
    for agent in &mut agents {
        assert_eq!(
            agent
                .receive_assignment()
                .await
                .tasks
                .iter()
                .map(|t| t.desired_state)
                .collect::<Vec<_>>(),
            [TaskState::Shutdown]
        );
    }
    assert_eq!(world.link.drain_requests.load(Ordering::Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn a_node_without_tasks_receives_changes_of_the_ingress_network() {
    let world = world().await;
    let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
    let first = agent.receive_assignment().await;
    assert_eq!(first.networks.parts().map(|part| part.networks.len()).sum::<usize>(), 0);
    let id = swarm_types::NetworkId::from_random([8; 16]);
    let ingress = serde_json::json!({
        "id": id, "version": Version::default(), "created_at": at(), "spec": {"Name": "ingress", "Ingress": true}, "vni": 4097,
        "subnets": [{"subnet": "10.0.0.0/24", "gateway": "10.0.0.1"}],
    });
    let ingress: swarm_state::Network = serde_json::from_value(ingress).expect("a network");
    put(&world.store, Actor::Operator, vec![Object::Network(Arc::new(ingress))]).await;
    let assignment = agent.receive_assignment().await;
    assert_eq!(
        assignment
            .networks
            .parts()
            .flat_map(|part| &part.networks)
            .map(|n| n.id)
            .collect::<Vec<_>>(),
        [id]
    );
    let mut removed = (**world.store.state().network(id).expect("is stored")).clone();
    removed.removed_at = Some(at());
    put(&world.store, Actor::Operator, vec![Object::Network(Arc::new(removed))]).await;
    assert_eq!(agent.receive_assignment().await.networks.networks_removed, [id]);
}

#[tokio::test(start_paused = true)]
async fn nodes_that_never_confirm_do_not_block_a_shutdown() {
    let world = world().await;
    two_tasks_on_a_network(&world).await;
    let mut own = Agent::connect(&world, node(1), node(1), 0).await;
    let first = own.receive_assignment().await;
    own.send(FromAgent::Applied { generation: first.generation }).await;
    let mut silent = Agent::connect(&world, node(2), node(2), 0).await;
    silent.receive_assignment().await;
    stop_tasks(&world, &[1]).await;
    let change = own.receive_assignment().await;
    assert_eq!(change.tasks, []);
    own.send(FromAgent::Applied { generation: change.generation }).await;
    let stop = own.receive_assignment().await;
    assert_eq!(
        stop.tasks.iter().map(|t| t.desired_state).collect::<Vec<_>>(),
        [TaskState::Shutdown]
    );
    // A reconnecting agent that already received the shutdown gets it again without a drain.
    drop(own);
    let mut again = Agent::connect(&world, node(1), node(1), stop.generation.index).await;
    let whole = again.receive_assignment().await;
    assert_eq!(
        whole.tasks.iter().map(|t| t.desired_state).collect::<Vec<_>>(),
        [TaskState::Shutdown]
    );
}

#[tokio::test(start_paused = true)]
async fn a_standalone_container_keeps_its_address_until_it_is_detached() {
    use swarm_protocol::{
        AttachRequest, AttachResponse, DetachRequest, FindNetworkRequest, FindNetworkResponse,
    };
    let world = world().await;
    let id = two_tasks_on_a_network(&world).await;
    let request = |container: &str, addresses: &[&str]| AttachRequest {
        container: container.into(),
        name: format!("{container}-name"),
        network: "blue".into(),
        addresses: addresses.iter().map(|a| a.parse().expect("an address")).collect(),
        aliases: vec![],
    };
    let refused = |response| match response {
        AttachResponse::Refused(text) => text,
        other => panic!("is refused: {other:?}"),
    };
    let find = async |text: &str| {
        world.dispatcher.find_network(&FindNetworkRequest { network: text.into() }).await
    };
    assert_eq!(
        find("blue").await,
        FindNetworkResponse::Refused("network blue not manually attachable".into())
    );
    assert_eq!(find("red").await, FindNetworkResponse::Missing);
    let denied = world.dispatcher.attach(node(1), request("c1", &[])).await;
    assert_eq!(refused(denied), "network blue not manually attachable");
    let mut blue = (**world.store.state().network(id).expect("is stored")).clone();
    blue.spec.attachable = true;
    put(&world.store, Actor::Operator, vec![Object::Network(Arc::new(blue))]).await;

    assert!(
        matches!(find(&id.as_str()[..6]).await, FindNetworkResponse::Found(found) if found.id == id)
    );

    let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
    assert_eq!(agent.receive_assignment().await.tasks.len(), 1);
    let AttachResponse::Attached { task, attachment, network } =
        world.dispatcher.attach(node(1), request("c1", &[])).await
    else {
        panic!("is attached")
    };
    assert_eq!(
        (network.name.as_str(), attachment.addresses[0].to_string().as_str()),
        ("blue", "10.0.1.4/24")
    );
    let assignment = agent.receive_assignment().await;
    assert_eq!(assignment.tasks, [], "the agent makes no container for it");
    let endpoint = endpoints(&assignment)[0];
    assert_eq!(
        (endpoint.task, endpoint.name.as_str(), endpoint.in_service),
        (task, "c1-name", true)
    );

    let again = world.dispatcher.attach(node(1), request("c1", &[])).await;
    assert!(matches!(again, AttachResponse::Attached { task: same, .. } if same == task));
    assert_eq!(
        refused(world.dispatcher.attach(node(2), request("c2", &["10.0.1.4"])).await),
        "Address already in use"
    );
    assert_eq!(
        refused(world.dispatcher.attach(node(2), request("c2", &["10.9.9.9"])).await),
        "address 10.9.9.9 does not belong to network blue"
    );
    let fixed = world.dispatcher.attach(node(2), request("c2", &["10.0.1.77"])).await;
    assert!(matches!(fixed, AttachResponse::Attached { .. }), "{fixed:?}");

    // A node can detach only its own containers.
    world.dispatcher.detach(node(2), DetachRequest::One(task)).await.expect("is noted");
    assert!(world.store.state().task(task).is_some());
    world.dispatcher.detach(node(1), DetachRequest::AllBut(vec![])).await.expect("is noted");
    assert!(world.store.state().task(task).is_none());
    assert_eq!(
        world.store.state().tasks().count(),
        3,
        "tasks of services and other nodes' containers stay"
    );
}
