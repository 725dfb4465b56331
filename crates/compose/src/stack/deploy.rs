//! Converts the `deploy` section: mode, resources, placement, and the restart and update policies.

use crate::error::Result;
use crate::node::Node;
use swarm_types::{
    FailureAction, GenericResource, GlobalJob, GlobalService, Limits, Nanos, Placement,
    PlacementPreference, Platform, ReplicatedJob, ReplicatedService, ResourceRequirements,
    Resources, RestartCondition, RestartPolicy, ServiceMode, SpreadOver, UpdateConfig, UpdateOrder,
};

pub(super) const KEYS: [&str; 10] = [
    "mode",
    "replicas",
    "endpoint_mode",
    "labels",
    "placement",
    "resources",
    "restart_policy",
    "update_config",
    "rollback_config",
    "max_concurrent",
];

/// Returns the keys under `deploy` that have no effect.
pub(super) fn ignored_keys(service: &Node<'_>) -> Result<Vec<String>> {
    let deploy = service.get("deploy");
    let resources = deploy.as_ref().and_then(|deploy| deploy.get("resources"));
    let limits = resources.as_ref().and_then(|resources| resources.get("limits"));
    let reservations = resources.as_ref().and_then(|resources| resources.get("reservations"));

    let mut ignored = Vec::from_iter(
        reservations
            .iter()
            .flat_map(|node| node.present_keys("deploy.resources.reservations", &["pids"])),
    );
    for (legacy, part, key) in [
        ("scale", &deploy, "replicas"),
        ("cpus", &limits, "cpus"),
        ("cpu_quota", &limits, "cpus"),
        ("mem_limit", &limits, "memory"),
        ("pids_limit", &limits, "pids"),
        ("mem_reservation", &reservations, "memory"),
    ] {
        let is_overridden = service.get(legacy).is_some()
            && part.as_ref().is_some_and(|part| part.get(key).is_some());
        if is_overridden {
            ignored.push(legacy.to_owned());
        }
    }

    // Nodes report no variant of their architecture.
    let platform = service.get("platform").map(|node| node.text()).transpose()?.unwrap_or_default();
    ignored.extend(platform.splitn(3, '/').nth(2).map(|variant| format!("platform.{variant}")));

    // `max_concurrent` applies only to replicated jobs.
    let is_job = deploy
        .as_ref()
        .and_then(|deploy| deploy.get("mode"))
        .is_some_and(|mode| mode.text().is_ok_and(|mode| mode == "replicated-job"));
    if !is_job && let Some(deploy) = deploy {
        ignored.extend(deploy.present_keys("deploy", &["max_concurrent"]));
    }

    Ok(ignored)
}

/// `scale` is a legacy name for `deploy.replicas`.
pub(super) fn mode(
    service: &Node<'_>,
    deploy: Option<&Node<'_>>,
    is_migration: bool,
) -> Result<ServiceMode> {
    let of_deploy = |key: &str| deploy.and_then(|deploy| deploy.get(key));
    let mode = of_deploy("mode").map(|mode| mode.text()).transpose()?.unwrap_or_default();
    let replicas = of_deploy("replicas").or_else(|| service.get("scale"));
    let at = replicas.clone();
    let replicas: Option<u64> = replicas.map(|node| node.integer()).transpose()?;
    let max_concurrent: Option<u64> =
        of_deploy("max_concurrent").map(|node| node.integer()).transpose()?;

    let only_replicated = |node: &Node<'_>| {
        node.invalid("replicas can only be used with replicated or replicated-job mode")
    };
    let none = ServiceMode::default();
    match (mode.as_str(), at) {
        ("" | "replicated", _) if !is_migration => {
            Ok(ServiceMode { replicated: Some(ReplicatedService { replicas }), ..none })
        }
        ("" | "replicated-job", _) => {
            // `max_concurrent` applies only if the file itself declares the job.
            let max_concurrent =
                if mode.is_empty() { replicas } else { max_concurrent.or(replicas) };
            Ok(ServiceMode {
                replicated_job: Some(ReplicatedJob { max_concurrent, total_completions: replicas }),
                ..none
            })
        }
        ("global" | "global-job", Some(at)) => Err(only_replicated(&at)),
        ("global", None) => Ok(ServiceMode { global: Some(GlobalService {}), ..none }),
        ("global-job", None) => Ok(ServiceMode { global_job: Some(GlobalJob {}), ..none }),
        _ => Err(deploy.unwrap_or(service).invalid(format!("Unknown mode: {mode}"))),
    }
}

/// Service-level keys such as `mem_limit` apply if `deploy` does not set the value.
pub(super) fn resources(
    service: &Node<'_>,
    deploy: Option<&Node<'_>>,
) -> Result<Option<ResourceRequirements>> {
    let resources = deploy.and_then(|deploy| deploy.get("resources"));
    if let Some(resources) = &resources {
        resources.check_keys(&["limits", "reservations"])?;
    }

    let part = |key: &str| resources.as_ref().and_then(|resources| resources.get(key));
    let limits = part("limits");
    let reservations = part("reservations");
    if let Some(limits) = &limits {
        limits.check_keys(&["cpus", "memory", "pids"])?;
    }
    if let Some(reservations) = &reservations {
        reservations.check_keys(&["cpus", "memory", "generic_resources", "devices", "pids"])?;
    }

    let cpus = |node: Option<Node<'_>>| node.map_or(Ok(0), |node| nano_cpus(&node));
    let bytes = |node: Option<Node<'_>>| node.map_or(Ok(0), |node| node.bytes());
    let limit = Limits {
        nano_cpus: key_or_legacy(limits.as_ref(), service, "cpus", "cpus")
            .map_or_else(|| quota_as_nano_cpus(service), |node| nano_cpus(&node))?,
        memory_bytes: bytes(key_or_legacy(limits.as_ref(), service, "memory", "mem_limit"))?,
        pids: key_or_legacy(limits.as_ref(), service, "pids", "pids_limit")
            .map_or(Ok(0), |node| node.integer())?,
        generic_resources: Vec::new(),
    };
    let reserved = Resources {
        nano_cpus: cpus(reservations.as_ref().and_then(|part| part.get("cpus")))?,
        memory_bytes: bytes(key_or_legacy(
            reservations.as_ref(),
            service,
            "memory",
            "mem_reservation",
        ))?,
        generic_resources: generic(reservations.as_ref())?,
    };
    let swap =
        service.get("memswap_limit").map(|node| swap(&node, limit.memory_bytes)).transpose()?;

    let requirements = ResourceRequirements {
        limits: (limit != Limits::default()).then_some(limit),
        reservations: (reserved != Resources::default()).then_some(reserved),
        swap_bytes: swap,
        memory_swappiness: service.get("mem_swappiness").map(|node| node.integer()).transpose()?,
    };
    Ok((requirements != ResourceRequirements::default()).then_some(requirements))
}

/// Returns `key` of `part`, or else the service-level key `old`.
fn key_or_legacy<'a>(
    part: Option<&Node<'a>>,
    service: &Node<'a>,
    key: &str,
    old: &str,
) -> Option<Node<'a>> {
    part.and_then(|part| part.get(key)).or_else(|| service.get(old))
}

/// Compose counts memory plus swap, but the API counts only swap. `-1` means unlimited.
fn swap(node: &Node<'_>, memory: i64) -> Result<i64> {
    if node.text()? == "-1" {
        return Ok(-1);
    }

    match node.bytes()? - memory {
        bytes if bytes >= 0 => Ok(bytes),
        _ => Err(node.invalid("must not be less than the memory limit")),
    }
}

/// `cpu_quota` and `cpu_period` are in microseconds. A quota below 1 means no limit.
fn quota_as_nano_cpus(service: &Node<'_>) -> Result<i64> {
    const KERNEL_PERIOD: i64 = 100_000;
    let read = |key: &str| {
        service
            .get(key)
            .map(|node| node.integer::<i64>())
            .transpose()
            .map(|micros| micros.filter(|micros| *micros > 0))
    };

    let quota = read("cpu_quota")?.unwrap_or(0);
    let period = read("cpu_period")?.unwrap_or(KERNEL_PERIOD);
    Ok(quota.saturating_mul(1_000_000_000) / period)
}

fn nano_cpus(node: &Node<'_>) -> Result<i64> {
    swarm_template::size::nano_cpus(&node.text()?).map_err(|error| node.invalid(error.to_string()))
}

fn generic(reservations: Option<&Node<'_>>) -> Result<Vec<GenericResource>> {
    let Some(list) = reservations.and_then(|node| node.get("generic_resources")) else {
        return Ok(Vec::new());
    };
    list.items()?.iter().map(generic_resource).collect()
}

fn generic_resource(item: &Node<'_>) -> Result<GenericResource> {
    if let Some(spec) = item.get("named_resource_spec") {
        item.check_keys(&["named_resource_spec"])?;
        spec.check_keys(&["kind", "value"])?;
        let text = |key: &str| {
            spec.get(key).ok_or_else(|| spec.invalid(format!("must have a {key}")))?.text()
        };
        return Ok(GenericResource::Named { kind: text("kind")?, value: text("value")? });
    }

    item.check_keys(&["discrete_resource_spec"])?;
    let spec = item
        .get("discrete_resource_spec")
        .ok_or_else(|| item.invalid("must have a discrete_resource_spec"))?;
    spec.check_keys(&["kind", "value"])?;
    let kind = spec.get("kind").map(|kind| kind.text()).transpose()?.unwrap_or_default();
    Ok(GenericResource::Discrete {
        kind,
        value: spec.get("value").map_or(Ok(0), |value| value.integer())?,
    })
}

/// The service-level `restart` applies if `deploy` has no `restart_policy`.
pub(super) fn restart(
    service: &Node<'_>,
    deploy: Option<&Node<'_>>,
) -> Result<Option<RestartPolicy>> {
    let Some(policy) = deploy.and_then(|deploy| deploy.get("restart_policy")) else {
        return service.get("restart").map_or(Ok(None), |node| legacy_restart(&node));
    };
    policy.check_keys(&["condition", "delay", "max_attempts", "window"])?;

    let time = |key: &str| -> Result<Option<Nanos>> {
        policy.get(key).map(|node| node.duration()).transpose()
    };
    let condition = policy.get("condition").map(|node| {
        node.text()?.parse().map_err(|_| node.invalid("must be none, on-failure or any"))
    });
    Ok(Some(RestartPolicy {
        condition: condition.transpose()?.unwrap_or_default(),
        delay: time("delay")?,
        max_attempts: policy.get("max_attempts").map(|node| node.integer()).transpose()?,
        window: time("window")?,
    }))
}

fn legacy_restart(node: &Node<'_>) -> Result<Option<RestartPolicy>> {
    let text = node.text()?;
    let policy = |condition, max_attempts| {
        Some(RestartPolicy { condition, max_attempts, ..RestartPolicy::default() })
    };

    match text.split_once(':').unwrap_or((&text, "")) {
        // YAML may parse a bare `no` as a boolean.
        ("" | "no" | "false", "") => Ok(None),
        ("always" | "unless-stopped", "") => Ok(policy(RestartCondition::Any, None)),
        ("on-failure", "") => Ok(policy(RestartCondition::OnFailure, None)),
        ("on-failure", attempts) => match attempts.parse() {
            Ok(attempts) => Ok(policy(RestartCondition::OnFailure, Some(attempts))),
            Err(_) => Err(node.invalid("maximum retry count must be an integer")),
        },
        _ => Err(node.invalid(format!("unknown restart policy: {text}"))),
    }
}

pub(super) fn placement(service: &Node<'_>, deploy: Option<&Node<'_>>) -> Result<Placement> {
    let platform = service.get("platform").map(|node| node.text()).transpose()?;
    let platforms = platform.iter().map(|text| {
        let mut parts = text.split('/').map(str::to_owned);
        Platform {
            os: parts.next().unwrap_or_default(),
            architecture: parts.next().unwrap_or_default(),
        }
    });
    let mut placement = Placement { platforms: platforms.collect(), ..Placement::default() };

    let Some(given) = deploy.and_then(|deploy| deploy.get("placement")) else {
        return Ok(placement);
    };
    given.check_keys(&["constraints", "preferences", "max_replicas_per_node"])?;

    placement.constraints =
        given.get("constraints").map_or_else(|| Ok(Vec::new()), |node| node.texts())?;
    placement.max_replicas =
        given.get("max_replicas_per_node").map_or(Ok(0), |node| node.integer())?;
    for item in given.get("preferences").map_or_else(|| Ok(Vec::new()), |node| node.items())? {
        item.check_keys(&["spread"])?;
        let spread_descriptor =
            item.get("spread").map(|spread| spread.text()).transpose()?.unwrap_or_default();
        placement
            .preferences
            .push(PlacementPreference { spread: Some(SpreadOver { spread_descriptor }) });
    }
    Ok(placement)
}

/// Converts `update_config` or `rollback_config`. Parallelism defaults to 1.
pub(super) fn policy(node: &Node<'_>) -> Result<UpdateConfig> {
    node.check_keys(&[
        "parallelism",
        "delay",
        "failure_action",
        "monitor",
        "max_failure_ratio",
        "order",
    ])?;

    let time = |key: &str| -> Result<Option<Nanos>> {
        node.get(key).map(|node| node.duration()).transpose()
    };
    let word =
        |key: &str| node.get(key).map(|node| node.text().map(|text| (node, text))).transpose();
    let action = word("failure_action")?.map(|(node, text)| {
        text.parse::<FailureAction>().map_err(|error| node.invalid(error.to_string()))
    });
    let order = word("order")?.map(|(node, text)| {
        text.parse::<UpdateOrder>().map_err(|error| node.invalid(error.to_string()))
    });
    #[expect(clippy::cast_possible_truncation, reason = "a share from 0 to 1")]
    let max_failure_ratio =
        node.get("max_failure_ratio").map_or(Ok(0.0), |node| node.float())? as f32;

    Ok(UpdateConfig {
        parallelism: node.get("parallelism").map_or(Ok(1), |node| node.integer())?,
        delay: time("delay")?.unwrap_or_default(),
        failure_action: action.transpose()?,
        monitor: time("monitor")?,
        max_failure_ratio,
        order: order.transpose()?,
    })
}
