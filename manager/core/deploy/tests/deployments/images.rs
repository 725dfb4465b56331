//! Tests which digest the tag of a Compose project gets, and which port its route. An image such as
//! `pg:1@a` has a digest of 64 times `a`.

use crate::project::list_remarks;
use crate::world::{World, parse};
use serde_json::{Value, json};
use std::time::Duration;
use swarm_deploy::{
    DeploymentOptions, ExposedPorts, InheritedPort, StackWriter as _, add_route_ports,
    capture_revision, plan_images, start_deployment,
};
use swarm_types::{STACK_IMAGE_LABEL, Timestamp, deploy::StackSpec};

const PORT_LABEL: &str = "traefik.http.services.web.loadbalancer.server.port";

fn digest(digit: &str) -> String {
    format!("sha256:{}", digit.repeat(64))
}

fn expand(text: &str) -> String {
    ["a", "b", "c"].iter().fold(text.replace('@', "@#"), |text, digit| {
        text.replace(&format!("#{digit}"), &digest(digit))
    })
}

fn created_at(world: &World) -> Timestamp {
    world.state.services().map(|service| service.created_at).min().unwrap_or_default()
}

/// Plans `file` an hour after the first deployment. `facts` say what the tag `pg:1` names, such as
/// `registry:b` or `built:c`, and what the client asks for.
fn plan(world: &World, file: &str, facts: &str) -> (String, String) {
    let now = created_at(world).after(Duration::from_secs(3600));
    let mut project = json!({"ImageLookups": {"pg:1": {}}});
    for fact in facts.split_whitespace() {
        let (key, value) = fact.split_once(':').unwrap_or((fact, ""));
        let on_nodes = |is_built: bool, time: Timestamp| {
            let digest = if value.is_empty() { Value::Null } else { json!(digest(value)) };
            json!({"Digest": digest, "IsBuilt": is_built, "TaggedAt": time})
        };
        let lookup = &mut project["ImageLookups"]["pg:1"];
        match key {
            "registry" => lookup["Registry"] = json!({"Digest": digest(value)}),
            "built" => lookup["Nodes"] = on_nodes(true, now),
            "old-build" => lookup["Nodes"] = on_nodes(true, Timestamp::default()),
            "pulled" => lookup["Nodes"] = on_nodes(false, now),
            "429" => lookup["Nodes"]["OriginError"] = json!("toomanyrequests"),
            "unasked" => project["ImageLookups"] = json!({}),
            "--pull" => project["Pull"] = json!(true),
            "every" => {
                project["PullPolicies"]["db"] =
                    json!({"RefreshAfter": value.parse::<u64>().expect("seconds")})
            }
            policy => project["PullPolicies"]["db"] = json!(policy),
        }
    }
    let mut stack = stack_of(file, project);

    let plan = plan_images(&world.view(), "shop", &mut stack, now);
    let images = stack.services.iter().map(|service| {
        service.spec.task_template.container_spec.as_ref().expect("a container").image.as_str()
    });
    let images =
        if plan.errors.is_empty() { Vec::from_iter(images).join(" ") } else { "error".into() };
    let remarks = list_remarks(&plan);
    (images, [plan.errors, remarks].concat().join("\n"))
}

fn stack_of(file: &str, project: Value) -> StackSpec {
    let mut services = parse(&expand(file));
    for spec in services.iter_mut().map(|service| &mut service.spec) {
        let image = spec.task_template.container_spec.as_ref().expect("a container").image.clone();
        spec.labels.insert(STACK_IMAGE_LABEL.to_owned(), image);
    }
    StackSpec {
        services,
        project: serde_json::from_value(project).expect("a project"),
        ..StackSpec::default()
    }
}

/// An empty `note` expects none.
#[track_caller]
fn expect(world: &World, file: &str, facts: &str, images: &str, note: &str) {
    let (actual, notes) = plan(world, file, facts);
    assert_eq!(actual, expand(images), "{file} with {facts}");
    assert!(notes.contains(note) && notes.is_empty() == note.is_empty(), "{facts}: {notes}");
}

#[test]
fn an_unchanged_line_keeps_its_digest_until_a_pull_or_a_build() {
    let world = World::deployed(&expand("db=pg:1@a"));

    for (facts, image, note) in [
        ("registry:a", "pg:1@a", ""),
        ("registry:b", "pg:1@a", "keeps its image"),
        ("registry:b pulled:b", "pg:1@a", "keeps its image"),
        ("", "pg:1@a", ""),
        ("unasked", "pg:1@a", ""),
        ("registry:b --pull", "pg:1@b", "the image changes from pg:1@sha256:aaaaaaaaaaaa to"),
        ("registry:a --pull", "pg:1@a", ""),
        ("--pull", "error", "could not pull pg:1"),
        ("registry:b Always", "pg:1@b", "because it was pulled"),
        ("Always unasked", "pg:1@a", "does not pull"),
        ("Never --pull", "pg:1@a", ""),
        ("registry:b every:3000", "pg:1@b", "because it was pulled"),
        ("registry:b every:4000", "pg:1@a", "keeps its image"),
        ("registry:c built:c", "pg:1@c", "another build"),
        ("registry:c old-build:c", "pg:1@c", "another build"),
        ("registry:a built:c", "pg:1@c", "another build"),
        ("registry:a old-build:c", "pg:1@a", ""),
        ("registry:a built", "pg:1@a", "does not run the build"),
    ] {
        expect(&world, "db=pg:1", facts, image, note);
    }
}

#[test]
fn a_moved_tag_is_announced_until_a_deployment_has_named_it() {
    let mut world = World::deployed(&expand("db=pg:1@a"));
    let deploy = |world: &mut World, lookup: Value| {
        let mut stack = stack_of("db=pg:1", json!({"ImageLookups": {"pg:1": lookup}}));
        let now = world.now();
        let offered_images = plan_images(&world.view(), "shop", &mut stack, now).offered_images;
        let options = DeploymentOptions { offered_images, ..DeploymentOptions::default() };

        let mut count = u128::from(world.state.applied()) << 64;
        let mut ids = || {
            count += 1;
            count.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes()
        };
        let revision = capture_revision(&world.state, "shop", &mut ids);
        let (_, changes) = start_deployment(&world.state, "shop", revision, options, now, &mut ids);
        let Ok(()) = world.add(Vec::new(), changes);
    };

    deploy(&mut world, json!({"Registry": {"Digest": digest("b")}}));
    expect(&world, "db=pg:1", "registry:b", "pg:1@a", "");

    // The registry gives no answer.
    deploy(&mut world, json!({}));
    expect(&world, "db=pg:1", "registry:b", "pg:1@a", "");
    expect(&world, "db=pg:1", "registry:c", "pg:1@a", "keeps its image");
}

#[test]
fn another_tag_is_a_change_of_the_file_wherever_its_image_comes_from() {
    let world = World::deployed(&expand("db=pg:0@a"));

    for facts in ["built:c", "pulled:c", "registry:c", "registry:c --pull"] {
        expect(&world, "db=pg:1", facts, "pg:1@c", "because the file names another one");
    }
}

#[test]
fn a_failed_lookup_changes_no_image() {
    let world = World::deployed(&expand("db=pg:1@a"));

    for (facts, image, note) in [
        ("built:c 429", "pg:1@a", "on a manager is a build: toomanyrequests"),
        ("built:c 429 Never", "pg:1@a", "on a manager is a build: toomanyrequests"),
        ("built 429", "pg:1@a", "on a manager is a build: toomanyrequests"),
        ("built:c 429 --pull", "error", "could not pull pg:1"),
        ("old-build:c 429", "pg:1@a", ""),
        ("old-build:c", "pg:1@a", ""),
        ("old-build:c Never", "pg:1@c", "another build"),
        ("built:c", "pg:1@c", "another build"),
        ("registry:c built:c --pull", "pg:1@c", "does not pull pg:1"),
    ] {
        expect(&world, "db=pg:1", facts, image, note);
    }
    expect(&World::new(), "db=pg:1", "built:c 429", "pg:1@c", "");
}

#[test]
fn a_new_tag_prefers_the_image_of_a_manager() {
    let world = World::new();

    for (file, facts, image, note) in [
        ("db=pg:1", "registry:b", "pg:1@b", "another version ran before `stack rm`"),
        ("db=pg:1 data", "registry:b", "pg:1@b", "data of an older version"),
        ("db=pg:1", "registry:b pulled:a", "pg:1@a", "as a manager has pulled it"),
        ("db=pg:1", "registry:b pulled:a --pull", "pg:1@b", ""),
        ("db=pg:1", "registry:b old-build:c", "pg:1@c", ""),
        ("db=pg:1", "Never pulled:a", "pg:1@a", ""),
        ("db=pg:1", "registry:b Never", "error", "no manager has the image"),
        ("db=pg:1", "", "pg:1", "has no digest"),
        ("db=pg:1@c", "registry:b --pull", "pg:1@c", ""),
    ] {
        expect(&world, file, facts, image, note);
    }
}

#[test]
fn the_services_with_one_line_share_its_image() {
    let world = World::deployed(&expand("db=pg:1@a"));

    expect(&world, "db=pg:1; dump=pg:1 job", "registry:b", "pg:1@a pg:1@a", "keeps");
    expect(&world, "renamed=pg:1", "registry:b", "pg:1@a", "keeps");
    expect(&world, "db=pg:1; copy=pg:1", "registry:b Always", "pg:1@b pg:1@b", "changes");
}

#[test]
fn a_rollback_and_an_update_by_hand_last_while_the_tag_is_the_same() {
    let mut world = World::deployed(&expand("db=pg:1@a"));
    world.deploy(&expand("db=pg:1@b"));
    world.roll_back();
    world.finish();
    expect(&world, "db=pg:1", "registry:b", "pg:1@a", "keeps");

    world.update(&expand("db=pg:1@c"));
    expect(&world, "db=pg:1", "registry:b", "pg:1@c", "keeps");

    world.update(&expand("db=pg:2@c"));
    expect(&world, "db=pg:1", "registry:b", "pg:1@a", "the file names another one");
}

#[test]
fn a_tag_without_a_digest_gets_none_unasked() {
    let world = World::deployed("db=pg:1");

    expect(&world, "db=pg:1", "registry:b", "pg:1", "has no digest");
    expect(&world, "db=pg:1", "registry:c old-build:c", "pg:1", "has no digest");
    expect(&world, "db=pg:1", "registry:c built:c", "pg:1@c", "another build");
    expect(&world, "db=pg:1", "registry:b --pull", "pg:1@b", "the image changes");
}

#[test]
fn a_route_gets_the_lowest_port_of_the_file_and_the_image() {
    for (of_file, of_image, expected, note) in [
        (None, Some(&[443, 80][..]), Some("80"), "the lowest that the image exposes"),
        (Some("8080"), Some(&[80]), Some("80"), "the lowest that the image exposes"),
        (Some("80"), Some(&[443]), Some("80"), ""),
        (None, Some(&[]), None, "exposes no TCP port"),
        (Some("80"), None, Some("80"), "are unknown (down)"),
        (None, None, None, "has no port"),
    ] {
        let mut stack = stack_of("web=1", json!({"DetectedPortLabels": {"web": [PORT_LABEL]}}));
        let label = of_file.map(|port| (PORT_LABEL.to_owned(), port.to_owned()));
        stack.services[0].spec.labels.extend(label);
        let ports = of_image.map(|ports| ports.iter().copied().collect());
        let exposed =
            ExposedPorts::from([("1".to_owned(), ports.ok_or_else(|| "down".to_owned()))]);

        let notes =
            list_remarks(&add_route_ports(&World::new().view(), &mut stack, &exposed)).concat();

        assert_eq!(stack.services[0].spec.labels.get(PORT_LABEL).map(String::as_str), expected);
        assert!(notes.contains(note) && notes.is_empty() == note.is_empty(), "{notes}");
    }
}

#[test]
fn the_port_of_a_route_has_a_note_only_if_it_changes() {
    let world = World::deployed("web=1 port-label");

    for (port, note_count) in [(81, 0), (82, 1)] {
        let mut stack = stack_of("web=1", json!({"DetectedPortLabels": {"web": [PORT_LABEL]}}));
        let exposed = ExposedPorts::from([("1".to_owned(), Ok([port].into()))]);

        let plan = add_route_ports(&world.view(), &mut stack, &exposed);

        assert_eq!(list_remarks(&plan).len(), note_count, "{plan:?}");
    }
}

#[test]
fn a_failing_registry_keeps_the_port_only_of_a_service_that_the_client_sees() {
    let world = World::deployed("web=1 port-label");
    let mut outsider = world.view();
    outsider.principal.rights.cluster = false;
    let exposed = ExposedPorts::from([("1".to_owned(), Err("down".to_owned()))]);

    for (view, note) in [(world.view(), "leads to port 81"), (outsider, "has no port")] {
        let mut stack = stack_of("web=1", json!({"DetectedPortLabels": {"web": [PORT_LABEL]}}));

        let notes = list_remarks(&add_route_ports(&view, &mut stack, &exposed)).concat();

        assert!(notes.contains(note), "{notes}");
    }
}

#[test]
fn another_image_must_expose_the_port_that_was_read_from_the_former_one() {
    for (of_file, chosen, new_image, of_new_image, refusal) in [
        (None, None, "2", Some(&[8080][..]), "exposes port 8080 instead"),
        (None, None, "2", Some(&[]), "exposes no TCP port"),
        (None, None, "2", None, "are unknown (down)"),
        (None, None, "2", Some(&[22, 80]), ""),
        (None, None, "1", None, ""),
        (None, Some("8080"), "2", None, ""),
        (Some("80"), None, "2", Some(&[8080]), ""),
    ] {
        let port_label = |port: &str| (PORT_LABEL.to_owned(), port.to_owned());
        let mut stack = stack_of("web=1", json!({"DetectedPortLabels": {"web": [PORT_LABEL]}}));
        stack.services[0].spec.labels.extend(of_file.map(port_label));
        let exposed = ExposedPorts::from([("1".to_owned(), Ok([80].into()))]);
        add_route_ports(&World::new().view(), &mut stack, &exposed);
        let stored = &stack.services[0].spec;

        let mut new = stored.clone();
        new.labels.extend(chosen.map(port_label));
        new_image.clone_into(&mut new.task_template.container_spec.as_mut().unwrap().image);
        let ports = of_new_image.map(|ports| ports.iter().copied().collect());
        let ports = ports.ok_or_else(|| "down".to_owned());
        let error = InheritedPort::find(stored, &new).and_then(|port| port.check(&ports).err());

        let text = error.map(|error| error.to_string()).unwrap_or_default();
        assert!(text.contains(refusal) && text.is_empty() == refusal.is_empty(), "{text}");
    }
}
