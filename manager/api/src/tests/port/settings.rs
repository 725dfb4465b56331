//! Tests which nodes and managers count as having applied the settings.

use super::*;
use crate::context::PortStatus;
use futures_util::future::BoxFuture;
use swarm_protocol::questions::{
    DesiredSettings, EncodedValue, ObservedSettings, Presence, Question as _, QuestionRelay,
};
use swarm_types::settings::{SettingPhase, SettingStatus};

const PROGRESS: &str = "/swarm/settings/progress";

/// Node 1 and node 2 fail if they are asked for a proxy. Node 3 has an older release. The others
/// have no session.
struct Agents;

impl OwnSessions for Agents {
    fn ask<'a>(
        &'a self,
        relay: &'a QuestionRelay,
    ) -> BoxFuture<'a, BTreeMap<NodeId, EncodedValue>> {
        let (numbers, response) = if relay.question.name == Presence::NAME {
            (1..=3, EncodedValue::new(&()))
        } else {
            let desired: DesiredSettings = relay.question.request.decode().unwrap();
            let proxy = match desired.proxy {
                Some(_) => SettingStatus::new(SettingPhase::Failed, "port\n80"),
                None => SettingStatus::APPLIED,
            };
            let observed = ObservedSettings { proxy, encryption: SettingStatus::APPLIED };
            (1..=2, EncodedValue::new(&observed))
        };

        let responses = numbers.map(|number| (node_id(number), response.clone()));
        Box::pin(std::future::ready(BTreeMap::from_iter(responses)))
    }
}

#[tokio::test]
async fn each_node_is_asked_for_its_own_settings_and_a_down_one_is_named() {
    let state = World::new().store.state();
    let world = World::with_sessions(state, Arc::new(NoOtherManager), Arc::new(Agents));
    for (number, name) in [(2, "w2"), (3, "old"), (4, "silent")] {
        world.worker(number, name).await;
    }
    let mut down = node(5, "down", Role::Worker);
    down.api.status.state = NodeState::Down;
    world.put(Object::Node(Arc::new(down))).await;
    let proxy = json!({"Proxy": {"Enabled": true, "Constraints": ["node.role==worker"]}});
    assert_eq!(update_settings(&world, proxy).await.0, 200);

    let (_, progress) = world.get(PROGRESS).await;

    let of_proxy = |name: &str| {
        let mut nodes = progress.as_array().unwrap().iter();
        nodes.find(|node| node["Name"] == name).unwrap()["Proxy"].clone()
    };
    let phases = ["m1", "w2", "old", "silent", "down"].map(|name| of_proxy(name)["Phase"].clone());
    assert_eq!(phases, ["applied", "failed", "unreported", "pending", "absent"]);
    assert_eq!(of_proxy("w2")["Message"], "port 80");
}

#[tokio::test]
async fn the_api_port_is_applied_only_while_its_number_is_open() {
    let world = World::new();
    let api = json!({"API": {"Enabled": true, "Port": 2376}});
    assert_eq!(update_settings(&world, api).await.0, 200);

    for (status, expected) in [
        (PortStatus::Closed, "pending"),
        (PortStatus::Open(2375), "pending"),
        (PortStatus::Failed(2376, "in use".to_owned()), "failed"),
        (PortStatus::Open(2376), "applied"),
    ] {
        world.context.port_status_tx.send_replace(status);

        let (_, progress) = world.get(PROGRESS).await;

        assert_eq!(progress[0]["API"]["Phase"], expected, "{progress}");
    }
}
