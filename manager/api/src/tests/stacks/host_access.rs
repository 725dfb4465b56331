//! Tests who may give a task devices and privileges, and that no stored label becomes effective
//! unnoticed.

use super::plans::{deploy_request, plan_of, request_of};
use super::*;
use swarm_access::{Principal, View, check_task_access};

const NOTICE: &str =
    "the tasks get host access, which can equal root on their nodes: privileged=true";
const ROLLBACK: &str = "rollback=previous";

async fn switch(world: &World, setting: Option<bool>) -> ApiResponse {
    let (_, swarm) = world.get("/swarm").await;
    world
        .post(
            &format!("/swarm/update?version={}", swarm["Version"]["Index"]),
            &with(swarm["Spec"].clone(), "/HostAccess", json!(setting)),
        )
        .await
}

fn privileged(spec: Value) -> Value {
    with(spec, "/Labels/swarm.privileged", json!("true"))
}

#[track_caller]
fn refused((status, body): ApiResponse, part: &str) {
    assert!(
        status.is_client_error() && message(&body).contains(part),
        "expected {part:?}, got {status}: {body}"
    );
}

#[tokio::test]
async fn even_an_admin_needs_the_setting_and_it_stays_on_while_in_use() {
    let (world, _) = shop().await;
    let admin = Client::admin(&world);
    let reserve = |kind| {
        with(
            spec("named"),
            "/TaskTemplate/Resources/Reservations/GenericResources",
            json!([{"NamedResourceSpec": {"Kind": kind, "Value": "a"}}]),
        )
    };
    refused(admin.create(&privileged(spec("web"))).await, "--host-access=on");
    refused(admin.create(&reserve("fpga")).await, "--host-access=on");
    allowed(switch(&world, Some(true)).await);
    // Docker's client omits the field.
    allowed(switch(&world, None).await);
    refused(admin.create(&reserve("swarm.device")).await, "swarm.device");
    refused(
        admin.create(&with(spec("web"), "/Labels/swarm.pid", json!("container:db"))).await,
        "expected host",
    );
    allowed(admin.create(&reserve("fpga")).await);
    assert_eq!(allowed(admin.create(&privileged(spec("web"))).await)["Warnings"], json!([NOTICE]));
    assert_eq!(allowed(admin.scale("web", 2).await)["Warnings"], Value::Null);
    refused(switch(&world, Some(false)).await, "web (swarm.privileged)");
    allowed(admin.update("web", "", |_| spec("web")).await);
    allowed(switch(&world, Some(false)).await);
    refused(admin.update("web", ROLLBACK, |spec| spec).await, "--host-access=on");
    refused(
        admin.post("/swarm/services/web/rollback?to=1", &Value::Null).await,
        "--host-access=on",
    );
}

#[tokio::test]
async fn a_label_from_an_earlier_release_keeps_the_setting_off() {
    let (world, _) = shop().await;
    let admin = Client::admin(&world);
    let mut old = world.stored(world.service("web").await);
    Arc::make_mut(&mut old.current.spec).labels.insert("swarm.privileged".into(), "true".into());
    world.put(Object::Service(Arc::new(old))).await;
    assert!(
        allowed(admin.scale("web", 2).await)["Warnings"]
            .to_string()
            .contains("no effect while host access is off")
    );
    refused(switch(&world, Some(true)).await, "web (swarm.privileged)");
    // A failure of this update would restore the label.
    allowed(
        admin
            .update("web", "", |_| {
                with(spec("web"), "/UpdateConfig/FailureAction", json!("rollback"))
            })
            .await,
    );
    refused(switch(&world, Some(true)).await, "web (swarm.privileged)");
    allowed(admin.scale("web", 3).await);
    allowed(switch(&world, Some(true)).await);
}

#[tokio::test]
async fn only_its_own_grant_lets_a_deployer_create_change_enter_or_restore_a_privileged_service() {
    const GRANT: &str = "--host-option privileged";
    let (world, deployer) = shop().await;
    allowed(switch(&world, Some(true)).await);
    grant(&world, "--label swarm.* --host-access --field Privileges --host-option gpus").await;
    denied(deployer.create(&privileged(service("shop_x"))).await, GRANT);
    for name in ["shop_x", "shop_automatic"] {
        allowed(world.post("/services/create", &privileged(service(name))).await);
    }
    let task = world.task(1, stored(&world, "shop_x").id, 1, Some(2)).await;
    let may_enter = || {
        let state = world.store.state();
        let view = View {
            principal: Principal::of(&state, deployer.subject, crate::now()).unwrap(),
            state,
        };
        check_task_access(&view, view.state.task(task).unwrap()).is_ok()
    };
    denied(
        deployer.update("shop_x", "", |spec| with_container(spec, "Image", json!("other"))).await,
        GRANT,
    );
    allowed(deployer.update("shop_x", "", |_| service("shop_x")).await);
    allowed(
        deployer
            .update("shop_automatic", "", |_| {
                with(service("shop_automatic"), "/UpdateConfig/FailureAction", json!("rollback"))
            })
            .await,
    );
    assert!(!may_enter() && stored(&world, "shop_automatic").previous.is_none());
    // The old task still runs.
    refused(switch(&world, Some(false)).await, "shop_x");
    denied(deployer.update("shop_x", ROLLBACK, |spec| spec).await, GRANT);
    denied(deployer.post("/swarm/services/shop_x/rollback?to=1", &Value::Null).await, GRANT);
    assert!(grant(&world, GRANT).await.to_string().contains("can become root"));
    assert_eq!(
        allowed(deployer.update("shop_x", ROLLBACK, |spec| spec).await)["Warnings"],
        json!([NOTICE])
    );
    assert!(may_enter());
    set_policy(&world, json!({"Revoke": grants(GRANT)})).await;
    assert!(!may_enter());
}

#[tokio::test]
async fn a_key_applies_once_it_is_allowed_and_the_plan_says_so() {
    // An update that may roll back would keep the access until its end.
    const FILE: &str = "services: {a: {image: a, privileged: true, shm_size: 1g,
        deploy: {update_config: {failure_action: pause}}}}";
    let (world, deployer) = shop().await;
    let ignored = async || {
        let text = allowed(
            deployer.post("/swarm/stacks/shop/convert", &json!({"Text": FILE})).await,
        )["Diagnostics"]
            .to_string();
        ["privileged", "shm_size"]
            .map(|key| text.contains(&format!("Ignoring unsupported option {key}")))
    };
    grant(&world, "--host-option privileged").await;
    assert_eq!(ignored().await, [true, true]);
    let plain = request_of(&deployer, FILE).await;
    allowed(switch(&world, Some(true)).await);
    assert_eq!(ignored().await, [false, true]);
    let request = request_of(&deployer, FILE).await;
    let notice = json!([format!("service shop_a: {NOTICE}")]);
    assert_eq!(json!(plan_of(&deployer, &request).await.warnings), notice);
    assert_eq!(deploy_request(&world, &deployer, &request).await["Warnings"], notice);
    deploy_request(&world, &deployer, &plain).await;
    assert_eq!(
        allowed(deployer.post("/swarm/stacks/shop/rollback?dry-run=true", &Value::Null).await)["Warnings"],
        notice
    );
    allowed(switch(&world, Some(false)).await);
    refused(deployer.post("/swarm/stacks/shop/rollback", &Value::Null).await, "--host-access=on");
}
