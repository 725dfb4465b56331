//! Backs up generated stacks and Compose projects, destroys their hosts, and restores them on hosts
//! with other names. Each service must start with its files, unless the run has named it.
//!
//! `make test-long PART=backups` runs it. The projects of `SWARM_ROUND_TRIP_SEEDS=FIRST..END` share
//! one cluster.

mod project;

use anyhow::{Context as _, Result, ensure};
use project::{Images, Project, ROOT};
use serde_json::json;
use std::collections::BTreeSet;
use swarm_testkit::{BUSYBOX, Cluster, Output, Testbed, run_with_timeout};
use swarm_tests::LONG_TIMEOUT;
use swarm_tests::registry::{LOGIN, Registry};
use swarm_tests::scenario::{Check, CheckOrder, Fixture, Scenario};

const SEEDS_VARIABLE: &str = "SWARM_ROUND_TRIP_SEEDS";
const OLD_MANAGER: u8 = 1;
const OLD_WORKER: u8 = 2;
const NEW_MANAGER: u8 = 3;
const NEW_WORKER: u8 = 4;

const CHECKS: &[Check<Sites>] = &[
    ("the run names exactly the incomplete services", the_run_names_omissions),
    ("all other services start on new hosts with their files", services_return),
    ("a rollback and a deployment keep the new hosts", ties_stay),
];

pub(super) fn scenario() -> Option<Scenario> {
    std::env::var_os(SEEDS_VARIABLE)?;
    Some(Scenario::new("round trip", CheckOrder::Sequence, Sites::start, CHECKS))
}

fn the_run_names_omissions(sites: &Sites) -> Result<()> {
    let services = || sites.projects.iter().flat_map(|project| &project.services);

    let run = sites.shell(
        OLD_MANAGER,
        "swarm backup enable file://$PWD/target --key-file key --schedule '0 0 29 2 *' --quiet",
    )?;
    let doctor = sites.shell(OLD_MANAGER, "swarm doctor")?;
    println!("{run}\n{}", sites.run(OLD_MANAGER, "swarm backup ls")?);

    for service in services() {
        let name = &service.name;
        let is_named = run.stderr.contains(&format!("service {name} would lack"));
        let is_problem = doctor.stdout.contains(&format!("service {name} is incomplete"));
        ensure!([is_named, is_problem] == [service.is_incomplete; 2], "{name}: {run}\n{doctor}");
    }
    if services().any(|service| service.is_incomplete) {
        run.fails_with("the backup is incomplete")?;
    } else {
        run.ok()?;
    }
    Ok(())
}

fn services_return(sites: &Sites) -> Result<()> {
    sites.cluster.host(OLD_MANAGER).power_off()?;
    sites.cluster.host(OLD_WORKER).power_off()?;

    // A paused host takes no data, so the command does not wait for the former nodes.
    let restore = "swarm restore file://$PWD/target --key-file key --advertise-addr h3";
    sites.run(NEW_MANAGER, &format!("{restore} --availability pause"))?;
    let token = sites.run(NEW_MANAGER, "swarm join-token --quiet worker")?;
    sites.run(NEW_WORKER, &format!("swarm join --token {token} h3:2377"))?;
    sites.run(
        NEW_MANAGER,
        "swarm node update --availability active h3; swarm node rm --force h1 h2",
    )?;

    for project in &sites.projects {
        sites.expect_files(project, "2")?;
    }
    for host in [NEW_MANAGER, NEW_WORKER] {
        let images = sites.run(host, "docker image ls")?;
        ensure!(!images.contains("of-worker"), "h{host} has got the image of a worker");
    }
    Ok(())
}

fn ties_stay(sites: &Sites) -> Result<()> {
    for project in sites.projects.iter().filter(|project| project.is_compose) {
        let name = &project.name;

        // The operator lets an incomplete service start on an empty folder.
        for service in project.services.iter().filter(|service| service.is_incomplete) {
            let format = "{{(index .Spec.TaskTemplate.ContainerSpec.Mounts 0).Source}}";
            let inspect = format!("swarm service inspect --format '{format}' {}", service.name);
            let path = sites.run(NEW_MANAGER, &inspect)?;
            sites.run(NEW_WORKER, &format!("mkdir -p {path}"))?;
            sites.run(NEW_MANAGER, &format!("mkdir -p {path}; swarm volume forget {path}"))?;
        }

        sites.run(NEW_MANAGER, &format!("swarm stack rollback {name}"))?;
        sites.expect_files(project, "1")?;

        sites.deploy(NEW_MANAGER, project, "3")?;
        sites.expect_files(project, "3")?;
    }
    Ok(())
}

struct Sites {
    cluster: Cluster,
    projects: Vec<Project>,
    _registry: Registry,
}

impl Fixture for Sites {
    fn logs(&self) -> String {
        self.cluster.logs()
    }

    fn testbed(&self) -> Option<&Testbed> {
        Some(self.cluster.testbed())
    }
}

impl Sites {
    fn start() -> Result<Self> {
        let text = std::env::var(SEEDS_VARIABLE)?;
        let (first, end) = text.split_once("..").context("the seeds must be FIRST..END")?;
        let seeds = first.parse::<u64>()?..end.parse()?;

        let cluster = Cluster::up(NEW_WORKER)?.form(1, 1)?;
        let registry = Registry::start_outside(&cluster)?;
        let mut sites = Self { cluster, projects: Vec::new(), _registry: registry };
        for host in OLD_MANAGER..=NEW_WORKER {
            sites.run(host, &format!("mkdir disk{host}; mount --bind disk{host} {ROOT}"))?;
        }

        let images = sites.create_images()?;
        sites.projects.extend(seeds.map(|seed| Project::draw(seed, &images)));
        sites.projects.push(Project::without_data(&images));
        for project in &sites.projects {
            sites.install(project).with_context(|| format!("{:#}", project.file))?;
        }
        Ok(sites)
    }

    fn create_images(&self) -> Result<Images> {
        let registry = format!("{}:5000", self.cluster.testbed().outside_address());
        let build = |host, tag: &str| {
            let commit = format!("docker commit --change 'ENV TAG={tag}'");
            self.run(host, &format!("{commit} $(docker create {BUSYBOX}) {tag}"))
        };

        let images = Images {
            of_registry: format!("{registry}/app:1"),
            of_manager: "of-manager".to_owned(),
            of_worker: "of-worker".to_owned(),
            by_id: build(OLD_WORKER, "by-id")?,
        };
        build(OLD_MANAGER, &images.of_registry)?;
        build(OLD_MANAGER, &images.of_manager)?;
        build(OLD_WORKER, &images.of_worker)?;

        let login = json!({"auths": {registry: {"auth": LOGIN}}});
        self.run(OLD_MANAGER, &format!("mkdir -p .docker; echo '{login}' >.docker/config.json"))?;
        self.run(OLD_MANAGER, &format!("docker push {}", images.of_registry))?;
        Ok(images)
    }

    fn install(&self, project: &Project) -> Result<()> {
        let setup = format!("mkdir {0}; cd {0}; {1}", project.folder(), project.setup.join("; "));
        self.run(OLD_MANAGER, &setup)?;

        if project.is_compose {
            // A rollback returns to this revision.
            self.deploy(OLD_MANAGER, project, "1")?;
        } else {
            self.run(OLD_WORKER, &setup)?;
        }
        self.deploy(OLD_MANAGER, project, "2")?;

        for service in &project.services {
            let name = &service.name;
            for mark in &service.written_marks {
                self.run(
                    OLD_MANAGER,
                    &format!("swarm service exec {name} sh -c 'echo {name} >{mark}'"),
                )?;
            }
        }
        Ok(())
    }

    fn deploy(&self, host: u8, project: &Project, release: &str) -> Result<()> {
        let Project { name, file, is_compose, .. } = project;
        let folder = project.folder();

        let script = format!(
            "mkdir -p {folder}; cd {folder}; echo '{file}' >compose.yaml
            RELEASE={release} swarm stack deploy --compose={is_compose} --with-registry-auth -c compose.yaml {name}"
        );
        self.run(host, &script).map(drop)
    }

    /// Also checks that the tied services of the project have one node.
    fn expect_files(&self, project: &Project, release: &str) -> Result<()> {
        for service in project.services.iter().filter(|service| !service.is_incomplete) {
            let name = &service.name;
            let exec = format!("swarm service exec {name}");

            self.cluster.until(&format!("release {release} of {name}"), LONG_TIMEOUT, || {
                let script =
                    format!("{exec} sh -c 'echo $RELEASE' || swarm service ps --no-trunc {name}");
                let running = self.run(NEW_MANAGER, &script)?;
                ensure!(running == release, "{running}");
                Ok(())
            })?;

            for mark in &service.marks {
                let text = self.run(NEW_MANAGER, &format!("{exec} cat {mark}"))?;
                ensure!(text == *name, "{mark} of {name} has {text:?}");
            }
        }

        for file in &project.host_files {
            let test = format!("test -f {file}");
            self.run(NEW_MANAGER, &test).or_else(|_| self.run(NEW_WORKER, &test))?;
        }

        let inspect = format!("swarm service inspect $(swarm stack services -q {})", project.name);
        let specs = self.run(NEW_MANAGER, &inspect)?;
        let ties =
            BTreeSet::from_iter(specs.split('"').filter(|text| text.starts_with("node.id==")));
        ensure!(ties.len() == usize::from(project.is_compose), "{} has {ties:?}", project.name);

        // The tie still names the lost node, so each tied service shows its home.
        let has_home = specs.contains("\"Homes\"");
        ensure!(has_home == project.is_compose, "{} has these specs: {specs}", project.name);
        Ok(())
    }

    fn run(&self, host: u8, script: &str) -> Result<String> {
        self.shell(host, script)?.ok()
    }

    /// Runs in the home directory, which all hosts share.
    fn shell(&self, host: u8, script: &str) -> Result<Output> {
        let mut command = self.cluster.host(host).command("sh");
        command.args(["-ec", &format!("cd; {script}")]);
        command.env("DOCKER_HOST", self.cluster.agent(host).url());
        run_with_timeout(command, LONG_TIMEOUT, None)
    }
}
