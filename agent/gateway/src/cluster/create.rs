//! Creates a container of the cluster socket on the node that fits.
//!
//! The nodes report what they have, and the manager's scheduler chooses among those that
//! `container_placement` allows. The container is standalone: it stays on its node, and nothing
//! replaces it if the node fails.
//!
//! Invariant: a container never gets an empty volume in place of one that a silent node may have.

use super::{
    ClusterSocket, LastSurvey,
    container_needs::{ContainerNeeds, HostObject, LABEL_RESERVATION},
    container_placement::PlacementInput,
    merge::set_entry,
    placement_survey::{ClusterSurvey, FetchImage, NodeSurvey, SurveyRequest},
};
use crate::{
    backends::{engine::query_registry, nodes::error_of},
    http::{
        body,
        reply::{Body, parse_success, relay},
        status::ApiError,
        target::{Target, parameter},
    },
    routes::FETCH_IMAGE_PATH,
};
use http::{Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use swarm_host::task_labels::LABEL_IMAGE;
use swarm_protocol::{
    calls,
    images::{ImageName, ImageSource, SearchKind},
    node_stream::{ContainerLocation, NodeSummary},
};
use swarm_tasks::images::ImageError;
use swarm_types::{NodeId, error_chain::chain, standalone::ContainerPlacement};
use tokio::time::Instant;

/// Other containers may fill a node while it fetches the image. After this many fetches, only the
/// nodes with the image are candidates.
const FETCHES_MAX: usize = 4;

impl ClusterSocket<'_> {
    pub(crate) async fn create_container(
        &self,
        request: Request<Incoming>,
        target: &Target,
    ) -> Result<Response<Body>, ApiError> {
        // A null in a map is a network or a volume without settings, so the body is not normalized.
        let config =
            serde_json::from_slice(&body::read(request.into_body()).await?).map(Value::Object);
        let mut config = config.map_err(|error| body::BodyError::Json(error.to_string()))?;

        let mut needs = ContainerNeeds::of(&config)?;
        let image = config["Image"].as_str().unwrap_or_default().to_owned();
        let container_name = requested_name(target);
        let objects = needs.objects.clone();
        let compose_service = needs.compose_service.clone();
        let mut request = SurveyRequest {
            container_name,
            image: image.clone(),
            objects,
            compose_service,
            ports: needs.ports.clone(),
        };

        let matching = self.matching_nodes(&needs.constraints).await?;
        let own_host =
            self.nodes.client.own_id().ok_or_else(|| {
                ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "this node has left")
            })?;

        let origin = self.locate_image(&image).await?;
        let use_copy = |config: &mut Value, pinned: &ImageName| {
            config["Image"] = pinned.agent_tag().into();
            set_entry(config, "Labels", LABEL_IMAGE, &image);
        };

        // The builder is away, and the tag names older builds on the other nodes.
        if let Some((deployed, _)) = &origin
            && ImageName::parse(&image).as_ref() != Some(deployed)
        {
            request.image = deployed.agent_tag();
            use_copy(&mut config, deployed);
        }

        let mut pinned = None::<ImageName>;
        let mut fetched_by = BTreeSet::new();
        loop {
            let queued_at = Instant::now();
            let mut lock = self.placement_lock.lock().await;

            // The requests in the queue do not each wait for the same silent node.
            let skipped: &[NodeId] = match lock.as_ref() {
                Some(last) if last.ended_at > queued_at => &last.silent,
                _ => &[],
            };
            let survey = self.nodes.survey(&request, skipped).await?;
            if skipped.is_empty() {
                *lock = Some(LastSurvey {
                    ended_at: Instant::now(),
                    silent: survey.silent.iter().map(|node| node.id).collect(),
                });
            }

            check_name(&request.container_name, &survey)?;
            if self.add_paths_of_new_volumes(&mut needs, &survey).await? {
                request.objects.clone_from(&needs.objects);
                continue;
            }

            let origin_id = origin
                .as_ref()
                .and_then(|(_, source)| survey.report_of(source.node)?.1.image_id.as_ref());
            let has_image = |report: &NodeSurvey| {
                report.image_id.is_some()
                    && (origin.is_none() || report.image_id.as_ref() == origin_id)
            };
            let can_fetch = origin.is_some() && fetched_by.len() < FETCHES_MAX;

            let input =
                PlacementInput { needs: &needs, survey: &survey, own_host, matching: &matching };
            let mut placements = input.plan(|node, report| {
                can_fetch || has_image(report) || fetched_by.contains(&node)
            })?;
            for placement in &mut placements {
                placement.platform =
                    origin.as_ref().map(|(_, source)| source.copy.platform.clone());
            }

            let chosen = self
                .choose_node(&placements, &input)
                .await
                .ok_or_else(|| no_candidate(&input, &image))?;
            let chosen = chosen.map_err(|error| match origin {
                None if error.status == StatusCode::CONFLICT => ApiError::new(
                    error.status,
                    format!("{}; {}", error.message, image_location(&survey, &image)),
                ),
                _ => error,
            })?;
            let (node, report) = survey.report_of(chosen).expect("the manager chooses a candidate");

            // Other containers are placed during the fetch, so the choice starts again after it.
            if let Some(origin) = &origin
                && !has_image(report)
                && !fetched_by.contains(&chosen)
            {
                drop(lock);
                pinned = Some(self.send_image(origin, pinned, node).await?);
                fetched_by.insert(chosen);
                continue;
            }

            if let Some(pinned) = pinned
                && !has_image(report)
            {
                use_copy(&mut config, &pinned);
            }
            let reservation = json!(needs.reservation).to_string();
            set_entry(&mut config, "Labels", LABEL_RESERVATION, &reservation);

            self.place_volumes(node, report, &survey).await?;
            return self.create_on_node(node, request.container_name, &config, target).await;
        }
    }

    async fn matching_nodes(&self, constraints: &[String]) -> Result<BTreeSet<NodeId>, ApiError> {
        self.nodes.client.call_manager::<calls::ListMatchingNodes>(&constraints.to_vec()).await
    }

    /// Adds the directories that the requested volumes will bind. Returns whether the survey lacks
    /// one of them.
    async fn add_paths_of_new_volumes(
        &self,
        needs: &mut ContainerNeeds,
        survey: &ClusterSurvey,
    ) -> Result<bool, ApiError> {
        let count = needs.objects.len();
        for (node, report) in
            survey.nodes.iter().filter(|(_, report)| !report.unplaced_volumes.is_empty())
        {
            // A worker could otherwise bind any directory of another node into the container.
            let is_manager = self.nodes.client.is_this_node(node.id)
                || self
                    .matching_nodes(&["node.role==manager".to_owned()])
                    .await?
                    .contains(&node.id);
            if !is_manager {
                let message = format!(
                    "the worker {} has the request for a volume; remove the volume and create it \
                     again",
                    node.hostname
                );
                return Err(ApiError::new(StatusCode::CONFLICT, message));
            }

            needs.objects.extend(
                report
                    .unplaced_volumes
                    .values()
                    .filter_map(|request| HostObject::bound_by_volume(&request["DriverOpts"])),
            );
        }

        Ok(needs.objects.len() > count)
    }

    /// Returns the result of the first placement that finds a node, or else of the last one.
    async fn choose_node(
        &self,
        placements: &[ContainerPlacement],
        input: &PlacementInput<'_>,
    ) -> Option<Result<NodeId, ApiError>> {
        let mut refusal = None;
        for placement in placements {
            match self.nodes.client.call_manager::<calls::PlaceContainer>(placement).await {
                // Only a conflict means that no node fits.
                Err(error) if error.status == StatusCode::CONFLICT => refusal = Some(error.message),
                result => return Some(result),
            }
        }

        let mut reasons = vec![refusal?];
        reasons.extend(input.describe_ties());
        Some(Err(ApiError::new(StatusCode::CONFLICT, reasons.join("; "))))
    }

    /// Returns `None` if the image cannot move: sharing is off, the client gave an id, or no node
    /// offers it.
    async fn locate_image(
        &self,
        image: &str,
    ) -> Result<Option<(ImageName, ImageSource)>, ApiError> {
        let (Some(images), Some(name)) = (self.images, ImageName::parse(image)) else {
            return Ok(None);
        };

        let failure = |error| image_failure(&name, &error);
        let located = images.locate(&name, SearchKind::ForClient).await;
        let is_foreign = match &located {
            Ok(located) => located
                .as_ref()
                .is_some_and(|(_, source)| !self.nodes.client.is_this_node(source.node)),
            Err(error) => matches!(error, ImageError::OnlyOnWorker { .. }),
        };
        if !is_foreign {
            return located.map_err(failure);
        }

        // Another node must not decide what the name of a registry's image stands for.
        let is_in_registry =
            name.has_registry() || query_registry(self.engine, &name, None).await.is_ok();
        if !is_in_registry {
            return located.map_err(failure);
        }

        if images.locate_here(&name).await.map_err(failure)?.is_none() {
            // Compose has found the image in the cluster, and does not pull it. After a failure
            // this host still lacks the image.
            self.engine.pull_image(&name.to_string(), None).response().await?;
        }

        // A 404 makes the client pull the image with its credentials.
        let own = images.locate_here(&name).await.map_err(failure)?;
        match own {
            Some(source) => Ok(Some((name.clone(), source))),
            None => Err(ApiError::new(StatusCode::NOT_FOUND, format!("No such image: {image}"))),
        }
    }

    /// Rejects a new name of a container that another node has.
    pub(crate) async fn check_new_name(&self, target: &Target) -> Result<(), ApiError> {
        let request =
            SurveyRequest { container_name: requested_name(target), ..SurveyRequest::default() };
        let survey = self.nodes.survey(&request, &[]).await?;
        check_name(&request.container_name, &survey)
    }

    /// Makes `node` fetch the image, and returns its pinned name.
    async fn send_image(
        &self,
        (name, source): &(ImageName, ImageSource),
        pinned: Option<ImageName>,
        node: &NodeSummary,
    ) -> Result<ImageName, ApiError> {
        let images = self.images.expect("the image was located");
        let pinned = match pinned {
            Some(pinned) => pinned,
            None => images.pin(source, name).await.map_err(|error| image_failure(name, &error))?,
        };

        let grant =
            self.nodes.client.call_manager::<calls::GrantImage>(&(node.id, pinned.clone())).await?;
        let request = json!(FetchImage { name: pinned.clone(), grant }).to_string();
        let response = self
            .nodes
            .fetch(node, Method::POST, &Target::unversioned(FETCH_IMAGE_PATH), request.into())
            .await?;
        if response.status.is_success() {
            return Ok(pinned);
        }

        let message = format!(
            "node {} could not fetch {name}: {}",
            node.hostname,
            error_of(&response).message
        );
        Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message))
    }

    async fn create_on_node(
        &self,
        node: &NodeSummary,
        container_name: String,
        config: &Value,
        target: &Target,
    ) -> Result<Response<Body>, ApiError> {
        let mut container = ContainerLocation {
            node: node.id,
            container_id: String::new(),
            container_name,
            task: None,
        };

        let image = config["Labels"]
            .get(LABEL_IMAGE)
            .unwrap_or(&config["Image"])
            .as_str()
            .unwrap_or_default()
            .to_owned();
        self.nodes
            .client
            .record_access(
                self.remote.caller,
                &container,
                Some("create"),
                [("image".to_owned(), image)].into(),
            )
            .await?;

        let response =
            self.nodes.fetch(node, Method::POST, target, config.to_string().into()).await?;
        if let Some(id) =
            parse_success::<Value>(&response).as_ref().and_then(|created| created["Id"].as_str())
        {
            id.clone_into(&mut container.container_id);
            self.nodes.client.remember_created(container);
        }
        Ok(relay(response))
    }
}

fn requested_name(target: &Target) -> String {
    parameter(target, "name").unwrap_or_default().trim_start_matches('/').to_owned()
}

/// The text is Docker's, because clients match it.
fn check_name(name: &str, survey: &ClusterSurvey) -> Result<(), ApiError> {
    let Some((node, id)) =
        survey.nodes.iter().find_map(|(node, report)| Some((node, report.name_holder.as_ref()?)))
    else {
        return Ok(());
    };

    let message = format!(
        "Conflict. The container name \"/{name}\" is already in use by container \"{id}\" on node \
         {}. You have to remove (or rename) that container to be able to reuse that name.",
        node.hostname
    );
    Err(ApiError::new(StatusCode::CONFLICT, message))
}

/// A 404 makes the client pull the image.
fn no_candidate(input: &PlacementInput<'_>, image: &str) -> ApiError {
    let survey = input.survey;
    if survey.nodes.is_empty() {
        return ApiError::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "no node responds and allows remote access",
        );
    }
    if survey.nodes.iter().all(|(_, report)| report.image_id.is_none()) {
        return ApiError::new(StatusCode::NOT_FOUND, format!("No such image: {image}"));
    }

    let mut texts = input.describe_ties();
    texts.push(image_location(survey, image));
    ApiError::new(
        StatusCode::CONFLICT,
        format!("no node has all that the container needs: {}", texts.join("; ")),
    )
}

fn image_location(survey: &ClusterSurvey, image: &str) -> String {
    let nodes = survey
        .nodes
        .iter()
        .filter(|(_, report)| report.image_id.is_some())
        .map(|(node, _)| node.hostname.as_str());
    format!("image {image} is on {}", nodes.collect::<Vec<_>>().join(", "))
}

fn image_failure(name: &ImageName, error: &ImageError) -> ApiError {
    match error {
        ImageError::OnlyOnWorker { .. } => ApiError::new(StatusCode::CONFLICT, error.to_string()),
        _ => ApiError::new(
            StatusCode::SERVICE_UNAVAILABLE,
            format!("could not look for the image {name}: {}", chain(error)),
        ),
    }
}
