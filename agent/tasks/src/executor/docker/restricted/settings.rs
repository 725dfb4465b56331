//! Overrides the defaults of the engine and of the image that would give a restricted container
//! rights. Does no I/O.

use swarm_engine::models::{ContainerCreateBody, HealthConfig, ImageConfig};
use swarm_types::Nanos;

/// NVIDIA's runtime reads these variables as root on the host.
const RUNTIME_VARIABLES: [&str; 2] = ["NVIDIA_", "DOCKER_RESOURCE_"];
/// These select only libraries and versions, for a task that has a GPU.
const HARMLESS_VARIABLES: [&str; 2] = ["NVIDIA_DRIVER_CAPABILITIES", "NVIDIA_REQUIRE_"];
const VISIBLE_DEVICES: &str = "NVIDIA_VISIBLE_DEVICES";
/// The agent, Docker's tools and proxies act on these labels of a container.
const RESERVED_LABELS: [&str; 3] = ["com.docker.", "swarm.", "traefik."];
/// Admission demands this of a spec. The engine starts each check outside the task's limits.
const HEALTH_INTERVAL_MIN: Nanos = 1_000_000_000;

/// Keeps what `body` sets, because admission has checked the spec.
pub(crate) fn restrict_settings(body: &mut ContainerCreateBody, image: &ImageConfig) {
    let host = body.host_config.get_or_insert_default();
    let has_raw_sockets = |name: &String| {
        ["NET_RAW", "CAP_NET_RAW", "ALL"].iter().any(|raw| name.eq_ignore_ascii_case(raw))
    };
    if !host.cap_add.iter().chain(&host.cap_drop).flatten().any(has_raw_sockets) {
        host.cap_drop.get_or_insert_default().push("CAP_NET_RAW".to_owned());
    }

    let inherited = || image.env.iter().flatten().map(|entry| variable_name(entry));
    // The engine removes a variable that has no `=`.
    let removals = inherited().filter(|name| {
        has_prefix(name, &RUNTIME_VARIABLES) && !has_prefix(name, &HARMLESS_VARIABLES)
    });
    let env = body.env.get_or_insert_default();
    // Without the variable, the runtime gives all GPUs to a container with `CUDA_VERSION`.
    for entry in [format!("{VISIBLE_DEVICES}=void")].into_iter().chain(removals.map(str::to_owned))
    {
        if !env.iter().any(|present| variable_name(present) == variable_name(&entry)) {
            env.push(entry);
        }
    }

    // The engine cannot remove a label of the image.
    for (key, _) in image.labels.iter().flatten() {
        if has_prefix(&key.to_ascii_lowercase(), &RESERVED_LABELS) {
            body.labels.get_or_insert_default().entry(key.clone()).or_default();
        }
    }

    if let Some(of_image) = &image.healthcheck {
        limit_health_intervals(body, of_image);
    }
}

/// The engine takes each interval that the spec leaves empty from the image. 0 means its default.
fn limit_health_intervals(body: &mut ContainerCreateBody, of_image: &HealthConfig) {
    let is_too_short = |interval: Option<Nanos>| {
        interval.is_some_and(|time| time != 0 && time < HEALTH_INTERVAL_MIN)
    };

    if is_too_short(of_image.interval) {
        body.healthcheck.get_or_insert_default().interval.get_or_insert(HEALTH_INTERVAL_MIN);
    }
    if is_too_short(of_image.start_interval) {
        body.healthcheck.get_or_insert_default().start_interval.get_or_insert(HEALTH_INTERVAL_MIN);
    }
}

fn variable_name(entry: &str) -> &str {
    entry.split_once('=').map_or(entry, |(name, _)| name)
}

fn has_prefix(name: &str, prefixes: &[&str]) -> bool {
    prefixes.iter().any(|prefix| name.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, from_value, json};

    fn restricted(body: Value, image: Value) -> Value {
        let mut body = from_value(body).unwrap();
        restrict_settings(&mut body, &from_value(image).unwrap());
        json!(body)
    }

    #[test]
    fn an_image_brings_no_devices_and_no_reserved_labels() {
        let image = json!({
            "Env": ["A=1", "NVIDIA_VISIBLE_DEVICES=0", "DOCKER_RESOURCE_GPU=0", "NVIDIA_DRIVER_CAPABILITIES=compute"],
            "Labels": {"com.docker.swarm.networks": "9", "com.docker.stack.namespace": "blog", "author": "a"},
        });
        let expected = json!({
            "Env": ["NVIDIA_VISIBLE_DEVICES=void", "DOCKER_RESOURCE_GPU"],
            "Labels": {"com.docker.swarm.networks": "", "com.docker.stack.namespace": "shop"},
            "HostConfig": {"CapDrop": ["CAP_NET_RAW"]},
        });
        assert_eq!(
            restricted(json!({"Labels": {"com.docker.stack.namespace": "shop"}}), image),
            expected
        );
    }

    #[test]
    fn an_image_sets_no_health_interval_below_a_second() {
        let second = HEALTH_INTERVAL_MIN;
        for (of_spec, of_image, expected) in [
            (Value::Null, json!({"Interval": 1}), json!({"Interval": second})),
            (Value::Null, json!({"StartInterval": -1}), json!({"StartInterval": second})),
            (Value::Null, json!({"Interval": second, "StartInterval": 0}), Value::Null),
            (json!({"Interval": 5}), json!({"Interval": 1}), json!({"Interval": 5})),
        ] {
            let body =
                restricted(json!({"Healthcheck": of_spec}), json!({"Healthcheck": of_image}));

            assert_eq!(body["Healthcheck"], expected, "{of_spec} {of_image}");
        }
    }

    #[test]
    fn the_settings_of_the_spec_stay() {
        let body = json!({"Env": ["NVIDIA_VISIBLE_DEVICES=1", "DOCKER_RESOURCE_GPU=1"], "HostConfig": {"CapAdd": ["net_raw"]}});
        assert_eq!(restricted(body.clone(), json!({"Env": ["DOCKER_RESOURCE_GPU=0"]})), body);
    }
}
