//! A fake daemon whose service `web` goes through a list of verdicts, for the commands that wait.

use super::cluster::{id, node};
use super::{FakeDaemon, Request, Response};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicUsize, Ordering};

/// The report on [`crashed_task`], after the name of its slot and its node.
pub(crate) const CRASH_REPORT: &str = "exit 3\n  | boom\n";

const TIME: &str = "2024-01-02T00:00:00Z";
/// After this many requests for a verdict the service fails, so that no test hangs.
const POLLS_MAX: usize = 100;
/// One line on standard output, in the frame of Docker's log stream.
const LOG: &str = "\x01\0\0\0\0\0\0\x05boom\n";

/// Each list repeats its last entry.
pub(crate) struct ScriptedCluster {
    /// The node `h1`. The cluster also has the node `h2`, whose id repeats `y`.
    pub(crate) node: Value,
    /// The service moves to its next entry with each verdict.
    pub(crate) services: Vec<Value>,
    /// One entry for each request that lists the tasks.
    pub(crate) listings: Vec<Vec<Value>>,
    pub(crate) verdicts: Vec<Response>,
    /// Further responses by the end of their path.
    pub(crate) extra: Vec<(String, Value)>,
    /// The first two requests whose path has this end meet an election and a slow manager.
    pub(crate) outage: Option<&'static str>,
}

#[derive(Default)]
struct RequestCounts {
    listings: AtomicUsize,
    verdicts: AtomicUsize,
    outages: AtomicUsize,
}

impl ScriptedCluster {
    /// Returns a cluster in which the only task of `web` runs on `h1`.
    pub(crate) fn with_verdicts(verdicts: &[Value]) -> Self {
        Self {
            node: node('x', "h1", Value::Null),
            services: vec![service()],
            listings: vec![vec![task(9, "running", "running")]],
            verdicts: verdicts.iter().map(|verdict| (200, verdict.to_string())).collect(),
            extra: Vec::new(),
            outage: None,
        }
    }

    /// Returns a cluster that refuses each request for a verdict with `status`.
    pub(crate) fn without_verdict(status: u16) -> Self {
        Self { verdicts: vec![error(status, "no verdict")], ..Self::with_verdicts(&[]) }
    }

    pub(crate) fn serve(self) -> FakeDaemon {
        let counts = RequestCounts::default();
        FakeDaemon::new(move |request| self.respond(request, &counts))
    }

    fn respond(&self, request: &Request, counts: &RequestCounts) -> Option<Response> {
        let route = request.route.as_str();
        if self.outage.is_some_and(|end| route.ends_with(end)) {
            match counts.outages.fetch_add(1, Ordering::SeqCst) {
                0 => return Some(error(500, "The swarm does not have a leader.")),
                1 => return Some(error(503, "Manager is being prepared.")),
                _ => {}
            }
        }
        if let Some((_, body)) = self.extra.iter().find(|(end, _)| route.ends_with(end.as_str())) {
            return Some((200, body.to_string()));
        }

        let service = select(&self.services, counts.verdicts.load(Ordering::SeqCst));
        let second_node = node('y', "h2", Value::Null);
        let parts = Vec::from_iter(route.split('/'));
        let body = match parts[..] {
            ["GET ", "swarm", "services", _, "progress"] => return Some(self.next_verdict(counts)),
            ["GET ", "swarm", "volume-uses"] => json!([]),
            ["GET ", "services"] => json!([service]),
            ["GET ", "services", _] => service.clone(),
            ["GET ", "nodes"] => json!([self.node, second_node]),
            ["GET ", "nodes", word] if second_node["ID"] == word => second_node,
            ["GET ", "nodes", _] => self.node.clone(),
            ["GET ", "tasks"] => {
                let listing = counts.listings.fetch_add(1, Ordering::SeqCst);
                json!(select(&self.listings, listing))
            }
            ["GET ", "tasks", word] => {
                self.listings.iter().flatten().rfind(|task| task["ID"] == word)?.clone()
            }
            ["GET ", "tasks", _, "logs"] => return Some((200, LOG.to_owned())),
            ["POST ", ..] => json!({}),
            _ => return None,
        };
        Some((200, body.to_string()))
    }

    fn next_verdict(&self, counts: &RequestCounts) -> Response {
        let poll = counts.verdicts.fetch_add(1, Ordering::SeqCst);
        if poll >= POLLS_MAX {
            return (200, verdict("failed", "blocked", "the command polls for ever").to_string());
        }

        select(&self.verdicts, poll).clone()
    }
}

fn select<T>(list: &[T], index: usize) -> &T {
    &list[index.min(list.len() - 1)]
}

fn error(status: u16, message: &str) -> Response {
    (status, json!({"message": message}).to_string())
}

/// Returns `web` at version 10, with one replica and the shortest monitor period.
pub(crate) fn service() -> Value {
    json!({
        "ID": id('s'), "Version": {"Index": 10}, "CreatedAt": TIME, "UpdatedAt": TIME,
        "Spec": {
            "Name": "web", "Mode": {"Replicated": {"Replicas": 1}}, "UpdateConfig": {"Monitor": 1},
        },
    })
}

/// `number` is the id and the version. The task is in slot 1 on `h1`.
pub(crate) fn task(number: u32, state: &str, desired: &str) -> Value {
    json!({
        "ID": format!("{number:0>25}"), "Version": {"Index": number},
        "CreatedAt": TIME, "UpdatedAt": TIME, "Spec": {},
        "ServiceID": id('s'), "Slot": 1, "NodeID": id('x'),
        "DesiredState": desired, "Status": {"State": state},
    })
}

pub(crate) fn crashed_task() -> Value {
    let mut crashed = task(11, "failed", "shutdown");
    crashed["Status"]["Err"] = "task: non-zero exit (3)".into();
    crashed["Status"]["ContainerStatus"] = json!({"ExitCode": 3});
    crashed
}

pub(crate) fn verdict(phase: &str, cause: &str, message: &str) -> Value {
    json!({"Name": "web", "Phase": phase, "Desired": 1, "Cause": cause, "Message": message})
}

/// Returns a verdict without a cause, which says that the tasks work.
pub(crate) fn success(phase: &str) -> Value {
    json!({"Name": "web", "Phase": phase, "Ready": 1, "Desired": 1})
}

pub(crate) fn blame(task: &Value, mut verdict: Value) -> Value {
    verdict["FailedTask"] = task["ID"].clone();
    verdict
}

/// Returns the query of each request for a verdict.
pub(crate) fn list_verdict_queries(daemon: &FakeDaemon) -> Vec<String> {
    let requests = daemon.requests().into_iter();
    let for_verdicts = requests.filter(|request| request.route.ends_with("/progress"));
    for_verdicts.map(|request| request.query).collect()
}
