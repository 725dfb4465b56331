//! Checks grants and quotas, and that all rights outlast the managers.

use anyhow::{Context as _, Result, ensure};
use swarm_testkit::{Cluster, SLEEP};
use swarm_tests::TIMEOUT;

use super::shell::{
    User, admin, expect_audit, expect_output, leader_and_follower, run_on_host,
    run_printed_command, write_stack_file,
};

pub(super) fn printed_command_grants(cluster: &Cluster) -> Result<()> {
    let labels = "{swarm.route: 'depot.example.com:80'}";
    let service = format!(
        "{{image: '{SLEEP}', ports: ['8085:80'], volumes: ['/srv/a b:/data:ro'], deploy: {{replicas: 0, labels: {labels}}}}}"
    );
    let yaml = format!("services: {{web: {service}}}");
    write_stack_file(cluster, "depot", &yaml)?;
    let checked = run_on_host(cluster, 1, "swarm stack check -c depot.yml depot")?;
    let grant = "swarm stack grant depot --bind='/srv/a b:ro' --host depot.example.com --port 8085 --image swarm-test/sleep\n";
    ensure!(checked.code() == Some(1) && checked.stdout.ends_with(grant), "{checked}");

    let user = User::deployer(cluster, "depot")?;
    user.run("swarm stack deploy -c depot.yml depot")?.fails_with("--port 8085")?;
    expect_output(user.run("docker network ls -q --filter name=depot")?, "")?;
    user.run(grant)?.fails_with("lacks the right 'cluster'")?;
    run_printed_command(cluster, &user.deploy("depot", &yaml)?)?;
    user.deploy("depot", &yaml)?.ok()?;

    user.run("docker stack rm depot; swarm stack check -c depot.yml depot")?.ok()?;
    user.deploy("depot", &yaml)?.ok()?;
    admin(cluster, "swarm stack revoke depot --port 8085; swarm stack rm -d depot")?;
    user.deploy("depot", &yaml)?.fails_with("`swarm stack grant depot --port 8085`")?;
    expect_audit(
        cluster,
        "--stack depot",
        &[
            "depot service.create denied",
            "(local) stack.update allowed",
            "depot service.create allowed",
        ],
    )
}

pub(super) fn quota_limits_growth(cluster: &Cluster) -> Result<()> {
    let user = User::deployer(cluster, "ledger")?;
    // No task needs to run, because the quota counts specs.
    admin(
        cluster,
        "swarm stack quota ledger --replicas 3 --memory 1G --default-memory 64M --constraint-add node.hostname==none",
    )?;
    user.deploy(
        "ledger",
        &format!("services: {{web: {{image: '{SLEEP}', deploy: {{replicas: 3}}}}}}"),
    )?
    .ok()?;
    expect_output(
        user.run("swarm stack ls")?,
        "NAME      SERVICES   QUOTA\nledger    1          replicas 3/3, memory 192MiB/1GiB",
    )?;
    let scale =
        |replicas: u32| user.run(&format!("docker service scale --detach ledger_web={replicas}"));
    run_printed_command(cluster, &scale(4)?)?;
    scale(4)?.ok()?;
    admin(cluster, "swarm stack quota ledger --replicas 1")?;
    scale(2)?.ok()?;
    scale(3)?.fails_with("quota")?;
    admin(cluster, "swarm stack quota ledger --replicas unlimited")?;
    scale(16)?.ok()?;
    scale(17)?.fails_with("--memory")?;
    let stack = user.run("docker stack rm ledger; swarm stack inspect --pretty ledger")?.ok()?;
    ensure!(stack.contains(" 0B/1GiB\n"), "{stack}");
    Ok(())
}

/// Leaves a cluster with one manager.
pub(super) fn election_and_restore_keep_rights(cluster: &Cluster) -> Result<()> {
    let root = User::create(cluster, "owner", "--role admin --cluster")?;
    let deployer = User::deployer(cluster, "archive")?;
    let former = User::create(cluster, "former", "--role admin --cluster")?;
    root.run("swarm user rm former; swarm stack quota archive --secret-bytes 4")?.ok()?;
    let findings = root.run("swarm doctor")?;
    ensure!(findings.stdout.contains("Hosts: 3"), "{findings}");
    let list_rights = "swarm user inspect --pretty $(swarm user ls -q); swarm stack inspect --pretty $(swarm stack ls --all --format '{{.Name}}')";
    let rights = root.run(list_rights)?.ok()?;
    let log = root.run("swarm audit --format json")?.ok()?;
    let expect_unchanged = |manager: u8| {
        let leads = "swarm node inspect -f '{{.ManagerStatus.Leader}}' self";
        cluster.until("the port of the new leader", TIMEOUT, || {
            expect_output(root.run_at(manager, leads)?, "true")
        })?;
        expect_output(root.run_at(manager, list_rights)?, &rights)?;
        let current_log = root.run_at(manager, "swarm audit --format json")?.ok()?;
        ensure!(current_log.starts_with(&log), "the log was\n{log}\nand is\n{current_log}");
        let create =
            "docker secret create --label com.docker.stack.namespace=archive archive_key -";
        deployer
            .run_at(manager, &format!("echo abc | {create}; docker secret rm archive_key"))?
            .ok()?;
        deployer.run_at(manager, &format!("echo abcd | {create}"))?.fails_with("quota")?;
        deployer
            .run_at(manager, "docker swarm join-token worker")?
            .fails_with("lacks the right")?;
        former.run_at(manager, "docker service ls")?.fails_with("revoked")
    };

    let [leader, follower] = leader_and_follower(cluster)?;
    root.run_at(follower, &format!("swarm node demote h{leader}"))?.ok()?;
    expect_unchanged(follower)?;

    root.run_at(
        follower,
        "echo words >passphrase; swarm backup --passphrase-file passphrase saved",
    )?
    .ok()?;
    run_on_host(cluster, follower, "swarm leave --force")?.ok()?;
    let restore = format!(
        "swarm restore --passphrase-file passphrase --advertise-addr {} saved",
        cluster.host(leader).ip()
    );
    for recovery in [&format!("swarm leave --force; {restore}"), "swarm init --force-new-cluster"] {
        let output = run_on_host(cluster, leader, recovery)?;
        cluster.until("the refusal of the port", TIMEOUT, || {
            root.run_at(leader, "docker service ls")?.fails_with("suspended")
        })?;
        let resume = output
            .stderr
            .lines()
            .find(|line| line.contains("swarm user resume"))
            .with_context(|| output.to_string())?;
        run_on_host(cluster, leader, resume)?.ok()?;
    }
    expect_unchanged(leader)
}
