//! Admits the label `swarm.primary`.

use crate::{ApiError, status::ApiResult};
use swarm_types::{
    PublishMode, ServiceSpec,
    bound_ports::BoundPort,
    members::{PRIMARY_LABEL, PrimaryProbe},
};

/// Rejects a port that the engine publishes. It leads to its own task, so a client would write to a
/// replica, or stay connected to a former primary.
pub(super) fn check_ports(spec: &ServiceSpec) -> ApiResult<()> {
    if PrimaryProbe::from_label(&spec.labels).is_none() {
        return Ok(());
    }

    let mut ports = spec.endpoint_spec.iter().flat_map(|endpoint| &endpoint.ports);
    let obstacle = if !BoundPort::of(&spec.labels).is_empty() {
        "a port on one address"
    } else if ports.any(|port| port.publish_mode == PublishMode::Host) {
        "a port with mode=host"
    } else {
        return Ok(());
    };

    Err(ApiError::invalid_argument(format!(
        "the label {PRIMARY_LABEL} cannot be combined with {obstacle}, which would also lead to a \
         replica; publish the port in the routing mesh"
    )))
}

/// Rejects `hostname: db` in the service `db`. The engine would resolve that name to the task on its
/// own host, also to a replica.
pub(super) fn check_host_name(spec: &ServiceSpec, host_name: &str) -> ApiResult<()> {
    if PrimaryProbe::from_label(&spec.labels).is_none() || host_name.is_empty() {
        return Ok(());
    }

    let aliases = spec.task_template.networks.iter().flat_map(|network| &network.aliases);
    let mut names = std::iter::once(&spec.name).chain(aliases);
    if !names.any(|name| name.eq_ignore_ascii_case(host_name)) {
        return Ok(());
    }

    Err(ApiError::invalid_argument(format!(
        "the label {PRIMARY_LABEL} cannot be combined with the hostname {host_name}, because that \
         name of the service would also lead to a replica; use {host_name}-{{{{.Task.Slot}}}}"
    )))
}

#[cfg(test)]
mod tests {
    use crate::services::service_spec::{complete, validate};
    use serde_json::json;

    #[test]
    fn a_service_with_a_primary_publishes_its_ports_only_in_the_mesh() {
        let probe = json!({"swarm.primary": "http:8008/primary"});
        let bound = json!({"swarm.primary": "cmd:true", "swarm.publish": "127.0.0.1:5432:5432"});
        let port = |mode| json!([{"TargetPort": 5432, "PublishMode": mode}]);

        for (labels, ports, expected) in [
            (probe.clone(), port("ingress"), None),
            (json!({"swarm.quorum": "majority"}), port("host"), None),
            (probe, port("host"), Some("a port with mode=host")),
            (bound, json!([]), Some("a port on one address")),
        ] {
            let spec = json!({
                "Name": "db",
                "Labels": labels,
                "TaskTemplate": {"ContainerSpec": {"Image": "db"}},
                "EndpointSpec": {"Ports": ports},
            });

            let result = validate(&complete(serde_json::from_value(spec).expect("a spec")));

            match (result, expected) {
                (Ok(()), None) => {}
                (Err(error), Some(part)) => assert!(error.to_string().contains(part), "{error}"),
                (result, _) => panic!("{labels} {ports}: {result:?}"),
            }
        }
    }

    #[test]
    fn no_host_name_hides_the_name_that_follows_the_primary() {
        for (label, host_name, is_valid) in [
            ("swarm.primary", "pg_db", false),
            ("swarm.primary", "DB", false),
            ("swarm.primary", "{{.Service.Name}}", false),
            ("swarm.primary", "db-{{.Task.Slot}}", true),
            ("other", "db", true),
        ] {
            let spec = json!({
                "Name": "pg_db",
                "Labels": {label: "cmd:true"},
                "TaskTemplate": {
                    "ContainerSpec": {"Image": "db", "Hostname": host_name},
                    "Networks": [{"Target": "pg_default", "Aliases": ["db"]}],
                },
            });

            let result = validate(&complete(serde_json::from_value(spec).expect("a spec")));

            assert_eq!(result.is_ok(), is_valid, "{label} {host_name}: {result:?}");
        }
    }
}
