//! Pins a tag that no registry knows to the image that a node of the cluster has under it.
//!
//! Clients pin the image of a service with the digest from `/distribution`. If the registry fails, a manager responds with the digest of
//! the image's config. The clients' rules for pinning, such as `--no-resolve-image`, therefore also hold without a registry.

use super::{
    Gateway, NEWEST, Target, body,
    networks::parse_success,
    reply::{self, Body},
    status::ApiError,
    target::query_pairs,
};
use crate::{backend, chain, membership::ManagerView};
use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use serde_json::{Value, json};
use swarm_protocol::{
    headers,
    images::{ImageName, SearchKind},
};
use swarm_types::Platform;

const IMAGE_POINTER: &str = "/TaskTemplate/ContainerSpec/Image";
/// From this major version on, `docker service update --image` does not ask for the digest.
const FIRST_CLIENT_WITHOUT_PINNING: u32 = 29;

impl Gateway {
    /// `GET /distribution/{name}/json`
    pub(super) async fn distribution(&self, request: Request<Incoming>, target: &Target) -> Result<Response<Body>, ApiError> {
        let response = self.forward_to_engine(request, target).await?;
        let reference = target.path.strip_prefix("/distribution/").and_then(|rest| rest.strip_suffix("/json")).unwrap_or_default();
        let Some(name) = self.pinnable(reference).filter(|_| !response.status().is_success()) else { return Ok(response) };
        let Some((pinned, platform)) = self.pin_to_cluster(&name).await else { return Ok(response) };
        let descriptor = json!({"mediaType": "application/vnd.oci.image.config.v1+json", "digest": pinned.digest(), "size": 0});
        let platform = json!({"architecture": platform.architecture, "os": platform.os});
        Ok(reply::json(StatusCode::OK, &json!({"Descriptor": descriptor, "Platforms": [platform]})))
    }

    /// `POST /services/{id}/update`. Pins a changed image for the clients that omit it, whose second update would otherwise not roll.
    pub(super) async fn update_service(&self, request: Request<Incoming>, target: &Target) -> Result<Response<Body>, ApiError> {
        let is_rollback = query_pairs(&target.query).iter().any(|(key, value)| key == "rollback" && value == "previous");
        if is_rollback || !omits_pinning(request.headers()) || self.membership.view().manager != ManagerView::Ready {
            return self.forward_to_manager(request, target).await;
        }
        let (mut head, incoming) = request.into_parts();
        let mut bytes = body::read(incoming).await?;
        let mut spec: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        if let Some(Value::String(image)) = spec.pointer_mut(IMAGE_POINTER)
            && let Some(digest) = self.digest_of_changed_image(image, &head.headers, target).await
        {
            *image = format!("{image}@{digest}");
            bytes = spec.to_string().into();
        }
        super::manager_client::retain_manager_headers(&mut head.headers);
        head.headers.insert(header::CONTENT_LENGTH, bytes.len().into());
        head.headers
            .insert(headers::API_VERSION, target.version.unwrap_or(NEWEST).to_string().parse().expect("a version is a header value"));
        let mut request = Request::from_parts(head, Full::new(bytes));
        target.manager_uri()?.apply(&mut request);
        let response = backend::send(self.manager.endpoint(), request).await.map_err(|error| self.manager_failure(&error))?;
        Ok(response.map(|body| body.boxed_unsync()))
    }

    async fn digest_of_changed_image(&self, image: &str, headers: &HeaderMap, target: &Target) -> Option<String> {
        let name = self.pinnable(image)?;
        let stored = self.query_cluster_if_leader(Method::GET, &target.at(target.path.strip_suffix("/update")?)).await?;
        parse_success::<Value>(&stored)?["Spec"].pointer(IMAGE_POINTER).filter(|stored| *stored != image)?;
        if self.is_in_registry(&name, headers).await {
            return None;
        }
        self.pin_to_cluster(&name).await?.0.digest().map(str::to_owned)
    }

    /// Uses the credentials in the headers of the client's request.
    pub(super) async fn is_in_registry(&self, name: &ImageName, headers: &HeaderMap) -> bool {
        let mut lookup = Request::get(format!("/distribution/{name}/json")).header(header::HOST, "docker");
        if let Some(auth) = headers.get(swarm_protocol::headers::REGISTRY_AUTH) {
            lookup = lookup.header(swarm_protocol::headers::REGISTRY_AUTH, auth);
        }
        let lookup = backend::send(self.engine.endpoint(), lookup.body(Full::<Bytes>::default()).expect("the parts are valid")).await;
        lookup.is_ok_and(|response| response.status().is_success())
    }

    fn pinnable(&self, reference: &str) -> Option<ImageName> {
        let is_manager = self.membership.view().manager == ManagerView::Ready;
        ImageName::parse(reference).filter(|name| is_manager && name.digest().is_none() && !name.has_registry())
    }

    /// Returns `None` after a failure, which leaves the tag to each node, as in Docker.
    async fn pin_to_cluster(&self, name: &ImageName) -> Option<(ImageName, Platform)> {
        let images = self.images.as_ref()?;
        let pinned = async {
            // The registry of a pulled image is only unavailable. Its copy may be old, and is for one platform.
            let located = images.locate(name, SearchKind::ForClient).await?.filter(|(_, source)| !source.copy.is_in_registry);
            let Some((stored_name, source)) = located else { return Ok(None) };
            let pinned = images.pin(source.node, &stored_name).await?;
            tracing::info!(image = %name, %pinned, source = source.hostname, "pinned an image without a registry");
            Ok::<_, crate::images::ImageError>(Some((pinned, source.copy.platform)))
        };
        pinned.await.inspect_err(|error| tracing::warn!(image = %name, error = %chain(error), "could not pin an image")).ok()?
    }
}

fn omits_pinning(headers: &HeaderMap) -> bool {
    let version = headers.get(header::USER_AGENT).and_then(|agent| agent.to_str().ok()?.strip_prefix("Docker-Client/"));
    version.and_then(|version| version.split('.').next()?.parse::<u32>().ok()).is_some_and(|major| major >= FIRST_CLIENT_WITHOUT_PINNING)
}
