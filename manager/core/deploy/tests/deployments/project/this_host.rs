//! Tests that all services that mean "this host" get one node.

use super::*;
use serde_json::Value;

struct Outcome {
    stack: StackSpec,
    /// The number of the node to which each service is tied, or 0.
    nodes: Vec<u8>,
    notes: String,
    errors: String,
}

fn port(address: &str) -> Value {
    json!({"Labels": {"swarm.publish": format!("{address}:80")}})
}

fn template(settings: Value) -> Value {
    json!({"TaskTemplate": settings})
}

fn bind(source: &str) -> Value {
    template(
        json!({"ContainerSpec": {"Mounts": [{"Type": "bind", "Source": source, "Target": "/x"}]}}),
    )
}

fn with(mut base: Value, patch: &Value) -> Value {
    for (key, value) in patch.as_object().expect("a patch is an object") {
        let is_nested = value.is_object() && base[key].is_object();
        base[key] = if is_nested { with(base[key].take(), value) } else { value.clone() };
    }
    base
}

impl Fixture {
    /// Each service has its sources, as for `parse`, and a patch of its spec.
    fn plan(&self, host: &str, services: &[(&str, Value)]) -> Outcome {
        let mut stack = self.patch(host, services);
        let plan = plan_project(&self.view, "shop", &mut stack, &self.surveys);

        let nodes = stack.services.iter().map(|service| {
            let placement = format!("{:?}", service.spec.task_template.placement);
            let tied = |number: &u8| placement.contains(&format!("node.id=={}", node(*number)));
            (1..=3).find(tied).unwrap_or(0)
        });
        let nodes = nodes.collect();
        Outcome {
            stack,
            nodes,
            notes: list_remarks(&plan).join("\n"),
            errors: plan.errors.join("\n"),
        }
    }

    fn patch(&self, host: &str, services: &[(&str, Value)]) -> StackSpec {
        let file = Vec::from_iter(services.iter().map(|(sources, _)| *sources)).join(";");
        let mut stack = self.parse(host, &file);
        for (service, (_, patch)) in stack.services.iter_mut().zip(services) {
            service.spec =
                serde_json::from_value(with(json!(service.spec), patch)).expect("a spec");
        }
        stack
    }

    fn edit_node(&mut self, number: u8, edit: impl FnOnce(&mut swarm_state::Node)) {
        let mut stored =
            swarm_state::Node::clone(self.view.state.node(node(number)).expect("a node"));
        edit(&mut stored);
        self.apply(vec![Change::update(Object::Node(Arc::new(stored)))]);
    }

    fn run(&mut self, name: &str, slot: u8, number: u8) {
        let service = self.view.state.service_named(name).expect("it is stored");
        let id = TaskId::from_random([slot * 10 + number; 16]);
        let mut task = swarm_fixtures::task(id, service.current.template, Timestamp::default());
        task.service_id = Some(service.id);
        task.slot = slot.into();
        task.node_id = Some(node(number));
        task.desired_state = TaskState::Running;
        task.status.state = TaskState::Running;
        self.apply(vec![Change::create(Object::Task(Arc::new(task)))]);
    }
}

#[test]
fn each_use_of_the_host_follows_the_data_of_another_service() {
    let fixture = Fixture::with_data(&[(3, "/srv")]);
    let label = |name: &str, value: &str| json!({"Labels": {name: value}});
    let published = |mode: &str| {
        let port = json!({"TargetPort": 80, "PublishedPort": 80, "PublishMode": mode});
        json!({"EndpointSpec": {"Ports": [port]}})
    };
    let network = |name: &str| template(json!({"Networks": [{"Target": name}]}));
    let hosts = |entry: &str| template(json!({"ContainerSpec": {"Hosts": [entry]}}));
    let syslog = |address: &str| {
        template(json!({"LogDriver": {"Name": "syslog", "Options": {"syslog-address": address}}}))
    };

    for (patch, is_tied) in [
        (port("127.0.0.1:3000"), true),
        (port("[::1]:3000"), true),
        (published("host"), true),
        (published("ingress"), false),
        (network("host"), true),
        (network("none"), false),
        (hosts("host-gateway host.docker.internal"), true),
        (hosts("192.0.2.1 printer"), false),
        (syslog("udp://127.0.0.1:514"), true),
        (syslog("unix:///dev/log"), true),
        (syslog("udp://192.0.2.1:514"), false),
        (label("swarm.pid", "host"), true),
        (label("swarm.ipc", "host"), true),
        (label("swarm.ipc", "private"), false),
        (label("swarm.device", "/dev/fuse"), true),
        (label("swarm.gpus", "all"), true),
        (label("swarm.privileged", "true"), true),
        (label("swarm.shm-size", "1g"), false),
        (bind("/var/run/docker.sock"), true),
        (bind("/run/postgresql"), true),
        (bind("/tmp/new"), true),
        (bind("/proc"), true),
        (bind("/dev/dri"), true),
        (bind("/etc/localtime"), false),
        (bind("/run/swarm/cluster.sock"), false),
        (with(bind("/run/dbus"), &label("swarm.volume.shared", "/x")), false),
    ] {
        let mut stack = fixture.patch("n1", &[("/srv", json!({})), ("", patch.clone())]);
        let mounts =
            &mut stack.services[1].spec.task_template.container_spec.as_mut().unwrap().mounts;
        for mount in mounts {
            mount.bind_options.get_or_insert_default().create_mountpoint = true;
        }

        let plan = plan_project(&fixture.view, "shop", &mut stack, &fixture.surveys);

        let placement = format!("{:?}", stack.services[1].spec.task_template.placement);
        assert_eq!(placement.contains(&node(3).to_string()), is_tied, "{patch}: {plan:?}");
        assert_eq!(placement.contains("node.id"), is_tied, "{patch}: {plan:?}");
    }
}

#[test]
fn the_host_is_the_node_of_the_client_or_else_of_the_volumes() {
    let fixture = Fixture::with_data(&[(3, "app_data")]);
    let file = [("", port("127.0.0.1:3000")), ("", port("127.0.0.1:4000")), ("data", json!({}))];

    let [from_node, from_laptop] = ["n2", LAPTOP].map(|host| fixture.plan(host, &file));

    assert_eq!(from_node.nodes, [2, 2, 0]);
    assert_eq!(from_laptop.nodes, [3, 3, 0]);
    assert!(from_node.notes.contains("shop_s1: \"this host\" is node n2, for port 127.0.0.1:4000"));
}

#[test]
fn the_host_stays_from_anywhere_and_a_new_service_joins_it() {
    let mut fixture = Fixture::with_data(&[]);
    let first = fixture.plan("n2", &[("", port("127.0.0.1:3000"))]);
    fixture.store(&first.stack);
    let file = [("", port("127.0.0.1:3001")), ("./site:ro", port("127.0.0.1:4000"))];

    for availability in [Availability::Active, Availability::Drain] {
        fixture.edit_node(2, |node| node.api.spec.availability = availability);
        for host in ["n1", LAPTOP] {
            assert_eq!(fixture.plan(host, &file).nodes, [2, 2], "{host}, {availability}");
        }
    }

    let removed = Object::Node(Arc::clone(fixture.view.state.node(node(2)).unwrap()));
    fixture.apply(vec![Change::delete(&removed)]);
    fixture.surveys.remove(&node(2));
    let after_removal = fixture.plan("n3", &file);
    assert_eq!(after_removal.nodes, [3, 3]);
    assert!(after_removal.notes.contains("is node n3 instead of node"), "{}", after_removal.notes);
}

#[test]
fn an_address_or_a_socket_chooses_the_host() {
    let mut fixture = Fixture::with_data(&[(2, "/srv"), (2, "/run/ups.sock")]);
    fixture.edit_node(3, |node| node.host_addresses = vec![[192, 0, 2, 3].into()]);
    let loopback = ("", port("127.0.0.1:3000"));

    let address = fixture.plan("n1", &[loopback.clone(), ("./site:ro", port("192.0.2.3:53"))]);
    let socket = fixture.plan("n1", &[loopback, ("", bind("/run/ups.sock"))]);
    let conflict = fixture.plan("n1", &[("/srv", port("192.0.2.3:53"))]);

    assert_eq!((address.nodes, socket.nodes), (vec![3, 3], vec![2, 2]));
    assert!(
        conflict.errors.contains("192.0.2.3 is a constraint for node n3"),
        "{}",
        conflict.errors
    );
    assert!(conflict.errors.contains("/srv is on node n2"), "{}", conflict.errors);
}

#[test]
fn the_plan_names_each_service_with_another_host() {
    let fixture = Fixture::with_data(&[(2, "/a"), (3, "/b")]);
    let other = |patch: Value| with(port("127.0.0.1:4000"), &patch);
    let replicas = json!({"Mode": {"Replicated": {"Replicas": 2}}});

    for (sources, patch, own, reason) in [
        ("/b", other(json!({})), 3, "because the data is on n3"),
        (
            "",
            other(template(json!({"Placement": {"Constraints": ["node.hostname==n1"]}}))),
            1,
            "excludes n2",
        ),
        ("", port("127.0.0.2:3000"), 1, "or a free port"),
        ("", other(json!({"Mode": {"Global": {}}})), 0, "the service is global"),
        ("", other(replicas.clone()), 0, "its tasks cannot share a port"),
        ("", with(bind("/proc"), &replicas), 2, "shop_s2: \"this host\" is node n2, for /proc"),
    ] {
        let file = [("/a", port("127.0.0.1:3000")), ("/a/b", json!({})), (sources, patch)];

        let Outcome { nodes, notes, .. } = fixture.plan(LAPTOP, &file);

        assert_eq!(nodes, [2, 2, own], "{notes}");
        assert!(notes.contains(reason), "{notes}");
    }
}

#[test]
fn an_older_stack_keeps_its_containers_on_their_nodes() {
    let mut fixture = Fixture::with_data(&[]);
    let replicated = with(bind("/proc"), &json!({"Mode": {"Replicated": {"Replicas": 2}}}));
    let mut file = [("", port("127.0.0.1:3000")), ("", port("127.0.0.1:4000")), ("", replicated)];
    fixture.store(&fixture.patch(LAPTOP, &file));
    for (name, slot, number) in
        [("shop_s0", 1, 2), ("shop_s1", 1, 3), ("shop_s2", 2, 2), ("shop_s2", 1, 1)]
    {
        fixture.run(name, slot, number);
    }

    let unchanged = fixture.plan("n2", &file);
    file[1].1 = port("127.0.0.1:4001");
    let changed = fixture.plan("n1", &file);

    assert_eq!(unchanged.nodes, [2, 3, 0]);
    assert!(
        unchanged.notes.contains("the constraint node.hostname==n2 moves"),
        "{}",
        unchanged.notes
    );
    assert!(!unchanged.notes.contains("for /proc"), "{}", unchanged.notes);
    assert_eq!(changed.nodes, [2, 2, 0]);
}

#[test]
fn a_tie_follows_a_volume_and_prevents_no_move() {
    let mut fixture = Fixture::with_data(&[(3, "shop_data")]);
    let first = fixture.plan("n1", &[("data", port("127.0.0.1:5432"))]);
    fixture.store(&first.stack);
    let constraint = template(json!({"Placement": {"Constraints": ["node.hostname==n2"]}}));

    let again = fixture.plan("n1", &[("data", port("127.0.0.1:5432"))]);
    let before_move = fixture.plan("n1", &[("data", with(port("127.0.0.1:5432"), &constraint))]);

    assert_eq!([first.nodes, again.nodes, before_move.nodes], [[3], [3], [0]]);
    assert!(first.notes.contains("its volumes move only after"), "{}", first.notes);
    assert!(!again.notes.contains("its volumes move only after"), "{}", again.notes);
    assert!(before_move.errors.is_empty() && before_move.notes.contains("no single node"));
}

#[test]
fn a_sidecar_ties_its_primary_and_the_socket_of_docker_is_named() {
    let fixture = Fixture::with_data(&[]);
    let sidecar = json!({"Labels": {sidecar::SIDECAR_LABEL: "shop_s0"}});

    let Outcome { nodes, notes, .. } =
        fixture.plan("n2", &[("", json!({})), ("", with(bind("/var/run/docker.sock"), &sidecar))]);

    assert_eq!(nodes, [2, 0]);
    assert!(notes.contains("swarm.api") && notes.contains("cluster.sock"), "{notes}");
}

#[test]
fn a_new_sidecar_takes_no_primary_from_its_container() {
    let mut fixture = Fixture::with_data(&[]);
    let first = fixture.plan("n1", &[("", json!({}))]);
    fixture.store(&first.stack);
    fixture.run("shop_s0", 1, 3);
    let sidecar = json!({"Labels": {sidecar::SIDECAR_LABEL: "shop_s0"}});

    let second = fixture.plan("n1", &[("", json!({})), ("", with(bind("/proc"), &sidecar))]);

    assert_eq!(second.nodes, [3, 0]);
}
