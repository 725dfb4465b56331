//! Deploys stacks over the API port with each client.

use anyhow::{Context, Result, ensure};
use swarm_testkit::{Cluster, DockerRelease, SLEEP, WEB_1, run};
use swarm_tests::TIMEOUT;
use swarm_tests::walkthrough::run_walkthrough;

use super::shell::{
    User, admin, expect_output, leader_and_follower, outside_command, run_on_host, write_stack_file,
};
use crate::compatibility::clients::find_dockerode;
use crate::compatibility::docker_py::find_python;

const CLIENTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/cluster/access/clients");
const GUIDE: &str = include_str!("../../../docs/guides/deploy-from-ci.md");

pub(super) fn three_commands_deploy(cluster: &Cluster) -> Result<()> {
    tag_web_image(cluster, "shop/web:1")?;
    write_stack_file(cluster, "shop", "services: {hello: {image: 'shop/web:1'}}")?;
    admin(cluster, "swarm update --api=on")?;
    admin(cluster, "swarm user create ci --role deployer --stack shop --output ci.tar")?;
    run(outside_command(
        cluster,
        "docker context import prod ci.tar && docker --context prod stack deploy -c shop.yml shop",
    ))?
    .ok()?;
    cluster.wait_running("shop_hello", 1, TIMEOUT)?;
    let service = admin(cluster, "swarm service inspect --pretty shop_hello")?;
    ensure!(service.contains("\nUpdated By:\tci\n"), "{service}");
    admin(cluster, "docker --context prod stack rm shop; docker context rm prod; swarm user rm ci")
        .map(drop)
}

/// The testbed has no registry.
fn tag_web_image(cluster: &Cluster, name: &str) -> Result<()> {
    cluster
        .testbed()
        .hosts()
        .iter()
        .try_for_each(|host| host.docker(&["tag", WEB_1, name])?.ok().map(drop))
}

pub(super) fn guide_passes(cluster: &Cluster) -> Result<()> {
    // A deployer may use the copy of a node only if the image has the name of its stack.
    let stand_in = "site/web:1";
    tag_web_image(cluster, stand_in)?;

    // The stand-in listens on the port of nginx.
    let yaml = GUIDE
        .split("```")
        .find_map(|block| block.strip_prefix("yaml\n"))
        .context("the guide has no stack file")?
        .replace("nginx", &format!("{stand_in}\n    environment: [PORT=80]"));
    std::fs::write(cluster.testbed().dir().join("home/site.yml"), yaml)?;

    run_walkthrough(cluster, "docs/guides/deploy-from-ci.md")
}

pub(super) fn libraries_deploy(cluster: &Cluster) -> Result<()> {
    let python = find_python()?;
    let modules = find_dockerode()?;
    let user = User::deployer(cluster, "mail")?;
    let [leader, follower] = leader_and_follower(cluster)?;
    user.run_at(follower, &format!("'{}' '{CLIENTS}/deploy.py'", python.display()))?.ok()?;
    user.run_at(leader, &format!("NODE_PATH='{}' node '{CLIENTS}/deploy.js'", modules.display()))?
        .ok()?;
    cluster.wait_running("mail_python", 1, TIMEOUT)?;
    cluster.wait_running("mail_node", 1, TIMEOUT)?;
    user.run_at(follower, "docker stack rm mail")?.ok().map(drop)
}

pub(super) fn token_deploys_through_a_follower(cluster: &Cluster) -> Result<()> {
    let [_, follower] = leader_and_follower(cluster)?;
    let address = cluster.host(follower).ip();
    let created = run_on_host(
        cluster,
        1,
        &format!("swarm user create blog --role deployer --stack blog --token --host {address}"),
    )?;
    let with_token = |script: &str| {
        let mut command = outside_command(cluster, script);
        command.env("TOKEN", created.stdout.trim()).env("DOCKER_CONFIG", "blog-config");
        run(command)
    };
    // Older docker clients cannot send a token.
    let docker = DockerRelease::Newest.client()?.display().to_string();
    let (_, instructions) = created
        .stderr
        .split_once("run:\n")
        .with_context(|| format!("no instructions: {created}"))?;
    with_token(&instructions.replace("docker --context", &format!("{docker} --context")))?.ok()?;
    with_token("docker --context prod stack ls")?
        .fails_with("needs a client certificate or a token")?;

    let user = |script: &str| {
        with_token(&format!(
            "export DOCKER_CONTEXT=prod DOCKER_CUSTOM_HEADERS=\"Authorization=Bearer $TOKEN\"\n{script}"
        ))
    };
    admin(cluster, "swarm stack grant blog --image swarm-test/sleep")?;
    write_stack_file(
        cluster,
        "blog",
        &format!(
            "services: {{web: {{image: '{SLEEP}', deploy: {{update_config: {{monitor: 1ms}}}}}}}}"
        ),
    )?;
    user(&format!("{docker} stack deploy --resolve-image never -c blog.yml blog"))?.ok()?;
    user("swarm stack deploy --resolve-image never --detach=false -c blog.yml blog; swarm service scale blog_web=2")?.ok()?;
    expect_output(user("swarm stack ls")?, "NAME      SERVICES\nblog      1")?;
    expect_output(user("swarm service ls --format '{{.Name}} {{.Replicas}}'")?, "blog_web 2/2")?;
    expect_output(
        user("swarm stack ps --filter desired-state=running --format '{{.Node}}' blog")?,
        "h3\nh3",
    )?;
    expect_output(user("swarm service exec blog_web echo inside")?, "inside")?;
    user("swarm info; swarm version; swarm node ls; swarm route ls; swarm service logs blog_web; swarm inspect blog_default")?.ok()?;
    user("swarm doctor")?.fails_with("lacks the right 'cluster'")?;
    user("swarm stack rm --detach=false blog")?.ok().map(drop)
}
