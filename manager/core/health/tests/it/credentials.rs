//! Tests the checks `users` and `registry`.

use crate::world::{DAY, START, World, at};
use swarm_access::Principal;
use swarm_health::{LoginFailure, LoginOwner};
use swarm_state::Object;
use swarm_types::{
    CredentialId, UserId, Version,
    access::{Credential, CredentialKind, CredentialOrigin, Issuer, User},
};

fn world_with_token(edit: impl FnOnce(&mut Credential)) -> World {
    let mut world = World::new();
    let mut credential = Credential {
        id: CredentialId::from_random(world.next_id()),
        kind: CredentialKind::Token,
        created_at: START,
        expires_at: at(DAY),
        origin: CredentialOrigin { issuers: Vec::new(), complete: true },
        suspended: false,
    };
    edit(&mut credential);

    let api = User {
        id: UserId::from_random(world.next_id()),
        version: Version::default(),
        created_at: START,
        updated_at: START,
        name: "ci".into(),
        rights: Principal::local().rights,
        credentials: vec![credential],
        sso: None,
    };
    world.put(Object::User(swarm_state::User { api, digests: [].into() }.into()));
    world
}

#[test]
fn an_expiry_is_announced_for_two_weeks_or_the_last_third_of_the_validity() {
    for (validity, notice) in [(90 * DAY, 14 * DAY), (3 * DAY, DAY)] {
        let world = world_with_token(|token| token.expires_at = at(validity));

        assert_eq!(world.report(validity - notice - 1), "");
        assert_eq!(world.report(validity - notice), "Warning users: ci needs a new credential");
    }
}

#[test]
fn a_suspension_and_a_removed_or_unknown_issuer_are_problems() {
    let removed = Issuer { id: UserId::from_random([9; 16]), name: "lead".into() };

    world_with_token(|token| token.suspended = true)
        .assert_cause(0, "suspended the credentials of ci");
    world_with_token(|token| token.origin.issuers.push(removed))
        .assert_cause(0, "limits a credential of ci");
    world_with_token(|token| token.origin.complete = false)
        .assert_cause(0, "unknown issuer may have a copy");
}

#[test]
fn a_failed_registry_login_is_a_problem_of_its_owner() {
    let mut world = World::new();
    let web = world.add_service("shop_web", |_| {});

    for (owner, name, count_for_shop) in [
        (LoginOwner::Cluster, "the cluster", 0),
        (LoginOwner::Stack("shop".into()), "shop", 1),
        (LoginOwner::Service(web.id), "shop_web", 1),
    ] {
        world.login_failures = vec![LoginFailure {
            owner,
            registry: "r.test".into(),
            error: "401".into(),
            since: START,
        }];

        assert_eq!(
            world.report(0),
            format!("Warning registry: The login of {name} to r.test does not work")
        );
        assert_eq!(world.problems(&world.viewer("shop"), 0).len(), count_for_shop);
    }
}
