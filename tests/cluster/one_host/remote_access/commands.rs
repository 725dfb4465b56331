//! Tests `swarm service exec`, `top`, `stats` and `cp`.

use anyhow::{Result, ensure};
use swarm_testkit::{BUSYBOX, Cluster};
use swarm_tests::services::{create, remove};
use swarm_tests::{TIMEOUT, expect_stdout};

use super::sh;

pub(super) fn service_commands_reach_all_tasks(cluster: &Cluster) -> Result<()> {
    let flags = format!(
        "--replicas 2 --replicas-max-per-node 1 --constraint node.hostname!={}",
        cluster.host(1).hostname()
    );
    create(
        cluster,
        &format!(
            "--name pair {flags} --env SLOT={{{{.Task.Slot}}}} --stop-grace-period 0s {BUSYBOX} sleep infinity"
        ),
    )?;
    cluster.wait_running("pair", 2, TIMEOUT)?;
    let script = "$SWARM service exec pair sh -c 'echo $SLOT'; $SWARM service exec pair.2 sh -c 'echo $SLOT'
        seq 100000 | $SWARM service exec -i -u 1000 -w /tmp -e A=b web sh -c 'wc -l; echo $(id -u) $PWD $A'";
    expect_stdout(sh(cluster, script)?, "1\n2\n100000\n1000 /tmp b")?;
    let output = sh(
        cluster,
        "$SWARM service exec --all pair sh -c 'printf slot$SLOT; exit $((SLOT * 3 - 3))'",
    )?;
    let has_line = |slot| {
        output.stdout.lines().any(|line| {
            line.starts_with(&format!("pair.{slot}@")) && line.ends_with(&format!(" | slot{slot}"))
        })
    };
    ensure!(
        output.code() == Some(3)
            && has_line(1)
            && has_line(2)
            && output.stderr.ends_with(": exit code 3\n"),
        "{output}"
    );
    sh(cluster, "$SWARM service exec pair.3 true")?.fails_with("pair.3 has no running task")?;
    sh(cluster, "$SWARM service exec pear true")?.fails_with("no such task or service: pear")?;

    expect_stdout(
        sh(cluster, "$SWARM service top pair -o pid,comm | awk '{print $1, $4}'")?,
        "TASK COMMAND\npair.1 sleep\npair.2 sleep",
    )?;
    expect_stdout(
        sh(cluster, "$SWARM service stats --no-stream --format '{{.Name}} {{.PIDs}}' pair web")?,
        "pair.1 1\npair.2 1\nweb.1 1",
    )?;

    let script = "mkdir -p tree/sub; seq 100000 >tree/sub/file; ln -s sub/file tree/link
        $SWARM service cp --all tree pair:/tmp; $SWARM service cp pair.2:/tmp/tree renamed; diff -r --no-dereference tree renamed
        $SWARM service cp tree/. web:/new; mkdir contents; $SWARM service cp web:/new/. contents; diff -r tree contents
        $SWARM service cp tree/sub/file web:/new/other; $SWARM service cp tree/sub/file web:/new/other
        $SWARM service cp web:/new/other contents; cmp tree/sub/file contents/other
        $SWARM service cp web:/new/link - | $SWARM service cp - pair.1:/tmp
        $SWARM service exec pair.1 readlink /tmp/tree/link; $SWARM service exec pair.1 readlink /tmp/link";
    expect_stdout(sh(cluster, script)?, "sub/file\nsub/file")?;
    sh(cluster, "$SWARM service cp web:/absent .")?.fails_with("/absent")?;
    sh(cluster, "$SWARM service cp tree web:/absent/below")?.fails_with("/absent")?;
    remove(cluster, &["pair"])
}

/// The user 1000 owns the folder `shared`, and has made a link there to a folder of root.
pub(super) fn root_follows_no_link_of_another_user(cluster: &Cluster) -> Result<()> {
    let setup = "mkdir shared protected; echo secret >protected/file; ln -s ../protected shared/link; chown -h 1000 shared shared/link
        echo words >passphrase; $DOCKER volume create exported";
    sh(cluster, setup)?.ok()?;

    let script = "for command in 'volume export exported -o shared/link/archive' 'backup --passphrase-file passphrase shared/link/backup' \
            'service cp web:/bin/busybox shared/link' 'service cp shared/link/file web:/stolen' 'config create stolen shared/link/file' \
            'man shared/link/pages'; do
            $SWARM $command 2>&1 | grep -q 'use the real path' || echo \"followed by $command\"
        done";
    let followed = sh(cluster, script)?.ok()?;

    let host = cluster.host(2);
    let mount = format!(
        "type=bind,source={}/shared/link/created,target=/x,bind-create-src",
        host.dir().display()
    );
    let placement =
        format!("--constraint node.hostname=={} --restart-condition none", host.hostname());
    sh(cluster, &format!("$SWARM service create --detach --name creator {placement} --mount {mount} {BUSYBOX} true"))?.ok()?;
    let state = cluster.until("the end of the task", TIMEOUT, || {
        sh(cluster, "$SWARM service ps --no-trunc --format '{{.CurrentState}} {{.Error}}' creator | grep -E '^(Rejected|Complete)'")?.ok()
    })?;

    let files = sh(cluster, "ls -A protected")?.ok()?;
    ensure!(
        followed.is_empty() && state.contains("use the real path") && files == "file",
        "{followed}\n{state}\n{files}"
    );
    sh(cluster, "$DOCKER volume rm exported")?.ok()?;
    remove(cluster, &["creator"])
}
