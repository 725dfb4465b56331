//! Tests that a tie follows its data, and that no rollback undoes that.

use super::*;
use swarm_data::volumes::{list_copies_to_confirm, newer_copies, require_not_older};
use swarm_planner::volume_moves::{add_tie_return, delete_unused_homes, end_renamed_homes};
use swarm_specs::{SpecConstraints, add_tie};
use swarm_state::{Batch, Home, Requirement, Task};
use swarm_types::{
    STACK_LABEL, StackPolicyId, access::StackPolicy, deploy::COMPOSE_LABEL, restart::RESTART_LABEL,
    volumes::TIED_LABEL,
};

/// `path` is empty, or a bind with a backup. It is read-only if it is `/site`.
fn bind(spec: &mut ServiceSpec, path: &str) {
    if path.is_empty() {
        return;
    }

    label(INCLUDE_LABEL, "/files")(spec);
    spec.task_template.container_spec.get_or_insert_default().mounts.push(Mount {
        kind: MountType::Bind,
        source: path.into(),
        target: "/files".into(),
        read_only: path == "/site",
        ..Mount::default()
    });
}

/// The homes are in the cluster object.
fn cluster_of(nodes: usize) -> World {
    let mut world = World::with_nodes(nodes);
    world.history_limit(5);
    world
}

fn homes(world: &World) -> &[Home] {
    &world.state.cluster().expect("the cluster exists").homes
}

/// Renders all specs, templates and revisions.
fn render_specs(world: &World) -> String {
    let state = &world.state;
    let services = state.services().map(|service| {
        let former = state.former_revisions(service.id);
        (&service.current, &service.previous, service.spec_version, former)
    });

    let services = Vec::from_iter(services);
    let templates = Vec::from_iter(state.specs());
    let stacks = Vec::from_iter(state.stacks().revisions());
    format!("{services:#?} {templates:#?} {stacks:#?}")
}

/// Ties the services to n1, each with its bind.
fn project(services: &[(&str, &str)]) -> World {
    let mut world = cluster_of(1);
    let tie = format!("node.id=={}", world.node_id("n1"));

    for (name, path) in services {
        world = world.service_with(name, 1, |spec| {
            label(COMPOSE_LABEL, "true")(spec);
            label(STACK_LABEL, "shop")(spec);
            label(RESTART_LABEL, "in-place")(spec);
            constrain(&[&tie])(spec);
            bind(spec, path);
        });
    }
    saved(world)
}

const SHOP: [(&str, &str); 3] = [("db", "/data"), ("web", "/site"), ("port", "")];

#[test]
fn a_project_returns_on_one_new_host_and_stays_after_a_rollback() {
    let mut world = project(&SHOP);
    world.update("db", |spec| spec.task_template.force_update += 1);
    world.settle_for(30);
    let mut world = restored(world);
    world.add_node("n2");
    world.add_node("n3");
    world.remove_node("n1");
    let specs = render_specs(&world);

    assert_eq!(recover(&mut world), "/data@n1#1 /site@n1#1 to n2");
    complete(&mut world);
    assert_eq!(recover(&mut world), "");
    assert_eq!(render_specs(&world), specs);
    assert_eq!(homes(&world).len(), 1);

    let rollback = swarm_planner::commands::rollback_service(world.get("db"), world.now).unwrap();
    world.commit(Actor::Operator, rollback);
    world.settle_for(30);

    assert_eq!(["db.1", "web.1", "port.1"].map(|slot| location(&mut world, slot)), ["n2"; 3]);
    assert!(world.state.cluster().unwrap().lost_hosts.is_empty());
}

#[test]
fn a_dead_host_that_returns_gets_no_task_of_its_restored_project() {
    let mut world = project(&SHOP);
    world.add_node("n2");
    world.down("n1");
    assert_eq!(recover(&mut world), "");

    assert_eq!(restore(&mut world, of("/data"), ""), "/data@n1#1 /site@n1#1 to n2");
    complete(&mut world);
    world.settle_for(30);
    assert_eq!(location(&mut world, "port.1"), "n2");
    world.node_state("n1", NodeState::Ready);
    world.settle_for(30);

    assert_eq!(["db.1", "web.1", "port.1"].map(|slot| location(&mut world, slot)), ["n2"; 3]);
}

#[test]
fn a_tie_without_data_moves_unless_its_node_has_returned_since_the_restore() {
    for has_returned in [false, true] {
        let mut world = restored(project(&[("port", "")]));
        world.add_node("n2");
        if has_returned {
            world.node_state("n1", NodeState::Ready);
        }
        recover(&mut world);

        world.down("n1");
        recover(&mut world);
        world.settle_for(30);

        assert_eq!(location(&mut world, "port.1") == "n2", !has_returned);
    }
}

#[test]
fn a_refused_move_and_a_waiting_task_both_tell_how_to_lift_a_tie() {
    let world = World::with_nodes(1);
    let tie = format!("node.id=={}", world.node_id("n1"));
    let world = world.service_with("db", 1, |spec| {
        label(COMPOSE_LABEL, "true")(spec);
        label(STACK_LABEL, "shop")(spec);
        label(STICKY_LABEL, "true")(spec);
        constrain(&[&tie])(spec);
        mount("data")(spec);
    });
    let mut world = world.settled();
    world.add_node("n2");

    let refusal = start(&mut world, "data", "n2").unwrap_err();
    world.drain("n1");
    let reason = location(&mut world, "db.1");

    assert!(refusal.contains("node.hostname==n2, deploy with --detach"), "{refusal}");
    assert!(reason.contains("node.hostname==NODE, deploy with --detach"), "{reason}");
}

#[test]
fn a_read_only_bind_keeps_its_backup_without_a_task() {
    let mut world = project(&[("web", "/site")]);

    world.scale("web", 0);
    world.settle_for(30);

    assert_eq!(Coverage::of(&world.state).covered[0].location.name, "/site");
}

#[test]
fn a_reader_without_a_tie_starts_where_its_bind_has_returned() {
    let world = World::with_nodes(1).service_with("web", 1, |spec| bind(spec, "/site"));
    let mut world = restored(saved(world));
    world.add_node("n2");
    world.remove_node("n1");
    assert_eq!(recover(&mut world), "/site@n1#1 to n2");

    let mut world = world.service_with("load", 2, |_| {}).settled();
    world.add_node("n3");
    complete(&mut world);

    assert_eq!(location(&mut world, "web.1"), "n2");
}

#[test]
fn the_backups_of_a_job_stay_with_its_restored_bind() {
    let job = |spec: &mut ServiceSpec| {
        spec.mode = swarm_types::ServiceMode {
            replicated_job: Some(Default::default()),
            ..Default::default()
        };
        bind(spec, "/site");
    };
    let mut world = saved(World::with_nodes(1).service_with("migrate", 1, job));
    let task = Task::clone(world.state.tasks().next().unwrap());
    let completed = task.with(|task| task.status.state = TaskState::Complete);
    world.commit(Actor::Agent, vec![Change::update(Object::Task(Arc::new(completed)))]);
    world.add_node("n2");
    world.down("n1");

    assert_eq!(restore(&mut world, of("/site"), ""), "/site@n1#1 to n2");
    complete(&mut world);
    world.node_state("n1", NodeState::Ready);

    let covered = Coverage::of(&world.state).covered;
    assert_eq!(Vec::from_iter(covered.iter().map(|data| &data.location.hostname)), ["n2"]);
}

/// The project runs on n2 from its backups, and n1 is back with newer files.
fn with_returned_host(services: &[(&str, &str)]) -> World {
    let mut world = project(services);
    world.add_node("n2");
    world.down("n1");
    restore(&mut world, of("/data"), "");
    complete(&mut world);
    world.settle_for(30);

    world.node_state("n1", NodeState::Ready);
    world.settle_for(30);
    world
}

/// Follows the advice of the doctor, and returns the warnings.
fn return_to_n1(world: &mut World, service: &str, path: &str) -> Vec<String> {
    world.scale(service, 0);
    world.settle_for(30);

    let node = world.node("n1");
    let mut changes = adopt_volume(&world.state, path, node, "", world.now).expect("no task runs");
    let warnings = add_tie_return(&world.state, path, node, &mut changes, world.now);
    world.commit(Actor::Operator, changes);

    world.scale(service, 1);
    world.settle_for(30);
    warnings
}

#[test]
fn a_project_returns_to_its_former_host_with_the_last_adopted_path() {
    let mut world = with_returned_host(&[SHOP.as_slice(), &[("app", "/uploads")]].concat());

    let first_warnings = return_to_n1(&mut world, "db", "/data");
    assert!(first_warnings[0].ends_with("run `swarm volume adopt /uploads n1`"));
    assert_eq!(location(&mut world, "app.1"), "n2");

    let last_warnings = return_to_n1(&mut world, "app", "/uploads");
    let nodes = ["db.1", "app.1", "web.1", "port.1"].map(|slot| location(&mut world, slot));
    let covered = Coverage::of(&world.state).covered;

    assert!(last_warnings.is_empty());
    assert_eq!(nodes, ["n1"; 4]);
    assert_eq!(homes(&world), []);
    assert_eq!(Vec::from_iter(covered.iter().map(|data| &data.location.hostname)), ["n1"; 3]);
}

#[test]
fn the_last_adopted_path_needs_no_record_on_the_former_host() {
    let mut world = with_returned_host(&[("db", "/data"), ("app", "/uploads")]);
    let mut record = Volume::clone(world.state.volumes().named("/uploads").unwrap());
    record.copies.remove(&world.node_id("n1"));
    world.commit(Actor::Operator, vec![Change::update(Object::Volume(Arc::new(record)))]);

    return_to_n1(&mut world, "db", "/data");
    return_to_n1(&mut world, "app", "/uploads");

    assert_eq!(["db.1", "app.1"].map(|slot| location(&mut world, slot)), ["n1"; 2]);
}

#[test]
fn a_bind_that_was_given_up_is_adopted_only_with_consent() {
    let mut world = with_returned_host(&SHOP);

    world.commit(Actor::Operator, forget_volume(&world.state, "/data", "n1", world.now).unwrap());

    assert!(newer_copies(&world.state, world.state.volumes().named("/data").unwrap()).is_empty());
    assert!(require_not_older(&world.state, "/data", world.node("n1")).is_err());
}

#[test]
fn a_host_that_joins_again_may_have_its_newer_bind() {
    let mut world = with_returned_host(&SHOP);

    world.remove_node("n1");
    world.add_node("n3");
    world.edit_node("n3", |node| node.api.description.hostname = "n1".into());

    assert_eq!(Vec::from_iter(list_copies_to_confirm(&world.state).into_values()), [["/data"]]);
}

#[test]
fn a_writable_bind_has_a_backup_before_its_first_task() {
    let world = World::with_nodes(1);
    let tie = format!("node.id=={}", world.node_id("n1"));

    let world = world.service_with("archive", 0, |spec| {
        constrain(&[&tie])(spec);
        bind(spec, "/data");
    });

    assert_eq!(Coverage::of(&world.state).covered[0].location.name, "/data");
}

#[test]
fn a_bind_that_no_task_has_used_keeps_its_backups_after_a_restore() {
    let world = World::with_nodes(1);
    let tie = format!("node.id=={}", world.node_id("n1"));
    let mut world = restored(saved(world.service_with("archive", 0, |spec| {
        label(COMPOSE_LABEL, "true")(spec);
        label(STACK_LABEL, "shop")(spec);
        constrain(&[&tie])(spec);
        bind(spec, "/data");
    })));
    world.add_node("n2");
    world.remove_node("n1");

    assert_eq!(recover(&mut world), "/data@n1#1 to n2");
    complete(&mut world);

    let covered = Coverage::of(&world.state).covered;
    assert_eq!(Vec::from_iter(covered.iter().map(|data| &data.location.hostname)), ["n2"]);
}

#[test]
fn nested_binds_of_two_services_return_together() {
    let world = World::with_nodes(1)
        .service_with("app", 1, |spec| bind(spec, "/app"))
        .service_with("uploads", 1, |spec| bind(spec, "/app/uploads"));
    let mut world = restored(saved(world));
    world.add_node("n2");

    world.remove_node("n1");

    assert_eq!(recover(&mut world), "/app@n1#1 /app/uploads@n1#1 to n2");
}

#[test]
fn nested_binds_of_two_stacks_return_together() {
    let in_stack = |stack: &'static str, path: &'static str| {
        both(label(STACK_LABEL, stack), move |spec: &mut ServiceSpec| bind(spec, path))
    };
    let world = World::with_nodes(1).service_with("app", 1, in_stack("shop", "/app")).service_with(
        "uploads",
        1,
        in_stack("media", "/app/uploads"),
    );
    let mut world = restored(saved(world));
    world.add_node("n2");

    world.remove_node("n1");

    assert_eq!(recover(&mut world), "/app@n1#1 /app/uploads@n1#1 to n2");
}

#[test]
fn a_restore_that_waits_for_a_name_or_an_address_names_the_remedy() {
    for has_port in [true, false] {
        let mut world = World::with_nodes(1);
        world.edit_node("n1", |node| node.host_addresses = vec![[192, 0, 2, 1].into()]);
        let mut world = restored(saved(world.service_with("db", 1, |spec| {
            if has_port {
                label(swarm_types::bound_ports::PUBLISH_LABEL, "192.0.2.1:80:80")(spec);
            } else {
                constrain(&["node.hostname==n1"])(spec);
            }
            bind(spec, "/data");
        })));
        world.add_node("n2");
        world.down("n1");

        assert_eq!(recover(&mut world), "");

        let volume = world.state.volumes().named("/data").unwrap();
        let obstacle = &volume.copies[&world.node_id("n1")].recovery.as_ref().unwrap().obstacle;
        let remedy = if has_port { "`swarm node rm`" } else { "--constraint-rm" };
        assert!(obstacle.contains(remedy), "{obstacle}");
    }
}

#[test]
fn a_host_name_follows_the_data_only_with_the_label() {
    for (name, expected) in [(TIED_LABEL, "/data@n1#1 to n2"), ("other", "")] {
        let mut world = restored(saved(World::with_nodes(1).service_with("db", 1, |spec| {
            label(name, "true")(spec);
            constrain(&["node.hostname==n1"])(spec);
            bind(spec, "/data");
        })));
        world.add_node("n2");
        world.remove_node("n1");

        assert_eq!(recover(&mut world), expected);
        complete(&mut world);

        assert_eq!(location(&mut world, "db.1") == "n2", name == TIED_LABEL);
    }
}

#[test]
fn a_tie_to_several_hosts_keeps_the_live_ones_and_their_tasks() {
    let mut world = saved(cluster_of(2).service_with("web", 2, |spec| {
        label(TIED_LABEL, "true")(spec);
        label(swarm_types::volumes::STICKY_LABEL, "true")(spec);
        constrain(&["node.hostname in (n1, n2)"])(spec);
        bind(spec, "/data");
    }));
    let survivor = world.newest("web.2").id;
    world.add_node("n3");
    world.down("n1");
    let specs = render_specs(&world);

    let request = RestoreRequest { from: "n1", ..of("/data") };
    assert_eq!(restore(&mut world, request, ""), "/data@n1#1 to n3");
    complete(&mut world);

    assert_eq!(["web.1", "web.2"].map(|slot| location(&mut world, slot)), ["n3", "n2"]);
    assert_eq!(world.newest("web.2").id, survivor);
    assert_eq!(render_specs(&world), specs);
    assert_eq!(Vec::from_iter(&homes(&world)[0].nodes), ["n2", "n3"]);
}

#[test]
fn a_restore_keeps_the_constraint_that_an_admin_has_set_for_the_stack() {
    let mut world = project(&SHOP);
    let mut policy = StackPolicy::new(StackPolicyId::from_random([1; 16]), "shop");
    policy.constraints.insert(format!("node.id=={}", world.node_id("n1")));
    world.commit(Actor::Operator, vec![Change::create(Object::StackPolicy(Arc::new(policy)))]);
    world.add_node("n2");
    world.down("n1");

    let refusal = restore(&mut world, of("/data"), "");

    assert!(refusal.contains("constraints not satisfied"), "{refusal}");
}

#[test]
fn a_policy_that_requires_the_tie_later_overrides_its_home() {
    let mut world = with_returned_host(&SHOP);

    let mut policy = StackPolicy::new(StackPolicyId::from_random([1; 16]), "shop");
    policy.constraints.insert(format!("node.id == {}", world.node_id("n1")));
    world.commit(Actor::Operator, vec![Change::create(Object::StackPolicy(Arc::new(policy)))]);
    world.settle_for(30);

    assert_eq!(location(&mut world, "port.1"), "n1");
}

#[test]
fn a_home_serves_no_service_of_another_stack() {
    let world = with_returned_host(&SHOP);
    let mut spec = ServiceSpec::clone(&world.get("port").current.spec);

    label(STACK_LABEL, "other")(&mut spec);

    assert_eq!(SpecConstraints::of(&spec).tied_node(&world.state), Some(world.node_id("n1")));
}

#[test]
fn the_start_of_a_restore_passes_the_version_gate_and_moves_no_task() {
    let mut world = project(&SHOP);
    world.add_node("n2");
    world.down("n1");

    let started = start_restore(&world.state, of("/data"), world.now, &mut world.ids).unwrap();
    let batch = Batch { by: Actor::Operator, guards: Vec::new(), changes: started.changes };
    assert_eq!(Requirement::unmet(&world.state, &batch), Some(Requirement::HOMES));
    world.commit(Actor::Operator, batch.changes);
    world.settle_for(30);
    assert_ne!(location(&mut world, "port.1"), "n2");

    world.commit(Actor::Planner, Vec::from_iter(delete_unused_homes(&world.state)));
    assert_eq!(homes(&world), []);
}

#[test]
fn a_restored_cluster_with_a_tie_admits_no_manager_without_homes() {
    let world = restored(project(&SHOP));

    assert!(Requirement::HOMES.is_met(&world.state));
}

/// Returns the spec of `port` as a deployment that has chosen the node writes it.
fn deploy_port(world: &World, constraints: &[&str], node: &str) -> ServiceSpec {
    let deployed = &world.get("port").current.spec;
    let mut spec = ServiceSpec::clone(deployed);
    constrain(constraints)(&mut spec);

    add_tie(&world.state, &mut spec, Some(deployed), world.node_id(node));
    spec
}

#[test]
fn a_deployment_that_chooses_the_home_changes_no_spec() {
    let world = with_returned_host(&SHOP);

    assert_eq!(deploy_port(&world, &[], "n2"), *world.get("port").current.spec);
}

#[test]
fn a_deployment_gets_the_former_node_and_its_rollback_the_home() {
    for is_in_file in [false, true] {
        let mut world = with_returned_host(&SHOP);
        let by_id = format!("node.id=={}", world.node_id("n1"));
        let constraint = if is_in_file { by_id.as_str() } else { "node.hostname==n1" };

        let deployed = deploy_port(&world, &[constraint], "n1");
        world.update("port", |spec| *spec = deployed);
        world.settle_for(30);
        assert_eq!(["port.1", "db.1"].map(|slot| location(&mut world, slot)), ["n1", "n2"]);

        let rollback = swarm_planner::commands::rollback_service(world.get("port"), world.now);
        world.commit(Actor::Operator, rollback.unwrap());
        world.settle_for(30);
        assert_eq!(location(&mut world, "port.1"), "n2");
    }
}

#[test]
fn a_client_that_adds_the_former_constraint_again_gets_that_node() {
    let mut world = with_returned_host(&SHOP);
    let tied = Arc::clone(&world.get("port").current.spec);
    assert!(end_renamed_homes(&world.state, Some(&tied), &tied).is_none());
    world.update("port", constrain(&[]));

    let ended = end_renamed_homes(&world.state, Some(&world.get("port").current.spec), &tied);
    world.commit(Actor::Operator, Vec::from_iter(ended));
    world.update("port", |spec| *spec = ServiceSpec::clone(&tied));
    world.settle_for(30);

    assert_eq!(["port.1", "db.1"].map(|slot| location(&mut world, slot)), ["n1", "n2"]);
}

/// `db` has a tie to the host name n1, and runs on n2 from its backup. n1 is back.
fn with_restored_hostname() -> World {
    let mut world = saved(cluster_of(1).service_with("db", 1, |spec| {
        label(TIED_LABEL, "true")(spec);
        constrain(&["node.hostname==n1"])(spec);
        bind(spec, "/data");
    }));
    world.add_node("n2");
    world.down("n1");
    restore(&mut world, of("/data"), "");
    complete(&mut world);

    world.node_state("n1", NodeState::Ready);
    world.settle_for(30);
    assert_eq!(location(&mut world, "db.1"), "n2");
    world
}

#[test]
fn the_home_of_a_host_name_returns_with_the_adopted_data() {
    let mut world = with_restored_hostname();

    return_to_n1(&mut world, "db", "/data");

    assert_eq!(location(&mut world, "db.1"), "n1");
    assert_eq!(homes(&world), []);
}

#[test]
fn a_removed_service_keeps_its_home_only_with_its_data() {
    let mut world = with_returned_host(&[("db", "/data"), ("port", "")]);
    let db = Arc::clone(&world.get("db").current.spec);
    assert!(delete_unused_homes(&world.state).is_none());

    for name in ["db", "port"] {
        world.commit(Actor::Operator, swarm_planner::commands::remove_service(world.get(name)));
    }
    world.settle_for(30);
    world.commit(Actor::Planner, Vec::from_iter(delete_unused_homes(&world.state)));

    assert_eq!(Vec::from_iter(&homes(&world)[0].services), ["db"]);
    assert!(end_renamed_homes(&world.state, None, &db).is_none());
}
