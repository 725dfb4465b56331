//! Tests the changes of an admin to the policy of a stack.

use crate::world::{World, assert_denied, grants};
use serde_json::json;
use swarm_access::PolicyError;
use swarm_state::Object;

#[test]
fn a_malformed_grant_is_refused() {
    for flag in [
        "--port 9-1",
        "--bind srv",
        "--host *",
        "--api admin",
        "--field Image",
        "--registry team",
        "--global yes",
        "--image a:1",
    ] {
        let verdict = World::new().update_policy("shop", json!({"Grant": grants(flag)}));

        assert!(matches!(verdict, Err(PolicyError::Grant(_))), "{flag}: {verdict:?}");
    }
}

#[test]
fn no_bind_lies_inside_of_a_writable_one() {
    let mut world = World::new();
    world.set_restricted("bank", true);
    world.update_policy("bank", json!({"Grant": grants("--bind /srv/bank")})).unwrap();

    for flags in ["--bind /srv", "--bind /srv/bank/a:ro", "--bind /a --bind /a/b"] {
        assert_denied(world.update_policy("shop", json!({"Grant": grants(flags)})), "is inside of");
    }
    world.grant("--bind /srv:ro --bind /srv/banking");
}

#[test]
fn a_bind_is_protected_unless_an_older_release_has_granted_it() {
    let mut world = World::new();
    world.grant("--bind /home/a/old --bind /home/a/widened:ro");
    let mut of_older_release = world.policy("shop");
    of_older_release.protected_binds.clear();
    world.put(Object::StackPolicy(of_older_release.into()));

    world.grant("--bind /home/a/old --bind /home/a/old:ro --bind /home/a/widened");
    world.grant("--bind /srv/new:ro");
    world.update_policy("shop", json!({"Revoke": grants("--bind /srv/new:ro")})).unwrap();

    let protected = Vec::from_iter(world.policy("shop").protected_binds);
    assert_eq!(protected, ["/home/a/widened", "/srv/new"]);
}

#[test]
fn a_mistyped_update_is_refused() {
    let update = |update| World::new().update_policy("shop", update);

    assert_denied(update(json!({"Revoke": grants("--global")})), "does not have the grant");
    assert_denied(update(json!({"DefaultLimits": {"MemoryBytes": 1}})), "at least");
    assert!(matches!(update(json!({"AddConstraints": ["a"]})), Err(PolicyError::Constraint(_))));
}

#[test]
fn a_grant_that_equals_root_gets_a_warning() {
    let mut world = World::new();

    assert!(world.grant("--bind /srv/shop --bind /etc/localtime:ro --field Ulimits").is_empty());
    for flag in [
        "--bind /:ro",
        "--bind /run/a",
        "--capability cap_sys_admin",
        "--network host",
        "--field privileges",
        "--host-option privileged",
    ] {
        assert!(world.grant(flag).concat().contains("root on a host"), "{flag}");
    }
}
