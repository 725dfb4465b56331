//! Lists the services that fail over in Docker's swarm or under an earlier release, and that wait
//! for their data afterwards.
//!
//! For example, a Traefik has one replica and a volume of certificates. It has started on an empty
//! volume when its host died. It now waits for that host, unless a label frees it.

use std::collections::{BTreeMap, BTreeSet};
use swarm_client::quote;
use swarm_types::{
    Release, STACK_LABEL, ServiceSpec,
    claims::DataClaim,
    sidecar::primary_name,
    volumes::{STICKY_LABEL, TIED_LABEL, has_tied_label, sticky_label},
};

/// Whether the installation of the version `package` brings the waits to hosts with these versions.
#[must_use]
pub fn introduces_waits<'a>(mut versions: impl Iterator<Item = &'a str>, package: &str) -> bool {
    let has_waits = |version| Release::of_version(version) >= Some(Release::DEFAULT_WAITS);
    let brings_waits = Release::of_version(package) >= Some(Release::DEFAULT_WAITS);

    brings_waits && !versions.all(has_waits)
}

/// Returns the lines of the list, or none if each service keeps its behaviour.
#[must_use]
pub fn describe_lost_failovers(specs: &[&ServiceSpec], node_count: usize) -> Vec<String> {
    describe_waits(specs, &[], node_count)
}

/// Like [`describe_lost_failovers`], for the specs that an adoption plans. Also lists the services
/// that it ties to their nodes with a constraint, because Docker has started them on any node.
#[must_use]
pub fn describe_adopted_failovers(specs: &[&ServiceSpec], node_count: usize) -> Vec<String> {
    let (tied, others): (Vec<&ServiceSpec>, Vec<&ServiceSpec>) =
        specs.iter().copied().partition(|spec| has_tied_label(&spec.labels));

    describe_waits(&others, &tied, node_count)
}

fn describe_waits(specs: &[&ServiceSpec], tied: &[&ServiceSpec], node_count: usize) -> Vec<String> {
    if node_count < 2 {
        return Vec::new();
    }

    let mut sources = BTreeMap::<&str, BTreeSet<&str>>::new();
    let mut has_stack = false;
    for &spec in specs {
        // The data of a sidecar keeps its primary on the node.
        let primary = primary_name(&spec.labels);
        let owner = specs.iter().copied().find(|other| Some(&other.name) == primary.as_ref());
        let owner = owner.unwrap_or(spec);

        let has_label = [spec, owner].iter().any(|spec| sticky_label(&spec.labels).is_some());
        if has_label || names_its_node(owner) {
            continue;
        }

        for claim in DataClaim::of_spec(spec).filter(|claim| claim.belongs_to_slot(spec, owner)) {
            sources.entry(&owner.name).or_default().insert(claim.source());
            has_stack |= owner.labels.contains_key(STACK_LABEL);
        }
    }
    if sources.is_empty() && tied.is_empty() {
        return Vec::new();
    }

    let mut lines = vec![
        "These services stop failing over. Once their data has files, they wait for its node:"
            .to_owned(),
    ];
    for (service, sources) in &sources {
        let sources = Vec::from_iter(sources.iter().copied()).join(", ");
        lines.push(format!("  {service} waits for {sources}. To let it start empty elsewhere:"));
        lines.push(format!(
            "    swarm service update --detach --label-add {STICKY_LABEL}=false {service}"
        ));
    }
    for spec in tied {
        lines.extend(describe_tie(spec));
        has_stack |= spec.labels.contains_key(STACK_LABEL);
    }
    if has_stack {
        lines.push("For a service of a stack, also put the label into `deploy.labels`.".to_owned());
    }
    lines
}

/// An adoption ties only a service that could run on several nodes, and Docker has only the operators
/// `==` and `!=`. So each constraint that names the allowed hosts is the adoption's.
fn describe_tie(spec: &ServiceSpec) -> [String; 2] {
    let is_tie = |constraint: &&String| {
        constraint.starts_with("node.hostname") && !constraint.contains("!=")
    };
    let placement = spec.task_template.placement.iter();
    let ties = placement.flat_map(|placement| &placement.constraints).filter(is_tie);
    let removals = Vec::from_iter(ties.map(|tie| format!("--constraint-rm {}", quote(tie))));

    let service = &spec.name;
    [
        format!("  {service} gets a constraint. To let it start elsewhere without its files:"),
        format!(
            "    swarm service update --detach {} --label-rm {TIED_LABEL} \
             --label-add {STICKY_LABEL}=false {service}",
            removals.join(" ")
        ),
    ]
}

/// Whether a constraint allows only one node, so that the service has never failed over.
fn names_its_node(spec: &ServiceSpec) -> bool {
    let placement = spec.task_template.placement.iter();
    placement.flat_map(|placement| &placement.constraints).any(|constraint| {
        let Some((key, _)) = constraint.split_once("==") else { return false };
        ["node.id", "node.hostname"].iter().any(|name| key.trim().eq_ignore_ascii_case(name))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn traefik() -> ServiceSpec {
        let mount = json!({"Type": "volume", "Source": "certs", "Target": "/certs"});
        serde_json::from_value(json!({
            "Name": "traefik",
            "Mode": {"Replicated": {"Replicas": 1}},
            "TaskTemplate": {"ContainerSpec": {"Image": "traefik", "Mounts": [mount]}},
        }))
        .unwrap()
    }

    #[test]
    fn one_replica_with_a_volume_is_listed_with_the_command_that_frees_it() {
        let lines = describe_lost_failovers(&[&traefik()], 3);

        assert_eq!(
            lines[1..],
            [
                "  traefik waits for certs. To let it start empty elsewhere:",
                "    swarm service update --detach --label-add swarm.volume.sticky=false traefik",
            ]
        );
    }

    #[test]
    fn a_service_that_keeps_its_behaviour_is_not_listed() {
        let edits: [fn(&mut ServiceSpec); 4] = [
            |spec| spec.mode.replicated.get_or_insert_default().replicas = Some(6),
            |spec| spec.labels.extend([(STICKY_LABEL.into(), "true".into())]),
            |spec| spec.labels.extend([(STICKY_LABEL.into(), "false".into())]),
            |spec| {
                let placement = spec.task_template.placement.get_or_insert_default();
                placement.constraints.push("node.hostname == h2".into());
            },
        ];

        for edit in edits {
            let mut spec = traefik();
            edit(&mut spec);

            assert!(describe_lost_failovers(&[&spec], 3).is_empty(), "{spec:?}");
        }
        assert!(describe_lost_failovers(&[&traefik()], 1).is_empty());
    }

    #[test]
    fn only_an_adoption_lists_a_tied_service_with_the_command_that_unties_it() {
        let mut spec = traefik();
        spec.labels.extend([(TIED_LABEL.into(), "true".into())]);
        spec.task_template.placement.get_or_insert_default().constraints =
            vec!["node.role==worker".into(), "node.hostname==h2".into()];

        let lines = describe_adopted_failovers(&[&spec], 3);

        assert_eq!(
            lines[1..],
            [
                "  traefik gets a constraint. To let it start elsewhere without its files:",
                "    swarm service update --detach --constraint-rm 'node.hostname==h2' \
                 --label-rm swarm.volume.tied --label-add swarm.volume.sticky=false traefik",
            ]
        );
        assert!(describe_lost_failovers(&[&spec], 3).is_empty());
    }

    #[test]
    fn only_the_step_from_an_earlier_release_introduces_the_waits() {
        let new = format!("{}.0-dev", Release::DEFAULT_WAITS);
        let old = format!("{}.0", Release::FIRST);

        assert!(introduces_waits([&*new, &*old].into_iter(), &new));
        assert!(!introduces_waits([&*new].into_iter(), &new));
        assert!(!introduces_waits([&*new, &*old].into_iter(), &old));
    }
}
