//! Builds a Docker swarm with the manager h1 and the workers h2 and h3.

use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use swarm_adopt::{Choices, EngineInventory, Inventory, Plan, ServicePlan, plan_adoption};
use swarm_types::{ClusterId, NodeId};

pub(crate) struct World {
    pub(crate) inventory: Inventory,
    pub(crate) choices: Choices,
}

pub(crate) fn node(number: usize) -> NodeId {
    NodeId::parse(&format!("{number:025}")).expect("an id")
}

/// Adds the fields that all objects have.
pub(crate) fn object<T: DeserializeOwned>(number: usize, fields: Value) -> T {
    let time = format!("2026-01-01T00:00:{number:02}Z");
    let mut object =
        json!({"ID": node(number), "Version": {"Index": 1}, "CreatedAt": time, "UpdatedAt": time});
    merge(&mut object, fields);
    serde_json::from_value(object).expect("a valid object")
}

fn merge(target: &mut Value, patch: Value) {
    match patch {
        Value::Object(fields) if target.is_object() => {
            fields.into_iter().for_each(|(name, value)| merge(&mut target[name], value))
        }
        other => *target = other,
    }
}

pub(crate) fn mount(kind: &str, source: &str) -> Value {
    json!({"TaskTemplate": {"ContainerSpec": {"Mounts": [{"Type": kind, "Source": source, "Target": "/data"}]}}})
}

impl World {
    pub(crate) fn new() -> Self {
        let nodes = (1..=3).map(|number| {
            let manager = (number == 1).then(|| json!({"Reachability": "reachable", "Addr": "10.9.0.1:2377"}));
            let description = json!({"Hostname": format!("h{number}")});
            object(number, json!({"Spec": {}, "Description": description, "Status": {"State": "ready"}, "ManagerStatus": manager}))
        });
        let engine = EngineInventory {
            image_ids: [("app:1".into(), "build".into())].into(),
            ..EngineInventory::default()
        };
        let inventory = Inventory {
            cluster: ClusterId::from_random([0; 16]),
            has_external_ca: false,
            local_node: node(1),
            nodes: nodes.collect(),
            services: Vec::new(),
            tasks: Vec::new(),
            networks: Vec::new(),
            secrets: Vec::new(),
            configs: Vec::new(),
            engines: (1..=3).map(|number| (node(number), engine.clone())).collect(),
            registry_digests: [].into(),
            images_with_login: [].into(),
        };
        Self { inventory, choices: Choices::default() }
    }

    pub(crate) fn service(mut self, name: &str, replicas: u64, patch: Value) -> Self {
        let mut spec = json!({"Name": name, "Mode": {"Replicated": {"Replicas": replicas}}, "TaskTemplate": {"ContainerSpec": {"Image": "app:1"}}});
        merge(&mut spec, patch);
        self.inventory
            .services
            .push(object(self.inventory.services.len(), json!({"Spec": spec, "Endpoint": {}})));
        self
    }

    /// Adds a task to the last service.
    pub(crate) fn task(mut self, slot: u64, host: usize, state: &str) -> Self {
        let number = self.inventory.tasks.len();
        let service = self.inventory.services.last().expect("a service");
        let task = json!({
            "ServiceID": service["ID"], "NodeID": node(host), "Slot": slot, "Spec": service["Spec"]["TaskTemplate"],
            "DesiredState": "running", "Status": {"State": state, "ContainerStatus": {"ContainerID": node(number)}},
        });
        self.inventory.tasks.push(object(number, task));
        let container = json!({"Id": node(number), "ImageID": "build", "Labels": {"com.docker.swarm.task.id": node(number)}});
        self.engine(host).containers.push(object(0, container));
        self
    }

    pub(crate) fn running(self, slot: u64, host: usize) -> Self {
        self.task(slot, host, "running")
    }

    pub(crate) fn volume(mut self, name: &str, hosts: &[usize]) -> Self {
        for host in hosts {
            self.engine(*host)
                .volumes
                .insert(name.into(), object(0, json!({"Name": name, "Driver": "local"})));
        }
        self
    }

    pub(crate) fn engine(&mut self, host: usize) -> &mut EngineInventory {
        self.inventory.engines.get_mut(&node(host)).expect("a host")
    }

    pub(crate) fn plan(&self) -> Plan {
        plan_adoption(&self.inventory, &self.choices, &BTreeSet::new())
    }

    #[track_caller]
    pub(crate) fn planned(&self, name: &str) -> ServicePlan {
        let plan = self.plan();
        assert_eq!(plan.remarks.blockers, BTreeSet::new());
        plan.services().find(|service| service.spec.name == name).expect("a service").clone()
    }

    #[track_caller]
    pub(crate) fn constraints(&self, name: &str) -> String {
        self.planned(name).spec.task_template.placement.unwrap_or_default().constraints.join("; ")
    }

    #[track_caller]
    pub(crate) fn assert_blocked(&self, text: &str) {
        let blockers = self.plan().remarks.blockers;
        assert!(blockers.iter().any(|blocker| blocker.contains(text)), "{blockers:?}");
    }
}
