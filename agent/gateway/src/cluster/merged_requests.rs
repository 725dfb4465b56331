//! Sends a request to all nodes, and merges their responses.

use super::{
    ClusterSocket,
    container_order::{clock_offset, convert_creation_times, now_nanos},
    disk_usage::{TOTALS_API, add_totals},
    image_names::ImageNames,
    merge::{LABEL_NODE_NAME, set_entry, set_node_field},
    nodes::{NODE_TIMEOUT, timed_out},
    volumes::placeholder::placeholder_name,
};
use crate::{
    backends::nodes::{error_of, invalid_response, read_json},
    http::{
        filters::Filters,
        reply::{self, Body, parse_success},
        status::ApiError,
        target::{Target, parameter},
    },
    remote::CONCURRENT_NODES_MAX,
    routes::MergedRequest,
};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{HeaderValue, Method, Response, StatusCode, header};
use serde_json::Value;
use std::{cmp::Reverse, collections::BTreeSet, time::Duration};
use swarm_engine_api::Query;
use swarm_protocol::{
    calls,
    images::{ImageName, SearchKind},
    node_stream::{AccessRecord, NodeSummary},
};
use swarm_types::{NodeId, error_chain::chain};
use tokio::time::timeout;

/// The time for an engine to measure or to delete files. The stream of a lost node breaks much
/// earlier.
const DISK_TIMEOUT: Duration = Duration::from_secs(600);
/// Further warnings are only logged, because clients limit the size of headers.
const WARNING_HEADERS_MAX: usize = 20;

impl ClusterSocket<'_> {
    pub(crate) async fn serve_merged(
        &self,
        request: MergedRequest,
        method: &Method,
        target: &Target,
    ) -> Result<Response<Body>, ApiError> {
        match request {
            MergedRequest::ImageRemoval => self.remove_copies(target).await?,
            MergedRequest::Containers => reject_relative_filters(target)?,
            _ => {}
        }

        let result = self.fetch_merged(request, method, target).await;
        match (result, target.path.strip_prefix("/volumes/")) {
            // A volume that has no node yet exists only as its placeholder.
            (Err(error), Some(name))
                if error.status == StatusCode::NOT_FOUND
                    && request == MergedRequest::Inspection =>
            {
                let placeholder = target.at(format!("/volumes/{}", placeholder_name(name)));
                self.fetch_merged(request, method, &placeholder).await.map_err(|_| error)
            }
            (response, _) => response,
        }
    }

    /// Names the node in the inspection of a container. The response of another node has its id as
    /// an extension.
    pub(crate) async fn add_node(
        &self,
        inspection: Response<Body>,
        target: &Target,
    ) -> Result<Response<Body>, ApiError> {
        let (nodes, _) = self.nodes.select(target).await?;
        if !inspection.status().is_success() {
            return Ok(inspection);
        }

        let node_id =
            inspection.extensions().get::<NodeId>().copied().or(self.nodes.client.own_id());
        let node = nodes.iter().find(|node| Some(node.id) == node_id);
        let Some(node) = node else { return Ok(inspection) };

        let mut container = read_json(inspection).await?;
        set_node_field(&mut container, node);
        if let Some(config) = container.get_mut("Config") {
            set_entry(config, "Labels", LABEL_NODE_NAME, &node.hostname);
        }
        Ok(reply::json(StatusCode::OK, &container))
    }

    async fn fetch_merged(
        &self,
        request: MergedRequest,
        method: &Method,
        target: &Target,
    ) -> Result<Response<Body>, ApiError> {
        let (mut merged, warnings) = self.merge_responses(request, method, target).await?;
        if let (MergedRequest::Volumes, Some(fields)) = (request, merged.as_object_mut()) {
            let of_engines =
                fields.get("Warnings").and_then(Value::as_array).into_iter().flatten().cloned();
            let all =
                of_engines.chain(warnings.iter().map(|warning| warning.as_str().into())).collect();
            fields.insert("Warnings".to_owned(), Value::Array(all));
        }

        Ok(reply_with_warnings(&merged, &warnings))
    }

    /// Also returns a warning for each node that is left out.
    pub(super) async fn merge_responses(
        &self,
        request: MergedRequest,
        method: &Method,
        target: &Target,
    ) -> Result<(Value, Vec<String>), ApiError> {
        let (nodes, target) = self.nodes.select(target).await?;
        let target = &target;
        let fetch = |node: NodeSummary| async move {
            (self.fetch_part(&node, request, method.clone(), target).await, node)
        };
        let mut results: Vec<_> =
            stream::iter(nodes).map(fetch).buffer_unordered(CONCURRENT_NODES_MAX).collect().await;

        results.sort_by(|(_, one), (_, other)| one.hostname.cmp(&other.hostname));
        if request == MergedRequest::Inspection {
            // The first response counts: that of the builder if the ids differ, else this node's.
            let ids: BTreeSet<_> =
                results.iter().filter_map(|(part, _)| part.as_ref().ok()?["Id"].as_str()).collect();
            let builder = if ids.len() > 1 { self.builder_of(target).await } else { None };
            results.sort_by_key(|(_, node)| {
                Reverse((Some(node.id) == builder, self.nodes.client.is_this_node(node.id)))
            });
        }

        let mut parts = Vec::new();
        let mut errors = Vec::new();
        let mut warnings = Vec::new();
        for (result, node) in results {
            match result {
                Ok(part) => parts.push((node, part)),
                Err(error)
                    if error.status == StatusCode::NOT_FOUND && request.names_one_object() =>
                {
                    errors.push(error)
                }
                // The image stays on that node, so the client must not see a success.
                Err(error)
                    if error.status == StatusCode::CONFLICT
                        && request == MergedRequest::ImageRemoval =>
                {
                    return Err(ApiError::new(
                        error.status,
                        format!("{} (on node {})", error.message, node.hostname),
                    ));
                }
                Err(error) => {
                    tracing::warn!(
                        node = node.hostname,
                        path = target.path,
                        error = error.message,
                        "the cluster's response lacks a node"
                    );
                    warnings.push(format!("{} is left out: {}", node.hostname, error.message));
                    errors.push(error);
                }
            }
        }

        if parts.is_empty() {
            // An engine's rejection of the request says more than the absence of a node.
            let error = errors
                .into_iter()
                .min_by_key(|error| (error.status == StatusCode::FORBIDDEN, error.status));
            return Err(error.unwrap_or_else(|| {
                ApiError::new(StatusCode::BAD_REQUEST, "the filters select no node")
            }));
        }

        let limit = parameter(target, "limit")
            .and_then(|text| text.parse().ok())
            .filter(|limit| *limit > 0);
        Ok((request.merge(parts, limit.unwrap_or(usize::MAX)), warnings))
    }

    /// Returns the node whose build of a tag a new container would get.
    async fn builder_of(&self, inspection: &Target) -> Option<NodeId> {
        let name =
            ImageName::parse(inspection.path.strip_prefix("/images/")?.strip_suffix("/json")?)?;

        match self.images?.locate(&name, SearchKind::ForClient).await {
            Ok(located) => located.map(|(_, source)| source.node),
            Err(error) => {
                tracing::warn!(image = %name, %error, "could not look for the newest build");
                None
            }
        }
    }

    /// Removes the copies that the agents keep of the build under a tag, unless the build has
    /// another tag or a service needs it.
    async fn remove_copies(&self, removal: &Target) -> Result<(), ApiError> {
        let Some(name) = removal.path.strip_prefix("/images/").and_then(ImageName::parse) else {
            return Ok(());
        };

        let list = removal
            .at("/images/json")
            .with_query(Filters::default().query_with("reference", name.repository()));
        let (images, _) = self.merge_responses(MergedRequest::Images, &Method::GET, &list).await?;

        let mut copies = BTreeSet::new();
        for image in images.as_array().into_iter().flatten() {
            let tags =
                || image["RepoTags"].as_array().into_iter().flatten().filter_map(Value::as_str);
            let has_only_this_tag = tags()
                .filter(|tag| ImageName::from_agent_tag(tag).is_none())
                .eq([name.to_string()]);
            if has_only_this_tag {
                // A node may list anything.
                copies.extend(
                    tags()
                        .filter_map(ImageName::from_agent_tag)
                        .filter(|copy| copy.repository() == name.repository()),
                );
                // The builder has no tag of the agent if the id is the digest of the config.
                copies.extend(
                    image["Id"]
                        .as_str()
                        .and_then(|id| ImageName::parse(&format!("{}@{id}", name.repository()))),
                );
            }
        }

        if copies.is_empty() {
            return Ok(());
        }
        let Some(images) = self.images else { return Ok(()) };
        let unneeded = images.without_needed(copies).await.map_err(|error| {
            ApiError::new(
                StatusCode::SERVICE_UNAVAILABLE,
                format!("could not check whether a service needs {name}: {}", chain(&error)),
            )
        })?;

        for copy in unneeded {
            let target =
                removal.at(format!("/images/{}", copy.agent_tag())).with_query(&removal.query);
            match self.merge_responses(MergedRequest::ImageRemoval, &Method::DELETE, &target).await
            {
                Err(error) if error.status != StatusCode::NOT_FOUND => {
                    // In the containerd store, only the agent's tag leads from the build to its
                    // copies. The builder may have removed it by now, and a repetition needs it.
                    if let Err(error) = images.pin_newest_build(&name).await {
                        let error = chain(&error);
                        tracing::warn!(image = %name, error, "the copies may outlast the build");
                    }
                    return Err(error);
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns the request for one node, without the names of images that the node lacks. `None`:
    /// the node has nothing to list.
    async fn hide_other_images(
        &self,
        node: &NodeSummary,
        request: MergedRequest,
        target: &Target,
    ) -> Result<Option<Target>, ApiError> {
        let names = match ImageNames::in_request(request, target) {
            Some(names) if !self.nodes.client.is_this_node(node.id) => names,
            _ => return Ok(Some(target.clone())),
        };

        let list = Target::unversioned("/images/json").with_query("?all=1");
        let list =
            timeout(NODE_TIMEOUT, self.nodes.fetch(node, Method::GET, &list, Bytes::new())).await;
        let list = list.map_err(|_| timed_out(NODE_TIMEOUT))??;
        names.restrict_to(&parse_success(&list).ok_or_else(invalid_response)?)
    }

    async fn fetch_part(
        &self,
        node: &NodeSummary,
        request: MergedRequest,
        method: Method,
        target: &Target,
    ) -> Result<Value, ApiError> {
        let Some(target) = &self.hide_other_images(node, request, target).await? else {
            return Ok(Value::Array(Vec::new()));
        };

        // Each engine would read a request without a version by its own rules.
        let offered = self.engine.monitor().last_info().versions.offered();
        let version = target.version.unwrap_or(offered);
        let target = &Target { version: Some(version), ..target.clone() };

        let stream = self.nodes.connect_to(node).await?;
        if method != Method::GET {
            let operation = if request == MergedRequest::Prune { "prune" } else { "remove-image" };
            let attributes = [
                ("operation", operation),
                ("path", &target.path),
                ("client", self.remote.caller.name()),
            ];
            let attributes =
                attributes.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
            let record = AccessRecord {
                node: node.id,
                container_id: String::new(),
                container_name: String::new(),
                attributes,
            };
            self.nodes.client.call_manager::<calls::RecordAccess>(&record).await?;
        }

        let walks_files = Query::parse(&target.query).lenient_flag("size")
            || method != Method::GET
            || request == MergedRequest::DiskUsage;
        let limit = if walks_files { DISK_TIMEOUT } else { NODE_TIMEOUT };

        let sent = now_nanos();
        let response = timeout(
            limit,
            self.nodes.client.fetch_on(node.id, stream, method, target, Bytes::new()),
        )
        .await
        .map_err(|_| timed_out(limit))??;
        let offset = clock_offset(&response.headers, sent, now_nanos());

        // A response of the wrong shape would displace those of the other nodes.
        let is_list = matches!(
            request,
            MergedRequest::Containers | MergedRequest::Images | MergedRequest::ImageRemoval
        );
        let has_expected_shape =
            |part: &Value| if is_list { part.is_array() } else { part.is_object() };
        match parse_success::<Value>(&response).filter(has_expected_shape) {
            Some(mut part) => {
                if matches!(request, MergedRequest::Containers | MergedRequest::DiskUsage) {
                    convert_creation_times(&mut part, offset);
                }
                if request == MergedRequest::DiskUsage && version >= TOTALS_API {
                    add_totals(&mut part, Query::parse(&target.query).lenient_flag("verbose"));
                }
                Ok(part)
            }
            None if response.status.as_u16() >= 400 => Err(error_of(&response)),
            None => Err(invalid_response()),
        }
    }
}

pub(super) fn reply_with_warnings(merged: &Value, warnings: &[String]) -> Response<Body> {
    let mut response = reply::json(StatusCode::OK, merged);
    for warning in warnings.iter().take(WARNING_HEADERS_MAX) {
        let text = format!(
            "199 - \"{:.300}\"",
            warning.replace(|c: char| !c.is_ascii_graphic() || "\"\\".contains(c), " ")
        );
        response.headers_mut().append(
            header::WARNING,
            HeaderValue::try_from(text).expect("the text is printable ASCII"),
        );
    }
    response
}

/// Only one engine knows the container that these filters name, so the list would lack the other
/// nodes.
fn reject_relative_filters(target: &Target) -> Result<(), ApiError> {
    let filters = Filters::of(&target.query).unwrap_or_default();
    let relative = ["before", "since"].into_iter().find(|key| !filters.words(key).is_empty());
    let Some(key) = relative else { return Ok(()) };

    let message = format!("the filter {key} is not supported on the cluster socket; use --last");
    Err(ApiError::new(StatusCode::NOT_IMPLEMENTED, message))
}
