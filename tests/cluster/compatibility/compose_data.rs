//! Takes PostgreSQL from `docker compose up` on a node into a stack with another name. These checks
//! run in the scenario of `compose_app.rs`.

use super::compose_app::run_script;
use anyhow::{Result, ensure};
use serde_json::json;
use swarm_testkit::{Cluster, SLEEP};
use swarm_tests::postgres::{POSTGRES, query};
use swarm_tests::services::{swarm_stdout, wait_for_no_containers};
use swarm_tests::{LONG_TIMEOUT, walkthrough::load_image};

const DATA_HOST: u8 = 2;
const DEPLOY: &str = "swarm stack deploy --resolve-image never ledger";
/// The keys of the services, and their mounts.
const DATABASES: [(&str, &str); 3] = [
    ("named", "data:/var/lib/postgresql"),
    ("bound", "./db:/var/lib/postgresql"),
    ("anonymous", "/var/lib/postgresql"),
];

pub(super) fn stack_takes_the_data_of_compose(cluster: &Cluster) -> Result<()> {
    load_image(cluster, "postgres")?;
    let compose = |script: &str| {
        let engine = cluster.host(DATA_HOST).docker_url();
        run_script(
            cluster,
            DATA_HOST,
            &format!("export DOCKER_HOST={engine}; {}; {script}", write_project("/srv/books")),
        )?
        .ok()
    };
    compose("mkdir -m 777 db; docker-compose up --detach")?;
    for (key, _) in DATABASES {
        let statement = format!(
            r#"docker-compose exec -T {key} psql -c "create table origin as select '{key}'""#
        );
        cluster.until("the database", LONG_TIMEOUT, || compose(&statement))?;
    }
    expect(cluster, "/srv/clone/books", "--compose", 1, "run `docker compose stop`")?;
    compose("docker-compose stop")?;
    expect(cluster, "/srv/clone/books", "--compose", 0, "uses the existing volume books_data")?;
    expect_rows(cluster)
}

/// The second writer runs no database, so the later checks find the rows intact.
pub(super) fn doctor_reports_a_later_writer(cluster: &Cluster) -> Result<()> {
    let host = cluster.host(DATA_HOST);
    let diagnose = || anyhow::Ok(cluster.swarm(1, &["doctor"])?.stdout);
    ensure!(!diagnose()?.contains(": writers: "));
    host.sh("ln -s books/db /srv/link")?.ok()?;

    let mounts = ["--volume=books_data:/named", "--volume=/srv/link:/bound"];
    let anonymous = "--volumes-from=books-anonymous-1";
    let run = ["run", "--detach", "--name=stray", mounts[0], mounts[1], anonymous, SLEEP];
    host.docker(&run)?.ok()?;
    let findings = diagnose()?;
    host.docker(&["rm", "--force", "stray"])?.ok()?;

    for expected in [
        "writer of books_data, and the container stray also writes it",
        "writer of /srv/books/db, and the container stray also writes it as /srv/link",
    ] {
        ensure!(findings.contains(expected), "{findings}");
    }
    ensure!(findings.contains("the task ledger_anonymous.1."), "{findings}");
    Ok(())
}

pub(super) fn later_commands_keep_the_data(cluster: &Cluster) -> Result<()> {
    expect(cluster, "/srv/renamed", "", 0, "uses the existing path /srv/books/db")?;
    expect_rows(cluster)?;
    expect(
        cluster,
        "/srv/renamed",
        "--compose=false -c compose.yaml",
        1,
        "would no longer have the data in books_data",
    )?;
    swarm_stdout(cluster, "stack rollback ledger")?;
    swarm_stdout(cluster, &format!("node update --availability drain h{DATA_HOST}"))?;
    wait_for_no_containers(
        cluster,
        &["ledger_named", "ledger_bound", "ledger_anonymous"],
        LONG_TIMEOUT,
    )?;
    swarm_stdout(cluster, &format!("node update --availability active h{DATA_HOST}"))?;
    expect_rows(cluster)?;
    swarm_stdout(cluster, "stack rm ledger")?;
    expect(cluster, "/srv/renamed", "--compose", 1, "its service has data in /srv/books/db")
}

pub(super) fn volume_of_a_removed_project_is_found(cluster: &Cluster) -> Result<()> {
    let file = json!({"volumes": {"rows": {}}, "services": {"db": {"image": POSTGRES, "volumes": ["rows:/var/lib/postgresql"]}}});
    let run = |host, script: &str| {
        run_script(
            cluster,
            host,
            &format!("mkdir -p /srv/till; cd /srv/till; echo '{file}' >compose.yaml; {script}"),
        )
    };
    let engine = cluster.host(DATA_HOST).docker_url();
    let compose = |command: &str| {
        run(DATA_HOST, &format!("DOCKER_HOST={engine} docker-compose -p live {command}"))?.ok()
    };
    compose("up --detach")?;
    cluster.until("the database", LONG_TIMEOUT, || {
        compose(r#"exec -T db psql -c "create table origin as select 'live'""#)
    })?;
    compose("down")?;
    let deploy = |variables: &str| {
        run(1, &format!("{variables} swarm stack deploy --compose --resolve-image never till"))
    };
    let refused = deploy("")?;
    ensure!(
        refused.code() == Some(1) && refused.stderr.contains("COMPOSE_PROJECT_NAME=live"),
        "{refused}"
    );
    deploy("COMPOSE_PROJECT_NAME=live")?.ok()?;
    let found = query(cluster, "till_db", "table origin")?;
    ensure!(found == (DATA_HOST, ["live".to_owned()].into()), "{found:?}");
    Ok(())
}

pub(super) fn moved_folder_keeps_its_writer(cluster: &Cluster) -> Result<()> {
    let file = json!({"services": {"db": {"image": SLEEP, "volumes": ["./db:/data"]}}});
    let run = |script: &str| run_script(cluster, 1, script);
    let compose = format!("DOCKER_HOST={} docker-compose", cluster.host(1).docker_url());
    run(&format!(
        "mkdir -p /srv/old/notes/db; cd /srv/old/notes; echo '{file}' >compose.yaml; \
         echo row >db/rows; {compose} up --detach; mv /srv/old/notes /srv"
    ))?
    .ok()?;

    let refused = run("cd /srv/notes; swarm stack deploy --compose --resolve-image never notes")?;
    run(&format!("cd /srv/notes; {compose} down"))?.ok()?;

    let has_reason = refused.stderr.contains("still writes /srv/notes/db");
    ensure!(refused.code() == Some(1) && has_reason, "{refused}");
    Ok(())
}

/// Each folder gives the tasks another environment.
fn write_project(folder: &str) -> String {
    let mut file = json!({"volumes": {"data": {}}});
    for (key, mount) in DATABASES {
        file["services"][key] =
            json!({"image": POSTGRES, "volumes": [mount], "environment": {"FOLDER": folder}});
    }
    format!("mkdir -p {folder}; cd {folder}; echo '{file}' >compose.yaml")
}

fn expect(cluster: &Cluster, folder: &str, flags: &str, code: i32, message: &str) -> Result<()> {
    let output = run_script(cluster, 1, &format!("{}; {DEPLOY} {flags}", write_project(folder)))?;
    ensure!(output.code() == Some(code) && output.stderr.contains(message), "{output}");
    Ok(())
}

fn expect_rows(cluster: &Cluster) -> Result<()> {
    for (key, _) in DATABASES {
        let found = query(cluster, &format!("ledger_{key}"), "table origin")?;
        ensure!(found == (DATA_HOST, [key.to_owned()].into()), "{found:?}");
    }
    Ok(())
}
