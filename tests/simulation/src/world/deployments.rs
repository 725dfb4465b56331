//! Deploys a stack while leaders and agents crash.
//!
//! The deployment must end in the old or the new revision, create one run of its migration at most,
//! and keep the tasks that the update policy promises.

use super::{HEAL_TIMEOUT, NODES, World};
use crate::{
    client, intruder,
    net::Connector,
    topology::{addr, node_id},
};
use serde_json::{Value, json};
use std::{collections::BTreeSet, time::Duration};
use swarm_state::{State, Task};
use swarm_types::{NodeState, STACK_LABEL, TaskId, TaskState, deploy::Outcome};

const STACK: &str = "shop";
const WEB_REPLICAS: usize = 3;
/// The containers of this image exit with an error.
const BROKEN: &str = "x:broken";
const OLD: &str = "x:old";
const NEW: &str = "x:new";
/// The chance of a crash after a step of the deployment. Crashes also happen between the steps.
const CRASH_PERCENT: usize = 35;
const CRASHES_MAX: usize = 4;
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The images of a revision.
#[derive(Debug, Clone, Copy)]
struct Images {
    db: &'static str,
    migrate: &'static str,
    web: &'static str,
    worker: &'static str,
    /// What a failure takes back: the `stack`, or only the `service`.
    rollback: &'static str,
}

impl Images {
    fn all(image: &'static str) -> Self {
        Self { db: image, migrate: image, web: image, worker: image, rollback: "stack" }
    }

    fn to_request(self) -> Value {
        let service = |name: &str, image: &str, replicas: Option<usize>, depends_on: Value| {
            // Crashes may delay the report of a failure. A good service would only wait that long.
            let monitor_seconds: u64 = if image == BROKEN { 100 } else { 1 };
            let policy = json!({ "Parallelism": 1, "Monitor": monitor_seconds * 1_000_000_000, "Order": "stop-first" });
            let mut spec = json!({
                "Name": name,
                "Labels": { STACK_LABEL: STACK },
                "TaskTemplate": { "ContainerSpec": { "Image": image }, "RestartPolicy": { "Condition": "none" } },
                "Mode": { "ReplicatedJob": {} },
            });
            // The intruder's node may be ready, but it has no agent.
            spec["TaskTemplate"]["Placement"] =
                json!({ "Constraints": [format!("node.id!={}", node_id(intruder::HOST_INDEX))] });
            if let Some(replicas) = replicas {
                spec["Mode"] = json!({ "Replicated": { "Replicas": replicas } });
                spec["TaskTemplate"]["RestartPolicy"] =
                    json!({ "Condition": "any", "Delay": 100_000_000 });
                spec["UpdateConfig"] = policy.clone();
                spec["RollbackConfig"] = policy;
            }
            json!({ "Spec": spec, "DependsOn": depends_on })
        };
        let after =
            |name: &str, condition: &str| json!([{ "Service": name, "Condition": condition }]);
        let services = [
            service("db", self.db, Some(1), json!([])),
            service("migrate", self.migrate, None, after("db", "service_healthy")),
            service(
                "web",
                self.web,
                Some(WEB_REPLICAS),
                after("migrate", "service_completed_successfully"),
            ),
            service("worker", self.worker, Some(1), json!([])),
        ];
        json!({ "Stack": { "Services": services }, "Rollback": self.rollback })
    }
}

/// What the states of one deployment have shown.
#[derive(Default)]
struct DeploymentTrace {
    migration_tasks: BTreeSet<TaskId>,
    has_migrated: bool,
    /// A node that is down takes its tasks along, and may fail the migration.
    has_lost_node: bool,
}

impl DeploymentTrace {
    fn check(&mut self, state: &State) -> Result<(), String> {
        self.has_lost_node |= (0..NODES)
            .filter_map(|index| state.node(node_id(index)))
            .any(|node| node.api.status.state == NodeState::Down);
        for task in tasks_of(state, "migrate").filter(|task| image_of(state, task) != OLD) {
            self.migration_tasks.insert(task.id);
            self.has_migrated |= task.status.state == TaskState::Complete;
        }
        let serving = running_images(state, "web").len();
        if self.migration_tasks.len() > 1
            || tasks_of(state, "migrate")
                .any(|task| task.job_iteration.is_some_and(|run| run.index > 1))
        {
            Err(format!("a migration runs twice: {:?}", self.migration_tasks))
        } else if !self.has_migrated
            && tasks_of(state, "web")
                .chain(tasks_of(state, "worker"))
                .any(|task| image_of(state, task) != OLD)
        {
            Err("a service has changed before the migration has completed".to_owned())
        } else if serving < WEB_REPLICAS - 1 && !self.has_lost_node {
            Err(format!(
                "a deployment with parallelism 1 has left {serving} of {WEB_REPLICAS} tasks"
            ))
        } else {
            Ok(())
        }
    }
}

pub(super) fn check_deployment(world: &mut World) -> Result<(), String> {
    world.is_fault_free = false;
    deploy(world, Images::all(OLD), 1, 0, |_| Ok(()))?;
    require_revision(world, OLD)?;
    let good = Images::all(NEW);
    let cases = [
        good,
        Images { migrate: BROKEN, ..good },
        Images { worker: BROKEN, ..good },
        Images { worker: BROKEN, rollback: "service", ..good },
    ];
    let images = cases[world.rng.below(cases.len())];
    let mut trace = DeploymentTrace::default();
    let outcome = deploy(world, images, 2, CRASHES_MAX, |state| trace.check(state))?;
    let is_broken = images.migrate == BROKEN || images.worker == BROKEN;
    match outcome {
        Outcome::Succeeded if !is_broken => require_revision(world, NEW),
        Outcome::RolledBack if is_broken || trace.has_lost_node => require_revision(world, OLD),
        // The worker names no failure action, and has no data.
        Outcome::Failed if images.rollback == "service" => {
            let has_returned = |world: &World| running_images(&world.newest, "worker") == [OLD];
            world.until(HEAL_TIMEOUT, "the failed update leaves the worker down", has_returned)?;
            world.converge()
        }
        _ => Err(format!(
            "the deployment has a wrong verdict: {:?}",
            world.newest.stacks().named(STACK)
        )),
    }
}

fn deploy(
    world: &mut World,
    images: Images,
    revision: u64,
    mut crashes: usize,
    mut check: impl FnMut(&State) -> Result<(), String>,
) -> Result<Outcome, String> {
    world.record_event(format!("the operator deploys {images:?}"));
    let connector = client::connector(&world.net, "operator");
    world.clients.spawn(submit(connector, images, revision));
    let end = world.now + HEAL_TIMEOUT;
    let mut last_version = None;
    while world.now < end {
        world.step()?;
        end_containers(world);
        check(&world.newest)?;
        let Some(stack) = world
            .newest
            .stacks()
            .named(STACK)
            .filter(|stack| stack.revisions.iter().any(|entry| entry.api.number == revision))
        else {
            continue;
        };
        if stack.deployment.outcome.is_final() {
            return Ok(stack.deployment.outcome);
        }
        let has_stepped = last_version.replace(stack.version) != Some(stack.version);
        if crashes > 0
            && (has_stepped && world.rng.percent(CRASH_PERCENT) || world.rng.below(500) == 0)
        {
            crashes -= 1;
            let host_index = world.rng.below(NODES);
            match find_leader(world) {
                _ if world.rng.percent(25) => world.kill_agent(host_index),
                leader => world.kill_manager(leader.unwrap_or(host_index)),
            }
        }
    }
    Err(format!("the deployment has no verdict: {:?}", world.newest.stacks().named(STACK)))
}

pub(super) fn find_leader(world: &World) -> Option<usize> {
    world.hosts.iter().position(|host| {
        let running = host.manager_setup.running.lock().expect("the lock is not poisoned");
        running.as_ref().is_some_and(|running| running.store.leadership().borrow().is_own())
    })
}

/// A broken container exits at once, and a migration at the next full second.
fn end_containers(world: &World) {
    let is_full_second = world.now == Duration::from_secs(world.now.as_secs());
    for engine in world.hosts.iter().map(|host| &host.agent_setup.engine) {
        for task in engine.running().into_iter().filter_map(|id| world.newest.task(id)) {
            let is_broken = image_of(&world.newest, task) == BROKEN;
            if is_broken || task.job_iteration.is_some() && is_full_second {
                engine.die(task.id, is_broken.into(), String::new());
            }
        }
    }
}

fn require_revision(world: &mut World, image: &str) -> Result<(), String> {
    let runs = |world: &World| {
        [("db", 1), ("web", WEB_REPLICAS), ("worker", 1)]
            .into_iter()
            .all(|(name, count)| running_images(&world.newest, name) == vec![image; count])
    };
    world.until(HEAL_TIMEOUT, &format!("the stack does not run {image}"), runs)?;
    world.converge()
}

/// The client leaves as soon as the deployment is stored.
async fn submit(connector: Connector, images: Images, revision: u64) {
    loop {
        let to = addr(rand::random_range(0..NODES));
        match client::call(
            &connector,
            &to,
            "GET",
            &format!("/swarm/stacks/{STACK}/deployment"),
            None,
        )
        .await
        {
            Some((200, deployment)) if deployment["Revision"].as_u64() >= Some(revision) => return,
            Some((200 | 404, _)) => {
                let response = client::call(
                    &connector,
                    &to,
                    "POST",
                    &format!("/swarm/stacks/{STACK}/deploy"),
                    Some(images.to_request()),
                )
                .await;
                assert!(
                    !matches!(response, Some((400..500, _))),
                    "the deployment was refused: {response:?}"
                );
            }
            _ => tokio::time::sleep(RETRY_DELAY).await,
        }
    }
}

fn tasks_of<'a>(state: &'a State, service: &str) -> impl Iterator<Item = &'a Task> {
    state
        .service_named(service)
        .into_iter()
        .flat_map(|service| state.tasks_of_service(service.id))
        .map(|task| &**task)
}

fn image_of<'a>(state: &'a State, task: &Task) -> &'a str {
    state
        .spec(task.spec)
        .and_then(|spec| spec.template.container_spec.as_ref())
        .map_or("", |container| &container.image)
}

fn running_images<'a>(state: &'a State, service: &str) -> Vec<&'a str> {
    let running = tasks_of(state, service).filter(|task| {
        task.status.state == TaskState::Running && task.desired_state == TaskState::Running
    });
    running.map(|task| image_of(state, task)).collect()
}
