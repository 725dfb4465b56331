//! Tests secrets and configs with both clients.

use anyhow::{Context, Result, ensure};
use std::fs;
use std::process::Command;
use swarm_testkit::{BUSYBOX, Cluster, Output, SLEEP, run, run_with_input};
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::services::{
    create, remove, swarm, update, wait_for_container, wait_for_replacement,
};
use swarm_tests::{TIMEOUT, expect_daemon_error, expect_stderr, expect_stdout};

/// This string occurs nowhere else on the host.
const SECRET: &str = "a-secret-that-nobody-may-find";

/// Runs our client on the host with standard input.
fn swarm_with_input(cluster: &Cluster, args: &[&str], input: &[u8]) -> Result<Output> {
    let mut command = cluster.agent(1).swarm_command()?;
    command.args(args);
    run_with_input(command, input)
}

fn created_id(output: Output) -> Result<String> {
    let id = output.ok()?;
    ensure!(id.len() == 25, "not an id: {id}");
    Ok(id)
}

fn both_clients_create_list_and_remove(cluster: &Cluster) -> Result<()> {
    for kind in ["secret", "config"] {
        let label = ["--label", "colour=red"];
        let ours = created_id(swarm_with_input(
            cluster,
            &[&[kind, "create"], &label[..], &["ours", "-"]].concat(),
            b"by stdin",
        )?)?;
        let file = cluster.host(1).run_dir().join(kind);
        fs::write(&file, "by file").context("could not write a file for a client")?;
        let path = file.to_str().context("the path is not UTF-8")?;
        let dockers = created_id(cluster.docker(1, &[kind, "create", "dockers", path])?)?;
        for (filter, found) in [
            ("name=our", ours.as_str()),
            ("label=colour=red", &ours),
            ("label=colour", &ours),
            (&format!("id={dockers}"), &dockers),
            ("name=none", ""),
        ] {
            expect_stdout(cluster.swarm(1, &[kind, "ls", "--quiet", "--filter", filter])?, found)?;
            expect_stdout(cluster.docker(1, &[kind, "ls", "--quiet", "--filter", filter])?, found)?;
        }
        let format = ["--format", "{{.ID}} {{.Name}} {{.Labels}}"];
        let table = format!("{dockers} dockers \n{ours} ours colour=red");
        expect_stdout(cluster.swarm(1, &[&[kind, "ls"], &format[..]].concat())?, &table)?;
        expect_stdout(cluster.docker(1, &[&[kind, "ls"], &format[..]].concat())?, &table)?;
        // Only the headings are compared, because relative times and thus column widths may differ
        // between the two calls.
        let headings = |output: Output| -> Result<Vec<String>> {
            let lines = output.lines()?;
            Ok(lines
                .iter()
                .take(1)
                .flat_map(|line| line.split_whitespace())
                .map(str::to_owned)
                .collect())
        };
        let ours_shows = headings(cluster.swarm(1, &[kind, "ls"])?)?;
        ensure!(
            ours_shows == headings(cluster.docker(1, &[kind, "ls"])?)?,
            "the clients show different tables: {ours_shows:?}"
        );

        let taken = swarm_with_input(cluster, &[kind, "create", "OURS", "-"], b"x")?;
        expect_daemon_error(
            &taken,
            &format!("rpc error: code = AlreadyExists desc = {kind} OURS already exists"),
        )?;
        expect_stdout(
            cluster.swarm(1, &[kind, "rm", "ours", &dockers])?,
            &format!("ours\n{dockers}"),
        )?;
        expect_daemon_error(
            &cluster.swarm(1, &[kind, "rm", "ours"])?,
            &format!("{kind} ours not found"),
        )?;
        expect_stdout(cluster.docker(1, &[kind, "ls", "--quiet"])?, "")?;
    }
    Ok(())
}

fn only_configs_show_their_contents(cluster: &Cluster) -> Result<()> {
    created_id(swarm_with_input(
        cluster,
        &["secret", "create", "hidden", "-"],
        SECRET.as_bytes(),
    )?)?;
    created_id(swarm_with_input(
        cluster,
        &["config", "create", "open", "-"],
        b"what everybody may read",
    )?)?;
    let shown = cluster.swarm(1, &["config", "inspect", "--pretty", "open"])?.ok()?;
    ensure!(shown.ends_with("Data:\nwhat everybody may read"), "{shown}");
    let json = cluster.swarm(1, &["config", "inspect", "open"])?.json()?;
    ensure!(json[0]["Spec"]["Data"] == "d2hhdCBldmVyeWJvZHkgbWF5IHJlYWQ=", "{json}");
    for client in [
        cluster.swarm(1, &["secret", "inspect", "hidden"])?,
        cluster.docker(1, &["secret", "inspect", "hidden"])?,
    ] {
        let json = client.json()?;
        ensure!(
            json[0]["Spec"]["Name"] == "hidden" && json[0]["Spec"].get("Data").is_none(),
            "{json}"
        );
    }
    expect_no_plaintext_on_disk(cluster)?;
    cluster.swarm(1, &["secret", "rm", "hidden"])?.ok()?;
    expect_stdout(cluster.docker(1, &["config", "rm", "open"])?, "open")
}

fn sizes_have_bounds(cluster: &Cluster) -> Result<()> {
    for (kind, bytes_end) in [("secret", 512_000), ("config", 1_024_000)] {
        let largest: Vec<u8> = (0..bytes_end - 1).map(|n: u32| n.to_be_bytes()[3]).collect();
        created_id(swarm_with_input(cluster, &[kind, "create", "large", "-"], &largest)?)?;
        expect_stdout(cluster.swarm(1, &[kind, "rm", "large"])?, "large")?;
        let text = format!(
            "rpc error: code = InvalidArgument desc = {kind} data must be larger than 0 and less than {bytes_end} bytes"
        );
        expect_daemon_error(
            &swarm_with_input(
                cluster,
                &[kind, "create", "large", "-"],
                &[&largest[..], b"x"].concat(),
            )?,
            &text,
        )?;
    }
    expect_stderr(
        &swarm_with_input(cluster, &["secret", "create", "empty", "-"], b"")?,
        1,
        "error reading from STDIN: data is empty",
    )?;
    expect_stderr(
        &cluster.swarm(1, &["secret", "create", "nothing"])?,
        1,
        "secret file is required",
    )?;
    let missing =
        "error reading content from \"/no/such\": open /no/such: no such file or directory";
    expect_stderr(&cluster.swarm(1, &["config", "create", "missing", "/no/such"])?, 1, missing)
}

fn services_get_files_in_memory(cluster: &Cluster) -> Result<()> {
    created_id(swarm_with_input(cluster, &["secret", "create", "key", "-"], SECRET.as_bytes())?)?;
    created_id(swarm_with_input(cluster, &["config", "create", "plain", "-"], b"as it is")?)?;
    let template = "{{.Service.Name}} {{.Task.Slot}} {{env \"COLOUR\"}} {{secret \"/etc/key\"}}";
    created_id(swarm_with_input(
        cluster,
        &["config", "create", "--template-driver", "golang", "expanded", "-"],
        template.as_bytes(),
    )?)?;
    create(
        cluster,
        &format!(
            "--name uses --constraint node.role==worker --env COLOUR=red --hostname '{{{{.Service.Name}}}}-{{{{.Task.Slot}}}}' \
             --secret key --secret source=key,target=/etc/key,uid=12,gid=34,mode=0400 \
             --config plain --config source=expanded,target=/etc/expanded {SLEEP}"
        ),
    )?;
    let uses = wait_for_container(cluster, "uses")?;
    for (path, contents) in [
        ("/run/secrets/key", SECRET),
        ("/etc/key", SECRET),
        ("/plain", "as it is"),
        ("/etc/expanded", &format!("uses 1 red {SECRET}")),
    ] {
        let found = uses.exec(cluster, &["cat", path])?;
        ensure!(found == contents, "{path} has {found:?}");
    }
    let owner = uses.exec(cluster, &["stat", "-c", "%u %g %a", "/etc/key"])?;
    ensure!(owner == "12 34 400", "{owner}");
    ensure!(uses.exec(cluster, &["stat", "-c", "%u %g %a", "/plain"])? == "0 0 444");
    ensure!(
        uses.run(cluster, &["sh", "-c", "echo x >/plain"])?.code() != Some(0),
        "a config can be written"
    );
    ensure!(uses.exec(cluster, &["hostname"])? == "uses-1");
    ensure!(
        !uses.container.to_string().contains(SECRET),
        "the secret is in the container's description"
    );
    let pretty = cluster.swarm(1, &["service", "inspect", "--pretty", "uses"])?.ok()?;
    ensure!(pretty.contains("Secrets:\n Target:\tkey\n  Source:\tkey"), "{pretty}");
    ensure!(
        files(cluster, 2)?.len() == 1,
        "the files of one task should be there: {:?}",
        files(cluster, 2)?
    );
    ensure!(
        files(cluster, 1)?.is_empty(),
        "a node without such a task has files: {:?}",
        files(cluster, 1)?
    );
    expect_no_plaintext_on_disk(cluster)
}

fn only_the_task_reads_its_files(cluster: &Cluster) -> Result<()> {
    create(
        cluster,
        &format!(
            "--name source --constraint node.role==worker --secret key --config plain --mount source=shared,target=/data --restart-delay 0s {SLEEP}"
        ),
    )?;
    let source = wait_for_container(cluster, "source")?;
    source.exec(cluster, &["touch", "/data/file"])?;
    let id = source.id()?;
    let host = cluster.host(source.host);
    let sh =
        |script: String| run(crate::one_host::remote_access::shell(cluster, source.host, &script)?);
    let sidecar = format!("$DOCKER run --rm --network none --volumes-from {id}:ro {BUSYBOX} sh -c");
    expect_stdout(
        sh(format!(
            "{sidecar} 'exec 2>/dev/null; touch /data/new; ls /data /plain /run/secrets || true'"
        ))?,
        "/data:\nfile",
    )?;
    let reads = format!(
        "{sidecar} 'cat /run/secrets/key /plain 2>/dev/null || ls /data'; $DOCKER cp {id}:/run - >run.tar; grep -c {SECRET} run.tar || true"
    );
    for url in [cluster.agent(source.host).url(), host.docker_url()] {
        expect_stdout(sh(format!("export DOCKER_HOST={url}; {reads}"))?, "file\n0")?;
    }
    expect_stdout(sh(format!("$DOCKER export {id} | grep -c {SECRET} || true"))?, "0")?;
    // The agent misses this restart, which gives the container no contents.
    cluster.agent(source.host).kill()?;
    host.docker(&["restart", "--time", "0", &id])?.ok()?;
    cluster.agent(source.host).start_again()?;
    let replacement = wait_for_replacement(cluster, "source", &source)?;
    ensure!(replacement.exec(cluster, &["cat", "/run/secrets/key"])? == SECRET);
    remove(cluster, &["source"])
}

/// The tasks that have files in memory on a host.
fn files(cluster: &Cluster, number: u8) -> Result<Vec<String>> {
    let directory = cluster.agent(number).state_dir().join("files");
    cluster.host(number).sh(&format!("ls {} 2>/dev/null || true", directory.display()))?.lines()
}

/// Checks that the secret is in no file on disk: Raft log, agent records or logs. The hosts' tmpfs
/// mounts are not visible from outside.
fn expect_no_plaintext_on_disk(cluster: &Cluster) -> Result<()> {
    for number in [1, 2] {
        let mut grep = Command::new("grep");
        grep.args([
            "--recursive",
            "--files-with-matches",
            "--fixed-strings",
            "--no-messages",
            SECRET,
        ])
        .arg(cluster.host(number).dir());
        let found = run(grep)?;
        // grep exits with an error if a file vanishes during the search, which is harmless.
        ensure!(
            found.code() != Some(0) && found.stdout.is_empty(),
            "a secret is on disk in plaintext: {found}"
        );
    }
    Ok(())
}

fn objects_in_use_cannot_be_removed(cluster: &Cluster) -> Result<()> {
    let text = |kind: &str, name: &str| {
        format!(
            "rpc error: code = InvalidArgument desc = {kind} '{name}' is in use by the following service: uses"
        )
    };
    expect_daemon_error(&cluster.swarm(1, &["secret", "rm", "key"])?, &text("secret", "key"))?;
    expect_daemon_error(&cluster.swarm(1, &["config", "rm", "plain"])?, &text("config", "plain"))?;
    expect_stderr(
        &cluster.swarm(1, &["service", "create", "--secret", "none", SLEEP])?,
        1,
        "secret not found: none",
    )
}

fn the_docker_client_attaches_them(cluster: &Cluster) -> Result<()> {
    let files = [
        "--secret",
        "source=key,target=other",
        "--config",
        "source=plain,target=/etc/plain,mode=0440",
    ];
    let line = [
        &["service", "create", "--detach", "--quiet", "--no-resolve-image", "--name", "docked"],
        &files[..],
        &[SLEEP],
    ]
    .concat();
    cluster.docker(1, &line)?.ok()?;
    let docked = wait_for_container(cluster, "docked")?;
    ensure!(
        docked.exec(cluster, &["cat", "/run/secrets/other", "/etc/plain"])?
            == format!("{SECRET}as it is")
    );
    let update = [
        "service",
        "update",
        "--detach",
        "--quiet",
        "--secret-rm",
        "key",
        "--config-rm",
        "plain",
        "docked",
    ];
    cluster.docker(1, &update)?.ok()?;
    let bare = wait_for_replacement(cluster, "docked", &docked)?;
    ensure!(
        bare.run(cluster, &["ls", "/run/secrets/other"])?.code() != Some(0),
        "a removed secret is still there"
    );
    remove(cluster, &["docked"])
}

fn a_restarted_agent_leaves_tasks_alone_and_gets_secrets_again(cluster: &Cluster) -> Result<()> {
    let before = wait_for_container(cluster, "uses")?;
    cluster.agent(2).kill()?;
    cluster.agent(2).start_again()?;
    cluster.wait_ready(1, 1)?;
    let after = wait_for_container(cluster, "uses")?;
    ensure!(before.id()? == after.id()?, "another container runs");
    ensure!(after.exec(cluster, &["cat", "/run/secrets/key"])? == SECRET);
    swarm(cluster, "service update --detach=false --force uses")?.ok()?;
    let forced = wait_for_replacement(cluster, "uses", &after)?;
    ensure!(forced.exec(cluster, &["cat", "/run/secrets/key"])? == SECRET);
    Ok(())
}

/// The files are only in memory, so a power cut loses them.
fn tasks_regain_their_files_after_a_boot(cluster: &Cluster) -> Result<()> {
    let before = wait_for_container(cluster, "uses")?;
    cluster.host(2).power_off()?;
    cluster.host(2).power_on()?;
    cluster.agent(2).start_again()?;
    let after = wait_for_replacement(cluster, "uses", &before)?;
    ensure!(after.exec(cluster, &["cat", "/run/secrets/key"])? == SECRET);
    expect_no_plaintext_on_disk(cluster)
}

fn updates_add_and_remove_files(cluster: &Cluster) -> Result<()> {
    let before = wait_for_container(cluster, "uses")?;
    update(
        cluster,
        "uses",
        "--secret-rm key --config-rm plain --config-rm expanded --config-add source=plain,target=moved",
    )?;
    let after = wait_for_replacement(cluster, "uses", &before)?;
    ensure!(after.exec(cluster, &["cat", "/moved"])? == "as it is");
    ensure!(
        after.run(cluster, &["cat", "/run/secrets/key"])?.code() != Some(0),
        "a removed secret is still there"
    );
    // The history keeps the old tasks but not their files.
    cluster.until("the files of the live task only", TIMEOUT, || {
        let found = files(cluster, 2)?;
        ensure!(after.task["ID"] == found.join(" "), "{found:?}");
        Ok(())
    })
}

fn a_node_that_leaves_keeps_no_file(cluster: &Cluster) -> Result<()> {
    cluster.swarm(2, &["leave"])?.ok()?;
    let directory = cluster.agent(2).state_dir().join("files");
    let mounts = cluster.host(2).exec("cat", &["/proc/self/mountinfo"])?.ok()?;
    ensure!(!mounts.contains(&directory.display().to_string()), "still mounted: {mounts}");
    remove(cluster, &["uses"])?;
    expect_stdout(cluster.swarm(1, &["secret", "rm", "key"])?, "key")?;
    expect_stdout(cluster.swarm(1, &["config", "rm", "plain", "expanded"])?, "plain\nexpanded")
}

const CHECKS: &[Check<Cluster>] = &[
    ("create, ls and rm", both_clients_create_list_and_remove),
    ("contents", only_configs_show_their_contents),
    ("sizes", sizes_have_bounds),
    ("files of services", services_get_files_in_memory),
    ("--volumes-from, cp and export", only_the_task_reads_its_files),
    ("in use", objects_in_use_cannot_be_removed),
    ("docker service create", the_docker_client_attaches_them),
    ("a restarted agent", a_restarted_agent_leaves_tasks_alone_and_gets_secrets_again),
    ("a boot", tasks_regain_their_files_after_a_boot),
    ("updates", updates_add_and_remove_files),
    ("leaving", a_node_that_leaves_keeps_no_file),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new(
        "secrets and configs",
        CheckOrder::Sequence,
        || Cluster::formed(1, 1),
        CHECKS,
    )]
}
