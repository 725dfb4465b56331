//! Converts `pre_stop` into a label of the service.

use super::{context::StackContext, environment};
use crate::{error::Result, node::Node, words::split_words};
use swarm_types::{
    Labels,
    hooks::{PRE_STOP_LABEL, StopHook, format_stop_hooks},
};

pub(super) fn labels(context: &StackContext<'_>, service: &Node<'_>) -> Result<Labels> {
    let mut hooks = Vec::new();
    for entry in hook_entries(service)? {
        hooks.push(convert_hook(context, &entry)?);
    }

    if hooks.is_empty() {
        return Ok(Labels::new());
    }
    Ok(Labels::from([(PRE_STOP_LABEL.to_owned(), format_stop_hooks(&hooks))]))
}

/// No exec through the managers is privileged.
pub(super) fn ignored_keys(service: &Node<'_>) -> Result<Vec<String>> {
    let entries = hook_entries(service)?;
    Ok(entries.iter().flat_map(|entry| entry.present_keys("pre_stop", &["privileged"])).collect())
}

fn hook_entries<'a>(service: &Node<'a>) -> Result<Vec<Node<'a>>> {
    service.get("pre_stop").map_or_else(|| Ok(Vec::new()), |list| list.items())
}

fn convert_hook(context: &StackContext<'_>, entry: &Node<'_>) -> Result<StopHook> {
    entry.check_keys(&["command", "environment", "privileged", "user", "working_dir"])?;

    let command = match entry.get("command") {
        Some(list) if list.value.as_sequence().is_some() => list.texts()?,
        Some(line) => {
            split_words(&line.text()?).ok_or_else(|| line.invalid("is not a valid command line"))?
        }
        None => Vec::new(),
    };
    if command.is_empty() {
        return Err(entry.invalid("must have a command"));
    }

    let variables = environment::variables(&context.project.dir, context.load_options, entry)?;
    let environment = variables
        .into_iter()
        .filter_map(|(key, value)| Some(format!("{key}={}", value?)))
        .collect();

    let text = |key: &str| entry.get(key).map_or_else(|| Ok(String::new()), |node| node.text());
    Ok(StopHook { command, user: text("user")?, working_dir: text("working_dir")?, environment })
}
