//! Tests that a stack remembers `--compose`.

use super::*;
use crate::tests::stacks::plans::request_of;

fn with_flag(name: &str) -> Value {
    let service = with(idle(name, "web:1"), "/Spec/Labels/swarm.compose", json!("true"));
    with(service, "/Spec/Labels/swarm.min-release", json!("0.2"))
}

#[tokio::test]
async fn only_a_deployment_or_a_rollback_changes_the_mode() {
    let (world, deployer) = shop().await;
    world.log.set_versions([(1, env!("CARGO_PKG_VERSION"))]);
    let is_compose = async || allowed(deployer.get("/swarm/stacks/shop").await)["Compose"] == true;
    succeed(
        &world,
        &deployer,
        DEPLOY,
        &file("AAAA", &[with_flag("shop_web"), with_flag("shop_old")]),
    )
    .await;
    assert!(is_compose().await);

    succeed(
        &world,
        &deployer,
        DEPLOY,
        &with(file("AAAA", &[idle("shop_web", "web:1")]), "/Prune", json!(false)),
    )
    .await;
    assert!(!is_compose().await);
    assert!(
        allowed(deployer.get("/swarm/stacks/shop/diff").await)
            .to_string()
            .contains("swarm.compose")
    );
    succeed(&world, &deployer, ROLLBACK, &Value::Null).await;
    assert!(is_compose().await);

    // `docker stack deploy` replaces the labels.
    for name in ["shop_web", "shop_old"] {
        let response = allowed(
            deployer
                .update(name, "", |spec| with(spec, "/Labels", json!({STACK_LABEL: "shop"})))
                .await,
        );
        assert!(
            response["Warnings"].to_string().contains("was deployed with --compose"),
            "{response}"
        );
    }
    assert!(is_compose().await);
}

#[tokio::test]
async fn the_editor_follows_the_mode_and_bypasses_no_grant() {
    const FILE: &str = "services: {web: {image: web, environment: ['A=${PW:-changeme}', 'B={{.Message}}', 'C={{.Service.Name}}']}}";
    let (world, deployer) = shop().await;
    world.log.set_versions([(1, env!("CARGO_PKG_VERSION"))]);
    succeed(&world, &deployer, DEPLOY, &file("AAAA", &[with_flag("shop_web")])).await;
    let convert = async |files: Value| {
        allowed(
            deployer
                .post("/swarm/stacks/shop/convert", &json!({"Text": FILE, "Files": files}))
                .await,
        )
    };
    assert!(convert(json!({})).await["Diagnostics"].to_string().contains("get their defaults: PW"));
    let converted = convert(json!({".env": "UFc9c2VjcmV0"})).await;
    assert_eq!(converted["Diagnostics"], json!([]));
    allowed(deployer.post(DEPLOY, &json!({"Stack": converted["Stack"]})).await);
    let container = swarm_admission::services::templates::expand_sample(
        &stored(&world, "shop_web").current.spec,
    )
    .unwrap();
    assert_eq!(container.env, ["A=secret", "B={{.Message}}", "C=shop_web"]);

    for (key, grant) in [
        ("volumes: ['/srv/a:/a']", "--bind /srv/a"),
        ("ports: ['127.0.0.1:81:80']", "--host-port 81"),
        ("network_mode: host", "--network host"),
    ] {
        let mut request =
            request_of(&deployer, &format!("services: {{b: {{image: web, {key}}}}}")).await;
        // The nodes of this test cannot search for data.
        request["Stack"]["Project"] = Value::Null;
        denied(deployer.post(DEPLOY, &request).await, grant);
    }
}

#[tokio::test]
async fn a_job_gets_the_labels_and_the_tie_of_a_newer_release_only_with_another_change() {
    let (world, deployer) = shop().await;
    world.log.set_versions([(1, env!("CARGO_PKG_VERSION"))]);
    let old = with(job("shop_job", "job:1"), "/Spec/Labels/swarm.compose", json!("true"));
    let old = with(old, "/Spec/TaskTemplate/Placement", json!({"Constraints": []}));
    let new = with(old.clone(), "/Spec/Labels/swarm.unhealthy", json!("keep"));
    let new = with(new, "/Spec/TaskTemplate/Placement/Constraints", json!(["node.id==a"]));

    for (secret, service, reruns) in [("AAAA", old, 0), ("AAAA", new.clone(), 0), ("BBBB", new, 1)]
    {
        succeed(&world, &deployer, DEPLOY, &file(secret, &[service])).await;

        let live = stored(&world, "shop_job");
        assert_eq!(live.job.unwrap().job_iteration.index, reruns);
        assert_eq!(live.current.spec.labels.contains_key("swarm.unhealthy"), reruns > 0);
    }
}

#[tokio::test]
async fn a_stack_keeps_the_note_of_its_last_file() {
    let (world, deployer) = shop().await;
    let read_note = async || allowed(deployer.get("/swarm/stacks/shop").await)["FileNote"].clone();

    for (image, note) in [("web:1", "first"), ("web:2", "second")] {
        let request = with(file("AAAA", &[idle("shop_web", image)]), "/FileNote", json!(note));
        succeed(&world, &deployer, DEPLOY, &request).await;
        assert_eq!(read_note().await, note);
    }

    succeed(&world, &deployer, ROLLBACK, &Value::Null).await;
    assert_eq!(read_note().await, "second");
}
