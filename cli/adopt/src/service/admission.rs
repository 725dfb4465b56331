//! Finds what our manager would reject or drop.

use super::draft::ServiceDraft;
use serde_json::{Value, json};
use swarm_types::{ENGINE_NETWORKS, MountType, ServiceSpec, validate};

/// Must run before any change of the spec.
pub(super) fn check_unknown_fields(draft: &mut ServiceDraft) {
    for field in dropped_fields(&draft.plan.docker_spec, &json!(draft.plan.spec), "Spec") {
        draft.block(format!("{field} is not supported. Remove the setting in Docker."));
    }
}

fn dropped_fields(docker: &Value, ours: &Value, path: &str) -> Vec<String> {
    match docker {
        Value::Object(fields) => fields
            .iter()
            .flat_map(|(name, value)| dropped_fields(value, &ours[name], &format!("{path}.{name}")))
            .collect(),
        Value::Array(items) => items
            .iter()
            .enumerate()
            .flat_map(|(index, item)| dropped_fields(item, &ours[index], path))
            .collect(),
        value
            if ours.is_null()
                && ![Value::Null, json!(false), json!(0), json!("")].contains(value) =>
        {
            vec![path.to_owned()]
        }
        _ => Vec::new(),
    }
}

pub(super) fn check_spec(draft: &mut ServiceDraft) {
    if let Err(error) = validate_spec(&draft.plan.spec) {
        draft.block(format!("{error}. Change the service in Docker."));
    }
}

/// Omits the checks that need expanded templates. They are the same in Docker.
fn validate_spec(spec: &ServiceSpec) -> Result<(), Box<dyn std::error::Error>> {
    let template = &spec.task_template;
    if let Some(container) = &template.container_spec {
        if container.mounts.iter().any(|mount| mount.kind == MountType::Cluster) {
            return Err("cluster volumes (CSI) are not supported".into());
        }
        validate::check_container_form(container)?;
        validate::check_references(container)?;

        let mut literal = container.clone();
        literal.mounts.retain(|mount| !mount.source.contains("{{") && !mount.target.contains("{{"));
        validate::check_container(&literal)?;
    }

    let has_engine_network_options = template.networks.iter().any(|network| {
        ENGINE_NETWORKS.contains(&network.target.as_str()) && !network.driver_opts.is_empty()
    });
    if has_engine_network_options {
        return Err("driver options for the engine's own networks are not supported".into());
    }

    validate::check_service_name(&spec.name)?;
    validate::check_mode(spec)?;
    template.resources.iter().try_for_each(validate::check_resources_form)?;
    template.resources.iter().try_for_each(validate::check_resources)?;
    template.restart_policy.iter().try_for_each(validate::check_restart)?;
    spec.update_config.iter().chain(&spec.rollback_config).try_for_each(validate::check_update)?;
    spec.endpoint_spec.iter().try_for_each(validate::check_endpoint)?;
    Ok(validate::check_engine_networks(spec)?)
}
