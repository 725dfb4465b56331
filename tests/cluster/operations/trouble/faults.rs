//! The table of faults.

use super::{
    Fault,
    Step::{self, Deploy, Exit, Fail, FollowAdvice, Host, Stall, Swarm},
};
use anyhow::Result;
use serde_json::{Value, json};
use swarm_testkit::Cluster;
use swarm_tests::TIMEOUT;

pub(super) fn of_services() -> Vec<Fault> {
    [of_data(), of_restarts(), of_updates(), of_programs(), of_placement()]
        .into_iter()
        .flatten()
        .collect()
}

fn of_programs() -> Vec<Fault> {
    let broken = |stack, changes, cause, advice| {
        of_tasks(stack, Fail(changes), cause, advice, Deploy(working()))
    };
    let hungry = |memory: &str| {
        let command = shell("dd if=/dev/zero of=/dev/null bs=48M count=1 && exec sleep infinity");
        merge(command, json!({"deploy": {"resources": {"limits": {"memory": memory}}}}))
    };
    let unhealthy =
        json!({"healthcheck": {"test": ["CMD", "false"], "interval": "500ms", "retries": 1}});
    vec![
        broken("crash", shell("exit 3"), "exited with code 3", "Read the log"),
        broken(
            "daemon",
            shell("exit 0"),
            "exited with code 0",
            "Run the program in the foreground",
        ),
        broken(
            "typo",
            json!({"command": ["slep"]}),
            "the command could not start",
            "Check the command",
        ),
        broken("script", shell("slep"), "a command was not found", "Check the command"),
        broken("mode", shell("/etc/passwd"), "is not executable", "Check the command"),
        broken(
            "unhealthy",
            unhealthy,
            "failed its health check",
            "check the command of the health check",
        ),
        broken(
            "image",
            json!({"image": "127.0.0.1:1/missing:1"}),
            "is not available",
            "Check the name and the tag",
        ),
        broken(
            "user",
            json!({"user": "stranger"}),
            "unable to find user stranger",
            "correct the service",
        ),
        broken(
            "bind",
            json!({"volumes": ["/run/missing:/data"]}),
            "source path not found",
            "correct the service",
        ),
        of_tasks(
            "memory",
            Fail(hungry("16M")),
            "memory",
            "Raise the memory limit",
            Deploy(hungry("128M")),
        ),
    ]
}

fn of_placement() -> Vec<Fault> {
    let waiting = |stack, deploy: Value, cause, advice| {
        of_tasks(stack, Stall(json!({"deploy": deploy})), cause, advice, Deploy(working()))
    };
    let reserve = |resources: Value| json!({"resources": {"reservations": resources}});
    let ports = json!([{"mode": "host", "published": 8056, "target": 80}]);
    let on_port = |replicas: u8| {
        merge(
            shell("exec httpd -f -p 80"),
            json!({"ports": ports, "deploy": {"replicas": replicas}}),
        )
    };
    let gpu =
        json!({"generic_resources": [{"discrete_resource_spec": {"kind": "gpu", "value": 1}}]});
    let global = json!({"deploy": {"mode": "global", "placement": {"constraints": ["node.labels.edge==yes"]}}});
    let crowded = json!({"replicas": 3, "placement": {"max_replicas_per_node": 1}});
    let add_label = Swarm("node update --label-add disk=ssd h2");
    vec![
        of_tasks(
            "constraint",
            Stall(constrain("node.labels.disk==ssd")),
            "constraints not satisfied",
            "provide a node",
            add_label,
        ),
        Fault {
            stack: "global",
            breaks: vec![
                Swarm("node update --label-add edge=yes h1"),
                Deploy(global),
                Swarm("node update --label-rm edge h1"),
            ],
            check: "tasks",
            cause: "is suitable",
            advice: "provide a node",
            cures: vec![Swarm("node update --label-add edge=yes h1")],
        },
        waiting(
            "large",
            reserve(json!({"memory": "4096G"})),
            "insufficient resources",
            "Lower the reservations",
        ),
        waiting(
            "cores",
            reserve(json!({"cpus": "4096"})),
            "insufficient resources",
            "Lower the reservations",
        ),
        waiting("gpu", reserve(gpu), "insufficient resources", "Lower the reservations"),
        waiting("crowded", crowded, "max replicas per node", "Run fewer replicas"),
        of_tasks(
            "port",
            Stall(on_port(3)),
            "port already in use",
            "Run fewer replicas",
            Swarm("service scale port_app=2"),
        ),
    ]
}

fn of_restarts() -> Vec<Fault> {
    // Only the first start fails.
    let flaky = |then: &str, deploy: Value| {
        let command =
            shell(&format!("test -e /data/tried && exec {then}; touch /data/tried; exit 3"));
        let settings = json!({"volumes": ["data:/data"], "deploy": merge(deploy, json!({"restart_policy": {"condition": "none"}}))});
        merge(merge(command, constrain("node.hostname==h2")), settings)
    };
    let job = flaky("true", json!({"mode": "replicated-job"}));
    let nightly =
        merge(job.clone(), json!({"deploy": {"labels": {"swarm.schedule": "0 0 29 2 *"}}}));
    let cause = "exited with code 3";
    vec![
        of_tasks(
            "once",
            Fail(flaky("sleep infinity", json!({}))),
            cause,
            "`swarm service update --force once_app`",
            FollowAdvice,
        ),
        of_tasks("job", Fail(job), cause, "`swarm service update --force job_app`", FollowAdvice),
        Fault {
            stack: "nightly",
            breaks: vec![Deploy(nightly), Exit(3, "service run nightly_app")],
            check: "schedule",
            cause,
            advice: "`swarm service run nightly_app`",
            cures: vec![FollowAdvice],
        },
    ]
}

fn of_updates() -> Vec<Fault> {
    let failed = |stack, action: &str, advice| {
        let update = json!({"command": ["slep"], "deploy": {"update_config": {"failure_action": action, "order": "start-first"}}});
        let cures = vec![Deploy(merge(working(), json!({"environment": {"RELEASE": "2"}})))];
        Fault {
            stack,
            breaks: vec![Deploy(working()), Fail(update)],
            check: "tasks",
            cause: "executable file not found",
            advice,
            cures,
        }
    };
    vec![
        failed("paused", "pause", "update the service again"),
        failed("undone", "rollback", "update the service again"),
    ]
}

fn of_data() -> Vec<Fault> {
    let database = |host: &str| {
        let command = shell("echo row >>/data/table; exec sleep infinity");
        merge(
            merge(working(), command),
            merge(constrain(&format!("node.hostname=={host}")), json!({"volumes": ["data:/data"]})),
        )
    };
    let prune = |cluster: &Cluster| {
        cluster.until("the removal of the volume", TIMEOUT, || {
            cluster
                .host(2)
                .docker(&[
                    "container",
                    "prune",
                    "--force",
                    "--filter",
                    "label=com.docker.stack.namespace=lost",
                ])?
                .ok()?;
            cluster.host(2).docker(&["volume", "rm", "lost_data"])?.ok().map(drop)
        })
    };
    vec![
        Fault {
            stack: "left",
            breaks: vec![Deploy(database("h2")), Fail(database("h1"))],
            check: "tasks",
            cause: "is on node h2",
            advice: "`swarm volume move left_data NODE`",
            cures: vec![Swarm("volume move left_data h1")],
        },
        Fault {
            stack: "lost",
            breaks: vec![
                Deploy(database("h2")),
                Swarm("service scale lost_app=0"),
                Host(prune),
                Stall(database("h2")),
            ],
            check: "data",
            cause: "no longer exists on node h2",
            advice: "`swarm volume forget --node h2 lost_data`",
            cures: vec![FollowAdvice, Deploy(database("h2"))],
        },
    ]
}

/// A deployment of an unchanged file must fail while its node is broken.
pub(super) fn of_nodes() -> Vec<Fault> {
    type Action = fn(&Cluster) -> Result<()>;
    let pinned = || merge(working(), constrain("node.hostname==h2"));
    let down = |stack, breaks: Action, cures: Action| Fault {
        stack,
        breaks: vec![
            Deploy(pinned()),
            Host(breaks),
            Host(|cluster| cluster.wait_ready(1, 0)),
            Stall(pinned()),
        ],
        check: "node",
        cause: "No heartbeat arrives",
        advice: "Run `swarm doctor` on that host",
        cures: vec![Host(cures), Deploy(pinned())],
    };
    let sticky = || {
        merge(
            pinned(),
            json!({"volumes": ["data:/data"], "deploy": {"labels": {"swarm.volume.sticky": "true"}}}),
        )
    };
    let drained = |stack, service: Value, cause, advice| Fault {
        stack,
        breaks: vec![
            Deploy(service.clone()),
            Swarm("node update --detach --availability drain h2"),
            Stall(service),
        ],
        check: "tasks",
        cause,
        advice,
        cures: vec![Swarm("node update --availability active h2")],
    };
    vec![
        drained("drained", sticky(), "which is drained", "activate it"),
        down("agent", |cluster| cluster.agent(2).kill(), |cluster| cluster.agent(2).start_again()),
        down(
            "cable",
            |cluster| cluster.host(2).disconnect(),
            |cluster| cluster.host(2).reconnect(),
        ),
        down(
            "engine",
            |cluster| cluster.host(2).stop_dockerd(),
            |cluster| cluster.host(2).start_dockerd(),
        ),
    ]
}

fn of_tasks(
    stack: &'static str,
    breaks: Step,
    cause: &'static str,
    advice: &'static str,
    cures: Step,
) -> Fault {
    Fault { stack, breaks: vec![breaks], check: "tasks", cause, advice, cures: vec![cures] }
}

fn working() -> Value {
    json!({"deploy": {"update_config": {"monitor": "100ms"}}})
}

fn shell(script: &str) -> Value {
    json!({"command": ["sh", "-c", script]})
}

fn constrain(constraint: &str) -> Value {
    json!({"deploy": {"placement": {"constraints": [constraint]}}})
}

fn merge(mut first: Value, second: Value) -> Value {
    json_patch::merge(&mut first, &second);
    first
}
