//! Tests `stack deploy --build`. The scenarios `image sharing` and `private registry` test the
//! containerd store and a private base image.

use anyhow::{Result, ensure};
use swarm_testkit::{BUSYBOX, Cluster, Output, SLEEP, run_with_timeout};
use swarm_tests::services::{service, swarm_stdout};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT};

use super::{TestStack, expect_exit};
use crate::one_host::image_sharing::wait_for_version;

const THREE_SERVICES: &str = "
services:
  app:
    build: &build {target: app, args: {FILE: version}, labels: [team=shop], network: none, secrets: [token]}
    deploy: {mode: global, update_config: {parallelism: 0, monitor: 1ms}, rollback_config: {parallelism: 0, monitor: 1ms}}
  named: {build: *build, image: 'registry.invalid/app:1', deploy: {replicas: 0}}
  user: {image: 'registry.invalid/app:1', deploy: {replicas: 0}}
secrets:
  token: {file: token}
";
const STEPS: &str = r#"
ARG FILE
COPY --chmod=444 $FILE /version
RUN --mount=type=secret,id=token grep -q abc /run/secrets/token && echo "checking $(cat /version)" && grep -q '[0-9]' /version
FROM app
RUN false
"#;
const IDLE_SERVICE: &str = "services: {app: {build: source, deploy: {replicas: 0}}}";

pub(super) fn a_source_folder_runs_on_all_nodes(cluster: &Cluster) -> Result<()> {
    let stack = TestStack::new(cluster, "built")?;
    stack.write("token", "abc")?;
    stack.write("Dockerfile", &format!("FROM {SLEEP} AS app\nLABEL build=built{STEPS}"))?;
    expect_exit(&stack.deploy(THREE_SERVICES, "")?, 1, &["service app", "--build"])?;
    let deploy = |version, flags| {
        stack.write("version", version)?;
        stack.swarm(&format!("stack deploy {flags} -c stack.yml built"))
    };
    expect_exit(
        &deploy("1", "--build")?,
        0,
        &["Building built_app:latest, built_named:latest\n", "checking 1"],
    )?;
    wait_for_version(cluster, "built_app", 3, 1)?;

    let specs = || {
        ["built_app", "built_named", "built_user"]
            .into_iter()
            .map(|name| Ok(service(cluster, name)?["Spec"].clone()))
            .collect::<Result<Vec<_>>>()
    };
    let first = specs()?;
    ensure!(
        first[1]["TaskTemplate"]["ContainerSpec"] == first[2]["TaskTemplate"]["ContainerSpec"],
        "{first:?}"
    );
    expect_exit(&deploy("1", "--build")?, 0, &["CACHED"])?;
    expect_exit(&stack.swarm("stack plan -c stack.yml built")?, 0, &[])?;
    expect_exit(
        &deploy("broken", "--build --quiet")?,
        1,
        &["failed to build built_app", "checking broken"],
    )?;
    expect_exit(&deploy("2", "")?, 0, &["app: keeps its deployed build"])?;
    expect_exit(
        &stack.swarm("stack plan --build --out saved -c stack.yml built")?,
        2,
        &["built_app:latest@sha256:"],
    )?;
    ensure!(specs()? == first);

    expect_exit(&stack.swarm("stack deploy --plan saved built")?, 0, &[])?;
    wait_for_version(cluster, "built_app", 3, 2)?;
    stack.docker("image prune --force")?.ok()?;

    // Only the history of the stack needs the first build. The label spares the other checks.
    let prune = |host, kind, flags: &[&str]| {
        let line = [&[kind, "prune", "--force", "--filter", "label=build=built"], flags].concat();
        cluster.docker(host, &line)?.ok()
    };
    for host in 1..=3 {
        prune(host, "container", &[])?;
        prune(host, "image", &["--all"])?;
    }
    let kept = stack.swarm("system prune --all --force --filter label=build=built")?;
    expect_exit(&kept, 0, &["Kept Images:", "a rollback needs it"])?;

    expect_exit(&stack.swarm("stack rollback --to 1 built")?, 0, &[])?;
    wait_for_version(cluster, "built_app", 3, 1)
}

pub(super) fn the_context_equals_that_of_the_docker_cli(cluster: &Cluster) -> Result<()> {
    let stack = TestStack::new(cluster, "ignoring")?;
    let files = r#"mkdir source; cd source; long=$(printf '%0120d' 0)
        for dir in . a a/b a/b/c docs docs/old logs $long; do
            mkdir -p $dir/empty; for file in .env x.md y.log z1 z22 'q r' '#n' '[k]'; do echo $dir >"$dir/$file"; done
        done
        ln -s ./a//b/ link; ln -s /missing/$long dangling; chmod 750 a z1; chown 7:7 z22"#;
    sh(&stack, files)?.ok()?;
    stack.write("source/Dockerfile", &format!("FROM {BUSYBOX}\nCOPY . /context\n"))?;
    for (file, patterns) in [
        (
            ".dockerignore",
            "\u{feff}*.md\r\n#n\n  /logs/  \n**/z?\n*/*/.env\n./docs/../q r\n../z22\n\\[k\\]\na/**/y.log\n.dockerignore",
        ),
        (".dockerignore", "*\n!Dockerfile\n! a/b\na/b/c\n!a/b/c/[x-y].*\n!docs/old/z[^2]\n"),
        ("Dockerfile.dockerignore", "docs/**\na\n!a/b/x.md\n"),
    ] {
        stack.write(&format!("source/{file}"), patterns)?;
        stack.deploy(IDLE_SERVICE, "--build --detach")?.ok()?;
        let compare = r#"DOCKER_BUILDKIT=1 $DOCKER build --quiet --tag ignoring_docker source
            for image in ignoring_app ignoring_docker; do
                $DOCKER run --rm --network none $image find /context -exec stat -c '%N %A %u %g' {} + | sort >$image
            done
            test -s ignoring_app; diff ignoring_app ignoring_docker"#;
        sh(&stack, compare)?.ok()?;
    }
    Ok(())
}

pub(super) fn only_admins_build_from_afar(cluster: &Cluster) -> Result<()> {
    let stack = TestStack::new(cluster, "afar")?;
    let build =
        format!("{{context: source, dockerfile_inline: \"FROM {SLEEP}\\nCOPY version /\"}}");
    let deploy = "{placement: {constraints: [node.hostname==h2]}, update_config: {monitor: 1ms}}";
    stack
        .write("stack.yml", &format!("services: {{app: {{build: {build}, deploy: {deploy}}}}}"))?;
    cluster.start_sshd()?;
    swarm_stdout(cluster, "update --api=on")?;
    let host = cluster.host(1);
    cluster.until("the API port", TIMEOUT, || host.connect((host.ip(), 2376), TIMEOUT))?;
    // The context is larger than any other request to the API port.
    let prepare = "mkdir source; head -c 20000000 /dev/zero >source/large; echo 1 >source/version
        $DOCKER context create afar-ssh --docker host=ssh://root@127.0.0.1
        swarm user create afar-root --role admin --cluster --output afar-root.tar
        swarm user create afar-owner --role admin --stack afar --output afar-owner.tar
        for user in afar-root afar-owner; do $DOCKER context import $user $user.tar; done";
    sh(&stack, prepare)?.ok()?;
    let deploy = |context: &str| {
        format!("swarm --context {context} stack deploy --build --detach -c stack.yml afar")
    };
    sh(&stack, &format!("DOCKER_HOST= {}", deploy("afar-ssh")))?.ok()?;
    wait_for_version(cluster, "afar_app", 1, 1)?;

    stack.write("source/version", "2")?;
    expect_exit(&sh(&stack, &deploy("afar-owner"))?, 1, &["cannot build on this node", "admin"])?;
    sh(&stack, &deploy("afar-root"))?.ok()?;
    wait_for_version(cluster, "afar_app", 1, 2)?;
    expect_exit(&stack.swarm("--context afar-root stack plan -c stack.yml afar")?, 0, &[])?;
    expect_exit(
        &stack.swarm("audit --format '{{.User}} {{.Action}} {{.Object}}'")?,
        0,
        &["afar-root image.build afar_app:latest"],
    )
}

/// `$DOCKER` is the older client, which uses BuildKit without a plugin.
fn sh(stack: &TestStack<'_>, script: &str) -> Result<Output> {
    let command = crate::one_host::remote_access::shell(
        stack.cluster,
        1,
        &format!("cd '{}'; {script}", stack.dir.display()),
    )?;
    run_with_timeout(command, LONG_TIMEOUT, None)
}
