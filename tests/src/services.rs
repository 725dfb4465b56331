//! Creates services with the CLI, finds their containers and checks their fields.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use swarm_testkit::{Cluster, Output, Request};

use crate::{TIMEOUT, inspect_container, text_at};

/// Splits a command line at white space. Single and double quotes group words. No other shell
/// syntax applies.
#[must_use]
pub fn words(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    for c in line.chars() {
        match (quote, c) {
            (Some(open), c) if c == open => quote = None,
            (None, '\'' | '"') => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            (None, c) if c.is_whitespace() => words.extend(word.take()),
            (_, c) => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    words
}

/// Runs `swarm` on the first host. A non-zero exit code is not an error here.
pub fn swarm(cluster: &Cluster, line: &str) -> Result<Output> {
    let words = words(line);
    let words: Vec<_> = words.iter().map(String::as_str).collect();
    cluster.swarm(1, &words)
}

/// Runs `swarm service create --detach --no-resolve-image` on the first host and returns the
/// service id.
pub fn create(cluster: &Cluster, line: &str) -> Result<String> {
    let line = format!("service create --detach --no-resolve-image {line}");
    let id = swarm(cluster, &line)?.ok()?;
    ensure!(id.len() == 25, "not the id of a service: {id:?}");
    Ok(id)
}

/// Runs `swarm service update --detach --no-resolve-image` on the first host.
pub fn update(cluster: &Cluster, service: &str, flags: &str) -> Result<()> {
    let line = format!("service update --detach --no-resolve-image {flags} {service}");
    let printed = swarm(cluster, &line)?.ok()?;
    ensure!(printed == service, "should have printed {service}, not {printed:?}");
    Ok(())
}

/// Runs `swarm` on the first host, checks that it succeeds and returns its output.
pub fn swarm_stdout(cluster: &Cluster, line: &str) -> Result<String> {
    swarm(cluster, line)?.ok()
}

/// Like [`swarm_stdout`], split into lines.
pub fn swarm_lines(cluster: &Cluster, line: &str) -> Result<Vec<String>> {
    swarm(cluster, line)?.lines()
}

/// Runs `swarm` on the first host and checks that it prints exactly these lines.
pub fn expect_lines(cluster: &Cluster, line: &str, expected: &[&str]) -> Result<()> {
    let found = swarm_lines(cluster, line)?;
    ensure!(found == expected, "{line} should print {expected:?}, not {found:?}");
    Ok(())
}

/// Runs `swarm` on the first host and checks that it exits with `code` and has `text` in its
/// standard error.
pub fn expect_failure(cluster: &Cluster, line: &str, code: i32, text: &str) -> Result<()> {
    let output = swarm(cluster, line)?;
    ensure!(
        output.code() == Some(code) && output.stderr.contains(text),
        "should have exited with {code} and printed {text:?}: {output}"
    );
    Ok(())
}

pub fn service(cluster: &Cluster, name: &str) -> Result<Value> {
    cluster.query(&Request::get(&format!("/services/{name}")))
}

/// A task and its container.
#[derive(Debug, Clone)]
pub struct TaskContainer {
    /// The number of the host.
    pub host: u8,
    /// The task as the API returns it.
    pub task: Value,
    /// The `docker inspect` result of the container.
    pub container: Value,
}

impl TaskContainer {
    pub fn id(&self) -> Result<String> {
        text_at(&self.container, "/Id").context("a container without id")
    }

    /// Runs a command in the container, checks that it succeeds and returns its output.
    pub fn exec(&self, cluster: &Cluster, words: &[&str]) -> Result<String> {
        self.run(cluster, words)?.ok()
    }

    /// Like [`TaskContainer::exec`], for a command that may fail.
    pub fn run(&self, cluster: &Cluster, words: &[&str]) -> Result<Output> {
        let id = self.id()?;
        cluster.host(self.host).docker(&[&["exec", &id], words].concat())
    }
}

/// Waits until a service has exactly one running task and returns its container.
pub fn wait_for_container(cluster: &Cluster, name: &str) -> Result<TaskContainer> {
    let tasks = cluster.wait_running(name, 1, TIMEOUT)?;
    inspect(cluster, &tasks[0])
}

pub fn inspect(cluster: &Cluster, task: &Value) -> Result<TaskContainer> {
    let (host, container) = inspect_container(cluster, task)?;
    Ok(TaskContainer { host, task: task.clone(), container })
}

/// Waits until the only running task of a service differs from `before`, and returns its container.
pub fn wait_for_replacement(
    cluster: &Cluster,
    name: &str,
    before: &TaskContainer,
) -> Result<TaskContainer> {
    let id = text_at(&before.task, "/ID").context("a task without id")?;
    let task = cluster.until(&format!("another task of {name}"), TIMEOUT, || {
        let tasks = cluster.running_tasks(name)?;
        ensure!(tasks.len() == 1, "{} tasks run", tasks.len());
        ensure!(tasks[0]["ID"] != id.as_str(), "{id} runs: {}", format_tasks(cluster, name)?);
        let containers = cluster.containers(name)?;
        ensure!(containers.len() == 1, "containers: {containers:?}");
        Ok(tasks[0].clone())
    })?;
    inspect(cluster, &task)
}

/// Compares a JSON value with `expected`, an object whose keys are JSON pointers. The error lists
/// all differences.
pub fn expect_fields(value: &Value, expected: &Value) -> Result<()> {
    let null = Value::Null;
    let expected = expected.as_object().context("not an object")?;
    let wrong: Vec<_> = expected
        .iter()
        .map(|(pointer, expected_value)| {
            (pointer, expected_value, value.pointer(pointer).unwrap_or(&null))
        })
        .filter(|(_, expected_value, found)| expected_value != found)
        .map(|(pointer, expected_value, found)| {
            format!("{pointer} should be {expected_value}, is {found}")
        })
        .collect();
    ensure!(wrong.is_empty(), "{}", wrong.join("\n"));
    Ok(())
}

/// Checks that fields of a JSON value are absent, null, zero, false or empty.
pub fn expect_empty(value: &Value, pointers: &[&str]) -> Result<()> {
    let says_nothing = |found: &Value| match found {
        Value::Null | Value::Bool(false) => true,
        Value::Bool(true) => false,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
    };
    let printed: Vec<_> = pointers
        .iter()
        .filter_map(|pointer| Some((pointer, value.pointer(pointer)?)))
        .filter(|(_, found)| !says_nothing(found))
        .map(|(pointer, found)| format!("{pointer} should be empty, is {found}"))
        .collect();
    ensure!(printed.is_empty(), "{}", printed.join("\n"));
    Ok(())
}

/// Checks that a JSON list contains all strings of `expected` and none of `absent`.
pub fn expect_strings(list: &Value, expected: &[&str], absent: &[&str]) -> Result<()> {
    let found: BTreeSet<&str> =
        list.as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    let missing: Vec<_> = expected.iter().filter(|text| !found.contains(*text)).collect();
    let left: Vec<_> = absent.iter().filter(|text| found.contains(*text)).collect();
    ensure!(
        missing.is_empty() && left.is_empty(),
        "missing: {missing:?}, should not be there: {left:?}, in {found:?}"
    );
    Ok(())
}

/// Finds a container's mount by its target path.
pub fn mount_at<'a>(container: &'a Value, target: &str) -> Result<&'a Value> {
    let mounts = container["Mounts"].as_array().context("no list of mounts")?;
    let found = mounts.iter().find(|mount| mount["Destination"] == target);
    found.with_context(|| format!("nothing is mounted at {target}: {mounts:?}"))
}

/// Counts the running tasks of a service by hostname.
pub fn tasks_per_host(cluster: &Cluster, name: &str) -> Result<BTreeMap<String, usize>> {
    let names = hostnames(cluster)?;
    let mut count = BTreeMap::new();
    for task in cluster.running_tasks(name)? {
        let node = text_at(&task, "/NodeID").context("a running task without node")?;
        let host = names.get(&node).with_context(|| format!("no node {node}"))?;
        *count.entry(host.clone()).or_default() += 1;
    }
    Ok(count)
}

/// Maps node ids to hostnames.
pub fn hostnames(cluster: &Cluster) -> Result<BTreeMap<String, String>> {
    let pair =
        |node: &Value| Some((text_at(node, "/ID")?, text_at(node, "/Description/Hostname")?));
    Ok(cluster.nodes()?.iter().filter_map(pair).collect())
}

pub fn node_id_of(cluster: &Cluster, number: u8) -> Result<String> {
    text_at(&cluster.node(number)?, "/ID").context("a node without id")
}

/// Waits until a service has `count` pending tasks whose error is exactly `reason`.
pub fn wait_for_pending(cluster: &Cluster, name: &str, count: usize, reason: &str) -> Result<()> {
    cluster.until(&format!("{count} pending tasks of {name}"), TIMEOUT, || {
        let tasks = cluster.tasks(name)?;
        let waiting: Vec<_> =
            tasks.iter().filter(|task| task["Status"]["State"] == "pending").collect();
        ensure!(waiting.len() == count, "{} wait: {}", waiting.len(), format_tasks(cluster, name)?);
        for task in waiting {
            ensure!(task["Status"]["Err"] == reason, "it says {}", task["Status"]["Err"]);
        }
        Ok(())
    })
}

/// Removes services and waits until none of their containers runs.
pub fn remove(cluster: &Cluster, names: &[&str]) -> Result<()> {
    let removed = swarm_lines(cluster, &format!("service rm --detach {}", names.join(" ")))?;
    ensure!(removed == names, "should have printed {names:?}, not {removed:?}");
    wait_for_no_containers(cluster, names, TIMEOUT)
}

/// Waits until no container of the services runs. Ignores hosts that are off.
pub fn wait_for_no_containers(cluster: &Cluster, names: &[&str], deadline: Duration) -> Result<()> {
    cluster.until(&format!("no container of {names:?}"), deadline, || {
        for name in names {
            let left = cluster.containers(name)?;
            ensure!(left.is_empty(), "{name}: {left:?}");
        }
        Ok(())
    })
}

/// Formats the tasks of a service for failure messages.
pub fn format_tasks(cluster: &Cluster, name: &str) -> Result<String> {
    let line = |task: &Value| {
        let status = &task["Status"];
        format!(
            "\n{} slot {} on {}: {} desired {} {} {}",
            task["ID"],
            task["Slot"],
            task["NodeID"],
            status["State"],
            task["DesiredState"],
            status["Message"],
            status["Err"]
        )
    };
    Ok(cluster.tasks(name)?.iter().map(line).collect())
}

/// Returns the task id and container id of a service's containers on a host, including exited ones.
pub fn all_containers(cluster: &Cluster, number: u8, name: &str) -> Result<Vec<(String, String)>> {
    let filters = json!({"label": [format!("com.docker.swarm.service.name={name}")]}).to_string();
    let request = Request::get("/containers/json?all=1").query("filters", &filters);
    let Value::Array(list) = cluster.host(number).docker_api(&request)?.json()? else {
        bail!("not a list")
    };
    let pair = |container: &Value| {
        let task = container["Labels"]["com.docker.swarm.task.id"].as_str()?;
        Some((task.to_owned(), container["Id"].as_str()?.to_owned()))
    };
    list.iter()
        .map(|container| {
            pair(container).with_context(|| format!("not a task container: {container}"))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::words;

    #[test]
    fn command_lines_are_split_as_by_a_shell() {
        assert_eq!(words("a  b\n c"), ["a", "b", "c"]);
        assert_eq!(words("--x='a b' \"it's\" '' {{.A}}"), ["--x=a b", "it's", "", "{{.A}}"]);
    }
}
