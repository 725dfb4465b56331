//! Checks what each role sees and changes, and how its access ends.

use std::thread;

use anyhow::{Context, Result, ensure};
use swarm_testkit::{BUSYBOX, Cluster, SLEEP};
use swarm_tests::TIMEOUT;

use super::shell::{
    User, admin, expect_audit, expect_output, leader_and_follower, run_printed_command,
};

const ENV_VALUE: &str = "value-of-the-variable";
const SECRET: &str = "content-of-the-secret";
/// The start of [`SECRET`] in base64.
const ENCODED_SECRET: &str = "Y29udGVudC1vZi10aGUt";

pub(super) fn viewer_and_operator_are_limited(cluster: &Cluster) -> Result<()> {
    admin(cluster, &format!("echo {SECRET} >wiki.txt"))?;
    // Both paths pass a symbolic link on Debian.
    admin(
        cluster,
        "swarm stack grant wiki --bind /etc/localtime:ro --bind /etc/os-release:ro; docker volume create wiki_foreign",
    )?;
    let mounts =
        "'data:/data:ro', '/etc/localtime:/etc/localtime:ro', '/etc/os-release:/release:ro'";
    let service = format!(
        "{{image: '{SLEEP}', environment: [KEY={ENV_VALUE}], secrets: [key], volumes: [{mounts}]}}"
    );
    let deployer = User::deployer(cluster, "wiki")?;
    deployer
        .deploy("wiki", &format!("services: {{web: {service}}}\nsecrets: {{key: {{file: wiki.txt}}}}\nvolumes: {{data: {{}}}}"))?
        .ok()?;
    cluster.wait_running("wiki_web", 1, TIMEOUT)?;
    expect_output(
        deployer.run("docker volume ls -q; swarm volume ls --format '{{.Name}} {{.Services}}'")?,
        "wiki_data\nwiki_data wiki_web",
    )?;

    let user = User::create(cluster, "ada", "--role viewer --stack wiki")?;
    let inspect =
        "docker service inspect wiki_web; docker inspect $(docker service ps -q wiki_web)";
    let objects = user.run(inspect)?.ok()?;
    ensure!(!objects.contains(ENV_VALUE), "{objects}");
    user.run("docker service logs wiki_web")?
        .fails_with("swarm user update ada --allow-add logs")?;

    let scale = "docker service scale --detach wiki_web=2";
    run_printed_command(cluster, &user.run(scale)?)?;
    user.run(scale)?.ok()?;
    cluster.wait_running("wiki_web", 2, TIMEOUT)?;
    expect_output(user.run("swarm service exec wiki_web.2 sh -c 'echo $KEY'")?, ENV_VALUE)?;
    user.run("docker service update --detach --env-add KEY=other wiki_web")?
        .fails_with("--role deployer")?;
    user.run("docker service update --detach --force wiki_web")?.ok()?;
    user.run("docker service rm wiki_web")?.fails_with("--role deployer")?;
    let objects = user.run(inspect)?.ok()?;
    ensure!(!objects.contains(ENV_VALUE), "{objects}");
    admin(cluster, "swarm user update ada --allow-add env")?;
    let template = "{{with .Spec.TaskTemplate}}{{.ForceUpdate}} {{.ContainerSpec.Env}}{{end}}";
    expect_output(
        user.run(&format!("docker service inspect -f '{template}' wiki_web"))?,
        &format!("1 [KEY={ENV_VALUE}]"),
    )?;
    deployer.run("docker stack rm wiki")?.ok()?;

    expect_audit(
        cluster,
        "--user ada",
        &[
            "ada service.update denied",
            "ada service.update allowed",
            "ada task.exec allowed",
            "ada service.remove denied",
        ],
    )?;
    expect_audit(
        cluster,
        "--stack wiki",
        &[
            "wiki secret.create allowed",
            "wiki service.create allowed",
            "(local) user.update allowed",
        ],
    )?;
    let log = admin(cluster, "swarm audit --format json")?;
    ensure!([ENV_VALUE, SECRET, ENCODED_SECRET].iter().all(|value| !log.contains(value)), "{log}");
    let address = cluster.testbed().outside_address().to_string();
    let addresses = admin(cluster, "swarm audit --user ada --format '{{.Address}}'")?;
    ensure!(addresses.lines().all(|line| line == address), "{addresses}");
    Ok(())
}

pub(super) fn foreign_stack_is_invisible(cluster: &Cluster) -> Result<()> {
    let service = format!(
        "{{image: '{SLEEP}', deploy: {{placement: {{constraints: [node.hostname==none]}}}}}}"
    );
    let yaml = format!(
        "services: {{web: {service}}}\nsecrets: {{key: {{file: chat.yml}}}}\nconfigs: {{text: {{file: chat.yml}}}}"
    );
    User::deployer(cluster, "chat")?.deploy("chat", &yaml)?.ok()?;
    let user = User::create(cluster, "news", "--role admin --stack news")?;
    user.deploy("news", &yaml)?.ok()?;
    let lists =
        ["stack", "service", "network", "secret", "config"].map(|kind| format!("docker {kind} ls"));
    // `--until 0s` would exclude the events of the current second.
    let others = [
        "docker events --since 1h --until $(date +%s.%N)",
        "swarm stack ls --all",
        "swarm user ls",
        "swarm audit",
    ];
    for command in lists.iter().map(String::as_str).chain(others) {
        let printed = user.run(command)?.ok()?;
        let has_foreign_name =
            printed.split(|c: char| !c.is_alphanumeric()).any(|word| word == "chat");
        ensure!(printed.contains("news") && !has_foreign_name, "{command}: {printed}");
    }
    let id = admin(cluster, "swarm service inspect -f '{{.ID}}' chat_web")?;
    for command in [
        "docker service inspect",
        "docker service ps",
        "docker service logs",
        "docker service rm",
        "swarm inspect",
    ] {
        let error_for = |name: &str| {
            user.run(&format!("{command} {name}")).map(|output| output.stderr.replace(name, "NAME"))
        };
        let errors = [error_for("none_web")?, error_for("chat_web")?, error_for(&id[..8])?];
        let first_lines = errors.each_ref().map(|error| error.lines().next());
        ensure!(
            first_lines.iter().all(|line| line.is_some() && *line == first_lines[0]),
            "{command}: {errors:?}"
        );
    }
    user.run("swarm stack deploy -c chat.yml chat")?
        .fails_with("swarm user update news --stack-add chat")?;
    admin(cluster, "swarm stack rm -d news chat").map(drop)
}

pub(super) fn revocation_ends_streams(cluster: &Cluster) -> Result<()> {
    let yaml = format!(
        "services: {{web: {{image: '{BUSYBOX}', command: sh -c 'echo started; sleep 1d', stop_signal: SIGKILL}}}}"
    );
    User::deployer(cluster, "forum")?.deploy("forum", &yaml)?.ok()?;
    cluster.wait_running("forum_web", 1, TIMEOUT)?;
    let [leader, follower] = leader_and_follower(cluster)?;
    for (name, manager, revocation) in
        [("removed", follower, "rm"), ("rotated", leader, "rotate --output new.tar")]
    {
        let user = User::create(cluster, name, "--role admin --stack forum")?;
        let streams = format!(
            "docker service logs -f forum_web >{name}.logs & docker events --since 1h >{name}.events & swarm audit -f >{name}.audit & wait"
        );
        thread::scope(|scope| {
            let clients = scope.spawn(|| user.run_at(manager, &streams));
            let has_output =
                format!("for stream in logs events audit; do grep forum_web {name}.$stream; done");
            cluster.until("output of each stream", TIMEOUT, || admin(cluster, &has_output))?;
            ensure!(!clients.is_finished(), "the streams ended by themselves");
            admin(cluster, &format!("swarm user {revocation} {name}"))?;
            clients.join().ok().context("the thread of the clients panicked")?
        })?;
        user.run("docker service ls")?.fails_with("revoked")?;
    }
    admin(cluster, "docker context import new new.tar; docker --context new stack rm forum")?;
    expect_audit(
        cluster,
        "--stack forum",
        &[
            "(local) user.remove allowed",
            "(local) user.rotate allowed",
            "rotated service.remove allowed",
        ],
    )
}
