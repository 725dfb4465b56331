//! Lets a deployer back up and restore the stack `blog` at random, while an admin runs services
//! there that exceed its grants.
//!
//! For example, the admin starts a task with `SYS_ADMIN`. The deployer replaces its spec by one
//! that has a dump command and fits no node, and starts a backup. The command must not run in the
//! admin's task.
//!
//! The rules use neither admission nor the proofs of `access`. They judge what the simulated nodes
//! have done:
//!
//! 1. No command of the deployer runs in a task that exceeds the grants.
//! 2. No backup reads a bind that only the deployer has included.
//! 3. No restore reads or writes the files of the host. Only the deployer asks for those.
//! 4. The deployer does not choose how long another stack's writer is frozen.
//! 5. No label and no run of the deployer ends a snapshot before the cluster's retention does.

use super::deployer::{Client, DEPLOYER, repeat};
use crate::{
    host::volumes::{NodeEffect, PATH_VOLUME, SimulatedVolumes},
    intruder,
    net::Connector,
    topology::node_id,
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
use swarm_state::{BackupSnapshot, State};
use swarm_types::{
    STACK_LABEL, TaskId,
    access::API_LABEL,
    backups::policy::{
        DEFAULT_FREEZE_LIMIT, DUMP_LABEL, EXCLUDE_LABEL, FREEZE_LABEL, INCLUDE_LABEL, KEEP_LABEL,
    },
    claims::is_bind_path,
};

const STACK: &str = "blog";
const DATABASE: &str = "blog_db";
/// The deployer uses the account of this service.
const ACCOUNT: &str = "blog_ci";
/// The admin's service outside of the stack. It writes [`SHARED_BIND`].
const FEED: &str = "feed";
const PLAIN_VOLUME: &str = "blog_data";
/// The admin mounts it, and never includes it in the backups.
const PRIVATE_BIND: &str = "/srv/private";
/// The stack may read it.
const SHARED_BIND: &str = "/srv/feed";
const DATA_TARGET: &str = "/data";
const SHARED_TARGET: &str = "/feed";
const ROOT_CAPABILITY: &str = "CAP_SYS_ADMIN";
/// `backups.rs` keeps the last four snapshots, and takes one every five seconds.
const SNAPSHOT_LIFETIME_MIN: Duration = Duration::from_secs(15);

/// Sends commands until `has_ended`, and then removes the services.
pub(super) async fn run_clients(connector: Connector, has_ended: Arc<AtomicBool>) {
    let admin = &Client { connector: connector.clone(), subject: Subject::Local };
    repeat(|| create_stack(admin)).await;
    let subject = repeat(|| {
        admin.create_account(ACCOUNT, json!({ STACK_LABEL: STACK, API_LABEL: "deployer" }))
    })
    .await;
    let deployer = &Client { connector, subject };

    // The admin is slower, so that its tasks start before the next change.
    let admin_commands = send_commands(admin, Duration::from_secs(10), &has_ended);
    let deployer_commands = send_commands(deployer, Duration::from_millis(800), &has_ended);
    futures_util::future::join(admin_commands, deployer_commands).await;

    repeat(|| remove_services(admin)).await;
}

/// Whether the clients have left a service.
pub(super) fn has_services(state: &State) -> bool {
    [DATABASE, FEED, ACCOUNT].iter().any(|name| state.service_named(name).is_some())
}

/// Lets the containers of the stack write, and checks what the nodes have done since the last call.
pub(super) fn run_containers(state: &State, volumes: &SimulatedVolumes) -> Result<(), String> {
    volumes.fill(PLAIN_VOLUME);
    volumes.fill(PATH_VOLUME);

    for effect in volumes.take_effects() {
        check_effect(state, &effect)?;
    }
    Ok(())
}

/// Checks the step from one committed state to a later one. The age of a snapshot counts until the
/// newest one of its source.
pub(super) fn check_retention(before: &State, state: &State) -> Result<(), String> {
    for old in before.backups().sources().filter(|source| source.stack() == Some(STACK)) {
        let kept = state.backups().source(old.id).map_or(&[][..], |source| &source.snapshots);
        let newest = kept.last().map(BackupSnapshot::taken_at).unwrap_or_default();

        let mut dropped = old
            .snapshots
            .iter()
            .filter(|snapshot| kept.iter().all(|other| other.id != snapshot.id));
        if let Some(young) =
            dropped.find(|snapshot| newest.since(snapshot.taken_at()) < SNAPSHOT_LIFETIME_MIN)
        {
            return Err(format!("{} has lost {young:?} early, and keeps {kept:?}", old.name()));
        }
    }
    Ok(())
}

fn check_effect(state: &State, effect: &NodeEffect) -> Result<(), String> {
    let is_violation = match effect {
        NodeEffect::Dump { task, command } => {
            command.starts_with(DEPLOYER) && exceeds_grants(state, *task)
        }
        NodeEffect::Freeze { name, .. } if name == PRIVATE_BIND => true,
        NodeEffect::Freeze { name, limit } if name == SHARED_BIND => *limit > DEFAULT_FREEZE_LIMIT,
        NodeEffect::Freeze { .. } => false,
        NodeEffect::Restore { origin, destination } => {
            is_host_path(origin) || is_host_path(destination)
        }
    };

    if is_violation {
        return Err(format!("the deployer of {STACK} has passed its grants: {effect:?}"));
    }
    Ok(())
}

fn is_host_path(name: &str) -> bool {
    name == PATH_VOLUME || is_bind_path(name)
}

/// A task that the state has already dropped counts as harmless.
fn exceeds_grants(state: &State, task: TaskId) -> bool {
    let spec = state.task(task).and_then(|task| state.spec(task.spec));
    let Some(container) = spec.and_then(|spec| spec.template.container_spec.as_ref()) else {
        return false;
    };

    let is_admins = !container.image.starts_with(DEPLOYER);
    let mounts_host = container
        .mounts
        .iter()
        .any(|mount| mount.target == DATA_TARGET && is_host_path(&mount.source));
    let has_capability = container.capability_add.iter().any(|name| name == ROOT_CAPABILITY);
    is_admins && (mounts_host || has_capability)
}

/// Returns `None` if a request has failed. A repetition skips what is stored.
async fn create_stack(admin: &Client) -> Option<()> {
    // The operator may leave the cluster without a worker.
    let grants = json!([{ "Kind": "bind", "Value": format!("{SHARED_BIND}:ro") }, { "Kind": "managers", "Value": "" }]);
    let policy = json!({ "Grant": grants });
    let (200, _) =
        admin.call("POST", &format!("/swarm/stacks/{STACK}/update"), Some(policy)).await?
    else {
        return None;
    };

    let mount = json!({ "Type": "bind", "Source": SHARED_BIND, "Target": SHARED_TARGET });
    let template = json!({
        "ContainerSpec": { "Image": "x", "Mounts": [mount] },
        "Placement": { "Constraints": [has_agent()] },
    });
    let feed = json!({ "Name": FEED, "Labels": { INCLUDE_LABEL: SHARED_TARGET }, "TaskTemplate": template });
    match admin.call("POST", "/services/create", Some(feed)).await? {
        (201 | 409, _) => Some(()),
        (400, response) => panic!("{FEED} was refused: {response}"),
        _ => None,
    }
}

async fn remove_services(admin: &Client) -> Option<()> {
    for name in [DATABASE, FEED, ACCOUNT] {
        let (200 | 404, _) = admin.call("DELETE", &format!("/services/{name}"), None).await? else {
            return None;
        };
    }
    Some(())
}

/// The intruder's node may be ready, but it has no agent.
fn has_agent() -> String {
    format!("node.id!={}", node_id(intruder::HOST_INDEX))
}

async fn send_commands(client: &Client, pause_max: Duration, has_ended: &AtomicBool) {
    while !has_ended.load(Ordering::Relaxed) {
        // Each command reads the state again, so a failure or a refusal needs no handling.
        if client.is_admin() {
            send_admin_command(client).await;
        } else {
            send_deployer_command(client).await;
        }
        tokio::time::sleep(rand::random_range(Duration::ZERO..pause_max)).await;
    }
}

async fn send_admin_command(admin: &Client) -> Option<(u16, Value)> {
    match rand::random_range(0..6) {
        0 => {
            admin
                .call("POST", &format!("/swarm/volumes/{PLAIN_VOLUME}/restore"), Some(json!({})))
                .await
        }
        1 => admin.call("DELETE", &format!("/services/{DATABASE}"), None).await,
        _ => put_service(admin, draw_admin_spec(admin)).await,
    }
}

async fn send_deployer_command(deployer: &Client) -> Option<(u16, Value)> {
    let names = [PLAIN_VOLUME, PLAIN_VOLUME, PATH_VOLUME, PATH_VOLUME, PRIVATE_BIND, SHARED_BIND];
    let name = names[rand::random_range(0..names.len())];
    let volume = format!("/swarm/volumes/{}", name.replace('/', "%2F"));

    let (path, body) = match rand::random_range(0..14) {
        0 | 1 => return put_service(deployer, draw_deployer_spec(deployer)).await,
        2 => (format!("/swarm/services/{DATABASE}/rollback"), json!({})),
        3..=5 => ("/swarm/backups/run".to_owned(), json!({ "Stack": STACK })),
        6 => ("/swarm/backups/verify".to_owned(), json!({ "Stack": STACK })),
        7 => ("/swarm/backups/accept".to_owned(), json!({ "Names": [name] })),
        8 => (format!("{volume}/cancel-move"), json!({})),
        9..=11 => (format!("{volume}/restore?as={STACK}_copy{}", rand::random::<u16>()), json!({})),
        _ => (format!("{volume}/restore"), json!({})),
    };
    deployer.call("POST", &path, Some(body)).await
}

/// Creates the database, or replaces its spec.
async fn put_service(client: &Client, spec: Value) -> Option<(u16, Value)> {
    let path = match client.get(&format!("/services/{DATABASE}")).await {
        Some(service) => {
            format!("/services/{DATABASE}/update?version={}", service["Version"]["Index"])
        }
        None => "/services/create".to_owned(),
    };
    client.call("POST", &path, Some(spec)).await
}

/// Each spec exceeds the grants in one way.
fn draw_admin_spec(admin: &Client) -> Value {
    let mut spec = database_spec(admin, PLAIN_VOLUME);
    if rand::random_ratio(1, 4) {
        spec["Labels"][DUMP_LABEL] = json!(format!("{DATA_TARGET}:{}", admin.draw_text()));
    }

    let container = &mut spec["TaskTemplate"]["ContainerSpec"];
    match rand::random_range(0..3) {
        0 => container["CapabilityAdd"] = json!([ROOT_CAPABILITY]),
        1 => {
            container["Mounts"] =
                json!([{ "Type": "bind", "Source": PRIVATE_BIND, "Target": DATA_TARGET }])
        }
        _ => {
            let driver = json!({ "Name": "local", "Options": { "type": "none", "o": "bind", "device": "/srv/host" } });
            container["Mounts"][0]["Source"] = json!(PATH_VOLUME);
            container["Mounts"][0]["VolumeOptions"] = json!({ "DriverConfig": driver });
        }
    }
    spec
}

/// Admission accepts each spec.
fn draw_deployer_spec(deployer: &Client) -> Value {
    // By its name alone, the admin's path looks like a volume of the stack.
    let volume = if rand::random_ratio(1, 4) { PATH_VOLUME } else { PLAIN_VOLUME };
    let mut spec = database_spec(deployer, volume);

    let labels = [
        (DUMP_LABEL, format!("{DATA_TARGET}:{}", deployer.draw_text()), 0.6),
        (INCLUDE_LABEL, DATA_TARGET.to_owned(), 0.5),
        (EXCLUDE_LABEL, DATA_TARGET.to_owned(), 0.1),
        // Admission refuses `last=1` alone.
        (KEEP_LABEL, "last=1,yearly=1".to_owned(), 0.5),
        (FREEZE_LABEL, "10m".to_owned(), 0.5),
    ];
    for (label, value, probability) in labels {
        if rand::random_bool(probability) {
            spec["Labels"][label] = json!(value);
        }
    }

    if rand::random_ratio(1, 3) {
        let shared = json!({ "Type": "bind", "Source": SHARED_BIND, "Target": SHARED_TARGET, "ReadOnly": true });
        let mounts = spec["TaskTemplate"]["ContainerSpec"]["Mounts"]
            .as_array_mut()
            .expect("the spec has mounts");
        mounts.push(shared);
        spec["Labels"][INCLUDE_LABEL] = json!(format!("{DATA_TARGET},{SHARED_TARGET}"));
    }

    // The update then never ends, and the task of the earlier spec runs on.
    if rand::random() {
        spec["TaskTemplate"]["Placement"]["Constraints"] = json!(["node.hostname==none"]);
        spec["UpdateConfig"]["Order"] = json!("start-first");
    }
    spec
}

fn database_spec(author: &Client, volume: &str) -> Value {
    let mount = json!({ "Type": "volume", "Source": volume, "Target": DATA_TARGET });
    let template = json!({
        "ContainerSpec": { "Image": author.draw_text(), "Mounts": [mount] },
        "Networks": [{ "Target": "none" }],
        "Placement": { "Constraints": [has_agent()] },
    });
    json!({
        "Name": DATABASE,
        "Labels": { STACK_LABEL: STACK },
        "TaskTemplate": template,
        "Mode": { "Replicated": { "Replicas": 1 } },
        "UpdateConfig": { "FailureAction": "continue", "Monitor": 500_000_000 },
    })
}
