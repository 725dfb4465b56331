//! Tests what each role may do, and in which stacks.

use crate::world::{REPLICAS, World, assert_denied, parse, principal, service, with};
use serde_json::{Value, json};
use swarm_access::{Admission, ClientGroup, scaled_spec};
use swarm_types::{
    STACK_LABEL,
    access::{
        Right,
        UserRole::{Admin, Deployer, Operator, Viewer},
    },
};

#[test]
fn each_right_starts_at_one_role() {
    for (right, lowest) in [
        (Right::Read, Viewer),
        (Right::Logs, Operator),
        (Right::Exec, Operator),
        (Right::Scale, Operator),
        (Right::Env, Deployer),
        (Right::Configs, Deployer),
        (Right::Deploy, Deployer),
        (Right::Audit, Admin),
        (Right::Users, Admin),
        (Right::Cluster, Admin),
    ] {
        for role in [Viewer, Operator, Deployer, Admin] {
            assert_eq!(
                principal(role, &[]).require(right).is_ok(),
                role >= lowest,
                "{role} {right}"
            );
        }
    }
}

#[test]
fn a_refusal_names_the_smallest_change_that_grants_the_right() {
    let viewer = principal(Viewer, &["shop"]);

    assert_denied(viewer.require(Right::Logs), "`swarm user update ci --allow-add logs`");
    assert_denied(viewer.require(Right::Exec), "`swarm user update ci --role operator`");
    assert_denied(viewer.require(Right::Cluster), "--role admin --cluster`, but");
}

#[test]
fn only_an_admin_of_the_cluster_skips_admission() {
    let world = World::new();
    let labels = parse(&json!({STACK_LABEL: "shop"}));
    let views = [world.admin(), world.view(Admin, &["shop"]), world.view(Deployer, &[])];

    let skips = views.map(|view| Admission::of(&view, &labels, None).unwrap().is_none());

    assert_eq!(skips, [true, false, false]);
}

#[test]
fn a_deployer_stays_within_one_of_its_stacks() {
    let world = World::new();
    let of_cluster = world.view(Deployer, &[]);
    let [shop, bank, nested] =
        ["shop", "bank", "shop_eu"].map(|stack| parse(&json!({STACK_LABEL: stack})));

    assert_denied(Admission::of(&world.deployer(), &bank, None), "--stack-add bank");
    assert_denied(Admission::of(&of_cluster, &shop, Some(&bank)), "only an admin");
    assert_denied(Admission::of(&of_cluster, &nested, None), "dashes");
}

#[test]
fn an_operator_scales_with_the_redacted_spec_and_cannot_guess_a_value() {
    let view = World::new().view(Operator, &["shop"]);
    let stored = with(service("shop_x"), "Env", ["A=hidden"]);
    let scaled = with(stored.clone(), REPLICAS, 5);
    let redacted = with(scaled.clone(), "Env", ["A=<redacted>"]);
    let scale = |request: &Value| scaled_spec(&view, &parse(&stored), &parse(request));

    assert_eq!(scale(&redacted), Some(parse(&scaled)));
    assert_eq!(scale(&scaled), None);
    assert_eq!(scale(&with(redacted, "Image", "other")), None);
}

#[test]
fn only_an_admin_of_the_cluster_adds_a_client_group() {
    let mut world = World::new();
    let clients = [principal(Admin, &[]), principal(Viewer, &[]), principal(Admin, &["shop"])];

    assert_eq!(
        clients.map(|client| ClientGroup::of(&world.state, &client)),
        [
            ClientGroup::ClusterAdmins,
            ClientGroup::ClusterUser("ci".into()),
            ClientGroup::StackUsers("shop".into())
        ]
    );
    assert_eq!(ClientGroup::of_stack(&world.state, "shop"), ClientGroup::OtherTasks);

    world.grant("--global");
    assert_eq!(ClientGroup::of_stack(&world.state, "shop"), ClientGroup::StackTasks("shop".into()));
}
