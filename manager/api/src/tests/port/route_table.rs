//! Sends every route of the port as every kind of client.

use super::*;
use crate::{endpoints::ENDPOINTS, port::routes::ROUTES};
use std::collections::BTreeSet;

/// In ascending order. `root` is an admin of the whole cluster.
const ROLES: [&str; 6] = ["viewer", "operator", "deployer", "admin", "root", "none"];

/// Each line has a request about the stack `shop`, the lowest role that may send it, its status,
/// and its status for the admin of another stack. The requests run in this order. No node is
/// connected, so a request that may reach one gets 503, and no exec exists.
const EXPECTATIONS: &str = "
    GET /_ping viewer 200 200
    HEAD /_ping viewer 200 200
    GET /version viewer 200 200
    GET /info viewer 200 200
    POST /swarm/login viewer 200 200
    POST /swarm/login-links viewer 400 400
    POST /swarm/sessions/create none 403 403
    GET /swarm/session viewer 200 200
    DELETE /swarm/session viewer 204 204
    DELETE /swarm/sessions viewer 204 204
    GET /swarm root 200 403
    GET /swarm/unlockkey root 200 403
    GET /swarm/networks/diagnose root 200 403
    GET /swarm/doctor root 200 403
    GET /swarm/leader-faults none 403 403
    GET /swarm/settings/progress root 200 403
    GET /swarm/settings/port-progress none 403 403
    GET /swarm/routes viewer 200 200
    POST /swarm/routes/import root 400 403
    POST /swarm/dns-zones/{id} root 400 403
    DELETE /swarm/dns-zones/{id} root 404 403
    GET /swarm/summaries/{id} viewer 200 200
    GET /swarm/watch viewer 400 400
    POST /swarm/update root 200 403
    POST /swarm/renew-expired root 200 403
    POST /swarm/backup root 200 403
    POST /swarm/backup/saved root 200 403
    GET /swarm/backups viewer 200 200
    POST /swarm/backups/enable root 400 403
    POST /swarm/backups/disable root 400 403
    POST /swarm/backups/run operator 400 400
    POST /swarm/backups/verify operator 400 400
    POST /swarm/backups/accept deployer 400 400
    POST /swarm/backups/forget root 400 403
    GET /swarm/backup-runs viewer 200 200
    GET /swarm/audit admin 200 200
    POST /swarm/audit/records none 403 403
    GET /swarm/alerts root 200 403
    POST /swarm/alerts/{id} root 400 403
    POST /swarm/alerts/{id}/test root 404 403
    DELETE /swarm/alerts/{id} root 404 403
    POST /swarm/alert-silences root 400 403
    GET /swarm/volume-uses viewer 200 200
    GET /swarm/volume-moves viewer 200 200
    POST /swarm/volumes/{id}/move root 404 403
    POST /swarm/volumes/{id}/restore deployer 404 404
    GET /swarm/volume-restore-plan root 400 403
    GET /swarm/recovery root 200 403
    POST /swarm/volumes/{id}/cancel-move deployer 400 400
    POST /swarm/volumes/{id}/forget root 404 403
    POST /swarm/volumes/{id}/adopt root 400 403
    GET /swarm/registries viewer 200 200
    POST /swarm/registries/{id}/login root 400 403
    DELETE /swarm/registries/{id} root 400 403
    GET /swarm/sso admin 200 200
    GET /swarm/sso/faults none 403 403
    POST /swarm/sso/providers/{id} root 400 403
    POST /swarm/sso/providers/{id}/resume root 404 403
    DELETE /swarm/sso/providers/{id} root 404 403
    POST /swarm/sso/providers/{id}/rules admin 400 400
    DELETE /swarm/sso/rules/{id} admin 404 404
    POST /swarm/sso/verified-logins none 403 403
    GET /swarm/users admin 200 200
    GET /swarm/users/{id} admin 200 404
    POST /swarm/users/create admin 201 403
    POST /swarm/users/{id}/update admin 200 404
    POST /swarm/users/{id}/rotate admin 200 404
    POST /swarm/users/{id}/resume root 204 403
    DELETE /swarm/users/{id} admin 204 404
    GET /swarm/stacks viewer 200 200
    GET /swarm/stacks/{id} viewer 200 404
    GET /swarm/stacks/{id}/host-access viewer 200 404
    POST /swarm/stacks/{id}/check viewer 200 404
    POST /swarm/stacks/{id}/convert deployer 200 403
    POST /swarm/stacks/{id}/plan deployer 200 403
    POST /swarm/stacks/{id}/deploy deployer 200 403
    GET /swarm/stacks/{id}/deployment viewer 200 404
    GET /swarm/stacks/{id}/history viewer 200 404
    GET /swarm/stacks/{id}/diff viewer 200 404
    GET /swarm/stacks/{id}/source deployer 404 404
    POST /swarm/stacks/{id}/rollback deployer 400 403
    POST /swarm/stacks/{id}/update root 200 403
    DELETE /swarm/stacks/{id} root 400 403
    GET /events viewer 200 200
    GET /swarm/rebalance root 200 403
    GET /swarm/rebalance/plan root 200 403
    POST /swarm/rebalance root 200 403
    DELETE /swarm/rebalance root 200 403
    GET /nodes viewer 200 200
    GET /nodes/{id} viewer 200 200
    GET /swarm/nodes/{id}/devices viewer 200 200
    POST /nodes/{id}/update root 200 403
    DELETE /nodes/{id} root 200 403
    GET /tasks viewer 200 200
    GET /tasks/{id} viewer 200 404
    GET /swarm/logs operator 200 404
    GET /swarm/logs/stream operator 200 404
    GET /tasks/{id}/logs operator 200 404
    GET /containers/json viewer 200 200
    GET /containers/{id}/json viewer 200 404
    GET /containers/{id}/stats viewer 503 404
    GET /containers/{id}/logs operator 503 404
    GET /containers/{id}/top operator 503 404
    HEAD /containers/{id}/archive operator 503 404
    GET /containers/{id}/archive operator 503 404
    PUT /containers/{id}/archive operator 503 404
    POST /containers/{id}/exec operator 503 404
    POST /exec/{id}/start operator 404 404
    GET /exec/{id}/ws operator 404 404
    POST /exec/{id}/resize operator 404 404
    GET /exec/{id}/json operator 404 404
    POST /swarm/build root 503 403
    GET /swarm/volumes viewer 503 503
    GET /volumes viewer 503 503
    POST /swarm/volumes/{id}/export root 503 403
    POST /swarm/volumes/{id}/import root 503 403
    DELETE /swarm/volumes/{id} root 400 403
    POST /swarm/volume-imports none 403 403
    POST /auth deployer 503 503
    GET /distribution/{name}/json deployer 503 503
    GET /services viewer 200 200
    GET /services/{id} viewer 200 404
    GET /swarm/services/{id}/rollback-target viewer 400 404
    GET /services/{id}/logs operator 200 404
    POST /services/create deployer 201 403
    POST /services/{id}/update operator 200 404
    POST /swarm/services/{id}/plan operator 200 404
    GET /swarm/services/{id}/runs viewer 400 404
    POST /swarm/services/{id}/run operator 400 404
    POST /swarm/services/{id}/suspend operator 400 404
    POST /swarm/services/{id}/resume operator 400 404
    GET /swarm/services/{id}/history viewer 200 404
    GET /swarm/services/{id}/diff viewer 400 404
    POST /swarm/services/{id}/rollback deployer 400 404
    GET /swarm/services/{id}/autoscale viewer 200 404
    GET /swarm/services/{id}/canary viewer 200 404
    GET /swarm/services/{id}/progress viewer 200 404
    POST /swarm/services/{id}/promote deployer 400 404
    DELETE /services/{id} deployer 200 404
    GET /networks viewer 200 200
    GET /networks/none viewer 200 200
    GET /networks/host viewer 200 200
    GET /networks/bridge viewer 200 200
    GET /networks/{id} viewer 200 404
    POST /networks/create deployer 201 403
    DELETE /networks/{id} deployer 204 404
    POST /networks/prune root 200 403
    GET /swarm/secret-versions viewer 200 200
    GET /secrets viewer 200 200
    GET /secrets/{id} viewer 200 404
    POST /secrets/create deployer 201 403
    POST /secrets/{id}/update deployer 200 404
    DELETE /secrets/{id} deployer 204 404
    GET /swarm/config-versions viewer 200 200
    GET /configs viewer 200 200
    GET /configs/{id} deployer 200 404
    POST /configs/create deployer 201 403
    POST /configs/{id}/update deployer 200 404
    DELETE /configs/{id} deployer 204 404
    POST /swarm/stacks/{id}/remove deployer 200 403";

/// Some routes of the engine and of the agent.
const UNKNOWN_ROUTES: &str = "
    GET / none 403 403
    POST /containers/create none 403 403
    POST /containers/{id}/start none 403 403
    GET /images/json none 403 403
    POST /build none 403 403
    POST /volumes/create none 403 403
    POST /swarm/leave none 403 403
    PUT /services none 403 403";

/// The data of the configs, and a value in the environment.
const PRIVATE_VALUE: &str = "cHJpdmF0ZSB2YWx1ZSEh";

struct Expectation {
    route: &'static str,
    role: &'static str,
    status: u16,
    foreign_status: u16,
}

fn parse(table: &'static str) -> impl Iterator<Item = Expectation> {
    table.trim().lines().map(|line| {
        let [foreign_status, status, role, route] =
            line.trim().rsplitn(4, ' ').collect::<Vec<_>>()[..]
        else {
            panic!("{line}")
        };
        Expectation {
            route,
            role,
            status: status.parse().unwrap(),
            foreign_status: foreign_status.parse().unwrap(),
        }
    })
}

fn all_requests() -> impl Iterator<Item = Expectation> {
    parse(UNKNOWN_ROUTES).chain(parse(EXPECTATIONS))
}

fn new_object(kind: &str, name: &str) -> Value {
    let object = match kind {
        "users" => {
            return json!({"Name": name.replace('_', "-"), "Rights": of_stack("viewer", "shop")});
        }
        "services" => {
            let service = with(spec(name), "/TaskTemplate/Networks", json!([{"Target": "none"}]));
            with(
                service,
                "/TaskTemplate/ContainerSpec/Env",
                json!([format!("KEY={PRIVATE_VALUE}")]),
            )
        }
        "networks" => json!({"Name": name, "Driver": "overlay"}),
        _ => json!({"Name": name, "Data": PRIVATE_VALUE}),
    };
    with(object, "/Labels/com.docker.stack.namespace", json!(name.split('_').next()))
}

/// A cluster with one object of each kind in the stack `shop`.
struct Shop {
    world: World,
    dialer: Dialer,
    /// The name and the id by the kind in the path.
    objects: BTreeMap<&'static str, [String; 2]>,
}

impl Shop {
    async fn deploy(world: World) -> Self {
        let dialer = Dialer::listen(&world).await;
        world.worker(2, "w1").await;
        world.worker(3, "w2").await;
        let owner = create_user(&world, "shop-owner", of_stack("admin", "shop"), "token").await;
        let mut objects = BTreeMap::new();
        for path in ["swarm/users", "services", "networks", "secrets", "configs"] {
            let kind = path.trim_start_matches("swarm/");
            let object = new_object(kind, "shop_old");
            let (_, body) =
                dialer.call(&owner, &format!("POST /{path}/create"), object.clone()).await;
            let id = ["/ID", "/Id", "/User/ID"]
                .iter()
                .find_map(|pointer| body.pointer(pointer))
                .unwrap_or_else(|| panic!("{body}"));
            objects
                .insert(kind, [&object["Name"], id].map(|text| text.as_str().unwrap().to_owned()));
        }
        let id = world.task(77, objects["services"][1].parse().unwrap(), 1, Some(2)).await;
        let mut task = (**world.store.state().task(id).unwrap()).clone();
        let container_id = "c0ffee12".repeat(8);
        task.status.container_status.get_or_insert_default().container_id = container_id.clone();
        world.put(Object::Task(Arc::new(task))).await;
        objects.insert("tasks", [format!("shop_old.1.{id}"), id.to_string()]);
        objects.insert("containers", [format!("shop_old.1.{id}"), container_id]);
        assert_eq!(world.post("/swarm/stacks/shop/deploy", &json!({})).await.0, StatusCode::OK);
        Self { world, dialer, objects }
    }

    /// Returns the ways to name the object of a route, its name first.
    fn targets(&self, route: &str) -> Vec<&str> {
        match (kind_of(route), self.objects.get(kind_of(route))) {
            ("logs", _) => vec!["shop"],
            _ if !route.contains('{') => vec![""],
            (_, Some([name, id])) => vec![name, id, &id[..12], &id[..1]],
            ("nodes", _) => vec!["w2"],
            ("summaries", _) => vec!["services"],
            ("stacks", _) => vec!["shop"],
            _ => vec!["nginx"],
        }
    }

    /// Sends a valid request. Returns the status and the body, except that of logs, which waits for
    /// the node.
    async fn send(
        &self,
        dialer: Dialer,
        user: &IssuedCredential,
        route: &str,
        target: &str,
    ) -> (u16, String) {
        let line = route.replace("{id}", target).replace("{name}", target);
        let (method, path) = line.split_once(' ').unwrap();
        let (parent, operation) = path.rsplit_once('/').unwrap();
        let (parent, operation) = match parent.strip_prefix("/swarm") {
            Some(service) if operation == "plan" && kind_of(route) == "services" => {
                (service, "update")
            }
            Some("/logs") => ("/swarm", "logs"),
            _ => (parent, operation),
        };
        let (query, body) = match operation {
            "create" => (String::new(), new_object(kind_of(route), "shop_new")),
            "update" => {
                let (_, mut stored) = self.world.get(parent).await;
                // An operator sends back the spec as it reads it.
                if kind_of(route) == "services"
                    && user.user.rights.role == swarm_types::access::UserRole::Operator
                {
                    stored = dialer.call(user, &format!("GET {parent}"), Value::Null).await.1;
                }
                let body =
                    stored.get("Spec").or(stored.get("Rights")).cloned().unwrap_or(json!({}));
                (format!("version={}", stored["Version"]["Index"].as_u64().unwrap_or(1)), body)
            }
            "logs" if parent == "/swarm" => (format!("stack={target}"), Value::Null),
            "events" => (
                format!(
                    "since=1&until={:.6}",
                    crate::now().since(Timestamp::default()).as_secs_f64()
                ),
                Value::Null,
            ),
            _ => (
                "stdout=1&force=1".to_owned(),
                if method == "POST" { json!({}) } else { Value::Null },
            ),
        };
        let response = dialer
            .send(user, new_request(user, &format!("{method} /v1.44{path}?{query}"), &body))
            .await;
        let status = response.status().as_u16();
        if operation == "logs" && status == 200 {
            return (status, String::new());
        }
        let text =
            String::from_utf8_lossy(&response.collect().await.unwrap().to_bytes()).into_owned();
        reference::check_response(
            method,
            path,
            status,
            &serde_json::from_str(&text).unwrap_or_default(),
        );
        (status, text)
    }
}

/// Compares whole words, because a random id may contain the name.
fn names_shop(text: &str) -> bool {
    text.split(|c: char| !c.is_alphanumeric()).any(|word| word == "shop")
}

fn kind_of(route: &str) -> &str {
    route.split('/').skip(1).find(|segment| *segment != "swarm").unwrap_or_default()
}

#[test]
fn every_route_has_an_expectation() {
    let rows = ENDPOINTS
        .iter()
        .map(|row| [row.method, row.path])
        .chain(ROUTES.iter().map(|row| [row.method, row.path]));
    let served: BTreeSet<_> = rows.map(|row| row.join(" ")).collect();
    let expected: BTreeSet<_> =
        parse(EXPECTATIONS).map(|expectation| expectation.route.to_owned()).collect();
    assert_eq!(&served ^ &expected, BTreeSet::new());
}

#[tokio::test]
async fn each_role_reaches_exactly_its_routes() {
    let rank = |role| ROLES.iter().position(|other| *other == role).unwrap();
    let mut mistakes = Vec::new();
    for role in &ROLES[..4] {
        for (rights, kind) in [(of_stack(role, "shop"), "certificate"), (of_cluster(role), "token")]
        {
            let own_rank = rank(if rights == of_cluster("admin") { "root" } else { role });
            let shop = Shop::deploy(World::new()).await;
            let user = create_user(&shop.world, "ann", rights.clone(), kind).await;
            for Expectation { route, role, status, .. } in all_requests() {
                let (got, body) =
                    shop.send(shop.dialer, &user, route, shop.targets(route)[0]).await;
                let has_advice = route.starts_with("HEAD")
                    || body.contains(if role == "none" {
                        "ssh://"
                    } else {
                        "swarm user update ann"
                    });
                let is_expected =
                    if own_rank >= rank(role) { got == status } else { got == 403 && has_advice };
                let leaks = |text, role| body.contains(text) && own_rank < rank(role);
                let advises_root = body.contains("--role admin --cluster")
                    || (user.user.rights.cluster && body.contains("--role admin"));
                if !is_expected
                    || (advises_root && !body.contains("root on every host"))
                    || leaks(PRIVATE_VALUE, "deployer")
                    || leaks("worker-token", "root")
                {
                    mistakes.push(format!("{rights} {route}: {got} {body}"));
                }
            }
        }
    }
    assert!(mistakes.is_empty(), "{}", mistakes.join("\n"));
}

#[tokio::test]
async fn no_route_shows_a_stack_to_the_admin_of_another() {
    let world = World::new();
    let user = create_user(&world, "eve", of_stack("admin", "blog"), "certificate").await;
    let without_shop = World::with(world.store.state(), Arc::new(NoOtherManager));
    let dialer_without_shop = Dialer::listen(&without_shop).await;
    let shop = Shop::deploy(world).await;
    let mut mistakes = Vec::new();
    // The lists come first, because the audit log repeats what the client has asked for.
    let (lists, others): (Vec<_>, Vec<_>) =
        all_requests().partition(|expectation| expectation.foreign_status == 200);
    for Expectation { route, foreign_status, .. } in lists.into_iter().chain(others) {
        for target in shop.targets(route) {
            let (status, body) = shop.send(shop.dialer, &user, route, target).await;
            let leaks = match status {
                200 => {
                    names_shop(&body)
                        || shop.objects.values().any(|[_, id]| body.contains(&id[..12]))
                }
                _ => {
                    shop.send(dialer_without_shop, &user, route, target).await
                        != (status, body.clone())
                }
            };
            if status != foreign_status || leaks {
                mistakes.push(format!("{route} {target}: {status} {body}"));
            }
        }
    }
    assert!(mistakes.is_empty(), "{}", mistakes.join("\n"));
}

#[tokio::test]
async fn live_streams_skip_other_stacks() {
    for line in ["GET /events", "GET /swarm/audit?follow=1"] {
        let world = World::new();
        let dialer = Dialer::listen(&world).await;
        let user = create_user(&world, "eve", of_stack("admin", "blog"), "token").await;
        let mut stream = dialer.send(&user, new_request(&user, line, &Value::Null)).await;
        let _shop = Shop::deploy(world).await;
        assert_eq!(
            dialer.call(&user, "POST /configs/create", new_object("configs", "blog_last")).await.0,
            201
        );
        let mut text = String::new();
        while !text.contains("blog_last") {
            let frame = timeout(DEADLINE, stream.frame()).await.unwrap().unwrap().unwrap();
            text.push_str(str::from_utf8(frame.data_ref().unwrap()).unwrap());
        }
        assert!(!names_shop(&text), "{text}");
    }
}

#[tokio::test]
async fn no_route_serves_an_expired_a_revoked_or_a_missing_credential() {
    let shop = Shop::deploy(World::new()).await;
    let mut clients = Vec::new();
    for kind in ["certificate", "token"] {
        for (cause, text) in
            [("expired", "expired at"), ("removed", "revoked"), ("rotated", "revoked")]
        {
            clients.push((
                create_user(&shop.world, &format!("{cause}-{kind}"), of_cluster("admin"), kind)
                    .await,
                text,
            ));
        }
        expire(&shop.world, &format!("expired-{kind}")).await;
        shop.world.post(&format!("/swarm/users/rotated-{kind}/rotate"), &json!({})).await;
        shop.world.delete(&format!("/swarm/users/removed-{kind}")).await;
        create_user(&shop.world, &format!("removed-{kind}"), of_cluster("admin"), kind).await;
    }
    clients.push((without_credential(&clients[0].0), "needs a client certificate or a token"));
    for (number, Expectation { route, .. }) in (1..).zip(all_requests()) {
        // Each address stays below the limit of failed attempts.
        let dialer = Dialer { from: Ipv4Addr::new(127, 0, 1, number), ..shop.dialer };
        for (user, text) in &clients {
            let (status, body) = shop.send(dialer, user, route, shop.targets(route)[0]).await;
            assert!(
                status == 401 && (body.contains(text) || route.starts_with("HEAD")),
                "{} {route}: {status} {body}",
                user.user.name
            );
        }
    }
}
