//! Lets a deployer and an admin change the stack `wiki` at random, in the world of
//! `whole_stack.rs`.
//!
//! The rules use neither admission nor its marks: they recognize the deployer's images and configs
//! by their text.

use crate::{
    client::call_as,
    intruder,
    net::Connector,
    topology::{NODES, addr, node_id},
};
use serde_json::{Value, json};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use swarm_protocol::Subject;
use swarm_specs::service_status::replicas;
use swarm_state::{Service, State};
use swarm_types::{Payload, STACK_LABEL, TaskSpec, access::GrantKind, autoscale::AUTOSCALE_LABEL};

const STACK: &str = "wiki";
const WEB: &str = "wiki_web";
const WORKER: &str = "wiki_worker";
const JOB: &str = "wiki_job";
const CONFIG: &str = "wiki_conf";
/// Starts the images and the configs of the deployer, and names the service whose account it uses.
/// A user would need a CA, whose keys no seed repeats.
///
/// No id starts with this name. As in Docker, a second removal would otherwise hit that service.
pub(super) const DEPLOYER: &str = "robot";
const FORBIDDEN_BIND: &str = "/etc";
/// The admin grants and revokes it.
const SHARED_BIND: &str = "/srv/wiki";
const SHARED_GRANT: &str = "/srv/wiki:ro";
const REPLICAS_QUOTA: u64 = 5;
/// What the planner has decided before a revocation may follow it by this many log entries.
const DECISION_LAG: u64 = 10;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The clients remove their services after the faults, because the cluster may be left without a
/// worker.
pub(super) async fn run_clients(connector: Connector, has_ended: Arc<AtomicBool>) {
    let admin = Client { connector, subject: Subject::Local };
    let deployer = Client {
        subject: repeat(|| admin.create_deployer()).await,
        connector: admin.connector.clone(),
    };
    futures_util::future::join(admin.send_commands(&has_ended), deployer.send_commands(&has_ended))
        .await;

    // A deployment whose client has timed out may start after the removal. Its job would replace
    // its own run for ever, and the cluster would never be at rest.
    loop {
        repeat(|| admin.remove_services()).await;
        tokio::time::sleep(REQUEST_TIMEOUT).await;

        let path = format!("/services/{JOB}");
        if matches!(admin.call("GET", &path, None).await, Some((404, _))) {
            return;
        }
    }
}

/// Checks the step from one committed state to a later one.
pub(super) fn check_user_data(before: &State, state: &State) -> Result<(), String> {
    let Some(policy) = before.access().policy(STACK) else { return Ok(()) };
    let is_revoked = [before, state]
        .iter()
        .filter_map(|it| it.access().policy(STACK))
        .all(|it| !it.grants.has(GrantKind::Bind, SHARED_GRANT));
    for service in [WEB, WORKER, JOB].into_iter().filter_map(|name| state.service_named(name)) {
        let name = &service.current.spec.name;
        for spec in state.tasks_of_service(service.id).filter_map(|task| state.spec(task.spec)) {
            let mut constraints =
                spec.template.placement.iter().flat_map(|placement| &placement.constraints);
            let exceeds = has_bind(&spec.template, FORBIDDEN_BIND)
                || !constraints.any(|text| text == "node.role!=manager");
            if exceeds && !deployer_data(state, spec.id).is_empty() {
                return Err(format!(
                    "a task of {name} runs {:?} with a forbidden bind or on any node",
                    deployer_data(state, spec.id)
                ));
            }
        }
        let may_lag = (name == JOB || service.revision.created_by.is_empty())
            && before.applied() < policy.version.index + DECISION_LAG;
        if is_revoked
            && !may_lag
            && has_bind(&service.current.spec.task_template, SHARED_BIND)
            && runs_more(before, state, service)
        {
            return Err(format!(
                "{name} runs more of {:?} with a revoked bind",
                deployer_data(state, service.current.template)
            ));
        }
    }

    let count = count_replicas(state);
    let free_canaries = count_free_canaries(state);
    let has_grown = count > count_replicas(before) + count_promoted_canaries(before);
    if policy.restricted && has_grown && count > REPLICAS_QUOTA + free_canaries {
        return Err(format!(
            "stack {STACK} has {count} replicas, of which {free_canaries} are free canaries"
        ));
    }
    Ok(())
}

/// A canary may exceed the quota by as much as the autoscaler holds above its minimum.
fn count_free_canaries(state: &State) -> u64 {
    let has_canary = state.service_named(WEB).is_some_and(|web| web.canary.is_some());
    let is_scaled_up = state.service_named(WORKER).is_some_and(|worker| {
        worker.current.spec.labels.contains_key(AUTOSCALE_LABEL) && replicas(worker) > 1
    });

    u64::from(has_canary && is_scaled_up)
}

/// A canary counts for the quota until its task ends, so the next one takes its place.
fn count_promoted_canaries(state: &State) -> u64 {
    let Some(web) = state.service_named(WEB).filter(|web| web.canary.is_none()) else { return 0 };

    let mut tasks = state.tasks_of_service(web.id);
    u64::from(tasks.any(|task| task.is_canary() && task.desired_state.is_desired()))
}

/// The extra tasks of an update are free, except for those of a waiting canary.
fn count_replicas(state: &State) -> u64 {
    let services = [WEB, WORKER, JOB].into_iter().filter_map(|name| state.service_named(name));
    services
        .map(|service| {
            if service.job.is_some() {
                1
            } else {
                replicas(service) + u64::from(service.canary.is_some())
            }
        })
        .sum()
}

/// Whether the service has gained data of the deployer, or replicas or a run with such data.
fn runs_more(before: &State, state: &State, new: &Service) -> bool {
    let data = deployer_data(state, new.current.template);
    let last_run =
        |service: &Service| service.schedule.as_ref().map(|schedule| schedule.last_number);
    let is_covered = |old: &Arc<Service>| {
        let with_bind =
            old.active_specs().filter(|stored| has_bind(&stored.spec.task_template, SHARED_BIND));
        let known =
            Vec::from_iter(with_bind.flat_map(|stored| deployer_data(before, stored.template)));
        data.iter().all(|text| known.contains(text))
            && replicas(new) <= replicas(old)
            && last_run(new) == last_run(old)
    };
    !data.is_empty() && !before.service(new.id).is_some_and(is_covered)
}

fn deployer_data(state: &State, template: swarm_types::SpecId) -> Vec<String> {
    let Some(spec) = state.spec(template) else { return Vec::new() };
    let configs = spec
        .template
        .payloads(&spec.payload_versions)
        .filter_map(|id| state.payload_data(id.payload, id.number));
    let images = spec.template.container_spec.iter().map(|container| container.image.clone());
    configs
        .map(|data| String::from_utf8_lossy(data.bytes()).into_owned())
        .chain(images)
        .filter(|text| text.starts_with(DEPLOYER))
        .collect()
}

fn has_bind(template: &TaskSpec, source: &str) -> bool {
    template
        .container_spec
        .iter()
        .flat_map(|container| &container.mounts)
        .any(|mount| mount.source == source)
}

pub(super) async fn repeat<T, F: Future<Output = Option<T>>>(attempt: impl Fn() -> F) -> T {
    loop {
        match attempt().await {
            Some(result) => return result,
            None => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

pub(super) struct Client {
    pub(super) connector: Connector,
    pub(super) subject: Subject,
}

impl Client {
    pub(super) async fn call(
        &self,
        method: &str,
        path: &str,
        body: Option<Value>,
    ) -> Option<(u16, Value)> {
        // Only the managers accept a connection.
        let first = rand::random_range(0..NODES);
        for to in (first..first + NODES).map(|index| addr(index % NODES)) {
            let request =
                call_as(&self.connector, Some(self.subject), &to, method, path, body.clone());
            if let Some((status, response)) =
                tokio::time::timeout(REQUEST_TIMEOUT, request).await.ok()?
            {
                tracing::debug!(is_admin = self.is_admin(), method, path, status, message = %response["message"]);
                return Some((status, response));
            }
        }
        None
    }

    pub(super) async fn get(&self, path: &str) -> Option<Value> {
        self.call("GET", path, None)
            .await
            .filter(|(status, _)| *status == 200)
            .map(|(_, body)| body)
    }

    pub(super) fn is_admin(&self) -> bool {
        self.subject == Subject::Local
    }

    async fn create_deployer(&self) -> Option<Subject> {
        let policy = json!({ "Quota": { "replicas": REPLICAS_QUOTA }, "Grant": [{ "Kind": "bind", "Value": SHARED_GRANT }] });
        self.call("POST", "/swarm/stacks/wiki/update", Some(policy))
            .await
            .filter(|(status, _)| *status == 200)?;
        self.create_account(DEPLOYER, json!({ "swarm.api": "deployer:cluster" })).await
    }

    /// Creates a service whose labels give it a service account. Its task fits no node, so no fault
    /// ends it.
    pub(super) async fn create_account(&self, name: &str, labels: Value) -> Option<Subject> {
        let template = json!({ "ContainerSpec": { "Image": "x" }, "Placement": { "Constraints": ["node.hostname==none"] } });
        let account = json!({ "Name": name, "Labels": labels, "TaskTemplate": template });
        self.call("POST", "/services/create", Some(account)).await?;

        let service = self.get(&format!("/services/{name}")).await?;
        let tasks = self.get("/tasks").await?;
        tasks.as_array()?.iter().find(|task| task["ServiceID"] == service["ID"])?["ID"]
            .as_str()?
            .parse()
            .ok()
            .map(Subject::Task)
    }

    async fn remove_services(&self) -> Option<()> {
        self.call("DELETE", &format!("/services/{DEPLOYER}"), None)
            .await
            .filter(|(status, _)| matches!(status, 200 | 404))?;
        self.call("POST", "/swarm/stacks/wiki/remove", Some(json!({})))
            .await
            .filter(|(status, _)| *status == 200)
            .map(drop)
    }

    pub(super) fn draw_text(&self) -> String {
        format!("{}:{}", if self.is_admin() { "admin" } else { DEPLOYER }, rand::random::<u32>())
    }

    fn draw_config(&self) -> Value {
        json!({ "Name": CONFIG, "Labels": { STACK_LABEL: STACK }, "Data": Payload::from(self.draw_text().into_bytes()) })
    }

    fn draw_service(&self, name: &str, config_id: &Value) -> Value {
        let mut container = json!({ "Image": self.draw_text() });
        if rand::random_ratio(2, 3) {
            container["Configs"] = json!([{ "ConfigID": config_id, "ConfigName": CONFIG, "File": { "Name": "conf" } }]);
        }
        if rand::random() {
            let source = if rand::random_ratio(if self.is_admin() { 6 } else { 1 }, 10) {
                FORBIDDEN_BIND
            } else {
                SHARED_BIND
            };
            container["Mounts"] =
                json!([{ "Type": "bind", "Source": source, "Target": "/host", "ReadOnly": true }]);
        }
        let mut labels = match name {
            WEB => json!({ "swarm.canary": "1", "swarm.canary.auto": "1s" }),
            JOB => {
                json!({ "swarm.schedule": "*/3 * * * * *", "swarm.schedule.overlap": "replace" })
            }
            _ if rand::random() => json!({ "swarm.reload": "HUP" }),
            _ => json!({ "swarm.autoscale": "min=1,max=4,cpu=1,warmup=0s,down-after=4s" }),
        };
        labels[STACK_LABEL] = json!(STACK);
        let placement =
            json!({ "Constraints": [format!("node.id!={}", node_id(intruder::HOST_INDEX))] });
        let template = json!({ "ContainerSpec": container, "Networks": [{ "Target": "none" }], "Placement": placement });
        let mut spec = json!({ "Name": name, "Labels": labels, "TaskTemplate": template, "Mode": { "ReplicatedJob": {} } });
        if name != JOB {
            spec["Mode"] = json!({ "Replicated": { "Replicas": 1 } });
            spec["UpdateConfig"] = json!({ "FailureAction": "rollback", "Monitor": 500_000_000 });
        }
        spec
    }

    /// The worker's step waits, so the other client can act before it.
    fn draw_deployment(&self) -> Value {
        let mut services =
            [WEB, WORKER, JOB].map(|name| json!({ "Spec": self.draw_service(name, &json!("")) }));
        services[1]["DependsOn"] = json!([{ "Service": WEB, "Condition": "service_healthy" }]);
        let configs = Vec::from_iter(rand::random::<bool>().then(|| self.draw_config()));
        json!({ "Stack": { "Services": services, "Configs": configs }, "Rollback": "stack", "TimeoutSeconds": 3 })
    }

    async fn send_commands(&self, has_ended: &AtomicBool) {
        while !has_ended.load(Ordering::Relaxed) {
            self.send_command().await;
            tokio::time::sleep(Duration::from_millis(rand::random_range(20..500))).await;
        }
    }

    /// Each command reads the state again, so a failure or a refusal needs no handling.
    async fn send_command(&self) -> Option<(u16, Value)> {
        let name = [WEB, WORKER, JOB][rand::random_range(0..3)];
        let Some(config) = self.get(&format!("/configs/{CONFIG}")).await else {
            return self.call("POST", "/configs/create", Some(self.draw_config())).await;
        };
        let Some(mut service) = self.get(&format!("/services/{name}")).await else {
            return self
                .call("POST", "/services/create", Some(self.draw_service(name, &config["ID"])))
                .await;
        };
        let update = format!(
            "/services/{}/update?version={}",
            service["ID"].as_str()?,
            service["Version"]["Index"]
        );
        let mut spec = service["Spec"].take();
        let (path, body) = match rand::random_range(0..13) {
            0 | 1 => (update, self.draw_service(name, &config["ID"])),
            2 => (update + "&rollback=previous", spec),
            3 => (format!("/swarm/services/{name}/rollback"), json!({})),
            4 | 5 if name == JOB => (format!("/swarm/services/{JOB}/run"), json!({})),
            4 | 5 => {
                spec["Mode"]["Replicated"]["Replicas"] = json!(rand::random_range(1..4));
                (update, spec)
            }
            6 => (format!("/swarm/services/{WEB}/promote"), json!({})),
            7 => ("/swarm/stacks/wiki/deploy".to_owned(), self.draw_deployment()),
            8 => ("/swarm/stacks/wiki/rollback".to_owned(), json!({})),
            9..=11 if self.is_admin() => {
                let verb = if rand::random() { "Grant" } else { "Revoke" };
                (
                    "/swarm/stacks/wiki/update".to_owned(),
                    json!({ verb: [{ "Kind": "bind", "Value": SHARED_GRANT }] }),
                )
            }
            9 => {
                self.call("DELETE", &format!("/services/{name}"), None).await?;
                return self.call("DELETE", &format!("/configs/{CONFIG}"), None).await;
            }
            _ => (
                format!(
                    "/configs/{CONFIG}/update?follow=true&version={}",
                    config["Version"]["Index"]
                ),
                self.draw_config(),
            ),
        };
        self.call("POST", &path, Some(body)).await
    }
}
