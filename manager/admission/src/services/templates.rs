//! Expands a spec's templates with sample values, so that a mistake fails the request instead of
//! the tasks.

use crate::{ApiError, status::ApiResult};
use swarm_protocol::{Subject, restriction::EXPANDED_BYTES_MAX};
use swarm_template::{Functions, Limits, Struct, Value};
use swarm_types::{ContainerSpec, Mount, ServiceSpec};

/// Templates in specs only compose names. These limits bound the CPU time that a broken or
/// malicious one costs.
const LIMITS: Limits = Limits { steps_max: 100_000, bytes_max: 1 << 20, depth_max: 100 };

/// [`LIMITS`] apply to each text, so a client without root on a manager gets only this many.
const TEMPLATES_MAX: usize = 64;

pub(super) fn check_count(subject: Subject, spec: &ServiceSpec) -> ApiResult<()> {
    if subject == Subject::Local { Ok(()) } else { limit_count(spec) }
}

pub(super) fn limit_count(spec: &ServiceSpec) -> ApiResult<()> {
    let Some(container) = &spec.task_template.container_spec else { return Ok(()) };
    let paths = container.mounts.iter().flat_map(|mount| [&mount.source, &mount.target]);
    let volumes = container.mounts.iter().flat_map(|mount| &mount.volume_options);
    let options = volumes.flat_map(|volume| {
        volume
            .labels
            .values()
            .chain(volume.driver_config.iter().flat_map(|driver| driver.options.values()))
    });
    let texts = container.env.iter().chain(paths).chain(options);

    let template_count = texts.filter(|text| text.contains("{{")).count();
    if template_count > TEMPLATES_MAX {
        return Err(ApiError::TooManyItems {
            items: "values with a template",
            limit: TEMPLATES_MAX,
        });
    }
    Ok(())
}

/// Returns the container spec of a sample task, or Docker's message for the first invalid template.
pub fn expand_sample(spec: &ServiceSpec) -> Result<ContainerSpec, String> {
    let mut container = spec.task_template.container_spec.clone().unwrap_or_default();
    let mut sample = SampleTask { data: sample_context(spec), bytes_left: EXPANDED_BYTES_MAX };

    for entry in &mut container.env {
        let Some((name, value)) = entry.split_once('=') else { continue };
        let value = expand(&mut sample, value)
            .map_err(|e| format!("expanding env failed: expanding env {name:?}: {e}"))?;
        *entry = format!("{name}={value}");
    }

    for mount in &mut container.mounts {
        expand_mount(&mut sample, mount).map_err(|e| format!("expanding mounts failed: {e}"))?;
    }

    container.hostname = expand(&mut sample, &container.hostname)
        .map_err(|e| format!("expanding hostname failed: {e}"))?;
    Ok(container)
}

struct SampleTask {
    data: Value,
    /// All texts of the spec share these bytes.
    bytes_left: usize,
}

fn expand_mount(sample: &mut SampleTask, mount: &mut Mount) -> Result<(), String> {
    mount.source = expand(sample, &mount.source)
        .map_err(|e| format!("expanding mount source {:?}: {e}", mount.source))?;
    mount.target = expand(sample, &mount.target)
        .map_err(|e| format!("expanding mount target {:?}: {e}", mount.target))?;

    let Some(options) = &mut mount.volume_options else { return Ok(()) };
    for (name, value) in &mut options.labels {
        *value =
            expand(sample, value).map_err(|e| format!("expanding volume label {name:?}: {e}"))?;
    }
    for (name, value) in options.driver_config.iter_mut().flat_map(|driver| &mut driver.options) {
        *value = expand(sample, value)
            .map_err(|e| format!("expanding volume driver option {name:?}: {e}"))?;
    }
    Ok(())
}

fn expand(sample: &mut SampleTask, text: &str) -> Result<String, String> {
    if !text.contains("{{") {
        return Ok(text.to_owned());
    }

    let template =
        swarm_template::service_template(text, &Functions::new()).map_err(|e| e.to_string())?;
    let limits = Limits { bytes_max: LIMITS.bytes_max.min(sample.bytes_left), ..LIMITS };
    let expanded = template.limits(limits).render(&sample.data).map_err(|e| e.to_string())?;

    sample.bytes_left = sample.bytes_left.saturating_sub(expanded.len());
    Ok(expanded)
}

/// Returns the fields that agents provide to templates, with sample values.
fn sample_context(spec: &ServiceSpec) -> Value {
    let labels = Value::string_map(spec.labels.iter().map(|(k, v)| (k.as_str(), v.as_str())));
    let service = Struct::new("struct { ID string; Name string; Labels map[string]string }")
        .field("ID", "serviceid")
        .field("Name", spec.name.as_str())
        .field("Labels", labels);
    let platform =
        Struct::new("template.Platform").field("Architecture", "architecture").field("OS", "os");
    let node = Struct::new("struct { ID string; Hostname string; Platform template.Platform }")
        .field("ID", "nodeid")
        .field("Hostname", "nodeHostname")
        .field("Platform", platform);
    let task = Struct::new("struct { ID string; Name string; Slot string }")
        .field("ID", "taskid")
        .field("Name", "taskname")
        .field("Slot", "1");

    Struct::pointer("template.Context")
        .field("Service", service)
        .field("Node", node)
        .field("Task", task)
        .into()
}
