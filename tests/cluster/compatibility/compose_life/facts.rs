//! Observes the containers of one side: their files, their versions and the answers that they get.
//!
//! The engines and the containers are the witnesses. The managers only tell whether they still have
//! work to do.

use super::hosts::{Hosts, Side};
use super::project::{APP, HealthCheck, Project, Slot};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use swarm_testkit::{Cluster, Request, until};
use swarm_tests::{TIMEOUT, text_at};

/// The values of [`Aspect::State`].
pub(super) const RUNNING: &str = "running";
pub(super) const STOPPED: &str = "stopped";

/// What is compared. A missing file or answer has the empty value.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Aspect {
    State,
    Version,
    Variable,
    /// The last mark in this storage.
    Mark(Storage),
    /// Whether a new container has started before its healthy dependency answered.
    EarlyStart,
    /// The version and the variable of the last migration.
    Schema,
    /// Whether a migration has run since the last mark, and with `old` or `new` anonymous volumes.
    MigrationRun,
    /// The service that answers under this name.
    ServiceName(&'static str),
    /// The slot that answers under this name or address.
    SlotAddress(String),
    /// The slot that answers on 127.0.0.1, on the host of the project's first port.
    Port,
    /// The exit code of a deployment.
    ExitCode,
}

impl Aspect {
    pub(super) fn is_of_network(&self) -> bool {
        matches!(self, Self::ServiceName(_) | Self::SlotAddress(_) | Self::Port)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Storage {
    /// `/dev/shm`, which lasts as long as the program.
    Memory,
    Layer,
    NamedVolume,
    AnonymousVolume,
    ImageVolume,
}

pub(super) type Facts = BTreeMap<(Slot, Aspect), String>;

/// The running containers of a project on one side.
pub(super) struct Containers<'a> {
    cluster: &'a Cluster,
    pub(super) by_slot: BTreeMap<Slot, Container<'a>>,
}

pub(super) struct Container<'a> {
    cluster: &'a Cluster,
    pub(super) host: u8,
    inspection: Value,
}

impl<'a> Containers<'a> {
    pub(super) fn none(hosts: &'a Hosts) -> Self {
        Self { cluster: &hosts.cluster, by_slot: BTreeMap::new() }
    }

    /// Fails while a container starts or stops, or while its health check lags behind.
    pub(super) fn list_settled(hosts: &'a Hosts, side: Side, project: &Project) -> Result<Self> {
        let mut containers = Self::none(hosts);
        for service in &project.services {
            let mut ids = BTreeSet::new();
            for container in list_running(&hosts.cluster, side, &project.name, service.name)? {
                let slot = Slot { service: service.name, number: container.slot_number(side)? };
                container.check_settled(service.check).with_context(|| format!("{slot:?}"))?;
                ids.extend(text_at(&container.inspection, "/Id"));

                let twin = containers.by_slot.insert(slot, container);
                ensure!(twin.is_none(), "{slot:?} has two containers");
            }

            if side == Side::Swarm {
                check_tasks(&hosts.cluster, &format!("{}_{}", project.name, service.name), &ids)?;
            }
        }
        Ok(containers)
    }

    /// `shared` are the slots that run on both sides. Only those ask, and are asked.
    pub(super) fn observe(&self, project: &Project, shared: &[Slot]) -> Result<Facts> {
        let mut facts = Facts::new();
        for slot in self.by_slot.keys() {
            facts.insert((*slot, Aspect::State), RUNNING.to_owned());
        }

        for slot in shared {
            let mut probes = file_probes(project, *slot);
            probes.extend(network_probes(project, shared));
            let script: String =
                probes.iter().map(|(_, command)| format!("echo \"=$({command})\"\n")).collect();
            let output = self.by_slot[slot].run(&script)?;
            ensure!(output.lines().count() == probes.len(), "{script}printed:\n{output}");

            for ((aspect, _), line) in probes.into_iter().zip(output.lines()) {
                let printed = line.trim_start_matches('=');
                let value = match (&aspect, self.find_responder(printed)) {
                    (Aspect::ServiceName(_), Some(responder)) => responder.service.to_owned(),
                    (Aspect::SlotAddress(_), Some(responder)) => format!("{responder:?}"),
                    _ => printed.to_owned(),
                };
                facts.insert((*slot, aspect), value);
            }
        }

        facts.extend(self.observe_ports(project, shared));
        Ok(facts)
    }

    fn observe_ports(&self, project: &Project, shared: &[Slot]) -> Facts {
        let mut facts = Facts::new();
        let mut project_host = None;
        for slot in shared {
            let Some(port) = project.service(slot.service).port else { continue };
            let host = *project_host.get_or_insert(self.by_slot[slot].host);
            let host = self.cluster.host(host);

            let response = host.http_get((Ipv4Addr::LOCALHOST, port), "/");
            let responder =
                response.ok().and_then(|response| self.find_responder(&response.text()));
            let mut value = responder.map(|slot| format!("{slot:?}")).unwrap_or_default();
            if self.cluster.testbed().connect_from_outside((host.ip(), port)).is_ok() {
                value.push_str(", also from outside");
            }
            facts.insert((*slot, Aspect::Port), value);
        }
        facts
    }

    /// A response begins with the host name of its container.
    fn find_responder(&self, response: &str) -> Option<Slot> {
        let hostname = response.split_whitespace().next()?;
        let mut containers = self.by_slot.iter();
        let (slot, _) = containers
            .find(|(_, container)| container.inspection["Config"]["Hostname"] == hostname)?;
        Some(*slot)
    }

    /// Replaces the marks of a slot, and removes the traces of the last step.
    pub(super) fn write_marks(&self, project: &Project, slot: Slot, step: usize) -> Result<()> {
        let mut script = "rm -f /too-early /named/migration".to_owned();
        for storage in storages_of(project, slot) {
            script.push_str(&format!("\necho step {step} >{}", mark_path(storage, slot)));
        }
        self.by_slot[&slot].run(&script).map(drop)
    }
}

fn list_running<'a>(
    cluster: &'a Cluster,
    side: Side,
    project: &str,
    service: &str,
) -> Result<Vec<Container<'a>>> {
    let labels = match side {
        Side::Compose => vec![
            format!("com.docker.compose.project={project}"),
            format!("com.docker.compose.service={service}"),
        ],
        Side::Swarm => vec![format!("com.docker.swarm.service.name={project}_{service}")],
    };
    let filters = json!({"label": labels}).to_string();
    let request = Request::get("/containers/json").query("filters", &filters);

    let mut containers = Vec::new();
    for &host in side.hosts() {
        let engine = cluster.host(host);
        let list = engine.docker_api(&request)?.json()?;
        for entry in list.as_array().context("not a list of containers")? {
            let id = text_at(entry, "/Id").context("a container has no id")?;
            let inspection =
                engine.docker_api(&Request::get(&format!("/containers/{id}/json")))?.json()?;
            containers.push(Container { cluster, host, inspection });
        }
    }
    Ok(containers)
}

/// Fails unless the tasks that should run have exactly the running containers.
fn check_tasks(cluster: &Cluster, service: &str, running: &BTreeSet<String>) -> Result<()> {
    let mut desired = BTreeSet::new();
    for task in cluster.tasks(service)? {
        let status = &task["Status"];
        let has_ended = status["State"] == "complete" || status["State"] == "failed";
        let should_run = task["DesiredState"] == "running" || task["DesiredState"] == "ready";
        if should_run && !has_ended {
            let id = text_at(status, "/ContainerStatus/ContainerID").unwrap_or_default();
            ensure!(running.contains(&id), "{service}.{} does not run: {status}", task["Slot"]);
            desired.insert(id);
        }
    }

    ensure!(desired == *running, "{service} has a container whose task has ended");
    Ok(())
}

fn file_probes(project: &Project, slot: Slot) -> Vec<(Aspect, String)> {
    let mut probes = vec![
        (Aspect::Version, "cat /dev/shm/version".to_owned()),
        (Aspect::Variable, "cat /dev/shm/edits".to_owned()),
        (Aspect::EarlyStart, "ls /too-early".to_owned()),
    ];
    for storage in storages_of(project, slot) {
        probes.push((Aspect::Mark(storage), format!("cat {}", mark_path(storage, slot))));
    }

    if project.has_migration && slot.service == APP {
        probes.push((Aspect::Schema, "cat /named/schema".to_owned()));
        probes.push((Aspect::MigrationRun, "cat /named/migration".to_owned()));
    }
    probes
}

fn network_probes(project: &Project, targets: &[Slot]) -> BTreeMap<Aspect, String> {
    let request = |host: &str| format!("timeout 5 wget -qO- http://{host}:8080/");

    let mut probes = BTreeMap::new();
    for Slot { service, number } in targets {
        probes.insert(Aspect::ServiceName(service), request(service));

        let name = format!("{}-{service}-{number}", project.name);
        for address in [Some(name), project.service(service).address.clone()].into_iter().flatten()
        {
            let command = request(&address);
            probes.insert(Aspect::SlotAddress(address), command);
        }
    }
    probes
}

fn storages_of(project: &Project, slot: Slot) -> Vec<Storage> {
    let service = project.service(slot.service);
    let mut storages = vec![Storage::Memory, Storage::Layer];
    if service.named_volume.is_some() {
        storages.push(Storage::NamedVolume);
    }
    if service.has_anonymous_volume {
        storages.push(Storage::AnonymousVolume);
    }
    if project.images[service.image].declares_volume {
        storages.push(Storage::ImageVolume);
    }
    storages
}

/// Each slot has its own file, because several may share a named volume.
fn mark_path(storage: Storage, slot: Slot) -> String {
    let folder = match storage {
        Storage::Memory => "/dev/shm",
        Storage::Layer => "/var",
        Storage::NamedVolume => "/named",
        Storage::AnonymousVolume => "/anonymous",
        Storage::ImageVolume => "/declared",
    };
    format!("{folder}/{slot:?}")
}

impl Container<'_> {
    /// Runs a script in the container. `docker exec` would cost ten times as much CPU.
    pub(super) fn run(&self, script: &str) -> Result<String> {
        let pid = self.inspection["State"]["Pid"].to_string();
        let arguments = ["--target", &pid, "--mount", "--net", "--pid", "/bin/sh", "-ec", script];
        self.cluster.host(self.host).exec("nsenter", &arguments)?.ok()
    }

    /// Sends a signal that ends the program, and waits for its end.
    pub(super) fn end_program(&self, signal: &str) -> Result<()> {
        let pid = &self.inspection["State"]["Pid"];
        let host = self.cluster.host(self.host);

        host.sh(&format!("kill -{signal} {pid}"))?.ok()?;
        until("the exit", TIMEOUT, || host.sh(&format!("! kill -0 {pid}"))?.ok().map(drop))
    }

    /// The names are `/shop-db-1` and `/shop_db.1.TASK`.
    fn slot_number(&self, side: Side) -> Result<u8> {
        let name = text_at(&self.inspection, "/Name").context("a container has no name")?;
        let number = match side {
            Side::Compose => name.rsplit('-').next(),
            Side::Swarm => name.split('.').nth(1),
        };
        number.and_then(|text| text.parse().ok()).with_context(|| format!("{name} has no number"))
    }

    fn check_settled(&self, check: HealthCheck) -> Result<()> {
        let state = &self.inspection["State"];
        ensure!(state["Status"] == "running", "the container is {}", state["Status"]);

        let files = self.run("ls /dev/shm")?;
        let has_file = |name: &str| files.lines().any(|file| file == name);
        ensure!(has_file("edits"), "the program still starts");

        // One failure makes a container unhealthy. A second one shows that it was not stopped.
        let health = &state["Health"];
        if check == HealthCheck::MissingProgram || has_file("ill") {
            ensure!(health["FailingStreak"].as_u64() >= Some(2), "the check has not failed twice");
        } else if check.can_pass() {
            ensure!(health["Status"] == "healthy", "the container is {}", health["Status"]);
        }
        Ok(())
    }
}
