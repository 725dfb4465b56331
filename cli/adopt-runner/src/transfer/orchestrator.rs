//! Reads, updates and stops the services of either swarm.
//!
//! The requests carry no API version, so a spec keeps each field that its daemon knows. An update
//! without a login keeps the stored one.

use crate::hosts::{SwarmHost, SwarmHosts};
use futures_util::future::try_join_all;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;
use std::time::Duration;
use swarm_adopt::transfer::{Side, parking};
use swarm_adopt::{DockerTask, EngineContainer};
use swarm_client::Client;
use swarm_console::error::{CliError, CliResult};
use swarm_console::response::decode;
use swarm_console::wait::{REQUEST_TIMEOUT, complete_all, poll, within};
use swarm_engine_api::{Filters, percent_encode as escape};
use swarm_types::{TaskState, Timestamp, Version, autoscale::AUTOSCALE_LABEL};
use tokio::time::Instant;

/// The default of both swarms.
const STOP_GRACE: Duration = Duration::from_secs(10);
/// Docker fails to remove a task that changes at the same moment, and tries again only at the next
/// update of the service.
const REWRITE_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy)]
pub(crate) struct Orchestrator<'a> {
    pub(super) hosts: &'a SwarmHosts,
    pub(super) side: Side,
    pub(super) client: &'a Client,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stop {
    Ordered,
    Complete,
}

/// A service, a node or the cluster.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct StoredObject {
    #[serde(rename = "ID")]
    pub(super) id: String,
    version: Version,
    pub(super) updated_at: Timestamp,
    pub(crate) spec: Value,
    previous_spec: Option<Value>,
}

impl StoredObject {
    pub(crate) fn name(&self) -> &str {
        self.spec["Name"].as_str().unwrap_or_default()
    }

    fn stop_grace(&self) -> Duration {
        self.spec["TaskTemplate"]["ContainerSpec"]["StopGracePeriod"]
            .as_u64()
            .map_or(STOP_GRACE, Duration::from_nanos)
    }
}

impl<'a> Orchestrator<'a> {
    pub(crate) fn new(hosts: &'a SwarmHosts, side: Side) -> Self {
        Self {
            hosts,
            side,
            client: if side == Side::Docker { &hosts.local().docker } else { &hosts.local().agent },
        }
    }

    pub(super) fn opposite(self) -> Self {
        Self::new(self.hosts, self.side.opposite())
    }

    pub(crate) async fn get<T: DeserializeOwned>(self, path: &str) -> CliResult<T> {
        let body = async { self.client.get(path).unversioned().send().await?.bytes().await };
        decode(&within(REQUEST_TIMEOUT, body).await?)
    }

    pub(crate) async fn find(self, name: &str) -> CliResult<Option<StoredObject>> {
        // The filter matches prefixes.
        let services: Vec<StoredObject> =
            self.get(&Filters::from_flags(&[format!("name={name}")]).url("/services", &[])).await?;
        Ok(services.into_iter().find(|service| service.name() == name))
    }

    pub(crate) async fn require(self, name: &str) -> CliResult<StoredObject> {
        self.find(name)
            .await?
            .ok_or_else(|| format!("service {name} is missing in {}", self.side).into())
    }

    pub(super) async fn tasks(self, service: &StoredObject) -> CliResult<Vec<DockerTask>> {
        self.get(&Filters::from_flags(&[format!("service={}", service.id)]).url("/tasks", &[]))
            .await
    }

    /// A missing service has no tasks.
    pub(super) async fn tasks_by_name(self, name: &str) -> CliResult<Vec<DockerTask>> {
        match self.find(name).await? {
            Some(service) => self.tasks(&service).await,
            None => Ok(Vec::new()),
        }
    }

    pub(crate) async fn count_running(self, name: &str) -> CliResult<u64> {
        Ok(self.tasks_by_name(name).await?.iter().filter(|task| is_running(task)).count() as u64)
    }

    /// Writes the spec at `path` if `edit` changes it. `edit` must be idempotent.
    pub(super) async fn update(self, path: &str, edit: impl Fn(&mut Value)) -> CliResult {
        poll(REQUEST_TIMEOUT, async || {
            let stored: StoredObject = self.get(path).await?;
            let mut spec = stored.spec.clone();
            edit(&mut spec);
            if spec == stored.spec { Ok(()) } else { self.write(path, stored.version, &spec).await }
        })
        .await
    }

    pub(super) async fn update_service(
        self,
        service: &StoredObject,
        edit: impl Fn(&mut Value),
    ) -> CliResult {
        let updated = self.update(&format!("/services/{}", service.id), edit).await;
        updated.map_err(|error| {
            error.context(&format!("cannot update service {} in {}", service.name(), self.side))
        })
    }

    async fn write(self, path: &str, version: Version, spec: &Value) -> CliResult {
        let request = self.client.post(&format!("{path}/update?version={}", version.index));
        Ok(request.unversioned().json(spec).finish().await?)
    }

    /// Stores the spec once more if a move wrote the previous one, so that a `service rollback`
    /// does not stop the service.
    pub(super) async fn forget_parking(self, name: &str) -> CliResult {
        poll(REQUEST_TIMEOUT, async || {
            let service = self.require(name).await?;
            let is_scaled = |previous: &Value| {
                previous["Mode"] != service.spec["Mode"] || parking::is_parked(previous)
            };
            if !service.previous_spec.as_ref().is_some_and(is_scaled) {
                return Ok(());
            }

            self.write(&format!("/services/{}", service.id), service.version, &service.spec).await
        })
        .await
    }

    /// Returns when no container of the service runs, and none can start.
    pub(super) async fn park(self, name: &str) -> CliResult {
        self.park_until(name, Stop::Complete).await
    }

    /// Returns when the manager assigns no more tasks of the service. Its containers may still run.
    pub(super) async fn withdraw_tasks(self, name: &str) -> CliResult {
        self.park_until(name, Stop::Ordered).await
    }

    async fn park_until(self, name: &str, stop: Stop) -> CliResult {
        let Some(service) = poll(REQUEST_TIMEOUT, async || self.find(name).await).await? else {
            return Ok(());
        };

        self.update_service(&service, |spec| {
            parking::park(spec);
            if self.side == Side::Swarm
                && let Some(Value::Object(labels)) = spec.get_mut("Labels")
            {
                labels.retain(|key, _| !key.starts_with(AUTOSCALE_LABEL));
            }
        })
        .await?;

        self.await_stop(&service, stop).await
    }

    async fn await_stop(self, service: &StoredObject, stop: Stop) -> CliResult {
        let mut rewrite_interval = REWRITE_INTERVAL;
        let mut written_at = Instant::now();

        poll(service.stop_grace() * 2 + REQUEST_TIMEOUT, async || {
            let tasks = self.tasks(service).await?;
            let has_replaceable = tasks.iter().any(may_be_replaced);
            if self.side == Side::Docker
                && has_replaceable
                && written_at.elapsed() > rewrite_interval
            {
                rewrite_interval = rewrite_interval.saturating_mul(2);
                written_at = Instant::now();
                self.rewrite(service).await?;
            }

            if stop == Stop::Ordered && !has_replaceable {
                return Ok(());
            }
            if let Some(DockerTask { id, status, desired_state, .. }) =
                tasks.iter().find(|task| may_start_container(task, self.side))
            {
                let states = format!("{}, desired: {desired_state}", status.state);
                return Err(format!(
                    "service {} still has task {} in {} ({states})",
                    service.name(),
                    id.short(),
                    self.side
                )
                .into());
            }

            self.require_no_container(service).await
        })
        .await
    }

    /// Returns when no container of the service runs.
    pub(crate) async fn remove(self, name: &str) -> CliResult {
        let Some(service) = self.find(name).await? else { return Ok(()) };
        if parking::replicas(&service.spec).is_some() {
            // After an interruption, the next run finds only the containers of a service that still
            // exists.
            self.park(name).await?;
        }

        within(REQUEST_TIMEOUT, self.client.delete(&format!("/services/{}", service.id)).finish())
            .await?;
        poll(service.stop_grace() * 2 + REQUEST_TIMEOUT, async || {
            self.require_no_container(&service).await
        })
        .await
    }

    /// Lets Docker delete the old tasks of a parked service. A task that its policy does not
    /// restart would keep its slot empty.
    pub(super) async fn clear_slots(self, service: &StoredObject) -> CliResult {
        let policy = &service.spec["TaskTemplate"]["RestartPolicy"];
        let is_limited = matches!(policy["Condition"].as_str(), Some("none" | "on-failure"))
            || policy["MaxAttempts"].as_u64() > Some(0);
        if self.side == Side::Swarm || !is_limited || parking::replicas(&service.spec).is_none() {
            return Ok(());
        }

        poll(service.stop_grace() + REQUEST_TIMEOUT, async || {
            let tasks = self.tasks(service).await?;
            if tasks.iter().any(|task| task.desired_state != TaskState::Remove) {
                self.rewrite(service).await?;
            }

            if tasks.is_empty() {
                Ok(())
            } else {
                Err(format!("Docker does not delete the old tasks of service {}", service.name())
                    .into())
            }
        })
        .await
    }

    /// Makes Docker reconcile the service.
    async fn rewrite(self, service: &StoredObject) -> CliResult {
        let path = format!("/services/{}", service.id);
        let stored: StoredObject = self.get(&path).await?;
        self.write(&path, stored.version, &stored.spec).await
    }

    /// Each container gets its own stop signal, and the grace period of the service.
    pub(super) async fn stop_containers(self, name: &str) -> CliResult {
        let service = self.require(name).await?;
        let grace = service.stop_grace();

        let stop = async |(host, container): (&SwarmHost, EngineContainer)| {
            let path = format!(
                "/containers/{}/stop?t={}",
                escape(&container.id),
                grace.as_millis().div_ceil(1000)
            );
            // The status 304 means that the container has stopped, and 404 that it is gone.
            match host.docker.post(&path).finish().await {
                Err(error)
                    if !error
                        .status()
                        .is_some_and(|status| matches!(status.as_u16(), 304 | 404)) =>
                {
                    Err(CliError::from(error)
                        .context(&format!("cannot stop service {name} on {}", host.name())))
                }
                _ => Ok(()),
            }
        };

        let containers = self.running_containers(&service).await?;
        let stops =
            containers.into_iter().map(|running| within(grace + REQUEST_TIMEOUT, stop(running)));
        complete_all(stops).await
    }

    async fn require_no_container(self, service: &StoredObject) -> CliResult {
        match self.running_containers(service).await?.first() {
            Some((host, _)) => Err(format!(
                "service {} of {} still runs on {}",
                service.name(),
                self.side,
                host.name()
            )
            .into()),
            None => Ok(()),
        }
    }

    /// Asks every engine, because a manager forgets some tasks before their containers end.
    pub(super) async fn running_containers(
        self,
        service: &StoredObject,
    ) -> CliResult<Vec<(&'a SwarmHost, EngineContainer)>> {
        let path =
            Filters::from_flags(&[format!("label=com.docker.swarm.service.id={}", service.id)])
                .url("/containers/json", &[]);
        let list = async |host: &'a SwarmHost| {
            let containers =
                Self { client: &host.docker, ..self }.get::<Vec<EngineContainer>>(&path).await;
            let containers = containers.map_err(|error| error.context(host.name()))?;
            CliResult::Ok(containers.into_iter().map(move |container| (host, container)))
        };

        Ok(try_join_all(self.hosts.iter().map(list)).await?.into_iter().flatten().collect())
    }
}

/// The container of a running task has started before, so its engine knows whether it has ended.
fn may_start_container(task: &DockerTask, side: Side) -> bool {
    let is_starting = task.node_id.is_some() && task.status.state < TaskState::Running;
    match side {
        Side::Docker => is_starting || may_be_replaced(task),
        Side::Swarm => is_starting || is_live(task),
    }
}

/// Docker restarts a task that has ended until it has changed its desired state, even if the
/// service has no replicas.
fn may_be_replaced(task: &DockerTask) -> bool {
    task.desired_state.is_desired()
}

/// Whether the task is desired and has not ended.
pub(super) fn is_live(task: &DockerTask) -> bool {
    task.desired_state.is_desired() && !task.status.state.is_terminal()
}

/// A task with a health check runs only once it is healthy.
pub(super) fn is_running(task: &DockerTask) -> bool {
    is_live(task) && task.status.state == TaskState::Running
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn docker_may_start_a_container_until_it_has_given_up_each_task() {
        let cases = [
            ("failed", "running", true),
            ("ready", "remove", true),
            ("running", "remove", false),
            ("failed", "shutdown", false),
        ];
        for (state, desired, may_start) in cases {
            let id = "a".repeat(25);
            let task = serde_json::json!({
                "ID": id, "NodeID": id, "CreatedAt": Timestamp::from_nanos(1), "Spec": {}, "Status": {"State": state}, "DesiredState": desired,
            });
            assert_eq!(
                may_start_container(&serde_json::from_value(task).unwrap(), Side::Docker),
                may_start,
                "{state} {desired}"
            );
        }
    }
}
