//! Tests each proof in a cluster with one node. `ci` is a deployer of the stack `shop`, and
//! `teller` one of `bank`.

use super::*;
use crate::{Denial, Principal, View, user_data::USER_DATA_ADMISSION};
use std::{fmt::Debug, sync::Arc, time::Duration};
use swarm_data::backups::{self, Coverage, CoveredData, StepOutput};
use swarm_planner::{
    Planner,
    commands::{new_service, update_service_with},
    volume_moves::{RestoreRequest, start_restore},
};
use swarm_state::{
    BackupRunKind, BackupSettings, BackupSnapshot, BackupSource, Batch, Change, Object, Requester,
    RestoreKind, State, VolumeMove,
};
use swarm_types::{
    Actor, ContainerSpec, IdSource, Mount, MountType, NodeId, PayloadId, RELOAD_LABEL, STACK_LABEL,
    ServiceSpec, StackPolicyId, TaskId, TaskState, Timestamp, UserId, Version,
    access::{API_LABEL, Grant, GrantKind, MountScope, PauseScope, StackPolicy, User},
    backups::{
        BackupKey, BackupTarget,
        policy::{
            DEFAULT_FREEZE_LIMIT, DUMP_LABEL, FREEZE_LABEL, INCLUDE_LABEL, Retention,
            SCHEDULE_LABEL,
        },
    },
    deploy::PayloadVersions,
    sidecar::SIDECAR_LABEL,
};

const ADMIN: Option<&str> = None;
const CI: Option<&str> = Some("ci");
const TELLER: Option<&str> = Some("teller");
const DUMP: (&str, &str) = (DUMP_LABEL, "/0:cat /0/rows");
const EVERY_MINUTE: (&str, &str) = (SCHEDULE_LABEL, "* * * * *");
const LONG_FREEZE: (&str, &str) = (FREEZE_LABEL, "10m");
const NOW: Timestamp = Timestamp::from_nanos(1_700_000_000_000_000_000);

struct Cluster {
    state: State,
    ids: Counter,
}

struct Counter(u8);

impl IdSource for Counter {
    fn random(&mut self) -> [u8; 16] {
        self.0 += 1;
        [self.0; 16]
    }
}

fn node() -> NodeId {
    NodeId::from_random([0; 16])
}

/// A mount is `SOURCE` or `SOURCE:ro`. The targets are `/0`, `/1` and so on.
fn spec(name: &str, mounts: &[&str], labels: &[(&str, &str)]) -> ServiceSpec {
    let mut container = ContainerSpec { image: "busybox".into(), ..ContainerSpec::default() };
    for (index, text) in mounts.iter().enumerate() {
        container.mounts.push(Mount {
            kind: if text.starts_with('/') { MountType::Bind } else { MountType::Volume },
            source: text.trim_end_matches(":ro").into(),
            target: format!("/{index}"),
            read_only: text.ends_with(":ro"),
            ..Mount::default()
        });
    }

    let mut spec = ServiceSpec { name: name.into(), ..ServiceSpec::default() };
    spec.labels.insert(STACK_LABEL.into(), name.split('_').next().unwrap().into());
    spec.labels.extend(labels.iter().map(|(name, value)| ((*name).into(), (*value).into())));
    spec.task_template.container_spec = Some(container);
    spec
}

fn privileged(mut spec: ServiceSpec) -> ServiceSpec {
    spec.task_template.container_spec.as_mut().unwrap().capability_add.push("CAP_SYS_ADMIN".into());
    spec
}

#[track_caller]
fn assert_denied(result: Result<impl Debug, Denial>, text: &str) {
    assert!(matches!(&result, Err(denial) if denial.0.contains(text)), "{result:?}");
}

impl Cluster {
    fn new() -> Self {
        let mut cluster = Self { state: State::default(), ids: Counter(0) };
        cluster.put(Object::Node(Arc::new(swarm_fixtures::ready_node(node(), "n1", NOW))));

        for (name, stack) in [("ci", "shop"), ("teller", "bank")] {
            let policy = StackPolicy {
                restricted: true,
                ..StackPolicy::new(StackPolicyId::from_random(cluster.ids.random()), stack)
            };
            cluster.put(Object::StackPolicy(Arc::new(policy)));

            let id = UserId::from_random(cluster.ids.random());
            let rights = Principal::deployer(name, stack).rights;
            let api = User {
                id,
                version: Version::default(),
                created_at: NOW,
                updated_at: NOW,
                name: name.into(),
                rights,
                credentials: vec![],
                sso: None,
            };
            cluster.put(Object::User(Arc::new(swarm_state::User {
                api,
                digests: Default::default(),
            })));
        }
        cluster
    }

    fn commit(&mut self, changes: Vec<Change>) {
        let outcome = self.state.apply(
            self.state.applied() + 1,
            vec![Batch { by: Actor::Planner, guards: Vec::new(), changes }],
        );
        assert!(outcome.results[0].is_ok(), "{:?}", outcome.results);
    }

    fn put(&mut self, object: Object) {
        self.commit(vec![Change::update(object)]);
    }

    /// Replaces all grants of the stack.
    fn grant(&mut self, stack: &str, grants: &[(GrantKind, &str)]) {
        let mut policy = (**self.state.access().policy(stack).unwrap()).clone();
        policy.grants.0 = grants.iter().map(|(kind, value)| Grant::new(*kind, *value)).collect();
        self.put(Object::StackPolicy(Arc::new(policy)));
    }

    /// Stores a spec, and changes no task.
    fn write(&mut self, author: Option<&str>, spec: ServiceSpec, versions: PayloadVersions) {
        let mut changes = match self.state.service_named(&spec.name) {
            Some(service) => update_service_with(service, spec, versions, NOW, &mut self.ids),
            None => new_service(spec, NOW, &mut self.ids).1,
        };
        if let Some(Change::Put { object: Object::Service(service), .. }) = changes.last_mut() {
            Arc::make_mut(service).current.limited_author = author.map(str::to_owned);
        }
        self.commit(changes);
    }

    fn update(&mut self, author: Option<&str>, spec: ServiceSpec) {
        self.write(author, spec, PayloadVersions::new());
    }

    /// Creates a service with one running task.
    fn run(&mut self, author: Option<&str>, mut spec: ServiceSpec) -> TaskId {
        spec.mode.replicated.get_or_insert_default().replicas = Some(1);
        let primary = self
            .state
            .primary_of(&spec)
            .and_then(|primary| self.state.tasks_of_service(primary.id).next())
            .map(|task| task.id);
        let name = spec.name.clone();
        self.update(author, spec);

        let service = self.state.service_named(&name).unwrap();
        let id = TaskId::from_random(self.ids.random());
        let mut task = swarm_fixtures::task(id, service.current.template, NOW);
        task.status.state = TaskState::Running;
        self.put(Object::Task(Arc::new(task.with(|task| {
            task.service_id = Some(service.id);
            task.node_id = Some(node());
            task.primary = primary.map(Box::new);
        }))));
        id
    }

    fn view_of_ci(&self) -> View {
        View { state: self.state.clone(), principal: Principal::deployer("ci", "shop") }
    }

    fn request_of_ci(&self) -> Requester {
        requester_of(&self.view_of_ci().principal)
    }

    fn remove_ci(&mut self) {
        let user = Arc::clone(self.state.access().user_named("ci").unwrap());
        self.commit(vec![Change::delete(&Object::User(user))]);
    }

    fn data(&self, name: &str) -> CoveredData {
        Coverage::of(&self.state)
            .covered
            .into_iter()
            .find(|data| data.location.name == name)
            .unwrap()
    }

    fn dump(&self, name: &str) -> Result<DumpProof, Denial> {
        DumpProof::new(&self.state, &self.data(name).dump.unwrap())
    }

    fn backup_scope(&self, name: &str) -> Result<MountScope, Denial> {
        MountProof::for_backup(&self.state, &self.data(name)).map(|proof| proof.scope().clone())
    }

    fn freeze(&self, name: &str, requester: &Requester) -> Result<(Duration, PauseScope), Denial> {
        FreezeProof::new(&self.state, &self.data(name), requester)
            .map(|proof| (proof.limit(), proof.scope().clone()))
    }

    /// Gives each source a snapshot.
    fn enable_backups(&mut self) {
        let settings = BackupSettings {
            version: Version::default(),
            target: BackupTarget::default(),
            key: BackupKey::from_random([1; 32]),
            schedule: "@daily".into(),
            timezone: "UTC".into(),
            retention: Retention::default(),
            min_age: Duration::ZERO,
            enabled_at: None,
            ownership: Default::default(),
            deletion_effect: None,
        };
        self.commit(backups::enable(&self.state, settings, &[], NOW).unwrap());
        let plan =
            backups::plan_backups(&self.state, &Coverage::of(&self.state), NOW, &mut self.ids);
        self.commit(plan.changes);

        for source in self.state.clone().backups().sources() {
            self.put(Object::BackupSource(Arc::new(BackupSource {
                snapshots: vec![BackupSnapshot::default()],
                ..(**source).clone()
            })));
        }
    }

    fn source(&self, name: &str) -> Arc<BackupSource> {
        Arc::clone(self.state.backups().sources_of(name).next().unwrap().0)
    }

    fn time_to_backup(&self, name: &str) -> Duration {
        backups::next_backup_at(&self.state, &Coverage::of(&self.state), &self.source(name), NOW)
            .unwrap()
            .since(NOW)
    }

    fn plan_restore(
        &mut self,
        requester: &Requester,
        volume: &str,
        beside: Option<&str>,
    ) -> VolumeMove {
        let request = RestoreRequest {
            volume,
            beside,
            requester: Some(requester),
            ..RestoreRequest::default()
        };
        start_restore(&self.state, request, NOW, &mut self.ids).unwrap().volume_move
    }

    /// Returns the scopes of the destination and of the snapshot.
    fn restore_scopes(&self, moving: &VolumeMove) -> Result<[MountScope; 2], Denial> {
        let proof = RestoreProof::new(&self.state, moving, moving.volumes.first().unwrap())?;
        Ok([proof.destination().scope().clone(), proof.origin_scope().clone()])
    }
}

fn own_volume() -> MountScope {
    MountScope::OwnVolume { stack: "shop".into() }
}

#[test]
fn a_client_enters_no_old_task_beyond_the_grants() {
    let mut cluster = Cluster::new();
    let task = cluster.run(ADMIN, privileged(spec("shop_db", &[], &[])));

    cluster.update(CI, spec("shop_db", &[], &[]));

    assert_denied(
        TaskProof::for_client(&cluster.view_of_ci(), cluster.state.task(task).unwrap()),
        "SYS_ADMIN",
    );
}

#[test]
fn the_node_must_confirm_each_volume_of_an_entered_task_that_has_no_grant() {
    let mut cluster = Cluster::new();
    cluster.grant("shop", &[(GrantKind::Volume, "nas")]);
    let task = cluster.run(ADMIN, spec("shop_db", &["shop_data{{.Task.Slot}}", "nas"], &[]));
    cluster.run(ADMIN, spec("shop_log", &["shop_logs"], &[(SIDECAR_LABEL, "shop_db")]));

    let proof =
        TaskProof::for_client(&cluster.view_of_ci(), cluster.state.task(task).unwrap()).unwrap();

    assert_eq!(proof.plain_volumes().name_starts(), ["shop_data1", "shop_logs"]);
}

#[test]
fn a_name_that_only_the_node_expands_stands_for_all_volumes_with_its_start() {
    let mut cluster = Cluster::new();
    cluster.grant("shop", &[(GrantKind::Volume, "shop_nas")]);
    let task =
        cluster.run(ADMIN, spec("shop_db", &[r#"shop_{{index .Service.Labels "env"}}"#], &[]));

    let proof =
        TaskProof::for_client(&cluster.view_of_ci(), cluster.state.task(task).unwrap()).unwrap();

    let confirmed =
        ["shop_test", "shop_nas", "bank_data"].map(|name| proof.plain_volumes().contains(name));
    assert_eq!(confirmed, [true, false, false]);
}

#[test]
fn a_dump_runs_only_in_a_task_that_its_author_may_enter() {
    let mut cluster = Cluster::new();
    cluster.run(ADMIN, privileged(spec("shop_db", &["shop_data"], &[])));

    cluster.update(ADMIN, privileged(spec("shop_db", &["shop_data"], &[DUMP])));
    assert_eq!(cluster.dump("shop_data").unwrap().command(), "cat /0/rows");

    cluster.update(CI, spec("shop_db", &["shop_data"], &[DUMP]));
    assert_denied(cluster.dump("shop_data"), "user ci may not enter this task");

    // The admin takes the spec over, and the old task still runs.
    cluster.update(ADMIN, spec("shop_db", &["shop_data"], &[DUMP]));
    assert_denied(cluster.dump("shop_data"), "SYS_ADMIN");
}

#[test]
fn a_probe_runs_only_in_a_task_that_its_author_may_enter() {
    const PROBE: (&str, &str) = (swarm_types::members::PRIMARY_LABEL, "cmd:true");
    let mut cluster = Cluster::new();
    let task = cluster.run(ADMIN, privileged(spec("shop_db", &[], &[])));
    let mut prove_after_update = |author: Option<&str>, spec: ServiceSpec| {
        cluster.update(author, spec);
        TaskProof::for_service_label(&cluster.state, cluster.state.task(task).unwrap(), PROBE.0)
    };
    let probed = || spec("shop_db", &[], &[PROBE]);

    prove_after_update(ADMIN, privileged(probed())).unwrap();
    assert_denied(prove_after_update(CI, probed()), "user ci may not enter this task");
    assert_denied(prove_after_update(ADMIN, probed()), "SYS_ADMIN");
}

#[test]
fn a_deployer_supplies_no_dump_for_data_that_another_stack_writes() {
    let mut cluster = Cluster::new();
    cluster.run(CI, spec("shop_db", &["/srv/ledger"], &[(INCLUDE_LABEL, "/0"), DUMP]));
    assert!(cluster.data("/srv/ledger").dump.is_some());

    cluster.run(TELLER, spec("bank_db", &["/srv/ledger"], &[(INCLUDE_LABEL, "/0")]));

    assert_eq!(cluster.data("/srv/ledger").dump, None);
}

#[test]
fn the_end_of_a_restriction_lets_no_dump_into_an_old_task() {
    let mut cluster = Cluster::new();
    cluster.run(ADMIN, privileged(spec("shop_db", &["shop_data"], &[])));
    cluster.update(CI, spec("shop_db", &["shop_data"], &[DUMP]));

    let policy = StackPolicy {
        restricted: false,
        ..(**cluster.state.access().policy("shop").unwrap()).clone()
    };
    cluster.put(Object::StackPolicy(Arc::new(policy)));

    assert_eq!(cluster.data("shop_data").dump, None);
}

#[test]
fn a_dump_of_an_admin_continues_in_the_old_task_during_an_update() {
    let mut cluster = Cluster::new();
    cluster.run(ADMIN, privileged(spec("shop_db", &["shop_data"], &[DUMP])));

    cluster.update(ADMIN, spec("shop_db", &["shop_data"], &[DUMP]));

    assert!(cluster.dump("shop_data").is_ok());
}

#[test]
fn a_dump_in_a_sidecar_needs_the_grants_of_its_primary_at_that_time() {
    let mut cluster = Cluster::new();
    let account = (GrantKind::Api, "operator:cluster");
    cluster.grant("shop", &[(GrantKind::Capability, "SYS_ADMIN"), account]);
    cluster.run(CI, privileged(spec("shop_db", &[], &[(API_LABEL, "operator:cluster")])));
    cluster.run(CI, spec("shop_log", &["shop_logs"], &[(SIDECAR_LABEL, "shop_db"), DUMP]));
    assert!(cluster.dump("shop_logs").is_ok());

    cluster.grant("shop", &[account]);
    assert_denied(cluster.dump("shop_logs"), "SYS_ADMIN");

    cluster.grant("shop", &[(GrantKind::Capability, "SYS_ADMIN")]);
    assert_denied(cluster.dump("shop_logs"), API_LABEL);
}

#[test]
fn a_task_that_the_author_may_not_enter_is_replaced_instead_of_reloaded() {
    for (is_granted, author, is_reloaded) in
        [(true, CI, true), (false, CI, false), (false, ADMIN, true)]
    {
        let mut cluster = Cluster::new();
        if is_granted {
            cluster.grant("shop", &[(GrantKind::Capability, "SYS_ADMIN")]);
        }
        let task = cluster.run(author, privileged(spec("shop_web", &[], &[(RELOAD_LABEL, "HUP")])));
        let started_with = cluster.state.task(task).unwrap().spec;

        let same_spec = (*cluster.state.service_named("shop_web").unwrap().current.spec).clone();
        cluster.write(author, same_spec, [(PayloadId::from_random([7; 16]).to_string(), 2)].into());
        let mut planner = Planner::new(&cluster.state).with_admission(USER_DATA_ADMISSION);
        let batch = planner.plan(&cluster.state, NOW, &mut cluster.ids).into_batch().unwrap();
        cluster.commit(batch.changes);

        assert_eq!(cluster.state.task(task).unwrap().spec != started_with, is_reloaded);
        assert_eq!(cluster.state.task_count(), if is_reloaded { 1 } else { 2 });
    }
}

#[test]
fn a_backup_reads_only_what_the_author_of_its_spec_may_mount() {
    let mut cluster = Cluster::new();
    let include = [(INCLUDE_LABEL, "/0")];
    cluster.run(ADMIN, spec("shop_db", &["/srv/keys", "shop_data", "ledger"], &include));
    assert_eq!(cluster.backup_scope("/srv/keys"), Ok(MountScope::Any));

    // The label of the deployer meets the mounts of the old task.
    cluster.update(CI, spec("shop_db", &["shop_other"], &include));
    assert_denied(cluster.backup_scope("/srv/keys"), "swarm stack grant shop --bind /srv/keys:ro");
    assert_denied(cluster.backup_scope("ledger"), "--volume ledger");
    assert_eq!(cluster.backup_scope("shop_data"), Ok(own_volume()));

    cluster.grant("shop", &[(GrantKind::Bind, "/srv/keys:ro"), (GrantKind::Volume, "ledger")]);
    assert_eq!(cluster.backup_scope("/srv/keys"), Ok(MountScope::ExactPath));
    assert_eq!(cluster.backup_scope("ledger"), Ok(MountScope::Any));
}

#[test]
fn another_stack_neither_lengthens_nor_repeats_the_pause_of_a_writer() {
    for (owner, mount) in [
        (ADMIN, "/srv/ledger:ro"),
        (TELLER, "/srv/ledger:ro"),
        (ADMIN, "/srv/ledger"),
        (TELLER, "/srv/ledger"),
    ] {
        let mut cluster = Cluster::new();
        let own = cluster.run(
            CI,
            spec(
                "shop_spy",
                &[mount, "shop_data"],
                &[(INCLUDE_LABEL, "/0"), LONG_FREEZE, EVERY_MINUTE],
            ),
        );
        cluster.run(owner, spec("bank_db", &["/srv/ledger"], &[(INCLUDE_LABEL, "/0")]));
        cluster.enable_backups();

        assert_eq!(
            cluster.freeze("/srv/ledger", &Requester::Cluster).unwrap().0,
            DEFAULT_FREEZE_LIMIT
        );
        assert!(cluster.time_to_backup("/srv/ledger") > Duration::from_secs(60));
        assert_denied(
            cluster.freeze("/srv/ledger", &cluster.request_of_ci()),
            "pauses the tasks of another stack",
        );

        // The labels still count for the stack's own volume, which is frozen alone.
        assert_eq!(
            cluster.freeze("shop_data", &Requester::Cluster),
            Ok((Duration::from_secs(600), PauseScope::Tasks([own].into())))
        );
        assert!(cluster.time_to_backup("shop_data") <= Duration::from_secs(60));
    }
}

#[test]
fn a_writer_that_the_state_does_not_show_is_paused_only_on_the_terms_of_the_cluster() {
    for (author, mount, labels, pauses_others) in [
        (CI, "shop_data", &[][..], true),
        (CI, "shop_data", &[LONG_FREEZE], false),
        (CI, "shop_data", &[EVERY_MINUTE], false),
        (CI, "/srv/ledger:ro", &[(INCLUDE_LABEL, "/0")], false),
        (CI, "ledger", &[], false),
        (ADMIN, "/srv/ledger", &[(INCLUDE_LABEL, "/0"), LONG_FREEZE, EVERY_MINUTE], true),
    ] {
        let mut cluster = Cluster::new();
        let own =
            PauseScope::Tasks([cluster.run(author, spec("shop_db", &[mount], labels))].into());
        cluster.run(TELLER, spec("bank_db", &["/srv"], &[]));
        let name = mount.trim_end_matches(":ro");

        let scheduled = cluster.freeze(name, &Requester::Cluster).unwrap().1;
        let by_hand = cluster.freeze(name, &cluster.request_of_ci()).unwrap().1;

        assert_eq!(
            scheduled,
            if pauses_others { PauseScope::Any } else { own.clone() },
            "{mount} {labels:?}"
        );
        assert_eq!(by_hand, own);
    }
}

#[test]
fn the_leader_does_not_repeat_the_refused_backup_of_a_stack_with_its_own_rights() {
    for is_of_stack in [false, true] {
        let mut cluster = Cluster::new();
        cluster.run(CI, spec("shop_db", &["shop_data"], &[]));
        cluster.enable_backups();
        let requester = if is_of_stack { cluster.request_of_ci() } else { Requester::Cluster };
        let (_, changes) = backups::request_run(
            &cluster.state,
            BackupRunKind::Backup,
            requester,
            &|_| true,
            NOW,
            &mut cluster.ids,
        )
        .unwrap();
        cluster.commit(changes);

        for step in backups::next_steps(
            &cluster.state,
            &Coverage::of(&cluster.state),
            &[],
            &str::to_owned,
            NOW,
            NOW,
        ) {
            cluster.commit(backups::record_step(
                &cluster.state,
                &step,
                &Err::<StepOutput, _>("refused".to_owned().into()),
                NOW,
            ));
        }

        assert_eq!(cluster.time_to_backup("shop_data") > Duration::from_secs(600), is_of_stack);
    }
}

#[test]
fn a_deployer_restores_only_a_plain_volume_from_the_snapshot_of_one() {
    let mut cluster = Cluster::new();
    cluster.run(ADMIN, spec("shop_db", &["shop_data"], &[]));
    cluster.enable_backups();
    let ci = cluster.request_of_ci();

    for beside in [None, Some("shop_copy")] {
        for (requester, scope) in [(&ci, own_volume()), (&Requester::Cluster, MountScope::Any)] {
            let moving = cluster.plan_restore(requester, "shop_data", beside);
            assert_eq!(cluster.restore_scopes(&moving), Ok([scope.clone(), scope]));
        }
    }

    let moving = cluster.plan_restore(&ci, "shop_data", Some("bank_copy"));
    assert_denied(cluster.restore_scopes(&moving), "only an admin");
}

#[test]
fn a_running_restore_ends_with_the_rights_of_its_client_and_can_be_undone() {
    let mut cluster = Cluster::new();
    cluster.run(CI, spec("shop_db", &["shop_data"], &[]));
    cluster.enable_backups();
    let ci = cluster.request_of_ci();
    let moving = cluster.plan_restore(&ci, "shop_data", None);

    cluster.run(ADMIN, spec("bank_audit", &["shop_data:ro"], &[]));
    assert_denied(cluster.restore_scopes(&moving), "another stack uses");

    cluster.remove_ci();
    assert_denied(cluster.restore_scopes(&moving), "lost its rights");
    assert_denied(cluster.freeze("shop_data", &ci), "lost its rights");
    assert_eq!(MountProof::for_undo(&moving).len(), 1);
}

#[test]
fn a_deployer_restores_on_a_promoted_node_only_with_the_grant_for_managers() {
    let mut cluster = Cluster::new();
    cluster.run(CI, spec("shop_db", &["shop_data"], &[]));
    cluster.enable_backups();
    let moving = cluster.plan_restore(&cluster.request_of_ci(), "shop_data", None);

    let mut promoted = Arc::clone(cluster.state.node(node()).unwrap());
    Arc::make_mut(&mut promoted).role = swarm_types::Role::Manager;
    cluster.put(Object::Node(promoted));

    assert_denied(cluster.restore_scopes(&moving), "is on a manager");
    cluster.grant("shop", &[(GrantKind::Managers, "")]);
    assert!(cluster.restore_scopes(&moving).is_ok());
}

#[test]
fn a_recovery_writes_a_path_only_while_it_is_granted() {
    let mut cluster = Cluster::new();
    cluster.grant("shop", &[(GrantKind::Bind, "/srv/shop")]);
    cluster.run(CI, spec("shop_db", &["/srv/shop"], &[(INCLUDE_LABEL, "/0")]));
    cluster.enable_backups();
    let mut moving = cluster.plan_restore(&Requester::Cluster, "/srv/shop", None);
    moving.restore.as_mut().unwrap().kind = RestoreKind::Recovery;
    assert_eq!(cluster.restore_scopes(&moving), Ok([MountScope::ExactPath, MountScope::Any]));

    cluster.grant("shop", &[]);

    assert_denied(cluster.restore_scopes(&moving), "may not mount");
}

#[test]
fn only_an_admin_exports_imports_removes_or_moves_a_volume() {
    let mut cluster = Cluster::new();
    cluster.run(CI, spec("shop_db", &["shop_data"], &[]));
    cluster.enable_backups();
    let view = cluster.view_of_ci();

    let restore = cluster.plan_restore(&cluster.request_of_ci(), "shop_data", None);

    assert_denied(
        MountProof::<Reading>::for_admin(&view, "shop_data", node()),
        "lacks the right 'cluster'",
    );
    assert_denied(
        MountProof::<Writing>::for_admin(&view, "shop_data", node()),
        "lacks the right 'cluster'",
    );
    assert_denied(MoveProof::new(&restore, "shop_data"), "no admin");
}
