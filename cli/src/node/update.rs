//! `node update`: changes the availability, role and labels of a node.

use super::role::{wait_for_role, wait_until_own_manager_stops};
use crate::cli::Cli;
use crate::command_line::{BooleanFlag as _, Invocation};
use crate::error::{CliError, CliResult};
use crate::output::{print_line, warn};
use crate::query::escape;
use crate::quorum::QuorumFlag;
use crate::service::flags::parse;
use serde::Deserialize;
use serde_json::{Map, Value};
use swarm_types::{NodeId, REBOOT_LABEL, Role, Version, record_lasting_drain};

#[derive(clap::Args, Debug)]
pub(crate) struct UpdateArgs {
    /// Role of the node ("worker", "manager")
    #[arg(long, value_name = "string")]
    role: Option<String>,
    /// Availability of the node ("active", "pause", "drain")
    #[arg(long, value_name = "string")]
    availability: Option<String>,
    /// Add or update a node label ("key=value")
    #[arg(long, value_name = "list", value_parser = parse::env)]
    label_add: Vec<String>,
    /// Remove a node label if exists
    #[arg(long, value_name = "list")]
    label_rm: Vec<String>,
    /// Exit immediately instead of waiting for the drain or the new role
    #[arg(short = 'd', long, boolean_flag())]
    detach: Option<bool>,
    /// Also wait until the tasks of a drained node run elsewhere
    #[arg(long, boolean_flag())]
    wait: Option<bool>,
    #[command(flatten)]
    quorum: QuorumFlag,
    #[arg(hide = true)]
    nodes: Vec<String>,
}

/// The fields of a node that an update needs. The spec stays raw JSON to preserve unknown fields.
#[derive(Debug, Deserialize)]
pub(crate) struct StoredNode {
    #[serde(rename = "ID")]
    pub(super) id: NodeId,
    #[serde(rename = "Version")]
    pub(super) version: Version,
    #[serde(rename = "Spec")]
    pub(crate) spec: Map<String, Value>,
    #[serde(rename = "Status", default)]
    pub(super) status: swarm_types::NodeStatus,
}

/// Reads a node by name or id.
pub(crate) async fn read_node(node: &str, cli: &Cli) -> CliResult<StoredNode> {
    cli.api.get(&format!("/nodes/{}", escape(node))).await
}

/// Writes the spec back. Fails if the node changed after it was read.
///
/// A write that may stop tasks passes `quorum`. The managers then refuse it, and do not wait.
pub(crate) async fn write_node(
    node: &StoredNode,
    quorum: Option<QuorumFlag>,
    cli: &Cli,
) -> CliResult {
    let choice = match quorum {
        None => "",
        Some(flag) if flag.is_set() => "&quorum=ignore",
        Some(_) => "&quorum=keep",
    };

    let path = format!("/nodes/{}/update?version={}{choice}", node.id, node.version.index);
    cli.api.post_empty(&path, Some(&node.spec)).await
}

pub(super) async fn update(args: &UpdateArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    let name = invocation.one_arg(&args.nodes)?;
    let mut node = read_node(name, cli).await?;
    let drains = args.availability.as_ref().is_some_and(|word| word.eq_ignore_ascii_case("drain"));
    if drains {
        make_drain_last(&mut node.spec);
    }
    merge(args, &mut node.spec)?;

    let wait = args.wait.unwrap_or_default();
    let availability = node.spec.get("Availability").and_then(Value::as_str);
    let is_drained = availability.is_some_and(|word| word.eq_ignore_ascii_case("drain"));
    let detach = args.detach.unwrap_or_default();
    if wait && detach {
        return Err("--wait and --detach exclude each other".into());
    }
    if wait && !is_drained {
        return Err("--wait requires --availability drain".into());
    }
    if drains {
        super::drain::warn_of_volumes(node.id, cli).await?;
    }

    let slots = if wait { Some(super::drain::read_slots(node.id, cli).await?) } else { None };
    // An earlier drain that waits must not prevent the change of a label.
    let may_stop_tasks = drains || !is_drained || args.quorum.is_set();
    let quorum = if may_stop_tasks { Some(args.quorum) } else { None };
    write_node(&node, quorum, cli).await?;
    print_line(name)?;

    if detach {
        return Ok(());
    }

    // The managers have accepted the word.
    let role = args.role.as_deref().and_then(|word| word.parse::<Role>().ok());
    if role == Some(Role::Worker) && cli.api.swarm_info().await?.node_id == node.id.as_str() {
        wait_until_own_manager_stops(name, cli).await?;

        let unseen =
            format!("a worker cannot follow its drain; run `swarm node drain {name}` on a manager");
        if wait {
            return Err(unseen.into());
        }
        if drains {
            warn(&format!("WARNING: {unseen}"));
        }
        return Ok(());
    }
    if let Some(role) = role {
        wait_for_role(name, &node, role, cli).await?;
    }

    match slots {
        Some(slots) => super::drain::wait_until_moved(node.id, name, &slots, cli).await,
        None if drains => super::drain::wait_for_stops(node.id, name, cli).await,
        None => Ok(()),
    }
}

/// Takes over the drain of an unfinished reboot, so that the tasks that it keeps move too.
pub(super) fn make_drain_last(spec: &mut Map<String, Value>) {
    if let Some(record) = spec.get_mut("Labels").and_then(|labels| labels.get_mut(REBOOT_LABEL))
        && let Some(lasting) = record.as_str().and_then(record_lasting_drain)
    {
        *record = lasting.into();
    }
}

fn merge(args: &UpdateArgs, spec: &mut Map<String, Value>) -> CliResult {
    // The daemon validates the values.
    for (key, word) in [("Role", &args.role), ("Availability", &args.availability)] {
        if let Some(word) = word {
            spec.insert(key.to_owned(), word.as_str().into());
        }
    }

    let labels = spec.entry("Labels").or_insert_with(|| Map::new().into());
    if labels.is_null() {
        *labels = Map::new().into();
    }
    let labels = labels.as_object_mut().ok_or("the node's labels are not a JSON object")?;

    for label in &args.label_add {
        let (key, value) = label.split_once('=').unwrap_or((label, ""));
        labels.insert(key.to_owned(), value.into());
    }
    for key in &args.label_rm {
        if labels.remove(key).is_none() {
            return Err(CliError::new(format!("key {key} doesn't exist in node's labels")));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn args() -> UpdateArgs {
        UpdateArgs {
            role: None,
            availability: None,
            label_add: Vec::new(),
            label_rm: Vec::new(),
            detach: None,
            wait: None,
            quorum: QuorumFlag::default(),
            nodes: Vec::new(),
        }
    }

    fn merged(args: &UpdateArgs, spec: Value) -> Result<Value, String> {
        let Value::Object(mut spec) = spec else {
            return Err("not an object".into());
        };
        merge(args, &mut spec).map_err(|e| e.to_string())?;
        Ok(spec.into())
    }

    #[test]
    fn fields_without_flags_stay_unchanged() {
        let spec = json!({"Role": "worker", "Availability": "active", "Labels": {"a": "1", "b": "2"}, "Newer": 1});
        let args = UpdateArgs {
            availability: Some("drain".into()),
            label_add: vec!["b=3".into(), "c".into()],
            label_rm: vec!["a".into()],
            ..args()
        };
        assert_eq!(
            merged(&args, spec),
            Ok(
                json!({"Role": "worker", "Availability": "drain", "Labels": {"b": "3", "c": ""}, "Newer": 1})
            )
        );
    }

    #[test]
    fn removing_a_missing_label_fails() {
        let args = UpdateArgs { label_rm: vec!["x".into()], ..args() };
        assert_eq!(
            merged(&args, json!({"Labels": null})),
            Err("key x doesn't exist in node's labels".into())
        );
    }
}
