//! Tests the rights of tokens, browser sessions and service accounts.

use crate::world::{NOW, World, assert_denied, principal, service, with};
use std::{sync::Arc, time::Duration};
use swarm_access::{
    Denial, InvalidCredential, Principal, View, check_promotion, plan_origin, plan_suspension,
};
use swarm_protocol::Subject;
use swarm_state::{BrowserSession, Change, Object, SessionIssuer, SessionStage};
use swarm_types::{
    BrowserSessionId, CredentialId, TaskState, UserId, Version,
    access::{
        Credential, CredentialKind, User,
        UserRole::{Admin, Operator, Viewer},
    },
};

const HOUR: Duration = Duration::from_secs(3600);

/// Adds an admin of `shop` whose token lasts for an hour.
fn add_user(world: &mut World, name: &str, issuer: Subject) -> Result<Subject, Denial> {
    let id = UserId::from_random(world.next_id());
    let view = View { state: world.state.clone(), principal: log_in(world, issuer).unwrap() };
    let credential = Credential {
        id: CredentialId::from_random(world.next_id()),
        kind: CredentialKind::Token,
        created_at: NOW,
        expires_at: NOW.after(HOUR),
        origin: plan_origin(&view, issuer, Some(id))?,
        suspended: false,
    };
    let subject = Subject::User(id, credential.id);
    let api = User {
        id,
        version: Version::default(),
        created_at: NOW,
        updated_at: NOW,
        name: name.into(),
        rights: principal(Admin, &["shop"]).rights,
        credentials: vec![credential],
        sso: None,
    };

    world.put(Object::User(swarm_state::User { api, digests: [].into() }.into()));
    Ok(subject)
}

fn edit_user(world: &mut World, name: &str, edit: impl FnOnce(&mut User)) {
    let mut user = Arc::clone(world.state.access().user_named(name).unwrap());
    edit(&mut Arc::make_mut(&mut user).api);
    world.put(Object::User(user));
}

/// The session lasts for half an hour.
fn add_session(world: &mut World, stage: SessionStage, owner: Subject) -> Subject {
    let Subject::User(user, credential) = owner else { panic!("the owner must be a user") };
    let id = BrowserSessionId::from_random(world.next_id());
    let session = BrowserSession {
        id,
        version: Version::default(),
        user: Some((user, credential)),
        issuer: SessionIssuer::User(user, credential),
        stage,
        digest: id.to_string(),
        expires_at: NOW.after(HOUR / 2),
    };

    world.put(Object::BrowserSession(session.into()));
    Subject::Browser(id)
}

fn log_in(world: &World, subject: Subject) -> Result<Principal, InvalidCredential> {
    Principal::of(&world.state, subject, NOW)
}

#[test]
fn an_anonymous_client_has_no_rights() {
    assert_eq!(log_in(&World::new(), Subject::Anonymous), Err(InvalidCredential::Missing));
}

#[test]
fn a_token_ends_with_its_expiry_or_its_rotation() {
    let mut world = World::new();
    let token = add_user(&mut world, "ci", Subject::Local).unwrap();

    assert_eq!(log_in(&world, token), Ok(principal(Admin, &["shop"])));
    assert_denied(Principal::of(&world.state, token, NOW.after(HOUR)), "expired");

    edit_user(&mut world, "ci", |user| user.credentials[0].id = CredentialId::from_random([9; 16]));
    assert_eq!(log_in(&world, token), Err(InvalidCredential::Unknown));
}

#[test]
fn a_token_has_only_the_rights_that_all_its_issuers_have_now() {
    let mut world = World::new();
    let lead = add_user(&mut world, "lead", Subject::Local).unwrap();
    let deputy = add_user(&mut world, "deputy", lead).unwrap();
    let token = add_user(&mut world, "ci", deputy).unwrap();

    edit_user(&mut world, "lead", |user| user.rights.role = Viewer);
    assert_eq!(
        log_in(&world, token),
        Ok(Principal { is_limited: true, ..principal(Viewer, &["shop"]) })
    );

    let lead = Arc::clone(world.state.access().user_named("lead").unwrap());
    world.commit(vec![Change::delete(&Object::User(lead))]);
    assert_denied(log_in(&world, token), "its issuer lead");
}

#[test]
fn a_chain_has_at_most_eight_issuers() {
    let mut world = World::new();
    let mut issuer = Subject::Local;
    for number in 0..=8 {
        issuer = add_user(&mut world, &format!("user{number}"), issuer).unwrap();
    }

    assert_denied(add_user(&mut world, "ci", issuer), "more than 8 issuers");
}

#[test]
fn a_token_of_an_unknown_issuer_keeps_its_user_from_further_stacks() {
    let mut world = World::new();
    add_user(&mut world, "ci", Subject::Local).unwrap();
    let mut user = world.state.access().user_named("ci").unwrap().api.clone();
    let wider = principal(Viewer, &["shop", "bank"]).rights;
    check_promotion(&user, &wider, NOW).unwrap();

    user.credentials[0].origin.complete = false;

    assert_denied(check_promotion(&user, &wider, NOW), "swarm user rotate ci");
}

#[test]
fn a_session_needs_a_login_and_ends_with_its_time_or_its_token() {
    let mut world = World::new();
    let token = add_user(&mut world, "ci", Subject::Local).unwrap();
    let link = add_session(&mut world, SessionStage::Link, token);
    let session = add_session(&mut world, SessionStage::LoggedIn, token);

    assert_eq!(log_in(&world, session), Ok(principal(Admin, &["shop"])));
    assert_denied(log_in(&world, link), "not logged in");
    assert_denied(Principal::of(&world.state, session, NOW.after(HOUR / 2)), "not logged in");

    edit_user(&mut world, "ci", |user| user.credentials.clear());
    assert_denied(log_in(&world, session), "not logged in");
}

#[test]
fn a_suspension_stops_tokens_and_removes_sessions() {
    let mut world = World::new();
    let token = add_user(&mut world, "ci", Subject::Local).unwrap();
    add_session(&mut world, SessionStage::LoggedIn, token);

    world.commit(plan_suspension(&world.state));

    assert_eq!(log_in(&world, token), Err(InvalidCredential::Suspended("ci".into())));
    assert_eq!(world.state.access().sessions().count(), 0);
}

#[test]
fn a_task_loses_rights_with_its_service_and_gains_none() {
    let mut world = World::new();
    let with_account = |role| with(service("shop_x"), "/Labels/swarm.api", role);
    let task = world.run(&with_account("operator"));
    let subject = Subject::Task(task.id);

    for (label, role) in [("deployer", Operator), ("viewer", Viewer)] {
        world.store(&with_account(label));
        assert_eq!(log_in(&world, subject).unwrap().rights.role, role);
    }

    world.put(Object::Task(task.with(|task| task.desired_state = TaskState::Shutdown).into()));
    assert_eq!(log_in(&world, subject), Err(InvalidCredential::ServiceAccount));
}
