use super::*;
use crate::{ca::rotation::tests as fixtures, recovery::restore::start_epoch};
use serde_json::{Value, json};
use std::time::Duration;
use swarm_planner::Planner;
use swarm_state::{AlertSettings, DnsChallengeRecord, ExternalEffect};
use swarm_types::{
    CertificateId, ExternalCa, NodeId, STACK_LABEL,
    backups::{BackupKey, BackupTarget, ClusterRestore},
};

const NOW: Timestamp = Timestamp::from_nanos(1_800_000_000_000_000_000);

fn add_service(state: &mut State, name: &str, mut spec: Value) {
    spec["Name"] = name.into();
    spec["TaskTemplate"]["ContainerSpec"]["Image"] = "app".into();
    if let Some((stack, _)) = name.split_once('_') {
        spec["Labels"][STACK_LABEL] = stack.into();
    }
    apply(state, |_| {
        swarm_planner::commands::new_service(
            serde_json::from_value(spec).unwrap(),
            NOW,
            &mut rand::random::<[u8; 16]>,
        )
        .1
    })
    .unwrap();
}

/// Adds a node, and returns the services that get a task on it that many days after `NOW`.
fn run_on_new_node(state: &mut State, days: u64) -> BTreeSet<String> {
    let node = NodeId::from_random(rand::random());
    apply(state, |_| {
        vec![Change::create(Object::Node(swarm_fixtures::ready_node(node, "host", NOW).into()))]
    })
    .unwrap();
    let now = NOW.after(Duration::from_secs(days * 86_400));
    for _ in 0..4 {
        apply(state, |state| {
            Planner::new(state).plan(state, now, &mut rand::random::<[u8; 16]>).changes
        })
        .unwrap();
    }
    state
        .tasks_of_node(node)
        .map(|task| state.spec(task.spec).unwrap().service_name.clone())
        .collect()
}

fn production() -> State {
    let mut cluster = fixtures::cluster(&fixtures::root());
    cluster.api.spec.ca_config.external_cas =
        vec![ExternalCa { url: "https://signer".into(), ..ExternalCa::default() }];
    let mut state = fixtures::state(&cluster, &[""]);
    let replicated = json!({"Replicated": {"Replicas": 1}});
    for name in ["shop_web", "mail_sender", "alone"] {
        add_service(&mut state, name, json!({"Mode": replicated}));
    }
    let nfs = json!({"Type": "volume", "Source": "files", "Target": "/f", "VolumeOptions": {"DriverConfig": {"Options": {"type": "nfs"}}}});
    add_service(
        &mut state,
        "shop_files",
        json!({"Mode": replicated, "TaskTemplate": {"ContainerSpec": {"Mounts": [nfs]}}}),
    );
    add_service(
        &mut state,
        "shop_billing",
        json!({"Mode": {"ReplicatedJob": {}}, "Labels": {"swarm.schedule": "* * * * *"}}),
    );
    apply(&mut state, |state| {
        vec![
            swarm_planner::cron::run_job(state.service_named("shop_billing").unwrap(), NOW)
                .unwrap()
                .1,
        ]
    })
    .unwrap();
    let dns_record = Some(DnsChallengeRecord {
        zone: "z".into(),
        name: "_acme-challenge".into(),
        value: "v".into(),
        removal_error: None,
    });
    let certificate = Certificate {
        dns_record,
        ..Certificate::new(CertificateId::from_random([1; 16]), "shop.z".into())
    };
    let objects = [
        Object::Certificate(certificate.into()),
        Object::AlertSettings(AlertSettings::default().into()),
    ];
    apply(&mut state, |_| objects.map(Change::create).into()).unwrap();
    assert_eq!(run_on_new_node(&mut state, 0).len(), 5);
    state
}

fn restore(original: &State, stack: Option<&str>) -> Result<State> {
    let mut state = original.clone();
    let rehearsal = stack.map(|stack| [stack.to_owned()].into());
    let request = ClusterRestore {
        at: None,
        target: BackupTarget::default(),
        key: BackupKey::from_random([1; 32]),
        rehearsal,
    };
    start_epoch(&mut state, NodeId::from_random([99; 16]), Some(request), NOW).map(|()| state)
}

#[test]
fn only_a_rehearsal_forgets_the_addresses_and_the_keys_of_the_original() {
    let original = production();
    let cluster = original.cluster().unwrap();
    for stack in [None, Some("shop")] {
        let state = restore(&original, stack).unwrap();
        let mut snapshot = Vec::new();
        state.write_to(&mut snapshot).unwrap();
        let snapshot = String::from_utf8_lossy(&snapshot);
        for text in [
            "10.0.0.1:2377",
            "https://signer",
            "_acme-challenge",
            &cluster.ca_key,
            &cluster.api.tls_info.trust_root,
        ] {
            assert_eq!(snapshot.contains(text), stack.is_none(), "{text}");
        }
        let restored = state.cluster().unwrap();
        let shared = [
            state.node_count() > 0,
            state.alerts().settings().is_some(),
            state.check_rehearsal(ExternalEffect::BackupWrite).is_ok(),
            restored.api.join_tokens == cluster.api.join_tokens,
            restored.id() == cluster.id(),
        ];
        assert_eq!(shared, [stack.is_none(); 5]);
    }
}

#[test]
fn a_rehearsal_starts_the_named_stack_without_schedules_and_network_storage() {
    let original = production();
    let mut state = restore(&original, Some("shop")).unwrap();
    assert_eq!(Vec::from_iter(run_on_new_node(&mut state, 1)), ["shop_web"]);
    assert_eq!(
        Vec::from_iter(&state.cluster().unwrap().rehearsal.as_ref().unwrap().omitted_services),
        ["shop_files"]
    );
    assert_eq!(
        restore(&original, Some("shp")).map(drop).unwrap_err().to_string(),
        "the backup has no stack shp; it has mail, shop"
    );
}
