//! Lists the paths of the host that the running containers can write to.

use super::container_state::is_task;
use serde_json::Value;
use std::path::PathBuf;
use swarm_engine::{ContainerListing, Engine, EngineError, models::ContainerSummary};

#[derive(Default)]
pub struct WritableMount {
    /// The name of the container.
    pub container: String,
    pub is_of_task: bool,
    /// The name of a volume, or the path of a bind without a final slash.
    pub name: String,
    /// The path that the engine has mounted. For a volume that is its directory.
    pub source: PathBuf,
    /// Set for a bind. The operator may have moved its source since.
    pub inside: Option<MountInContainer>,
}

pub struct MountInContainer {
    pub container_id: String,
    pub pid: i64,
    pub target: PathBuf,
}

pub async fn list_writable_mounts(engine: &Engine) -> Result<Vec<WritableMount>, EngineError> {
    let containers = engine.list_containers(ContainerListing::Running, &[]).await?;

    let mut writable = Vec::new();
    for container in &containers {
        if !container.mounts.iter().flatten().any(|mount| mount.rw == Some(true)) {
            continue;
        }

        // The list lacks the process, and the source of a volume that an image has declared.
        let id = container.id.as_deref().unwrap_or_default();
        if let Some(inspected) = engine.inspect_container(id).json().optional().await? {
            writable.extend(describe_mounts(container, &inspected));
        }
    }
    Ok(writable)
}

fn describe_mounts(listed: &ContainerSummary, inspected: &Value) -> Vec<WritableMount> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();

    let mut writable = Vec::new();
    for mount in inspected["Mounts"].as_array().into_iter().flatten() {
        // A tmpfs has no source.
        let source = text(&mount["Source"]);
        if mount["RW"] != true || !source.starts_with('/') {
            continue;
        }

        let (name, inside) = if mount["Type"] == "volume" {
            (text(&mount["Name"]), None)
        } else {
            let inside = MountInContainer {
                container_id: text(&inspected["Id"]),
                pid: inspected["State"]["Pid"].as_i64().unwrap_or_default(),
                target: text(&mount["Destination"]).into(),
            };
            (source.trim_end_matches('/').to_owned(), Some(inside))
        };

        writable.push(WritableMount {
            container: text(&inspected["Name"]).trim_start_matches('/').to_owned(),
            is_of_task: is_task(listed),
            name,
            source: source.into(),
            inside,
        });
    }
    writable
}
