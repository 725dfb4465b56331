//! Decides which nodes the scheduler may choose for a container of the cluster socket. Performs no
//! I/O.
//!
//! The client means the *own host*, which serves its socket, when it names a path or an address.
//! Compose sends one container at a time, so the needs of the later ones are unknown. A project
//! therefore stays on the own host too. Only a constraint, or an object that the own host lacks,
//! sends such a container elsewhere.
//!
//! Invariant: load, ports and availability never choose between two copies of data. The request
//! fails instead.

use super::{
    container_needs::{ContainerNeeds, HostObject},
    placement_survey::{ClusterSurvey, NodeSurvey},
};
use crate::http::status::ApiError;
use http::StatusCode;
use std::collections::BTreeSet;
use swarm_protocol::node_stream::NodeSummary;
use swarm_types::{
    NodeId,
    standalone::{ContainerPlacement, ContainerReservation},
};

type Candidate<'a> = &'a (NodeSummary, NodeSurvey);

pub(super) struct PlacementInput<'a> {
    pub(super) needs: &'a ContainerNeeds,
    pub(super) survey: &'a ClusterSurvey,
    pub(super) own_host: NodeId,
    /// The nodes that satisfy the constraints.
    pub(super) matching: &'a BTreeSet<NodeId>,
}

impl PlacementInput<'_> {
    /// Returns the requests for the scheduler, of which the first that finds a node counts. The
    /// list is empty if no node has all objects and can have the image.
    pub(super) fn plan(
        &self,
        can_have_image: impl Fn(NodeId, &NodeSurvey) -> bool,
    ) -> Result<Vec<ContainerPlacement>, ApiError> {
        self.check_silent_nodes()?;

        let (existing, missing): (Vec<_>, Vec<_>) =
            self.needs.objects.iter().partition(|object| self.exists(object));
        let needs_own_host = self.tie_to_own_host().is_some();
        let mut nodes: Vec<_> = self
            .survey
            .nodes
            .iter()
            .filter(|(node, _)| !needs_own_host || node.id == self.own_host)
            .collect();
        nodes.retain(|(_, report)| existing.iter().all(|object| report.objects.contains(object)));
        self.check_copies(&nodes)?;

        let has_choice =
            nodes.iter().filter(|(node, _)| self.matching.contains(&node.id)).count() > 1;
        nodes.retain(|(node, report)| can_have_image(node.id, report));

        let own: Vec<_> =
            nodes.iter().copied().filter(|(node, _)| node.id == self.own_host).collect();
        let is_spread_on_request =
            self.needs.is_further_replica && !self.needs.constraints.is_empty();
        let is_tied_to_node = !has_choice && (needs_own_host || !existing.is_empty());
        let creates_data =
            self.needs.has_anonymous_volume || missing.iter().any(|object| object.holds_data());

        let mut placements = if is_tied_to_node {
            vec![self.as_on_one_host(&nodes)]
        } else if self.needs.compose_service.is_some() && !is_spread_on_request {
            // A project stays together, because its later containers may need the same host.
            let with_project: Vec<_> =
                nodes.iter().copied().filter(|(_, report)| report.has_project).collect();
            vec![
                self.as_on_one_host(&own),
                self.as_on_one_host(&with_project),
                self.by_load(&nodes),
            ]
        } else if creates_data {
            // A later container may need the new volume together with a path.
            vec![self.by_load(&own), self.by_load(&nodes)]
        } else {
            vec![self.by_load(&nodes)]
        };

        placements.retain(|placement| !placement.candidates.is_empty());
        Ok(placements)
    }

    /// Describes what excludes a node, for an error.
    pub(super) fn describe_ties(&self) -> Vec<String> {
        // An object that all nodes have, or that none has, excludes no node.
        let located = self.needs.objects.iter().map(|object| (object, self.survey.holders(object)));
        let located =
            located.filter(|(_, nodes)| (1..self.survey.nodes.len()).contains(&nodes.len()));
        let own = self.tie_to_own_host().map(|tie| {
            format!("{tie} means the host of this socket unless a constraint excludes it")
        });

        located
            .map(|(object, nodes)| format!("{object} is on {}", nodes.join(", ")))
            .chain(own)
            .collect()
    }

    fn exists(&self, object: &HostObject) -> bool {
        !self.survey.holders(object).is_empty()
    }

    /// Names the first need that only the own host satisfies.
    fn tie_to_own_host(&self) -> Option<String> {
        if !self.matching.contains(&self.own_host) {
            return None;
        }

        // `None` if the own host is silent. It may have the object then.
        let has = |object| {
            self.survey.report_of(self.own_host).map(|(_, report)| report.objects.contains(object))
        };
        let object = self.needs.objects.iter().find(|object| match object {
            HostObject::Path(_) | HostObject::Address(_) => {
                has(object) != Some(false) || !self.exists(object)
            }
            HostObject::Container(_) | HostObject::Network(_) => has(object) == Some(true),
            HostObject::Volume(_) | HostObject::ComposeReplica(_) => false,
        });

        object.map(HostObject::to_string).or(self.needs.host_setting.map(str::to_owned))
    }

    fn check_silent_nodes(&self) -> Result<(), ApiError> {
        let data =
            self.needs.objects.iter().find(|object| object.holds_data() && !self.exists(object));
        let silent = self.survey.silent.iter().find(|node| self.matching.contains(&node.id));
        let (Some(data), Some(NodeSummary { hostname, .. })) = (data, silent) else {
            return Ok(());
        };

        let message = format!(
            "node {hostname} does not respond, and may have {data}; exclude it with a constraint, \
             or remove the node"
        );
        Err(ApiError::new(StatusCode::CONFLICT, message))
    }

    fn check_copies(&self, nodes: &[Candidate<'_>]) -> Result<(), ApiError> {
        for object in &self.needs.objects {
            let has_copy = |report: &NodeSurvey| match object {
                HostObject::Path(_) => report.objects.contains(object),
                _ => report.local_volumes.contains(object),
            };
            let holders = nodes
                .iter()
                .filter(|(node, report)| self.matching.contains(&node.id) && has_copy(report));
            let names: Vec<_> = holders.map(|(node, _)| node.hostname.as_str()).collect();

            if names.len() > 1 {
                let message = format!(
                    "{object} is on the nodes {}; choose one with a constraint",
                    names.join(", ")
                );
                return Err(ApiError::new(StatusCode::CONFLICT, message));
            }
        }
        Ok(())
    }

    fn by_load(&self, nodes: &[Candidate<'_>]) -> ContainerPlacement {
        ContainerPlacement {
            constraints: self.needs.constraints.clone(),
            platform: None,
            reservation: self.needs.reservation.clone(),
            candidates: nodes
                .iter()
                .map(|(node, report)| (node.id, report.reservations()))
                .collect(),
        }
    }

    /// Leaves memory and the ports of other containers to the engine. Replicas with a fixed port
    /// never fit on one host, so theirs count.
    fn as_on_one_host(&self, nodes: &[Candidate<'_>]) -> ContainerPlacement {
        let only = |ports: &[_]| ContainerReservation { memory_bytes: 0, ports: ports.to_vec() };
        ContainerPlacement {
            reservation: only(&self.needs.reservation.ports),
            candidates: nodes
                .iter()
                .map(|(node, report)| (node.id, vec![only(&report.replica_ports)]))
                .collect(),
            ..self.by_load(&[])
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn node(number: u8) -> NodeSummary {
        NodeSummary {
            id: NodeId::from_random([number; 16]),
            hostname: format!("h{number}"),
            addr: String::new(),
        }
    }

    /// h1 is the own host. Each text lists what a node has. A plan has the nodes of each request,
    /// with a `!` if memory does not count.
    fn plan(hosts: [&str; 3], matching: &[u8], labels: &Value, mut host_config: Value) -> String {
        host_config["Memory"] = 1.into();
        let needs =
            ContainerNeeds::of(&json!({"Labels": labels, "HostConfig": host_config})).unwrap();
        let mut survey = ClusterSurvey::default();
        for (number, text) in (1..).zip(hosts) {
            let objects: BTreeSet<_> = needs
                .objects
                .iter()
                .filter(|object| text.contains(&object.to_string()))
                .cloned()
                .collect();
            let local_volumes = objects
                .iter()
                .filter(|object| matches!(object, HostObject::Volume(_)))
                .cloned()
                .collect();
            let report = NodeSurvey {
                objects,
                local_volumes,
                has_project: text.contains("project"),
                ..NodeSurvey::default()
            };
            if text == "silent" {
                survey.silent.push(node(number))
            } else {
                survey.nodes.push((node(number), report))
            }
        }
        let matching = matching.iter().map(|number| node(*number).id).collect();
        let input = PlacementInput {
            needs: &needs,
            survey: &survey,
            own_host: node(1).id,
            matching: &matching,
        };
        let show = |placement: &ContainerPlacement| {
            let numbers =
                (1..=3).filter(|number| placement.candidates.contains_key(&node(*number).id));
            numbers.map(|number| number.to_string()).collect::<String>()
                + if placement.reservation.memory_bytes == 0 { "!" } else { "" }
        };
        input.plan(|_, _| true).map_or_else(
            |error| error.message,
            |plan| plan.iter().map(show).collect::<Vec<_>>().join(" "),
        )
    }

    #[test]
    fn data_never_depends_on_the_load() {
        let path = ["/srv/:/d"].as_slice();
        let volume = ["db:/d"].as_slice();
        let both = ["db:/d", "/srv:/e"].as_slice();
        let all = [1, 2, 3].as_slice();
        let workers = [2, 3].as_slice();
        for (binds, hosts, matching, expected) in [
            (path, ["path /srv"; 3], all, "1!"),
            (path, [""; 3], all, "1!"),
            (path, ["", "path /srv", ""], all, "2!"),
            (path, ["path /srv"; 3], &[3], "123!"),
            (
                path,
                ["path /srv"; 3],
                workers,
                "path /srv is on the nodes h2, h3; choose one with a constraint",
            ),
            (
                path,
                ["", "path /srv", "path /srv"],
                all,
                "path /srv is on the nodes h2, h3; choose one with a constraint",
            ),
            (path, ["silent", "path /srv", ""], all, ""),
            (path, ["path /srv", "silent", ""], all, "1!"),
            (volume, [""; 3], all, "1 123"),
            (volume, ["", "", "volume db"], all, "3!"),
            (
                volume,
                ["volume db", "", "volume db"],
                all,
                "volume db is on the nodes h1, h3; choose one with a constraint",
            ),
            (volume, ["", "silent", ""], &[1], "1 13"),
            (both, ["path /srv", "", "volume db, path /srv"], all, ""),
            (both, ["path /srv", "path /srv", "volume db, path /srv"], workers, "3!"),
        ] {
            assert_eq!(
                plan(hosts, matching, &json!({}), json!({"Binds": binds})),
                expected,
                "{binds:?} {hosts:?} {matching:?}"
            );
        }
        assert!(
            plan(["", "silent", ""], all, &json!({}), json!({"Binds": volume}))
                .starts_with("node h2 does not respond")
        );
    }

    #[test]
    fn settings_of_a_host_tie_the_container() {
        let port = |address: &str| json!({"PortBindings": {"80/tcp": [{"HostIp": address, "HostPort": "8080"}]}});
        let options = json!({"DriverConfig": {"Options": {"o": "rw,bind", "device": "/srv"}}});
        for (host_config, expected) in [
            (json!({}), "123"),
            (port(""), "123"),
            (port("0.0.0.0"), "123"),
            (port("127.0.0.2"), "1!"),
            (port("::1"), "1!"),
            (port("10.0.0.2"), "2!"),
            (port("172.17.0.1"), "1!"),
            (json!({"NetworkMode": "host"}), "1!"),
            (json!({"NetworkMode": "local"}), "1!"),
            (json!({"NetworkMode": "overlay"}), "123"),
            (json!({"ExtraHosts": ["host.docker.internal:host-gateway"]}), "1!"),
            (json!({"DeviceRequests": [{"Count": -1}]}), "1!"),
            (json!({"Mounts": [{"Type": "volume", "VolumeOptions": options}]}), "1!"),
        ] {
            let hosts = [
                "address 172.17.0.1, network local",
                "address 172.17.0.1, address 10.0.0.2, network local",
                "",
            ];
            assert_eq!(
                plan(hosts, &[1, 2, 3], &json!({}), host_config.clone()),
                expected,
                "{host_config}"
            );
        }
        assert_eq!(plan([""; 3], &[2, 3], &json!({}), port("127.0.0.1")), "123");
    }

    #[test]
    fn a_project_stays_together_unless_its_replicas_have_constraints() {
        for (number, constraints, expected) in [
            ("1", "", "1! 3! 123"),
            ("2", "", "1! 3! 123"),
            ("1", "node.id!=a", "1! 3! 123"),
            ("2", "node.id!=a", "123"),
        ] {
            let labels = json!({
                "com.docker.compose.project": "shop",
                "com.docker.compose.container-number": number,
                "com.docker.swarm.constraints": constraints,
            });
            assert_eq!(
                plan(["", "", "project"], &[1, 2, 3], &labels, json!({})),
                expected,
                "{labels}"
            );
        }
    }
}
