//! Makes the engine check the health of a starting container quickly, unless the spec or the image
//! has a start interval.
//!
//! The engine checks quickly only in a start period, and counts no failure there. Without a start
//! period its first check comes after one interval. A start period of exactly one interval
//! therefore keeps the retries and the time until `unhealthy`.

use swarm_engine::{
    Engine,
    models::{ContainerCreateBody, HealthConfig, ImageConfig},
};
use swarm_types::{ApiVersion, Nanos};

const START_INTERVAL_API: ApiVersion = ApiVersion::new(1, 44);
const MILLISECOND: Nanos = 1_000_000;
const ENGINE_INTERVAL: Nanos = 30_000 * MILLISECOND;
const ENGINE_START_INTERVAL: Nanos = 5_000 * MILLISECOND;
/// Each check starts a process, which takes CPU time from the starting task.
const START_INTERVAL_MIN: Nanos = 250 * MILLISECOND;
const CHECKS_PER_START_PERIOD: Nanos = 40;

/// Leaves the body unchanged if the settings of its image are unknown.
pub(super) async fn with_quick_health(
    engine: &Engine,
    api: ApiVersion,
    known_image: Option<&ImageConfig>,
    mut body: ContainerCreateBody,
) -> ContainerCreateBody {
    if api < START_INTERVAL_API {
        return body;
    }

    let of_image = match known_image {
        Some(image) => Some(image.healthcheck.clone().unwrap_or_default()),
        None => read_image_check(engine, body.image.as_deref().unwrap_or_default()).await,
    };
    if let Some(of_image) = of_image {
        let of_spec = body.healthcheck.clone().unwrap_or_default();
        body.healthcheck = plan_quick_checks(&of_spec, &of_image).or(body.healthcheck);
    }
    body
}

async fn read_image_check(engine: &Engine, reference: &str) -> Option<HealthConfig> {
    // The creation of the container reports a missing image and a lost engine.
    let image = engine.inspect_image(reference).await.ok()?;
    // The containerd store shows an empty config for some images.
    if image.os.as_ref().is_none_or(String::is_empty) {
        return None;
    }

    Some(image.config.and_then(|config| config.healthcheck).unwrap_or_default())
}

/// Returns `None` if the settings stay. The engine takes each field that the spec leaves empty from
/// the image.
fn plan_quick_checks(of_spec: &HealthConfig, of_image: &HealthConfig) -> Option<HealthConfig> {
    let sources = [of_spec, of_image];
    let setting = |field: fn(&HealthConfig) -> Option<Nanos>| {
        sources.into_iter().filter_map(field).find(|time| *time > 0)
    };

    let kind = sources.iter().find_map(|check| check.test.as_ref()?.first())?;
    if kind == "NONE" || setting(|check| check.start_interval).is_some() {
        return None;
    }

    let period = setting(|check| check.start_period)
        .or(setting(|check| check.interval))
        .unwrap_or(ENGINE_INTERVAL);
    let interval =
        (period / CHECKS_PER_START_PERIOD).clamp(START_INTERVAL_MIN, ENGINE_START_INTERVAL);
    if interval >= period {
        return None;
    }

    Some(HealthConfig {
        start_period: Some(period),
        start_interval: Some(interval),
        ..of_spec.clone()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes the interval, the start period and the start interval in milliseconds.
    fn check(kind: &str, times: [Nanos; 3]) -> HealthConfig {
        let [interval, start_period, start_interval] = times.map(|time| Some(time * MILLISECOND));
        let test = Some(kind.split_whitespace().map(str::to_owned).collect());
        HealthConfig { test, interval, start_period, start_interval, ..HealthConfig::default() }
    }

    #[test]
    fn the_settings_of_the_spec_and_of_the_image_come_first() {
        let unset = || check("", [0; 3]);
        for (of_spec, of_image, expected) in [
            (check("CMD", [5000, 0, 0]), unset(), Some(check("CMD", [5000, 5000, 250]))),
            (unset(), check("CMD", [0; 3]), Some(check("", [0, 30_000, 750]))),
            (
                check("", [1000, 0, 0]),
                check("CMD", [9000, 0, 0]),
                Some(check("", [1000, 1000, 250])),
            ),
            (
                check("CMD", [5000, 0, 0]),
                check("CMD", [0, 600_000, 0]),
                Some(check("CMD", [5000, 600_000, 5000])),
            ),
            (check("CMD", [5000, 0, 2000]), unset(), None),
            (check("CMD", [5000, 0, 0]), check("CMD", [0, 0, 2000]), None),
            (check("CMD", [200, 0, 0]), unset(), None),
            (check("NONE", [0; 3]), check("CMD", [0; 3]), None),
            (check("", [5000, 0, 0]), unset(), None),
        ] {
            assert_eq!(
                plan_quick_checks(&of_spec, &of_image),
                expected,
                "{of_spec:?} {of_image:?}"
            );
        }
    }
}
