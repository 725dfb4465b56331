//! Runs the two sides and their registry.

use super::project::{Image, Project, VERSIONS};
use crate::compatibility::compose_app::TOOLS_VARIABLE;
use anyhow::{Context, Result};
use serde_json::json;
use std::fs;
use std::path::Path;
use std::time::Duration;
use swarm_testkit::{
    BUSYBOX, Cluster, DockerRelease, Host, Output, Request, Response, Testbed, run_with_timeout,
};
use swarm_tests::registry::{LOGIN, Registry};
use swarm_tests::scenario::Fixture;
use swarm_tests::{LONG_TIMEOUT, text_at};

pub(super) const MANAGER: u8 = 1;
pub(super) const WORKER: u8 = 2;
/// This host is not in the swarm.
const COMPOSE_HOST: u8 = 3;

/// After two failures of a slot, a deployment verifies it for up to five minutes.
const CLIENT_TIMEOUT: Duration = LONG_TIMEOUT.saturating_add(Duration::from_secs(300));

const REGISTRY_PORT: u16 = 5000;
/// Has each version of the image, with and without a `VOLUME`. No project names it.
const TEMPLATES: &str = "templates";
const MANIFEST_TYPE: &str = "application/vnd.docker.distribution.manifest.v2+json";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Compose,
    Swarm,
}

impl Side {
    pub(super) fn hosts(self) -> &'static [u8] {
        match self {
            Self::Compose => &[COMPOSE_HOST],
            Self::Swarm => &[MANAGER, WORKER],
        }
    }
}

pub(super) struct Hosts {
    pub(super) cluster: Cluster,
    _registry: Registry,
}

impl Fixture for Hosts {
    /// The lives wait for each other at each reboot, so their longest deployments add up.
    const CHECK_TIMEOUT: Duration = Duration::from_secs(3600);

    fn logs(&self) -> String {
        self.cluster.logs()
    }

    fn testbed(&self) -> Option<&Testbed> {
        Some(self.cluster.testbed())
    }
}

impl Hosts {
    pub(super) fn start() -> Result<Self> {
        let cluster = Cluster::up(COMPOSE_HOST)?.form(1, 1)?;
        cluster.agent(COMPOSE_HOST).stop()?;
        cluster.host(COMPOSE_HOST).stop_dockerd()?;
        start_newest_engine(cluster.host(COMPOSE_HOST))?;

        let registry = Registry::start_outside(&cluster)?;
        let hosts = Self { cluster, _registry: registry };

        // All hosts have this home folder.
        let settings = hosts.cluster.testbed().dir().join("home/.docker");
        let login = json!({"auths": {hosts.registry_address(): {"auth": LOGIN}}});
        fs::create_dir_all(&settings)?;
        fs::write(settings.join("config.json"), login.to_string())?;

        hosts.push_templates()?;
        Ok(hosts)
    }

    fn push_templates(&self) -> Result<()> {
        let repository = format!("{}/{TEMPLATES}", self.registry_address());
        self.run_docker(&["create", "--name=template", BUSYBOX])?;

        for version in 1..=VERSIONS {
            let variable = format!("--change=ENV VERSION={version}");
            let plain = format!("{repository}:{}", template_tag(version, false));
            let with_volume = format!("{repository}:{}", template_tag(version, true));
            let volume = "--change=VOLUME /declared";
            self.run_docker(&["commit", &variable, "template", &plain])?;
            self.run_docker(&["commit", &variable, volume, "template", &with_volume])?;
        }

        self.run_docker(&["push", "--all-tags", &repository])
    }

    /// The newest engine may refuse the API version of the oldest client.
    fn run_docker(&self, arguments: &[&str]) -> Result<()> {
        let host = self.cluster.host(COMPOSE_HOST);
        let mut command = host.docker_command(&DockerRelease::Newest.client()?, &host.docker_url());
        command.args(arguments);
        run_with_timeout(command, LONG_TIMEOUT, None)?.ok().map(drop)
    }

    pub(super) fn registry_address(&self) -> String {
        format!("{}:{REGISTRY_PORT}", self.cluster.testbed().outside_address())
    }

    /// Points the tag at its version. `docker push` would also move the tag of an engine.
    pub(super) fn publish(&self, image: &Image) -> Result<()> {
        let Image { repository, tag, .. } = image;
        let template = template_tag(image.version, image.declares_volume);
        let download = Request::get(&format!("/v2/{TEMPLATES}/manifests/{template}"));
        let response = self.ask_registry(download.header("Accept", MANIFEST_TYPE))?;

        let manifest = response.json()?;
        let layers = manifest["layers"].as_array().context("the manifest has no layers")?;
        for blob in layers.iter().chain([&manifest["config"]]) {
            let digest = text_at(blob, "/digest").context("a blob has no digest")?;
            let upload = Request::new("POST", &format!("/v2/{repository}/blobs/uploads/"));
            self.ask_registry(upload.query("mount", &digest).query("from", TEMPLATES))?.ok()?;
        }

        let upload = Request::new("PUT", &format!("/v2/{repository}/manifests/{tag}"));
        self.ask_registry(upload.raw_body(MANIFEST_TYPE, response.body))?.ok().map(drop)
    }

    fn ask_registry(&self, request: Request) -> Result<Response> {
        let testbed = self.cluster.testbed();
        let stream = testbed.connect_from_outside((testbed.outside_address(), REGISTRY_PORT))?;
        request.header("Authorization", &format!("Basic {LOGIN}")).send(stream, "registry")
    }

    pub(super) fn deploy(&self, side: Side, project: &Project, pulls: bool) -> Result<Output> {
        let mut arguments = match side {
            Side::Compose => vec!["up", "--detach"],
            Side::Swarm => {
                vec!["stack", "deploy", "--compose", "--with-registry-auth", &project.name]
            }
        };
        match side {
            Side::Compose if pulls => arguments.push("--pull=always"),
            Side::Swarm if pulls => arguments.push("--pull"),
            _ => {}
        }

        self.run_client(side, project, &arguments)
    }

    pub(super) fn remove(&self, project: &Project) -> Result<()> {
        self.run_client(Side::Compose, project, &["down"])?.ok()?;
        self.run_client(Side::Swarm, project, &["stack", "rm", &project.name])?.ok().map(drop)
    }

    /// Runs the client of a side in a folder with the present file of the project.
    fn run_client(&self, side: Side, project: &Project, arguments: &[&str]) -> Result<Output> {
        let host = self.cluster.host(side.hosts()[0]);
        let folder = host.dir().join(&project.name);
        let file = project.compose_file(&self.registry_address());
        fs::create_dir_all(&folder)?;
        fs::write(folder.join("compose.yaml"), file.to_string())?;

        let mut command = host.command("env");
        command.arg("--chdir").arg(&folder);
        match side {
            Side::Compose => {
                let tools = std::env::var(TOOLS_VARIABLE).context(TOOLS_VARIABLE)?;
                let program = Path::new(&tools).join("docker-compose");
                command.env("DOCKER_HOST", host.docker_url()).arg(program)
            }
            Side::Swarm => {
                command.env("DOCKER_HOST", self.cluster.agent(MANAGER).url()).arg("swarm")
            }
        };

        command.args(arguments);
        run_with_timeout(command, CLIENT_TIMEOUT, None)
    }

    /// Cuts the power of `nodes` and of the host of Compose, and boots them again.
    pub(super) fn reboot(&self, nodes: &[u8]) -> Result<()> {
        let compose_host = self.cluster.host(COMPOSE_HOST);
        compose_host.power_off()?;
        for node in nodes {
            self.cluster.host(*node).power_off()?;
        }

        compose_host.power_on_without_dockerd()?;
        start_newest_engine(compose_host)?;
        for node in nodes {
            self.cluster.host(*node).power_on()?;
            self.cluster.agent(*node).start_again()?;
        }
        self.cluster.wait_ready(1, 1)
    }
}

fn start_newest_engine(host: &Host) -> Result<()> {
    host.start_dockerd_from(Some(&DockerRelease::Newest.engine_dir()?), &[])
}

fn template_tag(version: u8, declares_volume: bool) -> String {
    if declares_volume { format!("{version}-volume") } else { version.to_string() }
}
