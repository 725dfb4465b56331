//! Tests that each invalid input gets one clear error and changes nothing.

mod bodies;
mod names;
mod specs;
mod tasks;
mod unsupported;
mod updates;

use anyhow::{Result, anyhow, ensure};
use serde_json::{Value, json};
use swarm_testkit::{Cluster, Request, Response, SLEEP};
use swarm_tests::scenario::{Order, Scenario, Subject};
use swarm_tests::{SOON, create_service, service_spec, text_at};

/// The service that every cluster of these tests has, with one replica.
const WEB: &str = "web";

/// A manager and a worker with one service.
struct Scene {
    cluster: Cluster,
}

impl Subject for Scene {
    fn logs(&self) -> String {
        self.cluster.logs()
    }
}

impl Scene {
    fn up() -> Result<Self> {
        let cluster = Cluster::formed(1, 1)?;
        create_service(&cluster, 1, &service_spec(WEB, SLEEP, 1))?;
        cluster.wait_running(WEB, 1, SOON)?;
        Ok(Self { cluster })
    }

    /// Returns everything in the cluster that a request could change.
    fn contents(&self) -> Result<Value> {
        let get = |path: &str| self.cluster.api(1, &Request::get(path))?.json();
        let (mut nodes, mut tasks) = (get("/nodes")?, get("/tasks")?);
        for object in nodes.as_array_mut().into_iter().chain(tasks.as_array_mut()).flatten() {
            // These fields also change without a request.
            for field in ["Status", "Version", "UpdatedAt"] {
                object.as_object_mut().and_then(|object| object.remove(field));
            }
        }
        Ok(json!({"swarm": get("/swarm")?, "nodes": nodes, "services": get("/services")?, "tasks": tasks}))
    }

    /// Checks that the closure has no effect on the cluster.
    fn nothing_changes(&self, done: impl FnOnce() -> Result<()>) -> Result<()> {
        let before = self.contents()?;
        done()?;
        let after = self.contents()?;
        ensure!(before == after, "it changed something:\n{before}\n{after}");
        Ok(())
    }

    fn get(&self, path: &str) -> Result<Response> {
        self.cluster.api(1, &Request::get(path))
    }

    fn post(&self, path: &str, body: &Value) -> Result<Response> {
        self.cluster.api(1, &Request::post(path, body))
    }

    /// Returns an object and its `version=` parameter.
    fn versioned(&self, path: &str) -> Result<(Value, String)> {
        let object = self.get(path)?.json()?;
        let version = format!("version={}", object["Version"]["Index"]);
        Ok((object, version))
    }

    fn web_id(&self) -> Result<String> {
        text_at(&self.get("/services/web")?.json()?, "/ID").ok_or_else(|| anyhow!("no id"))
    }
}

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![
        Scenario::new(
            "bad requests",
            Order::Independent,
            Scene::up,
            &[
                ("malformed bodies", bodies::malformed_json_is_refused),
                ("wrong types", bodies::wrong_types_are_named),
                ("huge bodies", bodies::huge_bodies_are_refused),
                ("specs", specs::bad_specs_are_refused_with_dockers_words),
                ("nodes and the swarm", specs::bad_node_and_swarm_specs_are_refused),
                ("version conflicts", updates::a_stale_version_is_refused),
                ("one of two updates", updates::of_two_updates_at_once_one_wins),
                ("renames and duplicates", updates::names_are_kept_and_unique),
                ("unknown flags", unsupported::unknown_flags_are_named),
                ("what later versions do", unsupported::late_fields_are_named),
                ("names of nothing", names::names_that_match_nothing),
                ("names of several", names::names_that_match_several),
                ("filters", names::bad_filters_are_refused),
            ],
        ),
        Scenario::new(
            "tasks that cannot run",
            Order::Independent,
            Scene::up,
            &[
                ("an image that does not exist", tasks::a_missing_image_rejects_the_task),
                ("a port taken on the host", tasks::a_port_taken_by_somebody_else),
                ("a port taken by a service", tasks::a_port_taken_by_another_service),
                ("reserved labels", tasks::reserved_labels_are_ours),
            ],
        ),
    ]
}
