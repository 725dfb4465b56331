//! Previews a drain: where the tasks go, and which data stays behind.

use crate::{NaturalOrder, Page, Parameters, SummaryError, tasks::task_name};
use serde::Serialize;
use swarm_access::{View, resolve};
use swarm_health::node_name;
use swarm_planner::{DrainOutcome, preview_drain, volume_uses};
use swarm_types::{
    access::Right,
    volumes::{VolumeUse, anonymous_volume_targets, data_bind_sources},
};

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct DrainPreview {
    /// The tasks that would wait come first.
    #[serde(flatten)]
    page: Page<DrainMove>,
    /// The data that the tasks of all pages leave behind. The managers do not know the anonymous volumes that an image declares.
    warnings: Vec<String>,
}

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
struct DrainMove {
    task: String,
    /// A task of a global service stops. A task that fits on no other node waits.
    #[schemars(extend("enum" = ["moves", "stops", "waits"]))]
    outcome: &'static str,
    /// The likely new node, or why the task waits.
    detail: String,
}

pub fn preview(view: &View, parameters: &Parameters) -> Result<DrainPreview, SummaryError> {
    view.principal.require(Right::Cluster)?;
    let state = &view.state;
    let node = resolve::node(view, parameters.require("node")?)?;
    let moves: Vec<_> =
        preview_drain(state, node.id()).into_iter().map(|(task, outcome)| (task_name(state, task), task, outcome)).collect();
    let uses = volume_uses(state, state.services().map(|service| &**service), Some(node.id()));
    let mut warnings: Vec<_> = uses.iter().map(VolumeUse::describe_drain).collect();
    for (name, task, outcome) in &moves {
        let Some(spec) = state.spec(task.spec) else { continue };
        let binds = data_bind_sources(&spec.template).filter(|_| matches!(outcome, DrainOutcome::Moves(_)));
        warnings.extend(binds.map(|source| format!("{name} starts on another node without the files in {source}")));
        warnings.extend(anonymous_volume_targets(&spec.template).map(|target| format!("{name} loses its anonymous volume at {target}")));
    }
    let matching = moves.iter().filter(|(name, task, _)| parameters.matches(name, task.id.as_str()));
    let page = parameters
        .sorted_page(matching, |&(name, task, outcome)| (!matches!(outcome, DrainOutcome::Waits(_)), NaturalOrder(name), task.id));
    let page = page.map(|(name, task, outcome)| {
        let (outcome, detail) = match outcome {
            DrainOutcome::Moves(to) => ("moves", state.node(*to).map_or("", |node| node_name(node))),
            DrainOutcome::Stops if task.slot == 0 => ("stops", ""),
            DrainOutcome::Stops => ("stops", "its restart policy allows no new task"),
            DrainOutcome::Waits(reason) => ("waits", reason.as_str()),
        };
        DrainMove { task: name.clone(), outcome, detail: detail.to_owned() }
    });
    Ok(DrainPreview { page, warnings })
}
