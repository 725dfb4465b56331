//! Lists the volumes of all nodes, and adds what the records know.

use crate::{Context, node_access::streams};
use futures_util::{StreamExt as _, stream};
use http::StatusCode;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use swarm_access::{ClientGroup, View};
use swarm_admission::{
    ApiError,
    request::ApiRequest,
    status::{ApiResult, json},
};
use swarm_data::volumes::volume_users;
use swarm_engine_api::Filters;
use swarm_nodes::streams::volumes::{LIST_TIMEOUT, list_volumes, silent};
use swarm_protocol::{
    restriction::LABEL_VOLUME_OWNER,
    volumes::{ListedVolume, VolumeError},
};
use swarm_state::{CopyState, State};
use swarm_types::{Labels, NodeId, STACK_LABEL, claims::is_bind_path};
use tokio::time::{Instant, timeout_at};

const CONCURRENT_NODES_MAX: usize = 128;
/// A node with more counts as unreachable, because each row costs the manager a pass over the
/// node's tasks.
const VOLUMES_PER_NODE_MAX: usize = 20_000;
/// For a client that is no admin of the cluster. Every engine matches the expressions against all
/// its volumes.
const FILTER_BYTES_MAX: usize = 1024;

type NodeLists = BTreeMap<NodeId, Result<Vec<ListedVolume>, VolumeError>>;

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
struct VolumeCopy {
    name: String,
    driver: String,
    scope: String,
    mountpoint: String,
    labels: Labels,
    #[serde(rename = "NodeID")]
    node_id: NodeId,
    node: String,
    /// The bytes of all files.
    size: Option<u64>,
    services: BTreeSet<String>,
    /// Empty, `moving`, `incomplete`, `missing`, `lost`, `outdated`, `left behind`, `unreachable`,
    /// `kept copy` or `newer copy`. The last two may also be missing or unreachable.
    state: &'static str,
}

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct VolumeListing {
    volumes: Vec<VolumeCopy>,
    warnings: Vec<String>,
}

pub(crate) async fn list(context: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    let filters = request.query.get("filters");
    let with_sizes = request.query.lenient_flag("size");
    json(StatusCode::OK, &list_visible(context, view, filters, with_sizes).await?)
}

/// Serves Docker's `GET /volumes`, which has each name once.
pub(crate) async fn list_as_engine(context: &Context, view: &View, filters: &str) -> ApiResult {
    let mut listing = list_visible(context, view, filters, false).await?;
    listing.volumes.retain(|volume| !is_bind_path(&volume.name));
    listing.volumes.dedup_by(|a, b| a.name == b.name);
    json(StatusCode::OK, &listing)
}

async fn list_visible(
    context: &Context,
    view: &View,
    filters: &str,
    with_sizes: bool,
) -> ApiResult<VolumeListing> {
    let lists = if view.principal.is_cluster_admin() {
        ask_nodes(context, &view.state, filters, with_sizes).await?
    } else {
        ask_nodes_within_limits(context, view, filters).await?
    };

    // The engines refuse an invalid filter.
    if !filters.is_empty()
        && lists.values().all(Result::is_err)
        && let Some(Err(error)) = lists.values().next()
    {
        return Err(error.clone().into());
    }

    let warnings: Vec<_> =
        lists.values().filter_map(|list| Some(list.as_ref().err()?.to_string())).collect();

    // Only an engine can apply the filters.
    let mut rows = if filters.is_empty() { describe_unlisted(view, &lists) } else { Vec::new() };
    let is_visible = |ListedVolume { labels, .. }: &ListedVolume| {
        let stack = labels.get(LABEL_VOLUME_OWNER).or(labels.get(STACK_LABEL));
        view.principal.rights.covers(stack.map(String::as_str))
    };
    for (node, list) in lists {
        for volume in list.into_iter().flatten().filter(is_visible) {
            rows.push(describe(view, node, volume));
            tokio::task::consume_budget().await;
        }
    }

    rows.sort_by(|a, b| (&a.name, &a.node).cmp(&(&b.name, &b.node)));
    Ok(VolumeListing { volumes: rows, warnings })
}

/// Measures nothing, because a node would read the volumes of all stacks. The error of a node may
/// name them too.
async fn ask_nodes_within_limits(
    context: &Context,
    view: &View,
    filters: &str,
) -> ApiResult<NodeLists> {
    let state = &view.state;
    if filters.len() > FILTER_BYTES_MAX {
        return Err(ApiError::TooManyItems {
            items: "bytes in the filters",
            limit: FILTER_BYTES_MAX,
        });
    }
    Filters::parse(filters, &["dangling", "driver", "label", "name"])?;

    let _reservation = reserve_list(context, view)?;
    let lists = ask_nodes(context, state, filters, false).await?;

    let hide_error = |node| {
        VolumeError::Refused(format!("node {} has not listed its volumes", state.hostname(node)))
    };
    Ok(lists.into_iter().map(|(node, list)| (node, list.map_err(|_| hide_error(node)))).collect())
}

pub(crate) async fn ask_nodes(
    context: &Context,
    state: &State,
    filters: &str,
    with_sizes: bool,
) -> ApiResult<NodeLists> {
    let streams = streams(context)?;
    let ask = |node| async move {
        let list = list_volumes(streams, node, filters, with_sizes).await?;
        if list.len() > VOLUMES_PER_NODE_MAX {
            return Err(VolumeError::Refused(format!(
                "node {} has too many volumes",
                state.hostname(node)
            )));
        }
        Ok(list)
    };

    Ok(ask_each_node(state, ask).await)
}

/// Counts the request of a limited client until the result is dropped.
pub(super) fn reserve_list(
    context: &Context,
    View { state, principal }: &View,
) -> ApiResult<impl Send> {
    let quota = &context.node_access.as_ref().ok_or(ApiError::NotReady)?.volume_lists;
    quota
        .reserve(ClientGroup::of(state, principal), 1)
        .ok_or(ApiError::TooMany("open lists of volumes"))
}

pub(super) async fn ask_each_node<T, F: Future<Output = Result<T, VolumeError>>>(
    state: &State,
    ask: impl Fn(NodeId) -> F,
) -> BTreeMap<NodeId, Result<T, VolumeError>> {
    let deadline = Instant::now() + LIST_TIMEOUT;
    let mut requests = Vec::new();
    for node in
        state.nodes().filter(|node| !node.api.description.hostname.is_empty()).map(|node| node.id())
    {
        let request = timeout_at(deadline, ask(node));
        requests.push(async move {
            (node, request.await.unwrap_or_else(|_| Err(silent(&state.hostname(node)))))
        });
    }

    stream::iter(requests).buffer_unordered(CONCURRENT_NODES_MAX).collect().await
}

/// Returns the recorded copies that their nodes have not listed. A bind has a row only while it has
/// a problem.
fn describe_unlisted(view: &View, lists: &NodeLists) -> Vec<VolumeCopy> {
    let records = view
        .state
        .volumes()
        .iter()
        .filter(|record| view.principal.rights.covers(Some(&record.stack)));
    let copies = records
        .flat_map(|record| record.copies.iter().map(|(node, copy)| (&record.name, *node, copy)));

    let rows = copies.filter_map(|(name, node, copy)| {
        let text = match (lists.get(&node), copy.state) {
            _ if is_bind_path(name) => copy.problem()?,
            (Some(Ok(list)), _)
                if copy.state == CopyState::Planned
                    || list.iter().any(|volume| volume.name == *name) =>
            {
                return None;
            }
            (Some(Ok(_)), _) if copy.is_newer() => "newer copy, missing",
            _ if copy.is_newer() => "newer copy, unreachable",
            (Some(Ok(_)), CopyState::Kept) => "kept copy, missing",
            _ if copy.problem() == Some("lost") => "lost",
            (Some(Ok(_)), _) => "missing",
            (_, CopyState::Kept) => "kept copy, unreachable",
            _ => "unreachable",
        };

        let driver = if is_bind_path(name) { "bind" } else { "local" };
        let volume = ListedVolume {
            name: name.clone(),
            driver: driver.into(),
            scope: "local".into(),
            ..ListedVolume::default()
        };
        Some(VolumeCopy { state: text, ..describe(view, node, volume) })
    });
    rows.collect()
}

fn describe(view: &View, node_id: NodeId, volume: ListedVolume) -> VolumeCopy {
    let state = &view.state;
    let ListedVolume {
        name,
        driver,
        scope,
        mountpoint,
        labels,
        bytes: size,
        is_staging,
        has_options: _,
        is_left,
    } = volume;

    let record = state.volumes().named(&name);
    let copy = record.and_then(|record| record.copies.get(&node_id));
    let hostname = state
        .node(node_id)
        .map(|node| &node.api.description.hostname)
        .or(copy.map(|copy| &copy.hostname));
    let node = hostname.cloned().unwrap_or_default();

    let tasks = volume_users(state, &name, node_id)
        .filter(|task| !task.status.state.is_terminal() && view.shows_task(task));
    let of_tasks = tasks.filter_map(|task| Some(&state.spec(task.spec)?.service_name));
    let recorded = copy.into_iter().flat_map(|copy| copy.slots.keys()).filter(|service_name| {
        state.service_named(service_name).is_some_and(|service| view.shows_service(service))
    });
    let services = of_tasks.chain(recorded).cloned().collect();

    let volume_move = record.and_then(|record| state.volumes().volume_move(record.move_id?));
    let text = match copy.map(|copy| copy.state) {
        _ if is_staging => "incomplete",
        _ if copy.is_some_and(swarm_state::VolumeCopy::is_newer) => "newer copy",
        _ if copy.is_some_and(|copy| copy.replacement.is_some()) => "kept copy",
        Some(CopyState::Kept) => "kept copy",
        None if swarm_protocol::volumes::replaced_volume_origin(&name).is_some() => "kept copy",
        None if is_left => "left behind",
        _ if volume_move.is_some_and(|volume_move| volume_move.source == node_id) => "moving",
        _ => copy.and_then(|copy| copy.problem()).unwrap_or_default(),
    };

    VolumeCopy {
        name,
        driver,
        scope,
        mountpoint,
        labels,
        node_id,
        node,
        size,
        services,
        state: text,
    }
}
