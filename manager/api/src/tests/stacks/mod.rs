//! Tests admission, grants and quotas as the users of the stack `shop` see them.

mod autoscale;
mod canary;
mod defaults;
mod deployments;
mod host_access;
mod neighbours;
mod placement;
mod plan_properties;
mod plans;
mod policies;
mod progress;
mod prunes;
mod quotas;
mod registries;
mod restriction;
mod reused_names;
mod routes;
mod rules;
mod schedules;
mod service_history;
mod shown_values;
mod sidecars;
mod taken_ports;
mod updates;
mod versions;

use super::*;
use swarm_protocol::{Subject, headers};
use swarm_types::{
    CredentialId, STACK_LABEL, UserId,
    access::{Credential, CredentialKind, Rights, User, UserRole},
};

type ApiResponse = (StatusCode, Value);

const CONTAINER: &str = "/TaskTemplate/ContainerSpec";
const REPLICAS: &str = "/Mode/Replicated/Replicas";

struct Client {
    router: Router,
    subject: Subject,
    registry_auth: String,
}

impl Client {
    fn admin(world: &World) -> Self {
        Self { router: world.router.clone(), subject: Subject::Local, registry_auth: String::new() }
    }

    /// Without a stack, the role applies to the whole cluster.
    async fn user(world: &World, role: UserRole, stack: Option<&str>) -> Self {
        let id = UserId::from_random(rand::random());
        let now = crate::now();
        let expires_at = now.after(std::time::Duration::from_secs(86_400));
        let credential = Credential {
            id: CredentialId::from_random([1; 16]),
            kind: CredentialKind::Token,
            created_at: now,
            expires_at,
            origin: Default::default(),
            suspended: false,
        };
        let subject = Subject::User(id, credential.id);
        let rights = Rights {
            role,
            stacks: stack.map(str::to_owned).into_iter().collect(),
            cluster: stack.is_none(),
            ..Rights::default()
        };
        let name = format!("{}-{role}", stack.unwrap_or("cluster"));
        let api = User {
            id,
            version: Version::default(),
            created_at: now,
            updated_at: now,
            name,
            rights,
            credentials: vec![credential],
            sso: None,
        };
        world
            .put(Object::User(Arc::new(swarm_state::User { api, digests: BTreeMap::new() })))
            .await;
        Self { subject, ..Self::admin(world) }
    }

    async fn send(&self, request: http::request::Builder, body: String) -> ApiResponse {
        let request = request
            .header(headers::SUBJECT, self.subject.to_header())
            .header(headers::REGISTRY_AUTH, &self.registry_auth);
        let (head, ()) = request.body(()).unwrap().into_parts();
        let response = read(
            self.router
                .clone()
                .oneshot(Request::from_parts(head.clone(), Body::from(body)))
                .await
                .unwrap(),
        )
        .await;
        reference::check_response(
            head.method.as_str(),
            head.uri.path(),
            response.0.as_u16(),
            &response.1,
        );
        response
    }

    async fn get(&self, path: &str) -> ApiResponse {
        self.send(Request::get(path), String::new()).await
    }

    async fn post(&self, path: &str, body: &Value) -> ApiResponse {
        self.send(Request::post(path), body.to_string()).await
    }

    async fn create(&self, spec: &Value) -> ApiResponse {
        self.post("/services/create", spec).await
    }

    /// Sends back the spec that it has read, after `edit`.
    async fn update(
        &self,
        name: &str,
        query: &str,
        edit: impl FnOnce(Value) -> Value,
    ) -> ApiResponse {
        let stored = allowed(self.get(&format!("/services/{name}?insertDefaults=true")).await);
        self.post(
            &format!("/services/{name}/update?version={}&{query}", stored["Version"]["Index"]),
            &edit(stored["Spec"].clone()),
        )
        .await
    }

    async fn scale(&self, name: &str, replicas: u64) -> ApiResponse {
        self.update(name, "", |spec| with(spec, REPLICAS, json!(replicas))).await
    }
}

/// Returns a cluster with a worker, the networks `shop_net`, `bank_net` and `ingress`, and a
/// deployer of `shop`.
async fn shop() -> (World, Client) {
    let world = World::new();
    world.worker(2, "w1").await;
    for network in
        [named("shop_net"), named("bank_net"), json!({"Name": "ingress", "Ingress": true})]
    {
        allowed(world.post("/networks/create", &network).await);
    }
    let deployer = Client::user(&world, UserRole::Deployer, Some("shop")).await;
    (world, deployer)
}

fn stack_in(name: &str) -> &str {
    name.split('_').next().unwrap()
}

/// Returns a network, a secret or a config of the stack that starts its name.
fn named(name: &str) -> Value {
    json!({"Name": name, "Labels": {STACK_LABEL: stack_in(name)}, "Data": "ZGF0YQ=="})
}

fn service(name: &str) -> Value {
    let spec = with(spec(name), "/Labels", json!({STACK_LABEL: stack_in(name)}));
    with(spec, "/TaskTemplate/Networks", json!([{"Target": format!("{}_net", stack_in(name))}]))
}

fn with_container(spec: Value, field: &str, value: Value) -> Value {
    with(spec, &format!("{CONTAINER}/{field}"), value)
}

fn with_bind(spec: Value) -> Value {
    with_container(
        spec,
        "Mounts",
        json!([{"Type": "bind", "Source": "/srv/shop", "Target": "/data"}]),
    )
}

fn stored(world: &World, name: &str) -> Service {
    Service::clone(world.store.state().service_named(name).unwrap())
}

/// Parses flags such as `--port 80 --global`.
fn grants(flags: &str) -> Value {
    let pairs = flags
        .split("--")
        .skip(1)
        .map(|flag| flag.trim().split_once(' ').unwrap_or((flag.trim(), "")));
    pairs.map(|(kind, value)| json!({"Kind": kind, "Value": value})).collect()
}

async fn set_policy(world: &World, update: Value) -> Value {
    allowed(world.post("/swarm/stacks/shop/update", &update).await)
}

async fn grant(world: &World, flags: &str) -> Value {
    set_policy(world, json!({"Grant": grants(flags)})).await
}

#[track_caller]
fn allowed((status, body): ApiResponse) -> Value {
    assert!(status.is_success(), "{status}: {body}");
    body
}

#[track_caller]
fn denied((status, body): ApiResponse, part: &str) -> String {
    assert!(
        status == StatusCode::FORBIDDEN && message(&body).contains(part),
        "expected {part:?}, got {status}: {body}"
    );
    message(&body).to_owned()
}
