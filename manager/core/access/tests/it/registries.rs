//! Tests which stored login a pull or a look-up gets.

use crate::world::{NOW, World, assert_denied, parse, principal, service, with};
use swarm_access::{check_login_scope, credentials_for_lookup, login_for_service};
use swarm_state::{Object, RegistryLogin};
use swarm_types::{
    RegistryAuth, RegistryLoginId,
    access::UserRole::{Admin, Deployer},
    validate::ImageReference,
};

const IMAGE: &str = "r.test/team/app";

fn add_login(world: &mut World, stack: Option<&str>) -> RegistryLoginId {
    let auth = RegistryAuth::of_password("r.test", "user", "password");
    let login = RegistryLogin::new("r.test", stack, auth, NOW);
    let id = login.id;
    world.put(Object::RegistryLogin(login.into()));
    id
}

fn find_login(world: &World, name: &str) -> Option<RegistryLoginId> {
    login_for_service(&world.state, &parse(&with(service(name), "Image", IMAGE)))
        .map(|login| login.id)
}

#[test]
fn a_restricted_stack_needs_a_grant_for_the_login_of_the_cluster_and_prefers_its_own() {
    let mut world = World::new();
    let of_cluster = add_login(&mut world, None);
    assert_eq!(find_login(&world, "bank_x"), Some(of_cluster));
    assert_eq!(find_login(&world, "shop_x"), None);

    world.grant("--registry r.test/team");
    assert_eq!(find_login(&world, "shop_x"), Some(of_cluster));

    let own = add_login(&mut world, Some("shop"));
    assert_eq!(find_login(&world, "shop_x"), Some(own));
}

#[test]
fn the_login_of_a_restricted_stack_serves_no_other_look_up() {
    let mut world = World::new();
    add_login(&mut world, Some("shop"));
    let image = ImageReference::parse(IMAGE).unwrap();

    assert_eq!(credentials_for_lookup(&world.deployer(), None, &image).len(), 1);
    assert!(credentials_for_lookup(&world.admin(), None, &image).is_empty());
    assert!(credentials_for_lookup(&world.view(Admin, &["bank"]), Some("shop"), &image).is_empty());
}

#[test]
fn a_deployer_changes_only_the_logins_of_its_stacks_and_names_no_helper() {
    let deployer = principal(Deployer, &["shop"]);

    check_login_scope(&deployer, Some("shop"), false).unwrap();
    assert_denied(check_login_scope(&deployer, Some("shop"), true), "the right 'cluster'");
    assert_denied(check_login_scope(&deployer, Some("bank"), false), "no rights in the stack");
    assert_denied(check_login_scope(&deployer, None, false), "without --stack");
}

#[test]
fn the_login_of_the_cluster_follows_that_of_a_restricted_stack_only_with_a_grant() {
    let mut world = World::new();
    add_login(&mut world, None);
    add_login(&mut world, Some("shop"));
    let image = ImageReference::parse(IMAGE).unwrap();
    let list_sources = |world: &World| {
        let listed = credentials_for_lookup(&world.deployer(), None, &image);
        Vec::from_iter(listed.iter().map(|credentials| credentials.source.to_string()))
    };
    assert_eq!(list_sources(&world), ["the login of the stack shop"]);

    world.grant("--registry r.test/team");

    assert_eq!(list_sources(&world), ["the login of the stack shop", "the login of the cluster"]);
}
