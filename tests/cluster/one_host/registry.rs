//! Tests a registry that requires a password. The credentials reach the nodes that need them and
//! appear nowhere else.

use std::fs;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use swarm_testkit::{AgentOptions, Cluster, Host, Output, Request, SLEEP, Testbed, run};
use swarm_tests::registry::{
    HTPASSWD, LOGIN, PASSWORD, Registry, address, config_dir, image, write_config,
};
use swarm_tests::scenario::{CheckOrder, Fixture, Scenario};
use swarm_tests::services::{
    expect_failure, expect_fields, remove, service, swarm, swarm_stdout, words,
};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT, text_at};

use super::image_sharing::{build, sh, wait_for_version};
use crate::operations::metrics::expect_metric;

/// `{"username":"me","password":"secret?~"}`
const AUTH_HEADER: &str = "eyJ1c2VybmFtZSI6Im1lIiwicGFzc3dvcmQiOiJzZWNyZXQ_fiJ9";
/// The host that runs the tasks. The registry is on the first host.
const WORKER: u8 = 2;

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new(
        "private registry",
        CheckOrder::Sequence,
        Setup::up,
        &[
            ("without credentials", |setup| without_credentials(&setup.cluster)),
            ("our client", |setup| with_our_client(&setup.cluster)),
            ("the metrics count the pull", |setup| {
                expect_metric(
                    &setup.cluster,
                    WORKER,
                    "/metrics",
                    "swarm_image_pull_seconds_count",
                    |pulls| pulls >= 1.0,
                )
                .map(drop)
            }),
            ("the docker client", |setup| with_the_docker_client(&setup.cluster)),
            ("a credential helper", |setup| with_a_credential_helper(&setup.cluster)),
            ("a stack", |setup| stack(&setup.cluster)),
            ("distribution", |setup| distribution(&setup.cluster)),
            ("a build on a private base image", |setup| build_on_a_private_base(&setup.cluster)),
            ("a stored login and a helper on the manager", |setup| stored_logins(&setup.cluster)),
            ("a revoked login hides no credentials", |setup| revoked_login(&setup.cluster)),
            ("an expired login", |setup| expired_login(&setup.cluster)),
            ("no plaintext credentials", |setup| no_plaintext_credentials(&setup.cluster)),
        ],
    )]
}

/// A cluster and a registry on its first host.
struct Setup {
    cluster: Cluster,
    _registry: Registry,
}

impl Setup {
    fn up() -> Result<Self> {
        let options = |host: &Host| {
            let path = format!("{}/helped:{}", host.dir().display(), Host::path());
            AgentOptions { env: vec![("PATH".to_owned(), path)], ..AgentOptions::with_metrics() }
        };
        let cluster = Cluster::with_options(Testbed::up(2)?, options)?.form(1, 1)?;
        let registry = Registry::start(&cluster)?;
        registry.push_images(&cluster)?;
        Ok(Self { cluster, _registry: registry })
    }
}

impl Fixture for Setup {
    fn logs(&self) -> String {
        self.cluster.logs()
    }

    fn testbed(&self) -> Option<&swarm_testkit::Testbed> {
        Some(self.cluster.testbed())
    }
}

/// Removes the image from the worker, so that it has to be pulled.
fn remove_image_from_worker(cluster: &Cluster) -> Result<()> {
    let host = cluster.host(WORKER);
    cluster.until("no image on the worker", TIMEOUT, || {
        // The containerd store keeps the name of a pull as it was, also with a tag and a digest.
        let images = host.docker_api(&Request::get("/images/json"))?.json()?;
        let names: Vec<_> = (images.as_array().into_iter().flatten())
            .flat_map(|image| [&image["RepoTags"], &image["RepoDigests"]])
            .flat_map(|names| names.as_array().into_iter().flatten())
            .filter_map(|name| name.as_str())
            .filter(|name| name.starts_with(&address(cluster)))
            .collect();

        for name in &names {
            host.docker(&["rmi", "--force", name])?;
        }
        ensure!(names.is_empty(), "{names:?}");
        Ok(())
    })
}

/// Runs our client with the login.
pub(crate) fn with_login(cluster: &Cluster, line: &str) -> Result<Output> {
    swarm(cluster, &format!("--config {} {line}", config_dir(cluster, "login").display()))
}

const ON_WORKER: &str = "--detach --constraint node.hostname==h2 --restart-delay 100ms";

fn without_credentials(cluster: &Cluster) -> Result<()> {
    let image = image(cluster, "1");
    let created = with_login(
        cluster,
        &format!("service create --name denied {ON_WORKER} --restart-condition none {image}"),
    )?;
    ensure!(
        created
            .stderr
            .contains(&format!("image {image} could not be accessed on a registry to record")),
        "{created}"
    );
    created.ok()?;
    cluster.until("a task that reports the reason", TIMEOUT, || {
        let tasks = cluster.tasks("denied")?;
        let err = tasks.first().and_then(|task| text_at(task, "/Status/Err")).unwrap_or_default();
        ensure!(
            err.starts_with(&format!(
                "no basic auth credentials: No such image: {image} (pull failed: "
            )),
            "{err:?}"
        );
        Ok(())
    })?;
    remove(cluster, &["denied"])
}

fn with_our_client(cluster: &Cluster) -> Result<()> {
    let first = image(cluster, "1");
    let second = image(cluster, "2");
    with_login(
        cluster,
        &format!("service create --name ours --with-registry-auth {ON_WORKER} {first}"),
    )?
    .ok()?;
    cluster.wait_running("ours", 1, TIMEOUT)?;
    let is_pinned = || -> Result<()> {
        let stored = service(cluster, "ours")?;
        let pinned = text_at(&stored, "/Spec/TaskTemplate/ContainerSpec/Image").unwrap_or_default();
        ensure!(pinned.starts_with(&format!("{first}@sha256:")), "{pinned}");
        let platform = json!([{"Architecture": "amd64", "OS": "linux"}]);
        expect_fields(&stored, &json!({"/Spec/TaskTemplate/Placement/Platforms": platform}))
    };
    is_pinned()?;
    // An update without `--with-registry-auth` keeps the stored credentials, which also work for
    // another image.
    remove_image_from_worker(cluster)?;
    with_login(
        cluster,
        &format!("service update --detach --no-resolve-image --image {second} ours"),
    )?
    .ok()?;
    cluster.until("the other image", TIMEOUT, || {
        let tasks = cluster.wait_running("ours", 1, TIMEOUT)?;
        let image = text_at(&tasks[0], "/Spec/ContainerSpec/Image");
        ensure!(image.as_deref() == Some(&*second), "{image:?}");
        Ok(())
    })?;
    // Updates also resolve the digest by default.
    with_login(
        cluster,
        &format!("service update --detach --with-registry-auth --image {first} ours"),
    )?
    .ok()?;
    is_pinned()?;
    remove(cluster, &["ours"])
}

fn with_the_docker_client(cluster: &Cluster) -> Result<()> {
    remove_image_from_worker(cluster)?;
    let config = config_dir(cluster, "login").display().to_string();
    let image = image(cluster, "1");
    let line = format!(
        "--config {config} service create --name dockers --with-registry-auth {ON_WORKER} {image}"
    );
    let args = words(&line);
    cluster.docker(1, &args.iter().map(String::as_str).collect::<Vec<_>>())?.ok()?;
    cluster.wait_running("dockers", 1, TIMEOUT)?;
    let pinned = text_at(&service(cluster, "dockers")?, "/Spec/TaskTemplate/ContainerSpec/Image")
        .unwrap_or_default();
    ensure!(pinned.starts_with(&format!("{image}@sha256:")), "{pinned}");
    // The agent pins for the client that does not, also after the tag has moved.
    let moving = self::image(cluster, "moving");
    let mut digests = Vec::new();
    for source in [SLEEP, swarm_testkit::WEB_1] {
        cluster
            .host(1)
            .sh(&format!(
                "export DOCKER_HOST={}; docker tag {source} {moving} && docker --config {config} push {moving} && docker rmi {moving}",
                cluster.host(1).docker_url()
            ))?
            .ok()?;
        update_like_docker_29(cluster, "dockers", &moving, AUTH_HEADER)?;
        digests.push(
            stored_image(cluster, "dockers")?
                .strip_prefix(&format!("{moving}@"))
                .context("the update has no digest")?
                .to_owned(),
        );
    }
    ensure!(digests[0] != digests[1], "{digests:?}");
    let response = update_like_docker_29(cluster, "dockers", &moving, "")?;
    ensure!(response.contains("could not be accessed on a registry"), "{response}");
    ensure!(
        stored_image(cluster, "dockers")?.ends_with(&digests[1]),
        "a failed lookup dropped the pin"
    );
    remove(cluster, &["dockers"])
}

/// Sends the request of `docker service update --image`, which has no digest from version 29 on.
/// Returns the response.
pub(crate) fn update_like_docker_29(
    cluster: &Cluster,
    name: &str,
    image: &str,
    auth: &str,
) -> Result<String> {
    let mut stored = service(cluster, name)?;
    stored["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] = image.into();
    stored["Spec"]["UpdateConfig"] = json!({"Parallelism": 0});
    let request = Request::post(
        &format!("/services/{name}/update?version={}", stored["Version"]["Index"]),
        &stored["Spec"],
    );
    cluster
        .api(
            1,
            &request
                .header("User-Agent", "Docker-Client/29.5.2 (linux)")
                .header("X-Registry-Auth", auth),
        )?
        .ok()
}

fn with_a_credential_helper(cluster: &Cluster) -> Result<()> {
    remove_image_from_worker(cluster)?;
    write_config(cluster, "helped", &json!({"credHelpers": {address(cluster): "bed"}}))?;
    let dir = config_dir(cluster, "helped");
    let program = dir.join("docker-credential-bed");
    fs::write(
        &program,
        format!(
            "#!/bin/sh\ncat >/dev/null\necho '{{\"Username\": \"me\", \"Secret\": \"{PASSWORD}\"}}'\n"
        ),
    )?;
    run(command("chmod", &["+x", &program.display().to_string()]))?.ok()?;
    let mut client = cluster.agent(1).swarm_command()?;
    client.env("PATH", format!("{}:/usr/sbin:/usr/bin:/sbin:/bin", dir.display()));
    let line = format!(
        "--config {} service create --name helped --with-registry-auth {ON_WORKER} {}",
        dir.display(),
        image(cluster, "1")
    );
    client.args(words(&line));
    run(client)?.ok()?;
    cluster.wait_running("helped", 1, TIMEOUT)?;
    remove(cluster, &["helped"])
}

fn command(program: &str, args: &[&str]) -> std::process::Command {
    let mut command = std::process::Command::new(program);
    command.args(args);
    command
}

fn stack(cluster: &Cluster) -> Result<()> {
    remove_image_from_worker(cluster)?;
    let file = cluster.host(1).dir().join("stack.yml");
    let placement = json!({"constraints": ["node.hostname==h2"]});
    let compose = json!({"services": {"web": {"image": image(cluster, "2"), "deploy": {"placement": placement}}}});
    fs::write(&file, compose.to_string())?;
    let file = file.display();
    with_login(
        cluster,
        &format!("stack deploy --detach --with-registry-auth --compose-file {file} private"),
    )?
    .ok()?;
    cluster.wait_running("private_web", 1, TIMEOUT)?;
    let pinned =
        text_at(&service(cluster, "private_web")?, "/Spec/TaskTemplate/ContainerSpec/Image")
            .unwrap_or_default();
    ensure!(pinned.contains("@sha256:"), "{pinned}");
    // The image is unchanged, so the client does not contact the registry.
    with_login(
        cluster,
        &format!("stack deploy --detach --resolve-image changed --compose-file {file} private"),
    )?
    .ok()?;
    let kept = text_at(&service(cluster, "private_web")?, "/Spec/TaskTemplate/ContainerSpec/Image")
        .unwrap_or_default();
    ensure!(kept == pinned, "{kept}");
    expect_failure(
        cluster,
        &format!("stack deploy --resolve-image sometimes --compose-file {file} private"),
        125,
        "sometimes",
    )?;
    swarm(cluster, "stack rm private")?.ok()?;
    Ok(())
}

fn log_in(cluster: &Cluster, flags: &str, password: &str) -> Result<Output> {
    sh(
        cluster,
        1,
        &format!(
            "echo '{password}' | $SWARM registry login {flags} --username me --password-stdin {}",
            address(cluster)
        ),
    )
}

fn stored_image(cluster: &Cluster, name: &str) -> Result<String> {
    text_at(&service(cluster, name)?, "/Spec/TaskTemplate/ContainerSpec/Image").context("no image")
}

/// No client has credentials. An earlier check has written the helper.
fn stored_logins(cluster: &Cluster) -> Result<()> {
    let registry = address(cluster);
    let pull = |name: &str| {
        remove_image_from_worker(cluster)?;
        let line = format!("service create --name {name} {ON_WORKER} {}", image(cluster, "1"));
        cluster.docker(1, &line.split(' ').collect::<Vec<_>>())?.ok()?;
        ensure!(
            stored_image(cluster, name)?.contains("@sha256:"),
            "the look-up of {name} has failed"
        );
        cluster.wait_running(name, 1, TIMEOUT)?;
        remove(cluster, &[name])
    };
    log_in(cluster, "", "wrong")?.fails_with("refuses the login")?;
    log_in(cluster, "", PASSWORD)?.ok()?;
    pull("stored")?;
    swarm_stdout(cluster, &format!("registry login --helper bed {registry}"))?;
    pull("renewed")?;
    let listed = swarm_stdout(
        cluster,
        "registry ls --format {{.Registry}},{{.Username}},{{.Helper}},{{.Error}}",
    )?;
    ensure!(listed.trim() == format!("{registry},,bed,"), "{listed}");
    swarm_stdout(cluster, &format!("registry logout {registry}")).map(drop)
}

/// The cluster stores the login of a second account, which the registry then removes.
fn revoked_login(cluster: &Cluster) -> Result<()> {
    let registry = address(cluster);
    let htpasswd = cluster.host(1).dir().join("registry/htpasswd");
    fs::write(&htpasswd, HTPASSWD.replace("me:", "former:"))?;
    let login = format!("registry login --username former --password-stdin {registry}");
    sh(cluster, 1, &format!("echo '{PASSWORD}' | $SWARM {login}"))?.ok()?;
    fs::write(&htpasswd, HTPASSWD)?;
    remove_image_from_worker(cluster)?;

    let create = format!("service create {ON_WORKER} --restart-condition none");
    with_login(
        cluster,
        &format!("{create} --name own --with-registry-auth {}", image(cluster, "1")),
    )?
    .ok()?;
    swarm_stdout(cluster, &format!("{create} --name bare {}", image(cluster, "unknown")))?;

    cluster.wait_running("own", 1, TIMEOUT)?;
    cluster.until("an error that names the attempts", TIMEOUT, || {
        let error = swarm_stdout(cluster, "service ps --no-trunc --format {{.Error}} bare")?;
        ensure!(
            error.contains("tried the login of the cluster (") && error.contains("then no login ("),
            "{error}"
        );
        Ok(())
    })?;

    swarm_stdout(cluster, &format!("registry logout {registry}"))?;
    remove(cluster, &["own", "bare"])
}

/// The registry revokes the password after a deployment whose image only the worker has.
fn expired_login(cluster: &Cluster) -> Result<()> {
    let image = image(cluster, "own");
    build(cluster, WORKER, "own", 1)?;
    let config = config_dir(cluster, "login").display().to_string();
    sh(cluster, WORKER, &format!("$DOCKER tag own {image}; $DOCKER --config {config} push {image}; $DOCKER rmi own {image}"))?.ok()?;
    let deploy = |client: &str, hosts: &str| {
        let settings = json!({"mode": "global", "placement": {"constraints": [format!("node.hostname{hosts}")]}});
        let file =
            json!({"version": "3.8", "services": {"web": {"image": image, "deploy": settings}}});
        sh(cluster, 1, &format!("echo '{file}' | {client} -c - ci"))?.ok()
    };
    deploy(
        &format!("$SWARM --config {config} stack deploy --detach --with-registry-auth"),
        "==h2",
    )?;
    wait_for_version(cluster, "ci_web", 1, 1)?;
    cluster.until("the record of the manifest", TIMEOUT, || {
        let log = fs::read_to_string(cluster.agent(1).state_dir().join("manager.log"))?;
        log.lines()
            .find(|line| line.contains("recorded the manifest") && line.contains("ci_web"))
            .map(drop)
            .context("no record")
    })?;
    let spec = service(cluster, "ci_web")?["Spec"]["TaskTemplate"].clone();
    let containers = cluster.containers("ci_web")?;
    let htpasswd = cluster.host(1).dir().join("registry/htpasswd");
    fs::write(&htpasswd, HTPASSWD.replace("me:", "other:"))?;

    deploy("$SWARM stack deploy --detach", "==h2")?;
    ensure!(
        service(cluster, "ci_web")?["Spec"]["TaskTemplate"] == spec,
        "the deployment has changed the service"
    );
    for client in ["$DOCKER stack deploy", "$NEW_DOCKER stack deploy --detach"] {
        deploy(client, "==h2")?;
    }
    sh(cluster, 1, &format!("$SWARM service update -d --image {image} ci_web && $DOCKER service update -d --image {image} ci_web"))?
        .ok()?;
    let updated = &service(cluster, "ci_web")?["Spec"]["TaskTemplate"];
    for pointer in ["/ContainerSpec/Image", "/Placement/Platforms"] {
        ensure!(updated.pointer(pointer) == spec.pointer(pointer), "{updated}");
    }

    // A new leader checks at once.
    cluster.agent(1).manager().context("no manager")?.kill()?;
    let has_problem = || {
        Ok::<_, anyhow::Error>(
            swarm(cluster, "doctor")?.stdout.contains("swarm registry login --stack ci"),
        )
    };
    cluster.until("the problem", LONG_TIMEOUT, || {
        has_problem()?.then_some(()).context("no problem")
    })?;
    ensure!(cluster.containers("ci_web")? == containers, "a task was replaced");
    deploy("$SWARM stack deploy --detach", "!=none")?;
    wait_for_version(cluster, "ci_web", 2, 1)?;

    let containers = cluster.containers("ci_web")?;
    fs::write(&htpasswd, HTPASSWD)?;
    log_in(cluster, "--stack ci", PASSWORD)?.ok()?;
    cluster.until("the end of the problem", TIMEOUT, || {
        (!has_problem()?).then_some(()).context("the problem lasts")
    })?;
    ensure!(cluster.containers("ci_web")? == containers, "the login has replaced a task");
    remove(cluster, &["ci_web"])
}

/// The agent and the engine return the same responses.
fn distribution(cluster: &Cluster) -> Result<()> {
    let path = format!("/distribution/{}/json", image(cluster, "1"));
    let denied = cluster.api(1, &Request::get(&path))?;
    let engine = cluster.host(1).docker_api(&Request::get(&path))?;
    ensure!(denied.status == engine.status && denied.status >= 400, "{denied} and {engine}");
    let response =
        cluster.api(1, &Request::get(&path).header("X-Registry-Auth", AUTH_HEADER))?.json()?;
    let digest = text_at(&response, "/Descriptor/digest").unwrap_or_default();
    ensure!(digest.starts_with("sha256:"), "{response}");
    Ok(())
}

/// No agent file, manager file or API response contains the password or its encoded header.
fn no_plaintext_credentials(cluster: &Cluster) -> Result<()> {
    let image = image(cluster, "1");
    with_login(
        cluster,
        &format!("service create --name sealed --with-registry-auth {ON_WORKER} {image}"),
    )?
    .ok()?;
    cluster.wait_running("sealed", 1, TIMEOUT)?;
    let shown =
        format!("{}{}", service(cluster, "sealed")?, cluster.query(&Request::get("/tasks"))?);
    for secret in [PASSWORD, "c2VjcmV0P34", "c2VjcmV0P_", "ZWNyZXQ", "eyJwYXNzd29yZCI6"] {
        ensure!(!shown.contains(secret), "the API shows {secret}");
        for number in [1, WORKER] {
            let agent = cluster.agent(number);
            let paths = format!("{} {}", agent.state_dir().display(), agent.log().display());
            let found = cluster.host(number).sh(&format!("grep -rlaF -e '{secret}' {paths}"))?;
            ensure!(found.code() == Some(1), "{secret} is in a file of h{number}: {found}");
        }
    }
    remove(cluster, &["sealed"])
}

/// The BuildKit of Docker 20.10 ignores a subnet in `--insecure-registry`, but uses plain HTTP on
/// the loopback address.
fn build_on_a_private_base(cluster: &Cluster) -> Result<()> {
    write_config(cluster, "build-login", &json!({"auths": {"127.0.0.1:5000": {"auth": LOGIN}}}))?;
    let section = json!({"pull": true, "dockerfile_inline": "FROM 127.0.0.1:5000/private:1\nCOPY stack.yml /"});
    let file = json!({"services": {"app": {"build": section, "deploy": {"replicas": 0}}}});
    let dir = cluster.host(1).dir().join("source");
    fs::create_dir(&dir)?;
    fs::write(dir.join("stack.yml"), file.to_string())?;
    let plan = |flags: &str| {
        sh(cluster, 1, &format!("$SWARM {flags} stack plan --build -c source/stack.yml built"))
    };
    let refused = plan("")?;
    ensure!(refused.code() == Some(1) && refused.stderr.contains("failed to build"), "{refused}");
    let built = plan("--config build-login")?;
    ensure!(built.code() == Some(2), "{built}");
    Ok(())
}
