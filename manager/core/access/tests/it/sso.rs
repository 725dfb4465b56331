//! Tests what a verified token is worth.

use crate::world::{NOW, World, assert_denied, principal};
use serde_json::{Value, json};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use swarm_access::{
    Principal, plan_suspension,
    sso::{
        InvalidRule, LoginIds, LoginPlan, LoginRefusal, VerifiedToken, check_conditions,
        plan_cleanup, plan_login, plan_logouts,
    },
};
use swarm_protocol::Subject;
use swarm_state::{Change, Object, SsoProvider};
use swarm_types::{
    CredentialId, SpentTokenId, SsoProviderId, SsoRuleId, UserId, Version,
    access::{
        ClaimCondition, CredentialOrigin, Issuer, SsoProviderSpec, SsoRule, SsoRuleSpec,
        UserRole::{self, Admin, Deployer, Viewer},
    },
};

const HOUR: Duration = Duration::from_secs(3600);
const PEOPLE: &str = "client";
const JOBS: &str = "";

/// A cluster with the provider `id`, whose logins last for an hour.
struct Cluster {
    world: World,
    provider: SsoProviderId,
}

impl Cluster {
    fn new(client_id: &str) -> Self {
        let mut world = World::new();
        let provider = SsoProviderId::from_random(world.next_id());
        let expiry = HOUR.as_nanos().try_into().unwrap();

        world.put(Object::SsoProvider(Arc::new(SsoProvider {
            id: provider,
            version: Version::default(),
            name: "id".into(),
            spec: SsoProviderSpec { client_id: client_id.into(), expiry, ..Default::default() },
            client_secret: None,
            rules: Vec::new(),
            suspended: false,
            resumed_at: None,
        })));
        Self { world, provider }
    }

    fn edit(&mut self, edit: impl FnOnce(&mut SsoProvider)) {
        let mut stored = Arc::clone(self.world.state.access().sso_provider(self.provider).unwrap());
        edit(Arc::make_mut(&mut stored));
        self.world.put(Object::SsoProvider(stored));
    }

    fn allow(&mut self, text: &str, role: UserRole, stack: &str) -> SsoRuleId {
        let id = SsoRuleId::from_random(self.world.next_id());
        let spec =
            SsoRuleSpec { conditions: conditions(text), rights: principal(role, &[stack]).rights };
        let rule = SsoRule { id, spec, origin: CredentialOrigin::default(), expires_at: None };
        self.edit(|provider| provider.rules.push(rule));
        id
    }

    /// Makes the newest rule that of a stack's admin, whose credential has half an hour left.
    fn set_author(&mut self, name: &str) {
        let id = self.world.state.access().user_named(name).unwrap().api.id;
        self.edit(|provider| {
            let rule = provider.rules.last_mut().unwrap();
            rule.origin.issuers.push(Issuer { id, name: name.into() });
            rule.expires_at = Some(NOW.after(HOUR / 2));
        });
    }

    fn token(&mut self, claims: Value) -> VerifiedToken {
        VerifiedToken {
            id: SpentTokenId::from_random(self.world.next_id()),
            provider: self.provider,
            url: "https://swarm.test".into(),
            subject: claims["sub"].as_str().unwrap_or("any").into(),
            claims: serde_json::from_value(claims).unwrap(),
            issued_at: NOW,
            expires_at: NOW.after(3 * HOUR),
        }
    }

    fn ids(&mut self) -> LoginIds {
        let random = self.world.next_id();
        LoginIds {
            user: UserId::from_random(random),
            credential: CredentialId::from_random(random),
        }
    }

    fn exchange(&mut self, token: &VerifiedToken, ids: LoginIds) -> Result<Subject, LoginRefusal> {
        let LoginPlan { mut user, credential, mut changes, .. } =
            plan_login(&self.world.state, token, None, ids, NOW)?;
        let subject = Subject::User(user.api.id, credential.id);

        user.api.credentials.push(credential);
        changes.push(Change::update(Object::User(user.into())));
        self.world.commit(changes);
        Ok(subject)
    }

    fn log_in(&mut self, claims: Value) -> Result<Subject, LoginRefusal> {
        let (token, ids) = (self.token(claims), self.ids());
        self.exchange(&token, ids)
    }

    fn rights(&self, subject: Subject, after: Duration) -> Result<String, String> {
        match Principal::of(&self.world.state, subject, NOW.after(after)) {
            Ok(principal) => Ok(principal.rights.to_string()),
            Err(error) => Err(error.to_string()),
        }
    }

    fn users_after_cleanup(&mut self, after: Duration) -> Vec<String> {
        self.world.commit(plan_cleanup(&self.world.state, NOW.after(after)));
        self.world.state.access().users().map(|user| user.api.name.clone()).collect()
    }
}

fn conditions(text: &str) -> BTreeSet<ClaimCondition> {
    let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
    pairs
        .map(|(claim, value)| ClaimCondition { claim: claim.into(), value: value.into() })
        .collect()
}

#[test]
fn a_rule_that_a_stranger_could_meet_is_refused() {
    for (text, expected) in [
        ("", Err(InvalidRule::NoCondition)),
        ("repository_id=", Err(InvalidRule::Malformed)),
        ("ref=refs/heads/main environment=production", Err(InvalidRule::NoIdentity)),
        ("job_source=push runner_id=12", Err(InvalidRule::NoIdentity)),
        ("actor=ann ref=refs/heads/main", Err(InvalidRule::NoIdentity)),
        ("xms_edov=true acct=0", Err(InvalidRule::NoIdentity)),
        ("ref=refs/heads/main repository_id=1", Ok(())),
    ] {
        assert_eq!(check_conditions(&conditions(text)), expected, "{text}");
    }
}

#[test]
fn a_refusal_names_the_claim_and_hides_the_expected_value() {
    for (rule, claims, failure) in [
        ("id=7 on=true", json!({"id": 7, "on": true}), None),
        ("id=7 on=true", json!({"id": "7", "on": "false"}), Some("on fails with \"false\"")),
        ("groups=hidden", json!({"groups": ["Hidden", "hid"]}), Some("groups fails")),
        ("groups=hidden", json!({"groups": null}), Some("groups is missing")),
        ("email=a@b", json!({"email": "a@b", "email_verified": "true"}), None),
        ("email=a@b", json!({"email": "a@b"}), Some("email_verified")),
        ("email=a@b", json!({"email": "a@b"}), Some("add the optional claim xms_edov")),
        ("email=a@b", json!({"email": "a@b", "xms_edov": true}), None),
        ("email=a@b", json!({"email": "a@b", "xms_edov": false}), Some("xms_edov is not true")),
        (
            "email=a@b",
            json!({"email": "a@b", "email_verified": false, "xms_edov": true}),
            Some("email_verified is not true"),
        ),
        ("groups=hidden", json!({"hasgroups": true}), Some("left the claim groups out")),
        ("groups=a", json!({"groups": ["a"], "_claim_names": {"groups": "src1"}}), None),
    ] {
        let mut cluster = Cluster::new(PEOPLE);
        cluster.allow(rule, Viewer, "shop");

        let result = cluster.log_in(claims);

        match failure {
            Some(part) => assert!(!assert_denied(result, part).contains("hidden")),
            None => assert!(result.is_ok(), "{rule}"),
        }
    }
}

#[test]
fn groups_that_the_provider_leaves_out_demote_no_user() {
    let mut cluster = Cluster::new(PEOPLE);
    cluster.allow("groups=leads", Admin, "shop");
    cluster.allow("tid=1", Viewer, "shop");
    let ann = cluster.log_in(json!({"sub": "ann", "tid": 1, "groups": ["leads"]})).unwrap();

    let result = cluster.log_in(json!({"sub": "ann", "tid": 1, "_claim_names": {"groups": "s"}}));

    assert_eq!(result, Err(LoginRefusal::UnknownClaim("groups".into())));
    assert_eq!(cluster.rights(ann, Duration::ZERO).unwrap(), "admin of shop");
}

#[test]
fn groups_that_cannot_change_the_rights_may_be_left_out() {
    let mut cluster = Cluster::new(PEOPLE);
    cluster.allow("groups=staff", Viewer, "shop");
    cluster.allow("groups=leads tid=2", Admin, "shop");
    cluster.allow("oid=ann", Deployer, "shop");
    cluster.allow("sub=lead", Admin, "blog");
    cluster.log_in(json!({"sub": "lead"})).unwrap();
    cluster.allow("groups=writers", Admin, "blog");
    cluster.set_author("id:lead");

    let ann = cluster.log_in(json!({"oid": "ann", "tid": 1, "hasgroups": true})).unwrap();

    assert_eq!(cluster.rights(ann, Duration::ZERO).unwrap(), "deployer of shop");
}

#[test]
fn a_high_role_never_spreads_to_the_stack_of_a_lower_one() {
    let mut cluster = Cluster::new(PEOPLE);
    cluster.allow("groups=a", Viewer, "bank");
    cluster.allow("groups=a", Deployer, "shop");
    cluster.allow("groups=b", Deployer, "blog");
    let (token, ids) = (cluster.token(json!({"groups": ["a", "b"]})), cluster.ids());

    let plan = |stack| plan_login(&cluster.world.state, &token, stack, ids, NOW).unwrap();

    assert_eq!(plan(None).user.api.rights.to_string(), "deployer of blog shop");
    assert!(plan(None).warnings[0].contains("viewer of bank"));
    assert_eq!(plan(Some("bank")).user.api.rights.to_string(), "viewer of bank");
}

#[test]
fn the_name_of_another_person_takes_nothing_over() {
    let mut cluster = Cluster::new(PEOPLE);
    cluster.allow("sub=1", Admin, "shop");
    cluster.allow("sub=2", Viewer, "shop");

    let impostor = cluster.log_in(json!({"sub": "2", "preferred_username": "ann"})).unwrap();
    cluster.log_in(json!({"sub": "1", "preferred_username": "Ann"})).unwrap();

    assert_eq!(cluster.rights(impostor, Duration::ZERO).unwrap(), "viewer of shop");
    assert_denied(cluster.rights(impostor, HOUR), "`swarm login https://swarm.test`");
}

#[test]
fn a_rule_gives_no_more_than_its_author_has_and_for_no_longer() {
    let mut cluster = Cluster::new(PEOPLE);
    let of_leads = cluster.allow("groups=leads", Admin, "shop");
    cluster.allow("sub=bob", Viewer, "blog");
    cluster.log_in(json!({"sub": "lead", "groups": ["leads"]})).unwrap();
    cluster.allow("groups=all", Admin, "shop");
    cluster.set_author("id:lead");
    let member = |name| json!({"sub": name, "groups": ["all"]});

    let ann = cluster.log_in(member("ann")).unwrap();
    let bob = cluster.log_in(member("bob")).unwrap();
    assert_eq!(cluster.rights(ann, Duration::ZERO).unwrap(), "admin of shop");
    assert_eq!(cluster.rights(bob, Duration::ZERO).unwrap(), "viewer of blog");
    assert_denied(cluster.rights(ann, HOUR / 2), "expired");
    assert_denied(cluster.log_in(member("lead")), "its own author");

    cluster.world.commit(plan_logouts(&cluster.world.state, cluster.provider, Some(of_leads)));
    assert_denied(cluster.rights(ann, Duration::ZERO), "has ended");
    assert_denied(cluster.log_in(member("ann")), "its author id:lead");
    assert!(cluster.rights(bob, Duration::ZERO).is_ok());
    assert_eq!(cluster.users_after_cleanup(1000 * HOUR), ["id:lead"]);
}

#[test]
fn only_the_same_request_repeats_the_token_of_a_job() {
    let mut cluster = Cluster::new(JOBS);
    cluster.allow("repository=a/b", Deployer, "shop");
    let token = cluster.token(json!({"repository": "a/b", "run_id": "7"}));
    let (first, second) = (cluster.ids(), cluster.ids());

    let job = cluster.exchange(&token, first).unwrap();

    assert_eq!(cluster.exchange(&token, first), Ok(job));
    assert_eq!(cluster.users_after_cleanup(HOUR), ["id:a.b_7"]);
    assert!(cluster.users_after_cleanup(2 * HOUR).is_empty());
    assert_eq!(cluster.exchange(&token, second), Err(LoginRefusal::Replayed));

    cluster.users_after_cleanup(4 * HOUR);
    assert_eq!(cluster.world.state.access().spent_tokens().count(), 0);
}

#[test]
fn a_recovery_revives_neither_a_rule_nor_a_used_token() {
    let mut cluster = Cluster::new(JOBS);
    cluster.allow("id=1", Deployer, "shop");

    cluster.world.commit(plan_suspension(&cluster.world.state));
    assert_denied(cluster.log_in(json!({"id": 1})), "swarm sso resume id");

    cluster.edit(|provider| {
        provider.suspended = false;
        provider.resumed_at = Some(NOW.after(Duration::from_secs(1)));
    });
    assert_eq!(cluster.log_in(json!({"id": 1})), Err(LoginRefusal::BeforeRecovery));
}

#[test]
fn the_end_of_a_rule_hands_its_people_to_no_admin_of_a_stack() {
    let mut cluster = Cluster::new(PEOPLE);
    cluster.allow("sub=ann", Admin, "shop");
    cluster.log_in(json!({"sub": "ann"})).unwrap();

    cluster.world.commit(plan_logouts(&cluster.world.state, cluster.provider, None));

    let ann = &cluster.world.state.access().user_named("id:ann").unwrap().api;
    assert!(!principal(Admin, &["blog"]).covers_user(ann));
    assert!(Principal::local().covers_user(ann));
}
