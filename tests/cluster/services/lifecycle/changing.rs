//! Tests `service scale`, `update` and `rm`.

use std::collections::BTreeSet;
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use swarm_testkit::{Cluster, Request, SLEEP, WEB_1, WEB_2};
use swarm_tests::services::{
    create, expect_failure, expect_fields, expect_lines, format_tasks, remove, service, swarm,
    swarm_lines, swarm_stdout, tasks_per_host, update,
};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT, texts_at};

pub(crate) fn scale(cluster: &Cluster) -> Result<()> {
    create(cluster, &format!("--name one {SLEEP}"))?;
    create(cluster, &format!("--name two {SLEEP}"))?;
    cluster.wait_running("one", 1, TIMEOUT)?;
    let shown = swarm_lines(cluster, "service scale one=4 two=2")?;
    let expected = [
        "one scaled to 4",
        "two scaled to 2",
        "overall progress: 4 out of 4 tasks",
        "overall progress: 2 out of 2 tasks",
    ];
    let missing: Vec<_> =
        expected.iter().filter(|line| !shown.contains(&(**line).to_owned())).collect();
    ensure!(missing.is_empty(), "{missing:?} not in {shown:?}");
    let before = texts_at(&cluster.wait_running("one", 4, TIMEOUT)?, "/ID");
    // Scaling up replaces no task, and scaling down stops only the surplus tasks.
    expect_lines(cluster, "service scale --detach one=6", &["one scaled to 6"])?;
    let more = texts_at(&cluster.wait_running("one", 6, TIMEOUT)?, "/ID");
    ensure!(more.is_superset(&before), "scaling up replaced tasks");
    swarm_stdout(cluster, "service scale --detach one=2")?;
    let left = texts_at(&cluster.wait_running("one", 2, TIMEOUT)?, "/ID");
    ensure!(left.is_subset(&more), "scaling down created new tasks");
    let spread = tasks_per_host(cluster, "one")?;
    ensure!(spread.len() == 2, "both tasks are on one node: {spread:?}");
    update(cluster, "one", "--replicas 3")?;
    let three = cluster.wait_running("one", 3, TIMEOUT)?;
    let slots: BTreeSet<_> = three.iter().filter_map(|task| task["Slot"].as_u64()).collect();
    ensure!(slots.len() == 3, "{slots:?}");
    swarm_stdout(cluster, "service scale --detach one=0")?;
    cluster.wait_running("one", 0, TIMEOUT)?;
    // Tasks of removed slots are not kept as history.
    cluster.until("no task", TIMEOUT, || {
        let tasks = format_tasks(cluster, "one")?;
        ensure!(tasks.is_empty(), "{tasks}");
        Ok(())
    })?;
    remove(cluster, &["one", "two"])
}

pub(crate) fn refused_scale(cluster: &Cluster) -> Result<()> {
    create(cluster, &format!("--name one --replicas 0 {SLEEP}"))?;
    let reason = "invalid scale specifier 'one'.";
    expect_failure(cluster, "service scale --detach one", 1, reason)?;
    let some = swarm(cluster, "service scale --detach nothing=1 one=x one=1")?;
    ensure!(some.code() == Some(1), "{some}");
    ensure!(some.stderr.contains("one: invalid replicas value x: "), "{some}");
    ensure!(some.stderr.contains("service nothing not found"), "{some}");
    ensure!(some.stdout == "one scaled to 1\n", "the valid argument should still apply: {some}");
    remove(cluster, &["one"])
}

fn is_up(task: &Value) -> bool {
    task["DesiredState"] == "running" && task["Status"]["State"] == "running"
}

/// Polls a service until every slot has a task that satisfies `is_new`, and returns the number of
/// polls.
///
/// At each poll at most one slot may be down, at most one container may be missing, and no extra
/// container may run.
fn watch_update(
    cluster: &Cluster,
    name: &str,
    slots: usize,
    is_new: impl Fn(&Value) -> bool,
) -> Result<usize> {
    let start = Instant::now();
    let mut polls = 0;
    while start.elapsed() < LONG_TIMEOUT {
        let tasks = cluster.tasks(name)?;
        let containers = cluster.containers(name)?.len();
        let running: Vec<_> = tasks.iter().filter(|task| is_up(task)).collect();
        let up: BTreeSet<_> = running.iter().filter_map(|task| task["Slot"].as_u64()).collect();
        let table = || format_tasks(cluster, name).unwrap_or_default();
        ensure!(up.len() + 1 >= slots, "only slots {up:?} are up: {}", table());
        let in_bounds = (slots - 1..=slots).contains(&containers);
        ensure!(in_bounds, "{containers} containers run: {}", table());
        polls += 1;
        if up.len() == slots && running.iter().all(|task| is_new(task)) {
            return Ok(polls);
        }
    }
    bail!("not updated after {polls} polls: {}", format_tasks(cluster, name)?)
}

pub(crate) fn update_of_the_image(cluster: &Cluster) -> Result<()> {
    create(cluster, &format!("--name roll --replicas 4 {WEB_1}"))?;
    cluster.wait_running("roll", 4, TIMEOUT)?;
    let start = Instant::now();
    update(cluster, "roll", &format!("--image {WEB_2}"))?;
    let is_new = |task: &Value| task["Spec"]["ContainerSpec"]["Image"] == WEB_2;
    let polls = watch_update(cluster, "roll", 4, is_new)?;
    println!("4 tasks replaced in {:?}, seen in {polls} polls", start.elapsed());
    ensure!(polls > 10, "too few polls for a meaningful result: {polls}");
    cluster.until("the end of the update", TIMEOUT, || {
        let expected = json!({"/State": "completed", "/Message": "update completed"});
        let status = &service(cluster, "roll")?["UpdateStatus"];
        expect_fields(status, &expected)?;
        ensure!(status["CompletedAt"].is_string(), "{status}");
        Ok(())
    })?;
    let previous = "/PreviousSpec/TaskTemplate/ContainerSpec/Image";
    expect_fields(&service(cluster, "roll")?, &json!({previous: WEB_1}))?;
    let pretty = swarm_stdout(cluster, "service inspect --pretty roll")?;
    ensure!(pretty.contains("UpdateStatus:\n State:\t\tcompleted\n"), "{pretty}");
    remove(cluster, &["roll"])
}

/// The command reports each updated slot and exits when all are updated.
pub(crate) fn progress_of_an_update(cluster: &Cluster) -> Result<()> {
    create(cluster, &format!("--name told --replicas 3 {SLEEP}"))?;
    cluster.wait_running("told", 3, TIMEOUT)?;
    let shown = swarm_lines(cluster, "service update --no-resolve-image --env-add A=1 told")?;
    let tasks = cluster.running_tasks("told")?;
    let new = tasks.iter().filter(|task| task["Spec"]["ContainerSpec"]["Env"] == json!(["A=1"]));
    ensure!(new.count() == 3, "{}", format_tasks(cluster, "told")?);
    ensure!(shown.first().is_some_and(|line| line == "told"), "{shown:?}");
    let last = shown.last().context("no last line")?;
    ensure!(last == "verify: Service told converged", "{shown:?}");
    for done in 1..=3 {
        let line = format!("overall progress: {done} out of 3 tasks");
        ensure!(shown.contains(&line), "{line} is missing: {shown:?}");
    }
    remove(cluster, &["told"])
}

/// The second update supersedes the first midway.
pub(crate) fn update_of_an_update(cluster: &Cluster) -> Result<()> {
    create(cluster, &format!("--name twice --replicas 4 {WEB_1}"))?;
    cluster.wait_running("twice", 4, TIMEOUT)?;
    update(cluster, "twice", &format!("--image {WEB_2}"))?;
    let is_web_2 = |task: &Value| task["Spec"]["ContainerSpec"]["Image"] == WEB_2;
    cluster.until("the middle of the update", TIMEOUT, || {
        let tasks = cluster.running_tasks("twice")?;
        ensure!(tasks.iter().any(is_web_2), "{}", format_tasks(cluster, "twice")?);
        Ok(())
    })?;
    update(cluster, "twice", "--env-add A=1")?;
    let env = json!(["A=1"]);
    let is_new = |task: &Value| is_web_2(task) && task["Spec"]["ContainerSpec"]["Env"] == env;
    watch_update(cluster, "twice", 4, is_new)?;
    let completed = json!({"/UpdateStatus/State": "completed"});
    cluster.until("the end", TIMEOUT, || expect_fields(&service(cluster, "twice")?, &completed))?;
    remove(cluster, &["twice"])
}

/// An update to a missing image stops no task, and rolls back.
pub(crate) fn update_that_fails(cluster: &Cluster) -> Result<()> {
    create(cluster, &format!("--name stops --replicas 3 --restart-delay 1s {WEB_1}"))?;
    let before = texts_at(&cluster.wait_running("stops", 3, TIMEOUT)?, "/ID");
    let line = "service update --no-resolve-image --image swarm-test/nowhere:1 stops";
    expect_failure(cluster, line, 1, "service stops was not updated: update rolled back")?;
    let expected = json!({
        "/UpdateStatus/State": "rollback_completed",
        "/Spec/TaskTemplate/ContainerSpec/Image": WEB_1,
    });
    cluster
        .until("the rollback", TIMEOUT, || expect_fields(&service(cluster, "stops")?, &expected))?;
    let kept = texts_at(&cluster.wait_running("stops", 3, TIMEOUT)?, "/ID");
    ensure!(kept == before, "{}", format_tasks(cluster, "stops")?);
    let errors = swarm_stdout(cluster, "service ps --no-trunc --format {{.Error}} stops")?;
    ensure!(errors.contains("No such image: swarm-test/nowhere:1"), "{errors}");
    remove(cluster, &["stops"])
}

pub(crate) fn force(cluster: &Cluster) -> Result<()> {
    create(cluster, &format!("--name forced --replicas 3 {SLEEP}"))?;
    let before = texts_at(&cluster.wait_running("forced", 3, TIMEOUT)?, "/ID");
    // Setting the same image again changes nothing.
    update(cluster, "forced", &format!("--image {SLEEP}"))?;
    update(cluster, "forced", "--force")?;
    let is_new = |task: &Value| !task["ID"].as_str().is_some_and(|id| before.contains(id));
    watch_update(cluster, "forced", 3, is_new)?;
    let tasks = cluster.tasks("forced")?.len();
    ensure!(tasks == 6, "{}", format_tasks(cluster, "forced")?);
    let expected = json!({"/Spec/TaskTemplate/ForceUpdate": 1});
    expect_fields(&service(cluster, "forced")?, &expected)?;
    remove(cluster, &["forced"])
}

pub(crate) fn removal(cluster: &Cluster) -> Result<()> {
    create(cluster, &format!("--name gone --replicas 3 {SLEEP}"))?;
    let tasks = texts_at(&cluster.wait_running("gone", 3, TIMEOUT)?, "/ID");
    expect_lines(cluster, "service rm --detach gone", &["gone"])?;
    // The name is free at once, though the old containers may still be stopping.
    create(cluster, &format!("--name gone --replicas 2 {SLEEP}"))?;
    cluster.wait_running("gone", 2, TIMEOUT)?;
    let ended =
        json!({"label": ["com.docker.swarm.task"], "status": ["exited", "created", "dead"]});
    let ended = Request::get("/containers/json?all=1").query("filters", &ended.to_string());
    cluster.until("the end of the old tasks", TIMEOUT, || {
        for task in &tasks {
            let found = cluster.api(1, &Request::get(&format!("/tasks/{task}")))?;
            ensure!(found.status == 404, "{found}");
        }
        // A removed service leaves no exited containers either.
        for host in cluster.testbed().hosts() {
            let left = host.docker_api(&ended)?.json()?;
            ensure!(left == json!([]), "left on {}: {left}", host.name());
        }
        Ok(())
    })?;
    remove(cluster, &["gone"])
}
