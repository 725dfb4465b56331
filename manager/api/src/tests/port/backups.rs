//! Tests what each client sees and starts of the backups, and their problems.

use super::*;
use crate::backups::settings::plan_enable;
use swarm_access::{Principal, View};
use swarm_monitoring::survey_for_alerts;
use swarm_state::{BackupAttempt, BackupFailure, BackupSnapshot, BackupSource, BackupSubject};
use swarm_types::backups::RESTORE_FAILURE;

const SECRET: &str = "hunter2-hunter2-hunter2-hunter2-hunter2";

fn enable_request(url: &str) -> Value {
    json!({"Target": {"URL": url, "AccessKeyID": SECRET, "SecretAccessKey": SECRET}, "Key": SECRET})
}

/// Takes the place of the endpoint, which would start a process. The target is empty.
async fn enable(world: &World, request: Value) -> Result<(), String> {
    let view = View { state: world.store.state(), principal: Principal::local() };
    let plan = plan_enable(&view, &serde_json::from_value(request).unwrap(), &Default::default())
        .map_err(|error| error.to_string())?;
    world
        .store
        .propose(Batch { by: plan.by, guards: plan.guards, changes: plan.changes })
        .await
        .unwrap();
    Ok(())
}

/// The stacks `shop` and `blog` each run a task with a volume and a bind.
async fn with_data() -> World {
    let world = World::new();
    world.log.set_versions([(1, env!("CARGO_PKG_VERSION"))]);
    for (number, stack) in [(7, "shop"), (8, "blog")] {
        let mounts = json!([
            {"Type": "volume", "Source": format!("{stack}_data"), "Target": "/data"},
            {"Type": "bind", "Source": format!("/srv/{stack}"), "Target": "/files"},
        ]);
        let service =
            with(spec(&format!("{stack}_db")), "/TaskTemplate/ContainerSpec/Mounts", mounts);
        let (_, created) = world
            .post(
                "/services/create",
                &with(service, "/Labels/com.docker.stack.namespace", json!(stack)),
            )
            .await;
        world.task(number, created["ID"].as_str().unwrap().parse().unwrap(), 1, Some(1)).await;
    }
    world
}

async fn with_sources() -> World {
    let world = with_data().await;
    enable(&world, enable_request("s3://vault/prod")).await.unwrap();
    assert_eq!(world.store.state().backups().active_runs().count(), 1);
    world
}

async fn edit_source(world: &World, edit: impl FnOnce(&mut BackupSource)) {
    let mut source =
        (**world.store.state().backups().sources_of("shop_data").next().unwrap().0).clone();
    edit(&mut source);
    world.put(Object::BackupSource(Arc::new(source))).await;
}

fn failed(error: &str) -> Option<BackupAttempt> {
    Some(BackupAttempt {
        ended_at: crate::now(),
        failure: Some(BackupFailure {
            since: crate::now(),
            count: 1,
            error: error.to_owned(),
            lacked_space: false,
            lacked_mount: false,
        }),
    })
}

fn list_alerts(world: &World) -> Vec<String> {
    let problems = survey_for_alerts(&world.context.problems, &world.store.state())
        .0
        .into_iter()
        .filter(|it| it.check.starts_with("backup") && it.check != "backup-coverage");
    problems
        .filter(|it| it.service.is_some())
        .map(|it| format!("{}. {}", it.title, it.cause))
        .collect()
}

#[tokio::test]
async fn data_without_a_backup_is_listed_and_is_a_note_of_the_doctor() {
    let world = with_data().await;
    let (_, listing) = world.get("/swarm/backups").await;
    assert_eq!(
        field(&listing["Sources"], "/Name"),
        ["blog_data", "shop_data", "/srv/blog", "/srv/shop"]
    );
    assert_eq!(field(&listing["Sources"], "/Condition"), ["not covered"; 4]);
    let (_, findings) = world.get("/swarm/doctor").await;
    let note =
        findings.as_array().unwrap().iter().find(|finding| finding["Check"] == "backup").unwrap();
    assert_eq!(note["Severity"], "ok");
    assert_eq!(
        note["Message"],
        "the data in /srv/blog, /srv/shop, blog_data and 1 more never had a backup"
    );
}

#[tokio::test]
async fn a_mistake_stores_nothing_and_drops_no_record() {
    let world = with_sources().await;
    edit_source(&world, |source| source.snapshots.push(BackupSnapshot::default())).await;
    let applied = world.store.state().applied();
    for (path, body) in [
        ("enable", enable_request("vault")),
        ("enable", with(enable_request("s3://vault/prod"), "/Schedule", json!("nightly"))),
        ("run", json!({"Names": ["shop_data", "shop_date"]})),
        ("verify", json!({"Names": ["blog_data"]})),
        ("accept", json!({})),
        ("forget", json!({})),
        ("forget", json!({"Names": ["shop_data"]})),
        ("forget?all=true", json!({"Names": ["shop_data"]})),
    ] {
        assert_eq!(
            world.post(&format!("/swarm/backups/{path}"), &body).await.0,
            400,
            "{path} {body}"
        );
    }
    assert!(
        enable(&world, enable_request("s3://vault/prd")).await.unwrap_err().contains("--force")
    );
    assert_eq!(world.store.state().applied(), applied);
    enable(&world, with(enable_request("s3://vault/prd"), "/Force", json!(true))).await.unwrap();
}

#[tokio::test]
async fn a_user_reaches_only_the_backups_of_its_stack() {
    let world = with_sources().await;
    let dialer = Dialer::listen(&world).await;
    let user = create_user(&world, "olga", of_stack("operator", "shop"), "token").await;
    edit_source(&world, |source| {
        source.last_backup = failed(&format!("s3://vault/prod refuses {SECRET}"))
    })
    .await;
    for selection in
        [json!({"Names": ["blog_data"]}), json!({"Names": ["state"]}), json!({"Stack": "blog"})]
    {
        assert_eq!(dialer.call(&user, "POST /swarm/backups/run", selection).await.0, 400);
    }
    let (_, run) = dialer.call(&user, "POST /swarm/backups/run", json!({})).await;
    let (_, runs) =
        world.get(&format!("/swarm/backup-runs?id={}", run["ID"].as_str().unwrap())).await;
    assert_eq!(field(&runs[0]["Steps"], "/Name"), ["shop_data", "images", "state"]);
    let state = world.store.state();
    let records = state.access().audit_log().after(0);
    let record = records.last().unwrap();
    assert_eq!(
        [&record.user, &record.action, &record.object, &record.stack],
        ["olga", "backup.run", "shop_data", "shop"]
    );
    for path in ["backups", "backup-runs", "summaries/backups", "summaries/problems"] {
        let text =
            dialer.call(&user, &format!("GET /swarm/{path}"), Value::Null).await.1.to_string();
        assert!(
            text.contains("shop_data")
                && !["blog_", "/blog", "vault", SECRET].iter().any(|hidden| text.contains(hidden)),
            "{text}"
        );
        let text = world.get(&format!("/swarm/{path}")).await.1.to_string();
        assert!(!text.contains(SECRET), "{text}");
    }
    assert_eq!(dialer.call(&user, "GET /swarm/backups?name=blog_data", Value::Null).await.0, 404);
}

#[tokio::test]
async fn an_overdue_or_failed_backup_is_an_alert_without_the_output_of_its_dump() {
    let world = with_sources().await;
    world.post("/swarm/alerts/ops", &json!({"URL": "https://hooks.example.com"})).await;
    assert!(list_alerts(&world).is_empty());
    let mut settings = (**world.store.state().backups().settings().unwrap()).clone();
    settings.enabled_at = Some(Timestamp::from_nanos(1));
    world.put(Object::BackupSettings(Arc::new(settings))).await;
    edit_source(&world, |source| source.created_at = Timestamp::from_nanos(1)).await;
    assert_eq!(
        list_alerts(&world),
        ["The backup of shop_data on m1 is overdue. No backup exists."]
    );
    edit_source(&world, |source| {
        source.last_backup = failed("the dump command exited with 1: wrong password hunter2")
    })
    .await;
    assert_eq!(
        list_alerts(&world),
        ["The backup of shop_data on m1 has failed. The dump command exited with <redacted>."]
    );
    let mut metrics = swarm_metrics::Exposition::default();
    swarm_monitoring::backups::metrics::add_backup_metrics(&mut metrics, &world.store.state());
    assert!(
        metrics.encode().contains("swarm_backup_sources{state=\"failed\"} 1"),
        "{}",
        metrics.encode()
    );
    assert_eq!(world.post("/swarm/backups/disable", &json!({})).await.0, 200);
    assert!(list_alerts(&world).is_empty());
}

#[tokio::test]
async fn a_slow_step_is_a_problem_of_its_stack_while_it_lasts() {
    let world = with_sources().await;
    world.post("/swarm/alerts/ops", &json!({"URL": "https://hooks.example.com"})).await;
    let dialer = Dialer::listen(&world).await;
    let stranger = create_user(&world, "bob", of_stack("operator", "blog"), "token").await;
    let source = world.store.state().backups().sources_of("shop_data").next().unwrap().0.id;
    let cause = "the dump has made almost no progress for 5m".to_owned();

    world.context.status.backup_progress.set_slow_backups(vec![swarm_health::SlowBackup {
        source,
        since: crate::now(),
        cause,
    }]);

    assert_eq!(
        list_alerts(&world),
        ["The backup of shop_data on m1 is slow. The dump has made almost no progress for 5m."]
    );
    assert!(world.get("/swarm/doctor").await.1.to_string().contains("backup-slow"));
    assert!(
        !dialer
            .call(&stranger, "GET /swarm/summaries/problems", Value::Null)
            .await
            .1
            .to_string()
            .contains("shop_data")
    );
    world.context.status.backup_progress.set_slow_backups(Vec::new());
    assert!(list_alerts(&world).is_empty());
}

#[tokio::test]
async fn shrunk_data_is_an_alert_until_the_loss_is_accepted() {
    let world = with_sources().await;
    world.post("/swarm/alerts/ops", &json!({"URL": "https://hooks.example.com"})).await;
    let held =
        BackupSnapshot { bytes: 2000, held_below_bytes: Some(1000), ..BackupSnapshot::default() };
    edit_source(&world, |source| source.snapshots = vec![held, BackupSnapshot::default()]).await;
    assert!(list_alerts(&world)[0].contains("has shrunk. The size fell from 2kB to 0B"));
    assert_eq!(world.post("/swarm/backups/accept", &json!({"Names": ["shop_data"]})).await.0, 200);
    assert!(list_alerts(&world).is_empty());
}

#[tokio::test]
async fn a_deployer_accepts_a_loss_only_with_a_grant_and_never_drops_a_record() {
    let world = with_sources().await;
    let held =
        BackupSnapshot { bytes: 2000, held_below_bytes: Some(1000), ..BackupSnapshot::default() };
    edit_source(&world, |source| {
        source.snapshots = vec![held];
        source.is_retired = true;
        source.last_verification = failed("the backup is damaged");
    })
    .await;
    let dialer = Dialer::listen(&world).await;
    let dana = create_user(&world, "dana", of_stack("deployer", "shop"), "token").await;
    let selection = json!({"Names": ["shop_data"]});
    let count_sources = || world.store.state().backups().sources_of("shop_data").count();

    assert_eq!(dialer.call(&dana, "POST /swarm/backups/accept", selection.clone()).await.0, 403);

    world
        .post(
            "/swarm/stacks/shop/update",
            &json!({"Grant": [{"Kind": "field", "Value": "BackupRetention"}]}),
        )
        .await;
    assert_eq!(dialer.call(&dana, "POST /swarm/backups/accept", selection.clone()).await.0, 200);
    assert_eq!(count_sources(), 1);

    let refusal = dialer.call(&dana, "POST /swarm/backups/forget?all=true", selection).await;
    assert_eq!((refusal.0.as_u16(), count_sources()), (403, 1));
}

#[tokio::test]
async fn after_an_outage_of_the_target_only_a_request_for_all_drops_a_retired_source() {
    let world = with_sources().await;
    edit_source(&world, |source| {
        source.snapshots = vec![BackupSnapshot::default()];
        source.is_retired = true;
        source.last_verification = failed("the target responds with status 403");
    })
    .await;
    let selection = json!({"Names": ["shop_data"]});
    let count_sources = || world.store.state().backups().sources_of("shop_data").count();

    for path in ["/swarm/backups/accept", "/swarm/backups/forget"] {
        let (status, _) = world.post(path, &selection).await;
        assert_eq!((status.as_u16(), count_sources()), (400, 1), "{path}");
    }

    assert_eq!(world.post("/swarm/backups/forget?all=true", &selection).await.0, 200);
    assert_eq!(count_sources(), 0);
}

#[tokio::test]
async fn a_loss_on_several_nodes_is_given_up_for_one_node_at_a_time() {
    let world = with_sources().await;
    let held = BackupSnapshot { held_below_bytes: Some(1000), ..BackupSnapshot::default() };
    edit_source(&world, |source| {
        source.snapshots = vec![held];
        source.is_retired = true;
        source.last_verification = failed("the backup is damaged");
    })
    .await;
    edit_source(&world, |copy| {
        copy.id = swarm_types::BackupSourceId::from_random([7; 16]);
        copy.version = swarm_types::Version::default();
        let BackupSubject::Data(data) = &mut copy.subject else { panic!("expected a volume") };
        data.node = swarm_types::NodeId::from_random([7; 16]);
        data.hostname = "other".to_owned();
    })
    .await;

    for path in ["/swarm/backups/accept", "/swarm/backups/forget?all=true"] {
        let (_, refusal) = world.post(path, &json!({"Names": ["shop_data"]})).await;
        assert!(refusal.to_string().contains("choose one node with --node"), "{refusal}");

        let (status, _) = world.post(path, &json!({"Names": ["shop_data"], "Node": "other"})).await;
        assert_eq!(status, 200);
    }

    let state = world.store.state();
    let remaining = state.backups().sources_of("shop_data");
    assert_eq!(Vec::from_iter(remaining.map(|(source, _)| source.shrunk_from().is_some())), [true]);
}

#[tokio::test]
async fn a_share_that_is_nearly_used_up_is_an_alert_and_a_metric() {
    let world = with_sources().await;
    world.post("/swarm/alerts/ops", &json!({"URL": "https://hooks.example.com"})).await;
    world.post("/swarm/stacks/shop/update", &json!({"Quota": {"backup-bytes": 1000}})).await;

    edit_source(&world, |source| source.usage.bytes = 900).await;

    assert!(list_alerts(&world)[0].starts_with("The backups of stack shop nearly fill its quota"));
    let mut metrics = swarm_metrics::Exposition::default();
    swarm_monitoring::backups::metrics::add_backup_metrics(&mut metrics, &world.store.state());
    assert!(
        metrics.encode().contains("swarm_backup_stack_bytes{stack=\"shop\"} 900"),
        "{}",
        metrics.encode()
    );
}

#[tokio::test]
async fn a_deployer_restores_only_its_own_volume_on_its_own_node() {
    let world = with_sources().await;
    world.worker(2, "w2").await;
    edit_source(&world, |source| source.snapshots.push(BackupSnapshot::default())).await;
    let dialer = Dialer::listen(&world).await;
    let dana = create_user(&world, "dana", of_stack("deployer", "shop"), "token").await;
    let bob = create_user(&world, "bob", of_stack("deployer", "blog"), "token").await;
    world.post("/swarm/stacks/shop/update", &json!({"Grant": [{"Kind": "managers"}]})).await;
    for (user, action, expected) in [
        (&bob, "restore?as=blog_copy", 404),
        (&dana, "restore?as=blog_copy", 403),
        (&dana, "restore?as=shop_copy&node=w2", 403),
        (&dana, "restore?at=yesterday", 400),
        (&dana, "restore", 200),
        (&dana, "restore?as=shop_copy", 403),
        (&bob, "cancel-move", 400),
    ] {
        let (status, body) = dialer
            .call(user, &format!("POST /swarm/volumes/shop_data/{action}"), Value::Null)
            .await;
        assert_eq!(status, expected, "{action}: {body}");
    }
    let state = world.store.state();
    let records = state.access().audit_log().after(0);
    assert!(records.iter().any(|it| [&it.user, &it.action, &it.object, &it.stack]
        == ["dana", "volume.restore", "shop_data", "shop"]));
    let error = format!("{RESTORE_FAILURE} shop_data: s3://vault/prod refuses {SECRET}");
    let changes = swarm_planner::volume_moves::end_copy_pass(
        &state,
        state.volumes().moves().next().unwrap(),
        Err(error),
        crate::now(),
    );
    world
        .store
        .propose(Batch { by: swarm_types::Actor::Planner, guards: Vec::new(), changes })
        .await
        .unwrap();
    assert_eq!(dialer.call(&bob, "GET /swarm/volume-moves", Value::Null).await.1, json!([]));
    let text = dialer.call(&dana, "GET /swarm/volume-moves", Value::Null).await.1.to_string();
    assert!(
        text.contains("shop_data") && !text.contains("vault") && !text.contains(SECRET),
        "{text}"
    );
}
