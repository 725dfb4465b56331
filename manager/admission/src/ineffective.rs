//! Names the settings that the API accepts for Docker's clients although they have no effect. The
//! operator gets a warning for each.
//!
//! A setting that is unsafe to ignore belongs in `unsupported.rs`.

use swarm_planner::accounting::unresolved_affinities;
use swarm_specs::{PREFERENCES_MAX, is_spread_descriptor};
use swarm_state::State;
use swarm_types::{
    ContainerSpec, DRIVER_OVERLAY, ENGINE_NETWORKS, Extensions, Labels, NetworkAttachmentConfig,
    NetworkId, NetworkSpec, OPTION_ENCRYPTED, OPTION_MTU, OPTION_PRESERVE_CLIENT_IP,
    OPTION_VXLAN_IDS, ServiceSpec, SwarmSpec,
    autoscale::{AUTOSCALE_LABEL, is_external_switch},
    host_access::HostOption,
    members::PRIMARY_LABEL,
    sidecar::SIDECAR_LABEL,
    validate::complete_swarm,
};

/// The first Docker Engine that knows the start interval of a health check.
const START_INTERVAL_ENGINE_MAJOR: u32 = 25;
/// A near miss of one of our labels has at most one typing error per this many characters of that
/// label.
const CHARACTERS_PER_TYPO: usize = 8;
const OVERLAY_OPTIONS: [&str; 5] = [
    OPTION_ENCRYPTED,
    OPTION_MTU,
    OPTION_PRESERVE_CLIENT_IP,
    OPTION_VXLAN_IDS,
    "com.docker.network.enable_ipv4",
];
/// Docker's option of an overlay for direct server return.
const OPTION_DSR: &str = "dsr";
/// The engine or our driver applies these to the interface of a task on an overlay.
const ATTACHMENT_OPTIONS: [&str; 2] =
    ["com.docker.network.endpoint.ifname", "com.docker.network.endpoint.sysctls"];

/// A warning, and a predicate for the specs that get it.
type Rule<Spec> = (&'static str, fn(&Spec) -> bool);

const SERVICE: &[Rule<ServiceSpec>] = &[
    (
        "a placement preference has no effect unless it names node.labels.KEY or engine.labels.KEY",
        |s| spread_descriptors(s).any(|descriptor| !is_spread_descriptor(descriptor)),
    ),
    ("placement preferences after the first 16 have no effect", |s| {
        spread_descriptors(s).count() > PREFERENCES_MAX
    }),
    ("placement preferences have no effect on a global service or job", |s| {
        s.mode.is_global() && spread_descriptors(s).next().is_some()
    }),
    ("the label swarm.primary of a sidecar has no effect on the service that it joins", |s| {
        s.labels.contains_key(SIDECAR_LABEL) && s.labels.contains_key(PRIMARY_LABEL)
    }),
    ("the rollback settings have no effect on a job", |s| {
        s.mode.is_job() && s.rollback_config.is_some()
    }),
    ("an alias has no effect on the networks host, bridge and none", |s| {
        s.task_template
            .networks
            .iter()
            .any(|n| ENGINE_NETWORKS.contains(&n.target.as_str()) && !n.aliases.is_empty())
    }),
];

const CONTAINER: &[Rule<ContainerSpec>] = &[
    ("the consistency of a mount has no effect on Linux", |c| {
        c.mounts.iter().any(|m| !matches!(m.consistency.as_str(), "" | "default"))
    }),
    ("the image options of a mount have no effect", |c| {
        c.mounts.iter().any(|m| m.image_options.is_some())
    }),
    ("the isolation has no effect on Linux", |c| {
        !c.isolation.is_empty() && !c.isolation.eq_ignore_ascii_case("default")
    }),
    ("the credential spec has no effect on Linux", |c| {
        c.privileges.iter().any(|p| p.credential_spec.is_some())
    }),
    ("only the first name after the address of a host entry has an effect", |c| {
        c.hosts.iter().any(|h| h.split_whitespace().count() != 2)
    }),
    ("a fraction of a second in the stop grace period has no effect", |c| {
        c.stop_grace_period.is_some_and(|ns| ns % 1_000_000_000 != 0)
    }),
    (
        "a setting in a swarm.* label of the container has no effect; set it on the service, in a \
         stack file under deploy.labels",
        |c| Extensions::label_names().any(|name| c.labels.contains_key(name)),
    ),
    ("a seccomp profile has no effect unless the mode is custom", |c| {
        c.privileges
            .iter()
            .flat_map(|p| &p.seccomp)
            .any(|seccomp| seccomp.mode != "custom" && !seccomp.profile.is_empty())
    }),
];

const SWARM: &[Rule<SwarmSpec>] = &[
    ("the host of the web UI has no effect until `swarm update --api=on --proxy=on`", |spec| {
        let has_proxy = spec.proxy.as_ref().is_some_and(|proxy| proxy.enabled);
        spec.api.as_ref().is_some_and(|api| !(api.ui_host.is_empty() || (api.enabled && has_proxy)))
    }),
    (
        "ElectionTick and HeartbeatTick of the swarm have no effect, because elections adapt \
         their timing by themselves",
        |s| {
            let ticks = |spec: &SwarmSpec| (spec.raft.election_tick, spec.raft.heartbeat_tick);
            ticks(&complete_swarm(s.clone())) != ticks(&complete_swarm(SwarmSpec::default()))
        },
    ),
    ("the options of an external CA other than protocol, url and cacert have no effect", |s| {
        s.ca_config.external_cas.iter().any(|ca| !ca.options.is_empty())
    }),
];

pub fn service_warnings(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let mut warnings: Vec<String> =
        matching(SERVICE, spec).chain(label_warnings(&spec.labels)).collect();
    if !state.has_host_access() {
        warnings.extend(HostOption::in_labels(&spec.labels).map(|(option, _)| {
            format!("the label {} has no effect while host access is off", option.label())
        }));
    }
    warnings.extend(affinity_warnings(state, spec));

    for attachment in &spec.task_template.networks {
        let network = match NetworkId::parse(&attachment.target) {
            Ok(id) => state.network(id),
            Err(_) => state.network_named(&attachment.target),
        };
        if let Some(network) = network {
            warnings.extend(attachment_warnings(&network.spec, attachment));
        }
    }

    let Some(container) = &spec.task_template.container_spec else { return warnings };
    warnings.extend(matching(CONTAINER, container));

    let has_start_interval =
        container.healthcheck.as_ref().is_some_and(|health| health.start_interval != 0);
    let mut majors = state.nodes().filter_map(|node| {
        node.api.description.engine.engine_version.split('.').next()?.parse::<u32>().ok()
    });
    if has_start_interval && majors.any(|major| major < START_INTERVAL_ENGINE_MAJOR) {
        warnings.push(format!(
            "the start interval of the health check has no effect on the nodes with a Docker \
             Engine before {START_INTERVAL_ENGINE_MAJOR}"
        ));
    }

    warnings
}

fn attachment_warnings(network: &NetworkSpec, attachment: &NetworkAttachmentConfig) -> Vec<String> {
    let mut warnings = Vec::new();
    if network.driver_configuration.name != DRIVER_OVERLAY {
        return warnings;
    }

    // The docker CLI prints the warnings about a service, but not the one about a new network.
    if network.driver_configuration.options.contains_key(OPTION_DSR) {
        warnings.push(format!(
            "the option {OPTION_DSR} of network {} has no effect; tasks see the address of their \
             client without it",
            network.name
        ));
    }

    let options = attachment.driver_opts.keys().map(String::as_str);
    let ignored = Vec::from_iter(options.filter(|name| !ATTACHMENT_OPTIONS.contains(name)));
    if !ignored.is_empty() {
        warnings.push(format!(
            "these driver options have no effect on the overlay network {}: {}",
            network.name,
            ignored.join(", ")
        ));
    }
    warnings
}

/// A missing service is no error, because `docker stack deploy` creates the services in any order.
fn affinity_warnings(state: &State, spec: &ServiceSpec) -> impl Iterator<Item = String> {
    let scope = match swarm_types::access::stack_of(&spec.labels) {
        Some(stack) => format!("in stack {stack}"),
        None => "outside the stacks".to_owned(),
    };

    let names = unresolved_affinities(state, spec).into_iter();
    names.map(move |name| {
        format!(
            "a swarm.placement label names the service {name}, which does not exist {scope} yet"
        )
    })
}

/// Names the near misses of our labels, and the malformed labels that an earlier release has
/// stored.
fn label_warnings(labels: &Labels) -> impl Iterator<Item = String> {
    let others = labels.keys().filter(|name| Extensions::label_names().all(|own| own != *name));
    let near_misses = others.filter_map(|name| {
        Some(format!("the label {name} has no effect; did you mean {}?", similar_label(name)?))
    });

    let (_, malformed) = Extensions::parse(labels);
    let switch = labels.get(AUTOSCALE_LABEL).filter(|value| is_external_switch(value));
    let external = switch.map(|value| {
        format!(
            "{AUTOSCALE_LABEL}={value} affects only other tools; Swarm needs a value such as \
             max=10,cpu=70%"
        )
    });

    near_misses
        .chain(external)
        .chain(malformed.into_iter().map(|error| format!("{error}; the label has no effect")))
}

fn similar_label(name: &str) -> Option<&'static str> {
    Extensions::label_names().find(|own| {
        let typos_max = own.len() / CHARACTERS_PER_TYPO;
        name.len().abs_diff(own.len()) <= typos_max
            && strsim::osa_distance(&name.to_lowercase(), own) <= typos_max
    })
}

/// Returns an empty text if all options have an effect. The engines interpret the options of other
/// drivers.
pub fn network_warning(spec: &NetworkSpec) -> String {
    let options = spec
        .driver_configuration
        .options
        .keys()
        .filter(|name| !OVERLAY_OPTIONS.contains(&name.as_str()));
    let names: Vec<&str> =
        options.chain(spec.ipam_options.driver.options.keys()).map(String::as_str).collect();
    if names.is_empty() || spec.driver_configuration.name != DRIVER_OVERLAY {
        return String::new();
    }

    format!("these options have no effect on an overlay network: {}", names.join(", "))
}

/// `docker info` shows these, because the response to an update of the swarm has no field for
/// warnings.
pub fn swarm_warnings(state: &State) -> Vec<String> {
    state
        .cluster()
        .iter()
        .flat_map(|cluster| matching(SWARM, &cluster.api.spec))
        .map(|text| format!("WARNING: {text}"))
        .collect()
}

fn matching<Spec>(rules: &[Rule<Spec>], spec: &Spec) -> impl Iterator<Item = String> {
    rules.iter().filter(|(_, applies)| applies(spec)).map(|(text, _)| (*text).to_owned())
}

fn spread_descriptors(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    let preferences =
        spec.task_template.placement.iter().flat_map(|placement| &placement.preferences);
    preferences
        .flat_map(|preference| &preference.spread)
        .map(|spread| spread.spread_descriptor.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn each_ineffective_service_setting_gets_one_warning() {
        let container = |fields: Value| json!({"TaskTemplate": {"ContainerSpec": fields}});
        let spread = |descriptor| json!({"Placement": {"Preferences": [{"Spread": {"SpreadDescriptor": descriptor}}]}});
        for (spec, expected) in [
            (
                container(
                    json!({"Isolation": "default", "Hosts": ["10.0.0.1 a"], "StopGracePeriod": 2_000_000_000}),
                ),
                None,
            ),
            (json!({"TaskTemplate": spread("node.labels.zone")}), None),
            (json!({"TaskTemplate": spread("node.hostname")}), Some("unless it names")),
            (
                json!({"TaskTemplate": spread("node.labels.zone"), "Mode": {"Global": {}}}),
                Some("global service"),
            ),
            (json!({"Mode": {"GlobalJob": {}}, "RollbackConfig": {}}), Some("rollback")),
            (
                json!({"TaskTemplate": {"Networks": [{"Target": "host", "Aliases": ["a"]}]}}),
                Some("alias"),
            ),
            (container(json!({"Mounts": [{"Consistency": "cached"}]})), Some("consistency")),
            (container(json!({"Mounts": [{"ImageOptions": {}}]})), Some("image options")),
            (container(json!({"Isolation": "strong"})), Some("isolation")),
            (container(json!({"Hosts": ["10.0.0.1 a b"]})), Some("host entry")),
            (container(json!({"StopGracePeriod": 500_000_000})), Some("fraction")),
            (container(json!({"Privileges": {"Seccomp": {"Profile": "e30="}}})), Some("seccomp")),
        ] {
            let warnings = service_warnings(
                &State::default(),
                &serde_json::from_value(spec.clone()).expect("a spec"),
            );
            assert_eq!(warnings.len(), usize::from(expected.is_some()), "{spec}: {warnings:?}");
            assert!(
                warnings.iter().zip(expected).all(|(warning, part)| warning.contains(part)),
                "{spec}: {warnings:?}"
            );
        }
    }

    #[test]
    fn the_ignored_options_of_a_network_and_of_an_attachment_get_warnings() {
        let mut network = NetworkSpec { name: "blue".to_owned(), ..NetworkSpec::default() };
        network.driver_configuration.name = DRIVER_OVERLAY.to_owned();
        network.driver_configuration.options.insert(OPTION_DSR.to_owned(), String::new());
        let options =
            json!({"DriverOpts": {"foo": "1", "com.docker.network.endpoint.ifname": "a"}});
        let attachment = serde_json::from_value(options).unwrap();

        let warnings = attachment_warnings(&network, &attachment);

        assert!(network_warning(&network).ends_with(": dsr"));
        assert!(warnings[0].starts_with("the option dsr of network blue has no effect"));
        assert!(warnings[1].ends_with("network blue: foo"), "{warnings:?}");
        network.driver_configuration.name = "macvlan".to_owned();
        assert!(attachment_warnings(&network, &attachment).is_empty());
    }

    #[test]
    fn only_changed_ticks_get_a_warning() {
        let mut spec = complete_swarm(SwarmSpec::default());
        assert_eq!(matching(SWARM, &spec).count(), 0);
        spec.raft.election_tick = 3;
        assert_eq!(matching(SWARM, &spec).count(), 1);
    }
}
