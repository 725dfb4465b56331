//! Tests that the specs and the secrets of a deployer stay within the grants on each later use.

use crate::world::{
    REPLICAS, World, assert_denied, named, parse, service, with, with_bind, with_secret,
};
use serde_json::{Value, json};
use swarm_access::{
    check_new_payload_data,
    user_data::{
        UpdateAuthor, attribute_payload_version, attribute_update, check_service_change,
        check_user_data, describe_takeover,
    },
};
use swarm_state::Service;
use swarm_types::PayloadVersionId;

/// Returns a spec that was admitted with a grant that `shop` no longer has.
fn spec_with_revoked_bind() -> Value {
    with_bind(World::new().admit(&service("shop_x")).unwrap())
}

fn written_by_deployer(mut service: Service) -> Service {
    service.current.limited_author = Some("ci".into());
    service
}

#[test]
fn a_revoked_grant_lets_a_service_only_shrink_or_restart() {
    let mut world = World::new();
    let old = written_by_deployer(world.store(&spec_with_revoked_bind()));

    for (pointer, value, is_allowed) in [
        (REPLICAS, json!(1), true),
        ("/TaskTemplate/ForceUpdate", json!(1), true),
        (REPLICAS, json!(3), false),
        ("Image", json!("other"), false),
    ] {
        let new = written_by_deployer(world.clone().store(&with(
            spec_with_revoked_bind(),
            pointer,
            &value,
        )));

        let verdict = check_service_change(&world.state, Some(&old), &new);

        assert_eq!(verdict.is_ok(), is_allowed, "{pointer} = {value}: {verdict:?}");
    }
}

#[test]
fn the_end_of_the_restriction_frees_the_spec_of_a_deployer() {
    let mut world = World::new();
    let stored = written_by_deployer(world.store(&spec_with_revoked_bind())).current;
    assert_denied(check_user_data(&world.state, &stored), "ci wrote its spec");

    world.set_restricted("shop", false);

    check_user_data(&world.state, &stored).unwrap();
}

#[test]
fn an_admin_takes_a_spec_over_with_another_image_or_a_further_excess() {
    let mut world = World::new();
    let stored = written_by_deployer(world.store(&spec_with_revoked_bind())).current;

    for (pointer, value, author, has_warning) in [
        (REPLICAS, json!(3), UpdateAuthor::Deployer("ci"), false),
        ("Env", json!(["A=b"]), UpdateAuthor::Deployer("ci"), false),
        ("Image", json!("other"), UpdateAuthor::Admin, false),
        ("CapabilityAdd", json!(["SYS_ADMIN"]), UpdateAuthor::Admin, true),
    ] {
        let spec = parse(&with(spec_with_revoked_bind(), pointer, value));

        assert_eq!(attribute_update(&world.admin(), &stored, &spec), author, "{pointer}");
        assert_eq!(
            describe_takeover(&world.admin(), &stored, &spec).is_some(),
            has_warning,
            "{pointer}"
        );
    }
}

#[test]
fn a_takeover_with_another_image_names_the_commands_of_the_deployer() {
    for (pointer, value, part) in [
        ("Command", json!(["sh"]), "the entrypoint"),
        ("Args", json!(["-c", "true"]), "the arguments"),
        ("Healthcheck", json!({"Test": ["CMD", "true"]}), "the health check"),
        ("/Labels/swarm.primary", json!("cmd:true"), "swarm.primary"),
        ("/Labels/swarm.pre-stop", json!(r#"[{"command":["true"]}]"#), "swarm.pre-stop"),
        ("/Labels/swarm.backup.dump", json!("/data:true"), "swarm.backup.dump"),
    ] {
        let mut world = World::new();
        let written = with(spec_with_revoked_bind(), pointer, value);
        let stored = written_by_deployer(world.store(&written)).current;
        let spec = parse(&with(written, "Image", json!("other")));

        let warning = describe_takeover(&world.admin(), &stored, &spec).unwrap_or_default();

        assert!(warning.ends_with(part), "{pointer}: {warning}");
    }
}

#[test]
fn the_secret_of_a_deployer_binds_a_service_until_an_admin_supplies_the_data() {
    let mut world = World::new();
    let before = world.state.clone();
    let secret = world.add_secret(&named("shop_key"));
    let version = PayloadVersionId { payload: secret.into(), number: 1 };
    let stored = world.store(&with_secret(spec_with_revoked_bind(), secret)).current;

    let mut changes = Vec::new();
    attribute_payload_version(&before, Some("ci".into()), version, &mut changes);
    world.commit(changes);
    assert_denied(check_user_data(&world.state, &stored), "ci wrote version 1 of secret shop_key");

    let mut changes = Vec::new();
    attribute_payload_version(&world.state, None, version, &mut changes);
    world.commit(changes);
    check_user_data(&world.state, &stored).unwrap();
}

#[test]
fn a_deployer_changes_a_secret_only_if_it_could_deploy_each_service_that_uses_it() {
    let mut world = World::new();
    let secret = world.add_secret(&named("shop_key"));
    let check = |view| check_new_payload_data(&view, secret.into());

    world.store(&with_secret(spec_with_revoked_bind(), secret));
    assert_denied(check(world.deployer()), "service shop_x, which it may not deploy");

    world.grant("--bind /srv/shop");
    check(world.deployer()).unwrap();

    world.store(&with_secret(service("bank_x"), secret));
    assert_denied(check(world.deployer()), "a service outside its stacks");
    check(world.admin()).unwrap();
}
