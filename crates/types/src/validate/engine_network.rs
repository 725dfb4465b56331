//! Validates a service's use of the engine networks `bridge`, `host` and `none`.

use super::InvalidSpec;
use crate::{ENGINE_NETWORKS, PublishMode, ServiceSpec};

/// The only engine network that a task can combine with other networks.
const BRIDGE: &str = "bridge";

/// Rejects network settings that the engine cannot apply. Docker stores such a service and then
/// rejects each of its tasks.
pub fn check_engine_networks(spec: &ServiceSpec) -> Result<(), InvalidSpec> {
    let networks = &spec.task_template.networks;
    let mut own = networks.iter().filter(|n| ENGINE_NETWORKS.contains(&n.target.as_str()));
    let publishes = spec
        .endpoint_spec
        .iter()
        .flat_map(|e| &e.ports)
        .any(|p| p.publish_mode == PublishMode::Ingress);

    match own.find(|n| n.target != BRIDGE) {
        Some(exclusive) if networks.len() > 1 => {
            Err(InvalidSpec::EngineNetworkCombined(exclusive.target.clone()))
        }
        Some(exclusive) if publishes => {
            Err(InvalidSpec::EngineNetworkIngress(exclusive.target.clone()))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{EndpointSpec, NetworkAttachmentConfig, PortConfig};

    #[test]
    fn only_bridge_can_be_combined_with_other_networks() {
        let check = |names: &[&str], aliases: &[&str], mode| {
            let mut spec = ServiceSpec::default();
            let aliases: Vec<String> = aliases.iter().map(ToString::to_string).collect();
            let on = |name: &&str| NetworkAttachmentConfig {
                target: (*name).into(),
                aliases: aliases.clone(),
                ..Default::default()
            };
            spec.task_template.networks = names.iter().map(on).collect();
            let port = PortConfig { target_port: 80, publish_mode: mode, ..PortConfig::default() };
            spec.endpoint_spec = Some(EndpointSpec { mode: None, ports: vec![port] });
            check_engine_networks(&spec)
        };
        let host = PublishMode::Host;
        let ingress = PublishMode::Ingress;
        for fine in [&["host"][..], &["bridge"], &["bridge", "net"], &["net"]] {
            assert_eq!(check(fine, &[], host), Ok(()), "{fine:?}");
        }
        assert_eq!(check(&["net"], &["a"], ingress), Ok(()));
        assert_eq!(
            check(&["bridge", "host"], &[], host),
            Err(InvalidSpec::EngineNetworkCombined("host".into()))
        );
        assert_eq!(
            check(&["none", "net"], &[], host),
            Err(InvalidSpec::EngineNetworkCombined("none".into()))
        );
        assert_eq!(
            check(&["host"], &[], ingress),
            Err(InvalidSpec::EngineNetworkIngress("host".into()))
        );
        assert_eq!(check(&["host"], &["a"], host), Ok(()));
    }
}
