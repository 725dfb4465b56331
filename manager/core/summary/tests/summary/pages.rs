use crate::world::{World, columns, replicas};
use serde_json::json;
use swarm_summary::{NodeUsage, Usage, map, nodes, overview, search, services, stacks, tasks};
use swarm_types::{Availability, NodeState, routes::RouteList};

#[test]
fn pages_follow_the_natural_order() {
    let world = World::with_nodes(30);
    for (query, expected) in [
        ("offset=8&limit=3", "n9 n10 n11"),
        ("sort=-name&limit=2", "n30 n29"),
        ("search=N3", "n3 n30"),
        ("offset=31", ""),
        ("limit=0", ""),
    ] {
        assert_eq!(columns(&world.get(nodes::list, query), "Name").join(" "), expected, "{query}");
    }
    assert_eq!(world.get(nodes::list, "limit=1")["Total"], 30);
}

#[test]
fn the_order_of_nodes_reveals_no_hidden_usage() {
    let mut world = World::with_nodes(2);
    world.usage.nodes.insert(
        world.node_id("n1"),
        NodeUsage { host: Usage { nano_cpus: 7, memory_bytes: 0 }, disk: None },
    );
    assert_eq!(
        columns(&world.get(nodes::list, "sort=cpu"), "Name CPU/Used"),
        ["n2 | null", "n1 | 7"]
    );
    world.view.principal.rights.cluster = false;
    assert_eq!(
        columns(&world.get(nodes::list, "sort=cpu"), "Name CPU"),
        ["n1 | null", "n2 | null"]
    );
}

#[test]
fn lists_count_tasks_and_put_the_worst_first() {
    let mut world = World::with_nodes(1);
    world.deploy("blog_web", "app", replicas(0));
    world.deploy("shop_db", "app", replicas(11));
    world.deploy("shop_web", "crash", replicas(1));
    world.run(12);
    assert_eq!(
        columns(&world.get(services::list, "sort=health"), "Name Health"),
        ["shop_web | down", "shop_db | healthy", "blog_web | stopped"]
    );
    assert_eq!(
        columns(&world.get(stacks::list, "sort=health"), "Name Health Services"),
        ["shop | degraded | 2", "blog | stopped | 1"]
    );
    assert_eq!(
        world.get(|inputs, _| Ok(overview::build(inputs)), "")["Tasks"],
        json!({"Desired": 12, "Running": 11})
    );
    assert_eq!(
        columns(&world.get(tasks::slots, "node=n1&offset=9"), "Name"),
        ["shop_db.10", "shop_db.11", "shop_web.1"]
    );
    let slots = world.get(tasks::slots, "service=shop_web&expand=shop_web.1");
    assert_eq!(
        columns(&slots, "Phase Earlier History/1/Reason"),
        ["waiting | 2 | The container exited with code 3."]
    );
    for (text, expected) in
        [("SHOP", "shop shop_db shop_web"), ("db.1", "shop_db.1 shop_db.10 shop_db.11")]
    {
        let found = world.get(
            |inputs, parameters| {
                Ok(search::find(
                    inputs.view,
                    parameters,
                    &RouteList::default(),
                    &Default::default(),
                ))
            },
            &format!("search={text}"),
        );
        assert_eq!(columns(&json!({"Rows": found}), "Name").join(" "), expected);
    }
}

#[test]
fn the_map_has_a_letter_for_every_node() {
    let mut world = World::with_nodes(5);
    for (node, image, count) in
        [("n1", "app", 62), ("n2", "crash", 1), ("n3", "huge", 1), ("n9", "app", 1)]
    {
        let mut spec = replicas(count);
        spec["TaskTemplate"]["Placement"]["Constraints"] =
            json!([format!("node.hostname=={node}")]);
        world.deploy(&format!("on-{node}"), image, spec);
    }
    world.edit_node("n4", |node| node.spec.availability = Availability::Drain);
    world.edit_node("n5", |node| node.status.state = NodeState::Down);
    world.run(4);
    let map = world.get(map::build, "limit=1");
    assert_eq!(map["Letters"], "ofcdx");
    assert_eq!(columns(&map, "Running More"), ["62 | 2"]);
    assert_eq!(
        Vec::from_iter(map["Unplaced"]["Tasks"].as_object().unwrap().values()),
        [&json!(["on-n9.1", "on-n9", "waiting", false])]
    );
    assert_eq!(world.get(map::build, "unsettled=1")["Letters"], "fcdx");
    assert_eq!(world.get(map::build, "service=on-n2")["Names"], json!(["n2"]));
}

#[test]
fn a_drain_does_what_its_preview_says() {
    let mut world = World::with_nodes(2);
    let mut spec = replicas(4);
    spec["TaskTemplate"] = json!({
        "Resources": {"Reservations": {"MemoryBytes": 5_u64 << 29}},
        "ContainerSpec": {"Mounts": [
            {"Type": "volume", "Source": "data", "Target": "/data"},
            {"Type": "volume", "Target": "/cache"},
            {"Type": "bind", "Source": "/srv/db", "Target": "/files"},
            {"Type": "bind", "Source": "/run/docker.sock", "Target": "/socket"},
        ]},
    });
    world.deploy("db", "app", spec);
    world.deploy("log", "app", json!({"Mode": {"Global": {}}}));
    world.run(2);
    let preview = world.get(
        |inputs, parameters| {
            swarm_summary::drain::preview(inputs.view, parameters).map(|mut preview| {
                preview.add_containers("n1", Ok(vec!["cache".into(), "vpn".into()]));
                preview
            })
        },
        "node=n1",
    );
    assert_eq!(columns(&preview, "Outcome"), ["waits", "moves", "stops"]);
    let count = |text: &str| preview["Warnings"].to_string().matches(text).count();
    assert_eq!(
        ["volume data stays on n1", "path /srv/db stays on n1", "anonymous", "docker.sock"]
            .map(count),
        [2, 2, 0, 0]
    );
    assert_eq!(
        [
            "starts on another node",
            "cannot run on another node",
            "containers stay on n1: cache, vpn"
        ]
        .map(count),
        [2, 2, 1]
    );
    assert_eq!(preview["Rows"][1]["Detail"], "n2");
    world.edit_node("n1", |node| node.spec.availability = Availability::Drain);
    world.run(15);
    assert_eq!(
        columns(&world.get(tasks::slots, "service=db&sort=state&limit=1"), "Name"),
        columns(&preview, "Task")[..1]
    );
    let problems = world.problem_text("");
    assert!(
        problems.starts_with(&format!(
            "db runs 3 of 4 tasks | There is {}: the best node lacks",
            columns(&preview, "Detail")[0]
        )),
        "{problems}"
    );
    assert_eq!(problems.matches("The data of db was left behind").count(), 2);
}

#[test]
fn a_preview_warns_of_each_container_that_cannot_restart_in_place() {
    let mut world = World::with_nodes(1);
    for condition in ["none", "on-failure"] {
        let mut spec = replicas(1);
        spec["Labels"]["swarm.restart"] = "in-place".into();
        spec["TaskTemplate"]["RestartPolicy"]["Condition"] = condition.into();
        world.deploy(condition, "app", spec);
    }
    world.run(2);
    assert_eq!(previewed_losses(&world, "node=n1"), [true, true]);
    assert_eq!(previewed_losses(&world, "node=n1&reboot=1"), [true, false]);

    world.edit_node("n1", |node| node.status.state = NodeState::Down);
    world.run(2);
    assert_eq!(previewed_losses(&world, "node=n1"), [true, true]);
}

fn previewed_losses(world: &World, query: &str) -> [bool; 2] {
    let preview = world
        .get(|inputs, parameters| swarm_summary::drain::preview(inputs.view, parameters), query);
    let warnings = preview["Warnings"].to_string();
    ["none", "on-failure"].map(|name| warnings.contains(&format!("{name}.1 loses the files")))
}

#[test]
fn a_node_is_unsettled_until_an_update_has_replaced_its_tasks() {
    let mut world = World::with_nodes(3);
    let spec = json!({"Mode": {"Global": {}}, "UpdateConfig": {"Parallelism": 1, "Delay": 60_000_000_000_u64}});
    for (image, unsettled) in [("web:1", ""), ("web:2", "cc")] {
        world.deploy("web", image, spec.clone());
        world.run(20);
        assert_eq!(world.get(map::build, "unsettled=1")["Letters"], unsettled);
    }
}
