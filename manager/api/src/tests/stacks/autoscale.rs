//! Tests the admission of the label `swarm.autoscale`.

use super::*;

const LABEL: &str = "/Labels/swarm.autoscale";

#[tokio::test]
async fn the_switch_of_another_autoscaler_is_only_a_label() {
    let (world, _) = shop().await;
    let created = allowed(
        world.post("/services/create", &with(service("shop_web"), LABEL, json!("true"))).await,
    );
    assert!(created["Warnings"].to_string().contains("affects only other tools"), "{created}");
    assert_eq!(allowed(world.get("/swarm/services/shop_web/autoscale").await), Value::Null);
}

#[tokio::test]
async fn a_label_that_cannot_work_is_refused() {
    let (world, deployer) = shop().await;
    let limited =
        with(service("shop_web"), "/TaskTemplate/Resources/Limits/NanoCPUs", json!(1_000_000_000));
    let job = with(service("shop_web"), "/Mode", json!({"ReplicatedJob": {}}));
    for (spec, value, error) in [
        (&limited, "fast", "unknown option \"fast\""),
        (&limited, "max=3", "it needs max and one of"),
        (&limited, "max=3,max=4", "max is set twice"),
        (&limited, "min=0", "a count from 1"),
        (&limited, "min=4,max=3,cpu=70%", "min is above max"),
        (&limited, "max=3,cpu=NaN", "a percentage or cores"),
        (&limited, "max=3,cpu=70", "below the limit"),
        (&limited, "max=3,cpu=95%", "below the limit"),
        (&limited, "max=3,memory=80", "a percentage or a size"),
        (&limited, "max=3,memory=80%", "--reserve-memory"),
        (&limited, "max=3,requests=5", "needs a route"),
        (&job, "max=3,cpu=1", "only a replicated service"),
    ] {
        let (status, body) =
            world.post("/services/create", &with(spec.clone(), LABEL, json!(value))).await;
        assert!(
            status == StatusCode::BAD_REQUEST && message(&body).contains(error),
            "{value}: {body}"
        );
    }
    let reserved =
        with(limited, "/TaskTemplate/Resources/Reservations/NanoCPUs", json!(500_000_000));
    allowed(deployer.create(&with(reserved, LABEL, json!("max=3, cpu=150%, memory=1.5KiB"))).await);
    let status = allowed(deployer.get("/swarm/services/shop_web/autoscale").await);
    assert_eq!([&status["Metrics"][0]["Target"], &status["Metrics"][1]["Target"]], [0.75, 1536.0]);
    let without_base = Client::admin(&world)
        .update("shop_web", "", |spec| with(spec, "/TaskTemplate/Resources", json!({})))
        .await;
    assert_eq!(without_base.0, StatusCode::BAD_REQUEST);
}
