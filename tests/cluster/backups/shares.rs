//! A deployer of the stack `shop` tries to erase its backups, and to fill the target. The target is
//! the directory `~/target`.

use anyhow::{Result, ensure};
use swarm_testkit::{BUSYBOX, Cluster};
use swarm_tests::TIMEOUT;
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::shell::{User, admin, run_on_host, wait_for_port};

const MIB: u64 = 1 << 20;
const CHECKS: &[Check<Cluster>] = &[
    ("a deployer erases no snapshot without a grant", a_deployer_erases_no_snapshot),
    ("failed dumps count, and end at the quota", failed_dumps_end_at_the_quota),
    (
        "the backup of a replica restores all members",
        super::members::the_backup_of_a_replica_restores_all_members,
    ),
    (
        "idle files need no space, and are read once",
        super::increments::idle_files_need_no_space_and_one_read,
    ),
];

pub(super) fn scenario() -> Scenario {
    Scenario::new("backups of a stack", CheckOrder::Independent, set_up, CHECKS)
}

fn set_up() -> Result<Cluster> {
    let cluster = Cluster::formed(1, 0)?;
    let schedule = "\"0 $(date -ud '12 hours' +%-H) * * *\"";
    admin(
        &cluster,
        &format!(
            "swarm update --api=on; swarm backup enable file://$PWD/target --key-file key --schedule {schedule} --keep last=2"
        ),
    )?;
    wait_for_port(&cluster, 1)?;
    Ok(cluster)
}

/// Deploys the service `STACK_db` with the volume `STACK_data`.
fn deploy<'a>(cluster: &'a Cluster, stack: &'a str) -> Result<User<'a>> {
    let user = User::deployer(cluster, stack)?;
    admin(cluster, &format!("swarm stack grant {stack} --managers"))?;

    let service = format!(
        "{{image: '{BUSYBOX}', command: sleep infinity, init: true, volumes: ['data:/data']}}"
    );
    user.deploy(stack, &format!("services: {{db: {service}}}\nvolumes: {{data: {{}}}}"))?.ok()?;
    cluster.wait_running(&format!("{stack}_db"), 1, TIMEOUT)?;
    Ok(user)
}

fn a_deployer_erases_no_snapshot(cluster: &Cluster) -> Result<()> {
    let user = deploy(cluster, "shop")?;
    let expect_snapshots = |expected: usize| {
        let files = admin(cluster, "ls target/volumes/shop_data-*/snapshots")?;
        ensure!(files.lines().count() == expected, "the target has the snapshots {files}");
        Ok(())
    };

    user.run("for run in 1 2 3; do swarm backup run; done")?.ok()?;
    expect_snapshots(3)?;

    let shorten = "swarm service update --detach --label-add swarm.backup.keep=last=1 shop_db";
    user.run(shorten)?.fails_with("swarm stack grant shop --field BackupRetention")?;
    user.run("swarm backup accept shop_data")?
        .fails_with("swarm stack grant shop --field BackupRetention")?;

    admin(cluster, "swarm stack grant shop --field BackupRetention")?;
    user.run(&format!("{shorten}; swarm backup run"))?.ok()?;
    expect_snapshots(4)?;

    admin(cluster, "swarm backup enable file://$PWD/target --key-file key --min-age 0s")?;
    user.run("swarm backup run")?.ok()?;
    expect_snapshots(1)
}

fn failed_dumps_end_at_the_quota(cluster: &Cluster) -> Result<()> {
    let user = deploy(cluster, "blog")?;
    let run_dump = |command: &str| {
        user.run(&format!("swarm service update --detach --label-add 'swarm.backup.dump=/data:{command}' blog_db; swarm backup run"))
    };
    let stored_bytes = || {
        let sizes = admin(cluster, "find target/volumes/blog_data-* -type f -printf '%s\\n'")?;
        anyhow::Ok(sizes.lines().map(str::parse::<u64>).sum::<Result<u64, _>>()?)
    };

    run_dump("head -c 30000000 /dev/urandom; exit 1")?.fails_with("the dump command exited")?;
    let left_bytes = stored_bytes()?;
    cluster.until("the bytes of the failed dump", TIMEOUT, || {
        let counted =
            user.run("swarm stack inspect --format '{{json .Backups.UsedBytes}}' blog")?.ok()?;
        let stored = stored_bytes()?;
        ensure!(counted == stored.to_string(), "the stack is charged {counted} of {stored} bytes");
        Ok(())
    })?;

    let quota = left_bytes + 12 * MIB;
    admin(cluster, &format!("swarm stack quota blog --backup-bytes {quota}"))?;
    run_dump("cat /dev/urandom")?.fails_with("swarm stack quota blog --backup-bytes")?;
    ensure!(stored_bytes()? <= quota, "the stack has exceeded its quota");

    let findings = run_on_host(cluster, 1, "swarm doctor")?;
    ensure!(findings.stdout.contains("would exceed its quota"), "{findings}");
    run_dump("echo rows")?.ok().map(drop)
}
