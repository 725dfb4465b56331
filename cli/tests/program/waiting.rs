//! Tests how the commands that wait for a service show the managers' verdict.

use crate::support::CliOutput;
use crate::support::cluster::id;
use crate::support::scripted::{
    CRASH_REPORT, ScriptedCluster, blame, crashed_task, list_verdict_queries, service, success,
    task, verdict,
};
use serde_json::{Value, json};

const UPDATE: &str = "service update --env-add A=1 web";
const CONVERGED: &str = "verify: Service web converged\n";

fn starting() -> Value {
    verdict("updating", "starting", "its tasks are not ready")
}

fn crash_loop() -> Value {
    verdict("failed", "crashing", "a task failed 3 times")
}

fn with_repair(repair: &str, mut verdict: Value) -> Value {
    verdict["Repair"] = repair.into();
    verdict
}

fn service_in_update(state: &str, message: &str) -> Value {
    let mut web = service();
    web["UpdateStatus"] = json!({"State": state, "Message": message});
    web
}

/// The task listens on 80, and needs 81.
fn task_without_port() -> Value {
    let mut waiting = task(11, "starting", "running");
    waiting["Status"]["Listening"] = json!({"Open": [80], "Missing": {"Published": [81]}});
    waiting
}

#[test]
fn the_wait_shows_each_cause_that_the_bars_lack() {
    let mut without_node = verdict("updating", "no node", "no node satisfies its constraints");
    without_node["Desired"] = 0.into();
    let cluster = ScriptedCluster::with_verdicts(&[
        starting(),
        verdict("updating", "no node", "no suitable node"),
        without_node,
        verdict("updating", "not listening", "the task listens on 80, not on 81"),
        verdict("updating", "verifying", "Waiting 5 seconds"),
        verdict("updating", "crashing", "the container exited with code 3"),
        verdict("updating", "no primary", "no task passes the probe"),
        verdict("updating", "sidecar", "logs: its tasks are not ready"),
        verdict("updating", "dependency", "db does not run.\ncache does not run."),
        verdict("updating", "held stop", "web.2 is needed"),
        verdict("updating", "stopping", "Waiting for the old tasks to stop..."),
        success("done"),
    ]);

    let run = cluster.serve().run(UPDATE);

    let expected = "web\n\
        overall progress: 0 out of 1 tasks\n\
        overall progress: 1 out of 1 tasks\n\
        verify: no node satisfies its constraints\n\
        verify: the task listens on 80, not on 81\n\
        verify: Waiting 5 seconds\n\
        verify: Detected task failure\n\
        verify: no task passes the probe\n\
        verify: logs: its tasks are not ready\n\
        verify: db does not run. cache does not run.\n\
        members: web.2 is needed\n\
        members: the wait is over\n\
        verify: Waiting for the old tasks to stop...\n\
        verify: Service web converged\n";
    assert_eq!(run, CliOutput::ok(expected));
}

#[test]
fn a_task_that_waits_again_has_not_failed() {
    let verifying = verdict("updating", "verifying", "Waiting 5 seconds");
    let cluster = ScriptedCluster::with_verdicts(&[verifying, starting(), success("done")]);

    let run = cluster.serve().run(UPDATE);

    let expected = format!("verify: its tasks are not ready\n{CONVERGED}");
    assert!(run.out.ends_with(&expected), "{run:?}");
}

#[test]
fn the_verdict_decides_whatever_the_tasks_show() {
    let mut exited = success("done");
    exited["Message"] = "Tasks have exited with 0, as intended".into();
    let mut cluster = ScriptedCluster::with_verdicts(&[exited]);
    cluster.listings = vec![vec![task(11, "complete", "shutdown")]];

    let run = cluster.serve().run(UPDATE);

    assert!(run.out.ends_with("verify: Tasks have exited with 0, as intended\n"), "{run:?}");
    assert_eq!((run.err.as_str(), run.code), ("", 0));
}

#[test]
fn a_failure_has_its_repair_and_the_report_on_its_task() {
    for (failed, failure, expected) in [
        (
            crashed_task(),
            with_repair("Read the log.", crash_loop()),
            format!("a task failed 3 times. Read the log.\nweb.1 on h1: {CRASH_REPORT}"),
        ),
        (
            task(11, "orphaned", "shutdown"),
            with_repair("Force an update.", verdict("failed", "not restarted", "a task ended")),
            "a task ended. Force an update.\nweb.1 on h1: orphaned\n".to_owned(),
        ),
        (
            task(11, "running", "running"),
            verdict("failed", "unhealthy", "a task stays unhealthy"),
            "a task stays unhealthy\nweb.1 on h1: running\n".to_owned(),
        ),
        (
            task_without_port(),
            with_repair("Correct the port.", verdict("failed", "not listening", "81 is closed")),
            "81 is closed. Correct the port.\nweb.1 on h1: listens on 80, not on 81\n".to_owned(),
        ),
    ] {
        let mut cluster = ScriptedCluster::with_verdicts(&[blame(&failed, failure)]);
        cluster.listings = vec![vec![failed]];

        let run = cluster.serve().run(UPDATE);

        let error = format!("service web did not converge: {expected}");
        assert_eq!((run.err, run.code), (error, 1));
    }
}

#[test]
fn each_command_ends_with_a_failure_that_has_no_task() {
    for (cause, message, expected) in [
        ("dependency", "web depends on db", "web depends on db\n"),
        ("apart from data", "rows is on h1", "service web did not converge: rows is on h1\n"),
        ("port taken", "nginx has port 80", "service web did not converge: nginx has port 80\n"),
    ] {
        let daemon = ScriptedCluster::with_verdicts(&[verdict("failed", cause, message)]).serve();

        for line in [UPDATE, "service scale web=1", "service rollback web"] {
            let run = daemon.run(line);

            assert!(run.code == 1 && run.err.ends_with(expected), "{line}: {run:?}");
            assert!(!run.out.contains("converged"), "{line}: {run:?}");
        }
    }
}

#[test]
fn a_crash_loop_whose_task_is_deleted_names_the_history_limit() {
    let cluster = ScriptedCluster::with_verdicts(&[blame(&crashed_task(), crash_loop())]);

    let run = cluster.serve().run(UPDATE);

    assert!(run.code == 1 && run.err.contains("a task failed 3 times\n"), "{run:?}");
    assert!(run.err.contains("--task-history-limit"), "{run:?}");
}

#[test]
fn the_report_on_a_sidecar_has_the_name_of_the_sidecar() {
    let mut logs = service();
    logs["ID"] = id('c').into();
    logs["Spec"]["Name"] = "logs".into();
    let mut crashed = crashed_task();
    crashed["ServiceID"] = id('c').into();
    let failure = verdict("failed", "sidecar", "logs: a task failed 3 times");
    let mut cluster = ScriptedCluster::with_verdicts(&[blame(&crashed, failure)]);
    cluster.listings = vec![vec![crashed]];
    cluster.extra = vec![(id('c'), logs)];

    let run = cluster.serve().run(UPDATE);

    let error = format!(
        "a sidecar does not work: logs: a task failed 3 times\nlogs.1 on h1: {CRASH_REPORT}"
    );
    assert_eq!((run.err, run.code), (error, 1));
}

#[test]
fn an_open_verdict_reports_a_crash_but_no_missing_port() {
    for (troubled, cause, reports) in [
        (crashed_task(), "crashing", 1),
        (task_without_port(), "not listening", 0),
        // The task has opened its port after the verdict.
        (task(11, "running", "running"), "not listening", 0),
    ] {
        let open = blame(&troubled, verdict("updating", cause, "the reason"));
        let mut cluster = ScriptedCluster::with_verdicts(&[open.clone(), open, success("done")]);
        cluster.listings = vec![vec![troubled]];

        let run = cluster.serve().run(UPDATE);

        assert_eq!(run.out.matches("\nweb.1 on h1: ").count(), reports, "{run:?}");
        assert!(run.code == 0 && run.out.ends_with(CONVERGED), "{run:?}");
    }
}

#[test]
fn a_crash_loop_does_not_end_the_wait_at_once_if_several_services_start() {
    for (services, code) in [("web=1", 1), ("web=1 db=1", 0)] {
        let cluster = ScriptedCluster::with_verdicts(&[crash_loop(), success("done")]);

        let run = cluster.serve().run(&format!("service scale {services}"));

        assert_eq!(run.code, code, "{run:?}");
    }
}

#[test]
fn a_pause_has_the_message_of_the_update() {
    for (state, action) in [("paused", "update"), ("rollback_paused", "rollback")] {
        let mut cluster = ScriptedCluster::with_verdicts(&[verdict("failed", "update paused", "")]);
        cluster.services = vec![service(), service_in_update(state, "the new task has failed")];

        let run = cluster.serve().run(UPDATE);

        let error = format!("service {action} paused: the new task has failed\n");
        assert_eq!((run.err, run.code), (error, 1));
    }
}

#[test]
fn a_rollback_fails_the_update_only_when_it_has_ended() {
    let rolling_back = service_in_update("rollback_started", "the new task has failed");
    for (last, rest) in [
        (success("rolled back"), ""),
        (
            verdict("failed", "no node", "no suitable node"),
            "service web did not converge: no suitable node\n",
        ),
    ] {
        let mut cluster = ScriptedCluster::with_verdicts(&[starting(), starting(), last]);
        cluster.services = vec![
            service_in_update("updating", "update in progress"),
            rolling_back.clone(),
            rolling_back.clone(),
            service_in_update("rollback_completed", "rollback completed"),
        ];
        let daemon = cluster.serve();

        let run = daemon.run(UPDATE);

        let error = format!("service web was not updated: the new task has failed\n{rest}");
        assert_eq!((run.err, run.code), (error, 1));
        assert_eq!(list_verdict_queries(&daemon).len(), 3);
    }
}

#[test]
fn a_rollback_that_the_operator_has_asked_for_succeeds() {
    let mut cluster = ScriptedCluster::with_verdicts(&[success("rolled back")]);
    cluster.services = vec![service_in_update("rollback_completed", "rollback completed")];

    let run = cluster.serve().run("service rollback web");

    assert!(run.code == 0 && run.out.ends_with(CONVERGED), "{run:?}");
}

#[test]
fn each_later_request_repeats_the_time_of_the_managers() {
    let since = "since=2024-01-02T03%3A04%3A05.123456789Z";
    let verdicts = [starting(), starting(), success("done")].map(|mut verdict| {
        verdict["Since"] = "2024-01-02T03:04:05.123456789Z".into();
        verdict
    });

    for (line, first, later) in [
        ("service scale web=1", "", since.to_owned()),
        (UPDATE, "canary=true", format!("{since}&canary=true")),
    ] {
        let daemon = ScriptedCluster::with_verdicts(&verdicts).serve();

        let run = daemon.run(line);

        assert_eq!(run.code, 0, "{run:?}");
        assert_eq!(list_verdict_queries(&daemon), [first, later.as_str(), later.as_str()]);
    }
}

#[test]
fn the_wait_survives_an_election_and_no_other_error() {
    let mut electing = ScriptedCluster::with_verdicts(&[success("done")]);
    electing.outage = Some("/progress");

    let survived = electing.serve().run(UPDATE);
    let ended = ScriptedCluster::without_verdict(500).serve().run(UPDATE);

    assert!(survived.code == 0 && survived.out.ends_with(CONVERGED), "{survived:?}");
    assert_eq!((ended.err.as_str(), ended.code), ("Error response from daemon: no verdict\n", 1));
}

#[test]
fn without_a_verdict_the_tasks_decide_and_old_failures_do_not_count() {
    let with_old_failures = |state: &str| {
        let failed = (1..5).map(|number| task(number, "failed", "shutdown"));
        Vec::from_iter(failed.chain([task(9, state, "running")]))
    };

    for status in [403, 404] {
        let mut cluster = ScriptedCluster::without_verdict(status);
        cluster.listings = vec![with_old_failures("starting"), with_old_failures("running")];

        let run = cluster.serve().run("service scale web=1");

        let end = format!("to verify that tasks are stable...\n{CONVERGED}");
        assert!(run.code == 0 && run.out.ends_with(&end), "{status}: {run:?}");
    }
}

#[test]
fn without_a_verdict_three_failures_end_the_wait() {
    let mut cluster = ScriptedCluster::without_verdict(404);
    cluster.listings = (11..20).map(|number| vec![task(number, "rejected", "ready")]).collect();

    let run = cluster.serve().run(UPDATE);

    let error = "service web did not converge: tasks failed 3 times\nweb.1 on h1: rejected\n";
    assert_eq!((run.err.as_str(), run.code), (error, 1));
}

#[test]
fn the_same_secret_fails_after_its_rejection() {
    let mut secret = service();
    secret["ID"] = id('k').into();
    secret["Spec"] = json!({"Name": "key"});
    let mut web = service();
    web["Spec"]["TaskTemplate"] = json!({"ContainerSpec": {"Secrets": [{"SecretID": id('k')}]}});
    let mut rejected = success("rolled back");
    rejected["RejectedPayloads"] = json!([id('k')]);
    let versions = json!([{"ID": id('k'), "Current": 2, "Services": {"web": [1]}}]);
    let mut cluster = ScriptedCluster::with_verdicts(&[rejected]);
    cluster.services = vec![web];
    cluster.extra = vec![
        ("/key".to_owned(), secret.clone()),
        (id('k'), secret),
        ("versions".to_owned(), versions),
    ];

    let run = cluster.serve().run("secret update key /proc/version");

    assert!(run.code == 1 && run.err.starts_with("service web keeps an older version"), "{run:?}");
    assert!(!run.out.contains("converged"), "{run:?}");
}
