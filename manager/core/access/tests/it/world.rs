//! Builds states and specs. An object belongs to the stack that starts its name.

use serde_json::{Value, json};
use std::sync::Arc;
use swarm_access::{Admission, Denial, PolicyError, Principal, PrincipalName, View};
use swarm_state::{Batch, Change, Network, Object, Service, State, Task};
use swarm_types::{
    Actor, ConfigId, NetworkId, NetworkSpec, NodeId, Role, STACK_LABEL, SecretId, ServiceSpec,
    StackPolicyId, Subnet, TaskId, TaskState, Timestamp, Version,
    access::{Rights, StackPolicy, UserRole},
};

pub(crate) const NOW: Timestamp = Timestamp::from_nanos(1_700_000_000_000_000_000);
pub(crate) const REPLICAS: &str = "/Mode/Replicated/Replicas";

#[derive(Clone, Default)]
pub(crate) struct World {
    pub(crate) state: State,
    id_count: u128,
}

impl World {
    /// Returns a cluster with the manager `m1`, the worker `w1`, the restricted stack `shop`, and
    /// the networks `shop_net`, `bank_net` and `ingress`.
    pub(crate) fn new() -> Self {
        let mut world = Self::without_workers();
        world.add_node("w1", Role::Worker);
        world
    }

    pub(crate) fn without_workers() -> Self {
        let mut world = Self::default();
        world.add_node("m1", Role::Manager);
        for name in ["shop_net", "bank_net", "ingress"] {
            world.add_network(name);
        }
        world.set_restricted("shop", true);
        world
    }

    pub(crate) fn next_id(&mut self) -> [u8; 16] {
        self.id_count += 1;
        self.id_count.to_be_bytes()
    }

    pub(crate) fn commit(&mut self, changes: Vec<Change>) {
        let batch = Batch { by: Actor::Planner, guards: Vec::new(), changes };
        let outcome = self.state.apply(self.state.applied() + 1, vec![batch]);
        assert!(outcome.results[0].is_ok(), "{:?}", outcome.results);
    }

    pub(crate) fn put(&mut self, object: Object) {
        self.commit(vec![Change::update(object)]);
    }

    fn add_node(&mut self, hostname: &str, role: Role) {
        let mut node =
            swarm_fixtures::ready_node(NodeId::from_random(self.next_id()), hostname, NOW);
        node.role = role;
        node.api.spec.role = role;
        self.put(Object::Node(node.into()));
    }

    pub(crate) fn add_network(&mut self, name: &str) -> Object {
        let id = NetworkId::from_random(self.next_id());
        let prefix = format!("10.0.{}", self.id_count);
        let network = Network {
            id,
            version: Version::default(),
            created_at: NOW,
            spec: NetworkSpec { ingress: name == "ingress", ..parse(&named(name)) },
            subnets: vec![Subnet {
                subnet: format!("{prefix}.0/24").parse().unwrap(),
                gateway: format!("{prefix}.1").parse().unwrap(),
                range: None,
                reserved: [].into(),
            }],
            vni: self.id_count.try_into().unwrap(),
            cursors: Vec::new(),
            quarantined: [].into(),
            slot_addresses: Default::default(),
            removed_at: None,
        };

        let object = Object::Network(network.into());
        self.put(object.clone());
        object
    }

    pub(crate) fn add_secret(&mut self, spec: &Value) -> SecretId {
        let id = SecretId::from_random(self.next_id());
        self.put(Object::Secret(Arc::new(parse(&payload_object(id.as_str(), spec)))));
        id
    }

    pub(crate) fn add_config(&mut self, spec: &Value) -> ConfigId {
        let id = ConfigId::from_random(self.next_id());
        self.put(Object::Config(Arc::new(parse(&payload_object(id.as_str(), spec)))));
        id
    }

    /// Creates or updates a service without any check.
    pub(crate) fn store(&mut self, spec: &Value) -> Service {
        let spec: ServiceSpec = parse(spec);
        let name = spec.name.clone();
        let changes = match self.state.service_named(&name).cloned() {
            Some(old) => {
                swarm_planner::commands::update_service(&old, spec, NOW, &mut || self.next_id())
            }
            None => swarm_planner::commands::new_service(spec, NOW, &mut || self.next_id()).1,
        };

        self.commit(changes);
        Service::clone(self.state.service_named(&name).unwrap())
    }

    /// Stores a service with one running task.
    pub(crate) fn run(&mut self, spec: &Value) -> Task {
        let service = self.store(spec);
        let id = TaskId::from_random(self.next_id());
        let mut task = swarm_fixtures::task(id, service.current.template, NOW);
        task.service_id = Some(service.id);
        task.node_id = self.state.nodes().last().map(|node| node.id());
        task.status.state = TaskState::Running;
        if let Some(primary) = self.state.primary_of(&service.current.spec) {
            task.primary =
                self.state.tasks_of_service(primary.id).next().map(|task| task.id.into());
        }

        self.put(Object::Task(task.into()));
        Task::clone(self.state.task(id).unwrap())
    }

    pub(crate) fn policy(&self, stack: &str) -> StackPolicy {
        StackPolicy::clone(self.state.access().policy(stack).unwrap())
    }

    pub(crate) fn set_restricted(&mut self, stack: &str, restricted: bool) {
        let policy = match self.state.access().policy(stack) {
            Some(stored) => StackPolicy::clone(stored),
            None => StackPolicy::new(StackPolicyId::from_random(self.next_id()), stack),
        };
        self.put(Object::StackPolicy(StackPolicy { restricted, ..policy }.into()));
    }

    /// Returns the warnings.
    pub(crate) fn update_policy(
        &mut self,
        stack: &str,
        update: Value,
    ) -> Result<Vec<String>, PolicyError> {
        let mut policy = self.policy(stack);
        let warnings = swarm_access::update_policy(&self.state, &mut policy, &parse(&update))?;
        self.put(Object::StackPolicy(policy.into()));
        Ok(warnings)
    }

    /// Adds grants to `shop`, and returns the warnings.
    pub(crate) fn grant(&mut self, flags: &str) -> Vec<String> {
        self.update_policy("shop", json!({"Grant": grants(flags)})).unwrap()
    }

    pub(crate) fn set_quota(&mut self, resource: &str, limit: u64) {
        self.update_policy("shop", json!({"Quota": {resource: limit}})).unwrap();
    }

    pub(crate) fn view(&self, role: UserRole, stacks: &[&str]) -> View {
        View { state: self.state.clone(), principal: principal(role, stacks) }
    }

    pub(crate) fn admin(&self) -> View {
        self.view(UserRole::Admin, &[])
    }

    pub(crate) fn deployer(&self) -> View {
        self.view(UserRole::Deployer, &["shop"])
    }

    /// Checks a service of a deployer of `shop`, and returns the completed spec.
    pub(crate) fn admit(&self, spec: &Value) -> Result<Value, Denial> {
        let view = self.deployer();
        let mut spec: ServiceSpec = parse(spec);
        Admission::of(&view, &spec.labels, None)?.unwrap().admit_service(&spec)?;
        swarm_access::complete_admin_limits(&self.policy("shop"), &mut spec.task_template);
        swarm_access::complete_restricted_spec(&view, &mut spec, None);
        Ok(json!(spec))
    }
}

fn payload_object(id: &str, spec: &Value) -> Value {
    json!({"ID": id, "Version": {"Index": 0}, "CreatedAt": NOW, "UpdatedAt": NOW, "Spec": spec})
}

/// Returns the user `ci`. Without a stack, the role applies to the whole cluster.
pub(crate) fn principal(role: UserRole, stacks: &[&str]) -> Principal {
    let rights = Rights {
        role,
        stacks: stacks.iter().map(|stack| (*stack).to_owned()).collect(),
        cluster: stacks.is_empty(),
        allow: [].into(),
    };
    Principal { name: PrincipalName::User("ci".into()), rights, is_limited: false }
}

pub(crate) fn parse<T: serde::de::DeserializeOwned>(value: &Value) -> T {
    serde_json::from_value(value.clone()).unwrap()
}

/// Returns the spec of a network, a secret or a config.
pub(crate) fn named(name: &str) -> Value {
    json!({"Name": name, "Labels": {STACK_LABEL: name.split('_').next()}, "Data": "ZGF0YQ=="})
}

/// Returns a spec with two replicas that needs no grant.
pub(crate) fn service(name: &str) -> Value {
    let stack = name.split('_').next().unwrap();
    json!({
        "Name": name,
        "Labels": {STACK_LABEL: stack},
        "Mode": {"Replicated": {"Replicas": 2}},
        "TaskTemplate": {
            "ContainerSpec": {"Image": "nginx:latest"},
            "Networks": [{"Target": format!("{stack}_net")}],
        },
    })
}

pub(crate) fn sidecar(name: &str, primary: &str) -> Value {
    with(service(name), "/Labels/swarm.sidecar-of", primary)
}

/// Sets a field by JSON pointer. A relative pointer starts at the container.
pub(crate) fn with(mut spec: Value, pointer: &str, value: impl serde::Serialize) -> Value {
    let (mut field, path) = match pointer.strip_prefix('/') {
        Some(path) => (&mut spec, path),
        None => (&mut spec["TaskTemplate"]["ContainerSpec"], pointer),
    };
    for key in path.split('/') {
        field = &mut field[key];
    }

    *field = json!(value);
    spec
}

pub(crate) fn with_bind(spec: Value) -> Value {
    with(spec, "Mounts", json!([{"Type": "bind", "Source": "/srv/shop", "Target": "/data"}]))
}

pub(crate) fn with_secret(spec: Value, id: SecretId) -> Value {
    with(
        spec,
        "Secrets",
        json!([{"SecretID": id, "SecretName": "shop_key", "File": {"Name": "a"}}]),
    )
}

/// Parses flags such as `--port 80 --global`.
pub(crate) fn grants(flags: &str) -> Value {
    flags
        .split("--")
        .skip(1)
        .map(str::trim)
        .map(|flag| flag.split_once(' ').unwrap_or((flag, "")))
        .map(|(kind, value)| json!({"Kind": kind, "Value": value}))
        .collect()
}

/// Returns the whole message.
#[track_caller]
pub(crate) fn assert_denied<T>(result: Result<T, impl ToString>, part: &str) -> String {
    let Err(error) = result else { panic!("allowed, but expected a refusal with {part:?}") };
    let message = error.to_string();
    assert!(message.contains(part), "expected {part:?} in: {message}");
    message
}
