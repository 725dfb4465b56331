//! Keeps the images that the swarm needs from `POST /images/prune`.
//!
//! The engine's prune has no filter for names. So the gateway selects and removes the other images
//! itself. Unlike the engine, it leaves all tags on an image that a container uses.

use super::kept::report_kept;
use crate::{
    backends::{engine::PassThrough as _, nodes::error_of},
    http::{
        filters::Filters,
        reply::{self, Body, parse_success, relay},
        status::ApiError,
        target::Target,
    },
};
use bytes::Bytes;
use http::{Method, Response, StatusCode};
use serde_json::{Value, json};
use std::time::SystemTime;
use swarm_engine::{Engine, EngineImage};
use swarm_protocol::images::ImageName;
use swarm_tasks::images::{ImageError, Images};
use swarm_types::{Timestamp, error_chain::chain};

const NEEDED: &str = "a service, a job or a rollback needs it";

/// Fails and removes nothing if no leader tells which images the swarm needs.
pub(crate) async fn prune_images(
    engine: &Engine,
    images: &Images,
    target: &Target,
) -> Result<Response<Body>, ApiError> {
    let selection = Selection::of(&target.query, Timestamp::from_system(SystemTime::now()))?;

    let mut candidates = images.list_unused().await.map_err(unknown_needs)?;
    candidates.retain(|image| selection.includes(image));
    let needed_ids = images.select_needed(&candidates).await.map_err(unknown_needs)?;
    let (needed, unneeded): (Vec<_>, Vec<_>) =
        candidates.into_iter().partition(|image| needed_ids.contains(&image.id));

    // The engine only validates the filters and emits its event. The classic store applies no label
    // filter to an image without settings, so the request also excludes each image with a tag.
    let mut dangling = selection.filters;
    dangling.remove("dangling");
    dangling.add("dangling", "true");
    let empty_prune = target.with_query(dangling.unmatchable_query());
    let validated = engine.fetch(Method::POST, &empty_prune, Bytes::new()).await?;
    if !validated.status.is_success() {
        return Ok(relay(validated));
    }

    let mut kept: Vec<Value> =
        needed.iter().map(|image| report_kept(&display_name(image), NEEDED, None)).collect();
    let mut deleted = Vec::new();
    let bytes_before = if unneeded.is_empty() { None } else { measure_images(engine).await };
    for image in &unneeded {
        if let Err(error) = remove_image(engine, image, &mut deleted).await {
            let reason = format!("its removal failed: {}", error.message);
            kept.push(report_kept(&display_name(image), &reason, None));
        }
    }

    let reclaimed = match bytes_before {
        Some(before) => before.saturating_sub(measure_images(engine).await.unwrap_or(before)),
        None => 0,
    };
    let report = json!({"ImagesDeleted": deleted, "SpaceReclaimed": reclaimed, "Kept": kept});
    Ok(reply::json(StatusCode::OK, &report))
}

/// The unused images that the client asks for.
struct Selection {
    filters: Filters,
    includes_tagged: bool,
    until: Option<Timestamp>,
}

impl Selection {
    fn of(query: &str, now: Timestamp) -> Result<Self, ApiError> {
        let invalid = |message: &str| ApiError::new(StatusCode::BAD_REQUEST, message);
        let filters = Filters::of(query).ok_or_else(|| invalid("invalid filter"))?;

        let includes_tagged = match filters.words("dangling")[..] {
            [] | ["1" | "true"] => false,
            ["0" | "false"] => true,
            _ => return Err(invalid("invalid filter 'dangling'")),
        };
        let until = filters.parse_until(now)?;
        Ok(Self { filters, includes_tagged, until })
    }

    fn includes(&self, image: &EngineImage) -> bool {
        let is_dangling = image.tags().next().is_none();
        let created_at = image.created_at();
        let is_old_enough =
            self.until.is_none_or(|until| !created_at.is_zero() && created_at <= until);

        (self.includes_tagged || is_dangling)
            && is_old_enough
            && self.filters.selects_labels(&image.config["Labels"])
    }
}

fn unknown_needs(error: ImageError) -> ApiError {
    let message = format!(
        "no image was pruned, because this node cannot tell which ones its swarm needs: {}",
        chain(&error)
    );
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message)
}

/// Prefers the operator's tag to that of the agent.
fn display_name(image: &EngineImage) -> String {
    let of_operator = image.tags().find(|tag| ImageName::from_agent_tag(tag).is_none());
    of_operator.or(image.references().next()).unwrap_or(&image.id).clone()
}

/// Returns the bytes of all images. A failure costs only the figure of the reclaimed space.
async fn measure_images(engine: &Engine) -> Option<u64> {
    match engine.image_disk_usage().await {
        // API 1.52 moved the total.
        Ok(usage) => {
            let total = usage["ImageUsage"]["TotalSize"].as_u64().or(usage["LayersSize"].as_u64());
            Some(total.unwrap_or_default())
        }
        Err(error) => {
            tracing::warn!(error = %chain(&error), "could not measure the images for a prune");
            None
        }
    }
}

/// Adds what the engine has untagged and deleted to `deleted`, also before a failure.
async fn remove_image(
    engine: &Engine,
    listed: &EngineImage,
    deleted: &mut Vec<Value>,
) -> Result<(), ApiError> {
    // A tag may have moved to a new build since the list, so only the present ones count.
    let Some(image) = engine.find_image(&listed.id).await? else { return Ok(()) };

    for reference in image.references().chain([&image.id]) {
        let response = engine.remove_image(reference).response().await?;

        match parse_success::<Vec<Value>>(&response) {
            Some(entries) => deleted.extend(entries),
            // The image has gone with its last tag.
            None if response.status == StatusCode::NOT_FOUND => {}
            // The image has a child or a new container. The engine's prune skips it too.
            None if response.status == StatusCode::CONFLICT => break,
            None => return Err(error_of(&response)),
        }
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::target::percent_encoded;

    fn select(filters: &str) -> Result<Selection, ApiError> {
        let now = Timestamp::parse("2026-01-10T00:00:00Z").unwrap();
        Selection::of(&format!("?filters={}", percent_encoded(filters)), now)
    }

    #[test]
    fn a_prune_selects_as_the_engine_does() {
        let images: Vec<EngineImage> = serde_json::from_value(json!([
            {"Id": "dangling", "Created": "2026-01-01T00:00:00Z"},
            {"Id": "pulled", "RepoDigests": ["a@sha256:1"], "Created": "2026-01-09T00:00:00Z"},
            {"Id": "tagged", "RepoTags": ["a:1"], "Config": {"Labels": {"a": "1"}}},
        ]))
        .unwrap();

        for (filters, expected) in [
            ("{}", "dangling pulled"),
            (r#"{"dangling":["false"]}"#, "dangling pulled tagged"),
            (r#"{"dangling":["0"],"label":["a=1"]}"#, "tagged"),
            (r#"{"dangling":["0"],"label!":["a"]}"#, "dangling pulled"),
            (r#"{"dangling":["0"],"until":["48h"]}"#, "dangling"),
            (r#"{"until":["2026-01-05"]}"#, "dangling"),
            (r#"{"until":["1767600000.5"]}"#, "dangling"),
            (r#"{"until":["0"]}"#, ""),
        ] {
            let selection = select(filters).unwrap();

            let selected = images.iter().filter(|image| selection.includes(image));

            let ids = Vec::from_iter(selected.map(|image| image.id.as_str()));
            assert_eq!(ids.join(" "), expected, "{filters}");
        }
    }

    #[test]
    fn an_invalid_filter_fails_the_prune() {
        for filters in ["x", r#"{"dangling":["maybe"]}"#, r#"{"until":["soon"]}"#] {
            assert!(select(filters).is_err(), "{filters}");
        }
    }
}
