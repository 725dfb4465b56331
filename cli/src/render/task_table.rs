//! The task table that `node ps`, `service ps` and `stack ps` print.

use crate::cli::Cli;
use crate::command_line::BooleanFlag as _;
use crate::error::CliResult;
use crate::output::warn;
use crate::query::escape;
use crate::render::canary::read_canary;
use crate::render::image;
use crate::render::list::{ago, capitalized, choose_format, print_rows};
use futures_util::future::join;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use swarm_template::{Formats, Header, Row, ellipsis, natural};
use swarm_types::{Node, Service, Task, TaskId, Timestamp};

#[derive(clap::Args, Debug, Clone, Default)]
pub(crate) struct TaskFlags {
    /// Only display task IDs
    #[arg(short = 'q', long, boolean_flag())]
    pub(crate) quiet: Option<bool>,
    /// Do not truncate output
    #[arg(long, boolean_flag())]
    pub(crate) no_trunc: Option<bool>,
    /// Do not map IDs to Names
    #[arg(long, boolean_flag())]
    no_resolve: Option<bool>,
    /// Pretty-print tasks using a Go template
    #[arg(long, value_name = "string")]
    format: Option<String>,
    /// Filter output based on conditions provided
    #[arg(short = 'f', long, value_name = "filter", value_parser = crate::query::check_filter)]
    pub(crate) filter: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct PsArgs {
    #[command(flatten)]
    pub(crate) tasks: TaskFlags,
    #[arg(hide = true)]
    pub(crate) args: Vec<String>,
}

const FORMATS: Formats = Formats {
    table: "table {{.ID}}\t{{.Name}}\t{{.Image}}\t{{.Node}}\t{{.DesiredState}}\t\
            {{.CurrentState}}\t{{.Error}}\t{{.Ports}}",
    raw: Some(
        "id: {{.ID}}\\nname: {{.Name}}\\nimage: {{.Image}}\\nnode: {{.Node}}\\n\
         desired_state: {{.DesiredState}}\\ncurrent_state: {{.CurrentState}}\\n\
         error: {{.Error}}\\nports: {{.Ports}}\\n",
    ),
    raw_quiet: Some("id: {{.ID}}"),
    quiet: "{{.ID}}",
};

/// Errors are truncated to this many columns.
const ERROR_WIDTH: usize = 30;

/// Service and node names by id. The table shows the id if a name is missing.
#[derive(Debug, Default)]
struct Names {
    services: BTreeMap<String, String>,
    nodes: BTreeMap<String, String>,
    canaries: BTreeSet<TaskId>,
}

pub(crate) async fn print_tasks(flags: &TaskFlags, tasks: Vec<Task>, cli: &Cli) -> CliResult {
    let quiet = flags.quiet.unwrap_or_default();
    let names = if flags.no_resolve.unwrap_or_default() {
        Names::default()
    } else {
        resolve(&tasks, cli).await?
    };

    let format = choose_format(flags.format.as_deref(), &cli.config.tasks_format, quiet);
    let truncate = !flags.no_trunc.unwrap_or_default();
    let now = Timestamp::from_system(std::time::SystemTime::now());
    let header = Header::new([
        ("ID", "ID"),
        ("Name", "NAME"),
        ("Image", "IMAGE"),
        ("Node", "NODE"),
        ("DesiredState", "DESIRED STATE"),
        ("CurrentState", "CURRENT STATE"),
        ("Error", "ERROR"),
        ("Ports", "PORTS"),
    ]);

    let is_table = format.starts_with("table");
    let notes = if is_table && !quiet { explanations(&tasks, &names) } else { Vec::new() };
    print_rows(&FORMATS, format, quiet, &header, rows(tasks, &names, truncate, is_table, now))?;
    // Standard output stays as Docker prints it.
    notes.iter().for_each(|note| warn(note));
    Ok(())
}

/// Returns one line for each distinct explanation of a service, with the newest task that has it.
fn explanations(tasks: &[Task], names: &Names) -> Vec<String> {
    let mut explained = Vec::from_iter(tasks.iter().filter(|task| !task.explanation.is_empty()));
    explained.sort_by_key(|task| std::cmp::Reverse(task.created_at));

    let mut listed = BTreeSet::new();
    explained.retain(|task| listed.insert((task.service_id, task.explanation.clone())));

    explained
        .into_iter()
        .map(|task| format!("{} ({}): {}", name(task, names), task.id.short(), task.explanation))
        .collect()
}

/// Fetches the names with at most one request for services, one for nodes, and one per canary.
async fn resolve(tasks: &[Task], cli: &Cli) -> CliResult<Names> {
    let services: BTreeSet<String> =
        tasks.iter().filter_map(|task| task.service_id).map(|id| id.to_string()).collect();
    let nodes: BTreeSet<String> =
        tasks.iter().filter_map(|task| task.node_id).map(|id| id.to_string()).collect();
    let (services, nodes) = join(
        fetch_objects::<Service>("/services", &services, cli),
        fetch_objects::<Node>("/nodes", &nodes, cli),
    )
    .await;

    let mut canaries = BTreeSet::new();
    for service in &services {
        if let Some(status) = read_canary(service, cli).await? {
            canaries.extend(status.tasks);
        }
    }

    let services = services.into_iter().map(|service| (service.id.to_string(), service.spec.name));
    let nodes = nodes.into_iter().map(|node| {
        let names = [node.spec.name, node.description.hostname, node.id.to_string()];
        let name = names.into_iter().find(|name| !name.is_empty()).unwrap_or_default();
        (node.id.to_string(), name)
    });
    Ok(Names { canaries, services: services.collect(), nodes: nodes.collect() })
}

// Errors are ignored because the object may have been removed. The table then shows its id.
async fn fetch_objects<T: DeserializeOwned>(
    collection: &str,
    ids: &BTreeSet<String>,
    cli: &Cli,
) -> Vec<T> {
    match ids.iter().collect::<Vec<_>>()[..] {
        [] => Vec::new(),
        [only] => {
            cli.api.get(&format!("{collection}/{}", escape(only))).await.into_iter().collect()
        }
        _ => cli.api.get(collection).await.unwrap_or_default(),
    }
}

fn rows(tasks: Vec<Task>, names: &Names, truncate: bool, indent: bool, now: Timestamp) -> Vec<Row> {
    let mut named: Vec<(String, Task)> =
        tasks.into_iter().map(|task| (name(&task, names), task)).collect();
    // Group the tasks by slot, newest first.
    named.sort_by(|(a_name, a), (b_name, b)| {
        natural::compare(a_name, b_name).then_with(|| b.created_at.cmp(&a.created_at))
    });

    let mut previous = String::new();
    named
        .into_iter()
        .map(|(name, task)| {
            let shown =
                if indent && name == previous { format!(" \\_ {name}") } else { name.clone() };
            let shown = if indent && names.canaries.contains(&task.id) {
                shown + " (canary)"
            } else {
                shown
            };
            previous = name;
            row(&shown, &task, names, truncate, now)
        })
        .collect()
}

fn name(task: &Task, names: &Names) -> String {
    let service = task.service_id.map(|id| id.to_string()).unwrap_or_default();
    let service = names.services.get(&service).unwrap_or(&service);
    match (task.slot, task.node_id) {
        (0, node) => format!("{service}.{}", node.map(|id| id.to_string()).unwrap_or_default()),
        (slot, _) => format!("{service}.{slot}"),
    }
}

fn row(name: &str, task: &Task, names: &Names, truncate: bool, now: Timestamp) -> Row {
    let image = task
        .spec
        .container_spec
        .as_ref()
        .map(|container| container.image.clone())
        .unwrap_or_default();
    let node = task.node_id.map(|id| id.to_string()).unwrap_or_default();
    let error = task.status.awaited_ports().map_or(task.status.err.clone(), ToString::to_string);
    let error = if truncate { ellipsis(&error, ERROR_WIDTH) } else { error };
    let ports: Vec<String> = task
        .status
        .port_status
        .ports
        .iter()
        .map(|port| format!("*:{}->{}/{}", port.published_port, port.target_port, port.protocol))
        .collect();
    let state = if task.status.is_failing_check() {
        "Unhealthy".to_owned()
    } else {
        capitalized(task.status.state.as_str())
    };
    let age = ago(task.status.timestamp, now).to_lowercase();
    let role = if task.is_primary { " (primary)" } else { "" };
    let restarts = match task.status.restart_count() {
        0 => String::new(),
        1 => " (1 restart)".to_owned(),
        count => format!(" ({count} restarts)"),
    };

    Row::new("task.taskContext")
        .column("ID", if truncate { task.id.short() } else { task.id.as_str() })
        .column("Name", name)
        .column("Image", if truncate { image::display_name(&image) } else { image })
        .column("Node", names.nodes.get(&node).cloned().unwrap_or(node))
        .column("DesiredState", capitalized(task.desired_state.as_str()))
        .column("CurrentState", format!("{state} {age}{restarts}{role}"))
        .column("Error", if error.is_empty() { error } else { format!("\"{error}\"") })
        .column("Ports", ports.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use swarm_template::render_rows;

    const NOW: &str = "2024-01-01T01:00:00Z";

    fn task(number: u8, slot: u64, created: &str, status: serde_json::Value) -> Task {
        let id = |kind: char| format!("{kind}{number}").repeat(13)[..25].to_owned();
        serde_json::from_value(json!({
            "ID": id('t'), "Version": {"Index": 1}, "CreatedAt": created, "UpdatedAt": created,
            "Spec": {"ContainerSpec": {"Image": "nginx:1@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"}},
            "ServiceID": "s".repeat(25), "Slot": slot, "NodeID": "n".repeat(25), "Status": status, "DesiredState": "running",
        }))
        .expect("the fixture is a task")
    }

    fn names() -> Names {
        Names {
            services: BTreeMap::from([("s".repeat(25), "web".into())]),
            nodes: BTreeMap::from([("n".repeat(25), "node-1".into())]),
            ..Names::default()
        }
    }

    fn table(tasks: Vec<Task>, names: &Names, truncate: bool) -> String {
        let header = Header::new([
            ("ID", "ID"),
            ("Name", "NAME"),
            ("Image", "IMAGE"),
            ("Node", "NODE"),
            ("DesiredState", "DESIRED STATE"),
            ("CurrentState", "CURRENT STATE"),
            ("Error", "ERROR"),
            ("Ports", "PORTS"),
        ]);
        let now = Timestamp::parse(NOW).expect("the fixture is a time");
        render_rows(FORMATS.table, &header, rows(tasks, names, truncate, true, now))
            .expect("the template renders")
    }

    fn tasks() -> Vec<Task> {
        let running = json!({"Timestamp": "2024-01-01T00:55:00Z", "State": "running",
            "PortStatus": {"Ports": [{"Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080, "PublishMode": "host"}]}});
        let failed = json!({"Timestamp": "2024-01-01T00:59:15Z", "State": "failed", "Err": "task: non-zero exit (137): unhealthy"});
        vec![
            task(1, 10, "2024-01-01T00:00:00Z", running.clone()),
            task(2, 2, "2024-01-01T00:00:00Z", failed),
            task(3, 2, "2024-01-01T00:30:00Z", running),
        ]
    }

    #[test]
    fn tasks_are_grouped_by_slot_newest_first() {
        let expected = "\
ID             NAME        IMAGE     NODE      DESIRED STATE   CURRENT STATE           ERROR                              PORTS
t3t3t3t3t3t3   web.2       nginx:1   node-1    Running         Running 5 minutes ago                                      *:8080->80/tcp
t2t2t2t2t2t2    \\_ web.2   nginx:1   node-1    Running         Failed 45 seconds ago   \"task: non-zero exit (137): un…\"   
t1t1t1t1t1t1   web.10      nginx:1   node-1    Running         Running 5 minutes ago                                      *:8080->80/tcp
";
        assert_eq!(table(tasks(), &names(), true), expected);
    }

    #[test]
    fn restarts_follow_the_current_state() {
        let status = json!({"Timestamp": NOW, "State": "running", "Restarts": {"Count": 2}});

        let text = table(vec![task(1, 1, NOW, status)], &names(), true);

        assert!(text.contains(" ago (2 restarts) "), "{text}");
    }

    #[test]
    fn a_repeated_explanation_is_listed_once() {
        let mut tasks = tasks();
        tasks[1..].iter_mut().for_each(|task| task.explanation = "It lacks memory.".into());
        assert_eq!(explanations(&tasks, &names()), ["web.2 (t3t3t3t3t3t3): It lacks memory."]);
    }

    #[test]
    fn no_trunc_shows_full_values() {
        let text = table(tasks(), &Names::default(), false);
        let line = text.lines().nth(2).expect("the text is long enough");
        assert!(
            line.starts_with(&format!(
                "{}    \\_ {}.2   nginx:1@sha256:",
                &"t2".repeat(13)[..25],
                "s".repeat(25)
            )),
            "{line}"
        );
        assert!(line.contains("\"task: non-zero exit (137): unhealthy\""), "{line}");
    }
}
