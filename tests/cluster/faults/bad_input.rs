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
use swarm_tests::scenario::{CheckOrder, Fixture, Scenario};
use swarm_tests::{TIMEOUT, create_service, service_spec, text_at};

/// The service that every cluster of these tests has, with one replica.
const WEB: &str = "web";

/// A manager and a worker with one service.
struct Setup {
    cluster: Cluster,
}

impl Fixture for Setup {
    fn logs(&self) -> String {
        self.cluster.logs()
    }

    fn testbed(&self) -> Option<&swarm_testkit::Testbed> {
        Some(self.cluster.testbed())
    }
}

impl Setup {
    fn up() -> Result<Self> {
        let cluster = Cluster::formed(1, 1)?;
        create_service(&cluster, 1, &service_spec(WEB, SLEEP, 1))?;
        cluster.wait_running(WEB, 1, TIMEOUT)?;
        Ok(Self { cluster })
    }

    /// Returns everything in the cluster that a request could change.
    fn contents(&self) -> Result<Value> {
        let get = |path: &str| self.cluster.api(1, &Request::get(path))?.json();
        let mut nodes = get("/nodes")?;
        let mut tasks = get("/tasks")?;
        for object in nodes.as_array_mut().into_iter().chain(tasks.as_array_mut()).flatten() {
            // These fields also change without a request.
            for field in ["Status", "Version", "UpdatedAt"] {
                object.as_object_mut().and_then(|object| object.remove(field));
            }
        }
        Ok(
            json!({"swarm": get("/swarm")?, "nodes": nodes, "services": get("/services")?, "tasks": tasks}),
        )
    }

    /// Checks that the closure has no effect on the cluster.
    fn expect_no_change(&self, action: impl FnOnce() -> Result<()>) -> Result<()> {
        let before = self.contents()?;
        action()?;
        let after = self.contents()?;
        ensure!(before == after, "the request changed the cluster:\n{before}\n{after}");
        Ok(())
    }

    fn get(&self, path: &str) -> Result<Response> {
        self.cluster.api(1, &Request::get(path))
    }

    fn post(&self, path: &str, body: &Value) -> Result<Response> {
        self.cluster.api(1, &Request::post(path, body))
    }

    /// Returns an object and its `version=` parameter.
    fn get_with_version(&self, path: &str) -> Result<(Value, String)> {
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
            CheckOrder::Independent,
            Setup::up,
            &[
                ("malformed bodies", bodies::malformed_json_is_refused),
                ("wrong types", bodies::wrong_types_are_named),
                ("huge bodies", bodies::huge_bodies_are_refused),
                ("specs", specs::bad_specs_get_dockers_errors),
                ("nodes and the swarm", specs::bad_node_and_swarm_specs_are_refused),
                ("version conflicts", updates::a_stale_version_is_refused),
                ("concurrent updates", updates::of_two_updates_at_once_one_wins),
                ("concurrent creations", updates::of_many_creations_at_once_one_per_name_wins),
                ("renames and duplicates", updates::names_are_immutable_and_unique),
                ("unknown flags", unsupported::unknown_flags_are_named),
                ("unsupported fields", unsupported::unsupported_fields_are_named),
                ("unknown names", names::unknown_names),
                ("ambiguous names", names::ambiguous_names),
                ("filters", names::bad_filters_are_refused),
            ],
        ),
        Scenario::new(
            "tasks that cannot run",
            CheckOrder::Independent,
            Setup::up,
            &[
                ("an image that does not exist", tasks::a_missing_image_rejects_the_task),
                ("a port taken on the host", tasks::a_port_taken_by_another_process),
                ("a port taken by a service", tasks::a_port_taken_by_another_service),
                ("reserved labels", tasks::reserved_labels_cannot_be_overridden),
            ],
        ),
    ]
}
