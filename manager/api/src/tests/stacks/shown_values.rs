//! Tests that plans and diffs show a value that may be a password only on request.

use super::{
    plans::{deploy_request, request_of},
    *,
};

/// Each `VALUE` stands where a spec may hold a password.
const FILE: &str = "services:
  web:
    image: web
    entrypoint: [run, VALUE]
    command: [--token=VALUE]
    environment: [DB_PASSWORD=VALUE]
    healthcheck: {test: check VALUE}
    labels: [widget.key=VALUE]
    logging: {driver: splunk, options: {splunk-token: VALUE}}
    volumes: ['share:/share']
    deploy: {replicas: 0, labels: [caddy.basicauth=VALUE]}
volumes:
  share: {driver_opts: {type: cifs, device: //host/share, o: password=hunter0}}";

#[tokio::test(start_paused = true)]
async fn plans_and_diffs_name_a_password_and_show_it_only_on_request() {
    let (world, _) = shop().await;
    let admin = Client::admin(&world);
    let first = request_of(&admin, &FILE.replace("VALUE", "hunter1")).await;
    let second = request_of(&admin, &FILE.replace("VALUE", "hunter2")).await;
    for request in [&first, &second] {
        let started = deploy_request(&world, &admin, request).await.to_string();
        assert!(!started.contains("hunter"), "{started}");
    }

    for (query, is_shown) in [("", false), ("show-values=true", true)] {
        let rollback = format!("/swarm/stacks/shop/rollback?dry-run=true&{query}");
        let responses = [
            admin.post(&format!("/swarm/stacks/shop/plan?{query}"), &first).await,
            admin.post(&rollback, &Value::Null).await,
            admin.get(&format!("/swarm/stacks/shop/diff?{query}")).await,
            admin.get(&format!("/swarm/stacks/shop/diff?to=1&{query}")).await,
            admin.get(&format!("/swarm/services/shop_web/diff?{query}")).await,
        ];

        for response in responses {
            let text = allowed(response).to_string();
            assert!(text.contains("DB_PASSWORD=") && text.contains("splunk-token"), "{text}");
            assert_eq!(text.contains("hunter"), is_shown, "{text}");
        }
    }
}
