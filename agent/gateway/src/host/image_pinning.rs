//! Pins a tag that no registry knows to the image that a node of the cluster has under it.
//!
//! Clients pin the image of a service with the digest from `/distribution`. If the registry fails,
//! a manager responds with the digest of the image's config. The clients' rules for pinning, such
//! as `--no-resolve-image`, therefore also hold without a registry.
//!
//! Compose prefers the engine's image to that of the registry. The client of a Compose project
//! therefore also asks for the image of the nodes alone.
//!
//! Invariant: a failure of the registry replaces no image that a service has from it.
//! `images/deployed.rs` decides that.

use crate::{
    backends::{
        engine::{PassThrough as _, query_registry},
        manager::ManagerClient,
        nodes::read_json,
    },
    http::{
        body,
        lookup::read_lookup,
        reply::{self, Body},
        status::{ApiError, no_manager},
        target::{Target, query_pairs},
    },
};
use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use serde_json::{Value, json};
use std::{sync::Arc, time::Duration};
use swarm_engine::Engine;
use swarm_engine_api::pinning::{DockerCli, IMAGE_POINTER, pin_image};
use swarm_host::membership::{ManagerView, Membership};
use swarm_protocol::{
    Caller,
    headers::REGISTRY_AUTH,
    images::{CredentialsRequest, ImageCopy, ImageName, SearchKind},
    node_stream::REGISTRY_ONLY_FLAG,
};
use swarm_tasks::images::{ImageError, Images, RegistryAccess};
use swarm_types::{
    Platform, STACK_LABEL,
    deploy::{NODES_ONLY_FLAG, NodeImage},
    distribution::Distribution,
    error_chain::chain,
    lookup::Lookup,
    registry_attempts::{RegistryCredentials, is_registry_refusal},
};
use tokio::time::timeout;

/// A registry that hangs must not fail the search on the nodes.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(5);
/// Without a verdict, the first deployment pins a pulled image as a build. The client waits 120 s.
const DOCKER_HUB_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct ImagePinning {
    pub engine: Engine,
    pub manager: ManagerClient,
    pub membership: Arc<dyn Membership>,
    pub images: Option<Images>,
}

/// The credentials of a look-up: the stored logins for `stack`, and then those in `headers`.
struct LookupScope<'a> {
    headers: &'a HeaderMap,
    /// A manager chooses the credentials by the rights of its client, and sends one attempt.
    is_from_manager: bool,
    stack: Option<String>,
}

impl ImagePinning {
    pub(crate) async fn distribution(
        &self,
        request: Request<Incoming>,
        target: &Target,
        reference: &str,
        is_from_manager: bool,
    ) -> Result<Response<Body>, ApiError> {
        let query = query_pairs(&target.query);
        let has_flag = |flag: &str| query.iter().any(|(key, _)| key == flag);
        let stack = query.iter().find(|(key, _)| key == "stack").map(|(_, stack)| stack.clone());

        let Some(name) = ImageName::parse(reference) else {
            return self.engine.unless_hanging(self.engine.forward(request, target)).await;
        };
        let scope = LookupScope { headers: request.headers(), is_from_manager, stack };
        if has_flag(NODES_ONLY_FLAG) {
            let image = self.ask_nodes(&name, scope).await?;
            return Ok(reply::json(StatusCode::OK, &json!(image)));
        }

        let distribution = if has_flag(REGISTRY_ONLY_FLAG) {
            self.ask_registry(&name, scope).await?
        } else {
            self.resolve_tag(&name, scope).await?
        };
        Ok(reply::json(StatusCode::OK, &distribution))
    }

    /// `POST /services/{id}/update`. Pins a changed image for the clients that omit it, whose
    /// second update would otherwise not roll.
    pub(crate) async fn update_service(
        &self,
        request: Request<Incoming>,
        target: &Target,
        caller: &Caller,
    ) -> Result<Response<Body>, ApiError> {
        let is_rollback = query_pairs(&target.query)
            .iter()
            .any(|(key, value)| key == "rollback" && value == "previous");
        let client = request
            .headers()
            .get(header::USER_AGENT)
            .and_then(|agent| DockerCli::of_user_agent(agent.as_bytes()));
        let client = match client {
            Some(client)
                if !is_rollback && self.membership.view().manager == ManagerView::Ready =>
            {
                client
            }
            _ => return self.manager.forward(request, target, caller).await,
        };

        let (mut head, incoming) = request.into_parts();
        let mut bytes = body::read(incoming).await?;
        let mut spec = serde_json::from_slice::<Value>(&bytes).unwrap_or_default();

        let mut warning = None;
        let changed = self.changed_tag(&spec, target, caller).await?;
        if let Some((name, stored)) = changed
            && client.needs_lookup(&name.to_string(), &stored)
        {
            let stack = spec["Labels"][STACK_LABEL].as_str().map(str::to_owned);
            let scope = LookupScope { headers: &head.headers, is_from_manager: false, stack };
            // The warning reports a failed look-up.
            let response = self.resolve_tag(&name, scope).await.ok();
            let distribution =
                response.and_then(|json| serde_json::from_value::<Distribution>(json).ok());
            warning = pin_image(client, &mut spec, &name.to_string(), &stored, distribution);
            bytes = spec.to_string().into();
        }

        head.headers.insert(header::CONTENT_LENGTH, bytes.len().into());
        let response = self
            .manager
            .forward_with_body(Request::from_parts(head, reply::full(bytes)), target, caller)
            .await?;
        let warning = match warning {
            Some(warning) if response.status().is_success() => warning,
            _ => return Ok(response),
        };

        let mut warnings =
            read_json(response).await?["Warnings"].as_array().cloned().unwrap_or_default();
        warnings.push(warning.into());
        Ok(reply::json(StatusCode::OK, &json!({"Warnings": warnings})))
    }

    /// Returns the image of the spec and the stored one, if the former has no digest and they
    /// differ. Fails if the stored one is unknown, because the update could then remove its digest.
    async fn changed_tag(
        &self,
        spec: &Value,
        target: &Target,
        caller: &Caller,
    ) -> Result<Option<(ImageName, String)>, ApiError> {
        let image = spec.pointer(IMAGE_POINTER).and_then(Value::as_str).unwrap_or_default();
        let Some(name) = ImageName::parse(image).filter(|name| name.digest().is_none()) else {
            return Ok(None);
        };

        let Some(path) = target.path.strip_suffix("/update") else { return Ok(None) };
        let response =
            self.manager.fetch(Method::GET, &target.at(path), caller, Bytes::new()).await;
        let response = response.ok_or_else(|| no_manager(&self.membership.view()))?;

        // The manager reports a missing service.
        let Some(service) = read_lookup(&response).into_result()? else { return Ok(None) };
        match service["Spec"].pointer(IMAGE_POINTER).and_then(Value::as_str) {
            Some(stored) if stored != image => Ok(Some((name, stored.to_owned()))),
            _ => Ok(None),
        }
    }

    /// Returns what a client gets from `/distribution`.
    async fn resolve_tag(
        &self,
        name: &ImageName,
        scope: LookupScope<'_>,
    ) -> Result<Value, ApiError> {
        match self.ask_registry(name, scope).await {
            Ok(distribution) => Ok(distribution),
            Err(error) => self.pin_to_cluster(name).await.ok_or(error),
        }
    }

    async fn ask_registry(
        &self,
        name: &ImageName,
        scope: LookupScope<'_>,
    ) -> Result<Value, ApiError> {
        let header = scope.headers.get(REGISTRY_AUTH).and_then(|value| value.to_str().ok());
        let of_client = header.and_then(RegistryCredentials::of_header);
        if scope.is_from_manager {
            let auth = of_client.and_then(|chosen| chosen.auth.ok());
            return query_registry(&self.engine, name, auth).await;
        }

        let is_manager = self.membership.view().manager == ManagerView::Ready;
        let access = RegistryAccess {
            images: if is_manager { self.images.as_ref() } else { None },
            request: CredentialsRequest::Lookup { image: name.clone(), stack: scope.stack },
            assigned: None,
            of_client,
        };
        let lookup = access.try_each(is_refusal, |auth| query_registry(&self.engine, name, auth));
        lookup.await.map_err(|failure| ApiError::new(failure.error.status, failure.to_string()))
    }

    /// A failed search is an error. As "no image" it would let a deployment keep an old build.
    async fn ask_nodes(
        &self,
        name: &ImageName,
        scope: LookupScope<'_>,
    ) -> Result<Option<NodeImage>, ApiError> {
        let view = self.membership.view();
        if view.manager != ManagerView::Ready {
            return Err(no_manager(&view));
        }

        match self.find_node_image(name, scope).await {
            Ok(image) => Ok(image),
            // The search has worked, and the tag of that worker does not count.
            Err(ImageError::OnlyOnWorker { .. }) => Ok(None),
            Err(error) => Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, chain(&error))),
        }
    }

    /// Describes the image that has the name on the nodes, and pins it if it is a build.
    async fn find_node_image(
        &self,
        name: &ImageName,
        scope: LookupScope<'_>,
    ) -> Result<Option<NodeImage>, ImageError> {
        let Some(images) = &self.images else { return Ok(None) };
        let located = images.locate_for_services(name, SearchKind::ForClient).await?;
        let Some((stored_name, source, deployed)) = located else { return Ok(None) };
        let copy = &source.copy;

        // The agent's copy of a tag may be old.
        let is_named = name.digest().is_some() || (copy.has_name && stored_name == *name);
        if !is_named {
            return Ok(None);
        }
        // A backup describes too little.
        let Some(exposed_ports) = copy.exposed_ports.clone() else { return Ok(None) };

        let mut image = NodeImage {
            digest: None,
            platform: copy.platform.clone(),
            is_built: true,
            origin_error: None,
            tagged_at: copy.tagged_at.max(copy.created_at),
            exposed_ports,
        };
        let failure = match self.find_manifest(name, copy, scope).await {
            Lookup::Found(()) => {
                let digest = copy.manifest_digest.clone();
                return Ok(Some(NodeImage { digest, is_built: false, ..image }));
            }
            Lookup::Absent => None,
            Lookup::Unknown(cause) => Some(cause),
        };

        // A digest under such a name stands for a manifest in that registry.
        if name.has_registry() {
            return Ok(Some(NodeImage { origin_error: failure, ..image }));
        }

        let pinned = images.pin(&source, name).await?;
        image.digest = pinned.digest().map(str::to_owned);
        // A cluster without a registry never gets a verdict, and still deploys its builds.
        if failure.is_some() && !images.may_replace(&deployed, name, copy, &pinned).await? {
            image.origin_error = failure;
        }
        Ok(Some(image))
    }

    /// Tells whether the registry has the copy. The containerd store may not tell a pull from a
    /// build. A refusal is no verdict, because it also hides a private image.
    async fn find_manifest(
        &self,
        name: &ImageName,
        copy: &ImageCopy,
        scope: LookupScope<'_>,
    ) -> Lookup<()> {
        if copy.is_in_registry || name.digest().is_some() {
            return Lookup::Found(());
        }
        let Some(digest) = &copy.manifest_digest else { return Lookup::Absent };
        let Some(manifest) = ImageName::parse(&format!("{}@{digest}", name.repository())) else {
            return Lookup::Absent;
        };

        let time_limit = if name.has_registry() { REGISTRY_TIMEOUT } else { DOCKER_HUB_TIMEOUT };
        match timeout(time_limit, self.ask_registry(&manifest, scope)).await {
            Ok(Ok(_)) => Lookup::Found(()),
            Ok(Err(error)) if error.status == StatusCode::NOT_FOUND => Lookup::Absent,
            Ok(Err(error)) => Lookup::Unknown(error.message),
            Err(_) => Lookup::Unknown(format!("no response within {} s", time_limit.as_secs())),
        }
    }

    /// Returns a response for `/distribution`. After `None` a service keeps its digest, and a new
    /// one leaves the tag to each node, as in Docker.
    async fn pin_to_cluster(&self, name: &ImageName) -> Option<Value> {
        let is_manager = self.membership.view().manager == ManagerView::Ready;
        let images = self.images.as_ref()?;
        if !is_manager || name.digest().is_some() || name.has_registry() {
            return None;
        }

        let pinned = async {
            let located = images.locate_for_services(name, SearchKind::ForService).await?;
            let Some((stored_name, source, deployed)) = located else { return Ok(None) };

            let pinned = images.pin(&source, &stored_name).await?;
            if !images.may_replace(&deployed, name, &source.copy, &pinned).await? {
                return Ok(None);
            }
            tracing::info!(
                image = %name,
                %pinned,
                source = source.hostname,
                "pinned an image without a registry"
            );

            let descriptor = json!({
                "mediaType": "application/vnd.oci.image.config.v1+json",
                "digest": pinned.digest(),
                "size": 0,
            });
            let Platform { architecture, os } = source.copy.platform;
            Ok::<_, ImageError>(Some(json!({
                "Descriptor": descriptor,
                "Platforms": [{"architecture": architecture, "os": os}],
            })))
        };

        pinned.await.unwrap_or_else(|error| {
            tracing::warn!(image = %name, error = %chain(&error), "could not pin an image");
            None
        })
    }
}

/// Status 503 reports an engine that does not respond.
fn is_refusal(error: &ApiError) -> bool {
    error.status != StatusCode::SERVICE_UNAVAILABLE && is_registry_refusal(&error.message)
}
