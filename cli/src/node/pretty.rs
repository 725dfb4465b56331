//! Renders `node inspect --pretty`.

use crate::render::lines::LineWriter;
use crate::render::list::{capitalized, go_time};
use std::collections::BTreeMap;
use swarm_types::{Node, TlsInfo, host_access::DeviceStatus};

const NANO: i64 = 1_000_000_000;

pub(super) fn pretty(node: &Node) -> String {
    let mut out = LineWriter(format!("ID:\t\t\t{}", node.id));
    out.non_empty("Name:\t\t\t", &node.spec.name);
    out.pairs("Labels:", " - ", "=", &node.spec.labels);
    out.line(&format!("Hostname:              \t{}", node.description.hostname));
    out.line(&format!("Joined at:             \t{}", go_time(node.created_at)));

    out.line("Status:");
    out.line(&format!(" State:\t\t\t{}", capitalized(node.status.state.as_str())));
    out.non_empty(" Message:              \t", &capitalized(&node.status.message));
    out.line(&format!(" Availability:         \t{}", capitalized(node.spec.availability.as_str())));
    out.non_empty(" Address:\t\t", &node.status.addr);

    if let Some(manager) = &node.manager_status {
        out.line("Manager Status:");
        out.line(&format!(" Address:\t\t{}", manager.addr));
        out.line(&format!(" Raft Status:\t\t{}", capitalized(manager.reachability.as_str())));
        out.line(&format!(" Leader:\t\t{}", if manager.leader { "Yes" } else { "No" }));
    }

    description(&mut out, node);
    out.0 + "\n"
}

pub(super) fn describe_devices(devices: &[DeviceStatus]) -> String {
    let describe = |DeviceStatus { names, task, missing }: &DeviceStatus| {
        let usage = if task.is_empty() { "free".to_owned() } else { format!("used by {task}") };
        format!(" {}:\t{}{usage}\n", names.join(", "), if *missing { "missing, " } else { "" })
    };

    if devices.is_empty() {
        String::new()
    } else {
        format!("Devices:\n{}", String::from_iter(devices.iter().map(describe)))
    }
}

fn description(out: &mut LineWriter, node: &Node) {
    let description = &node.description;
    out.line("Platform:");
    out.line(&format!(" Operating System:\t{}", description.platform.os));
    out.line(&format!(" Architecture:\t\t{}", description.platform.architecture));

    out.line("Resources:");
    out.line(&format!(" CPUs:\t\t\t{}", description.resources.nano_cpus / NANO));
    out.line(&format!(" Memory:\t\t{}", memory(description.resources.memory_bytes)));

    if !description.engine.plugins.is_empty() {
        let mut plugins: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for plugin in &description.engine.plugins {
            plugins.entry(&plugin.kind).or_default().push(&plugin.name);
        }
        out.line("Plugins:");
        for (kind, names) in plugins {
            out.line(&format!(" {kind}:\t\t{}", names.join(", ")));
        }
    }

    out.line(&format!("Engine Version:\t\t{}", description.engine.engine_version));
    out.pairs("Engine Labels:", " - ", "=", &description.engine.labels);

    if description.tls_info != TlsInfo::default() {
        out.line("TLS Info:");
        out.line(" TrustRoot:");
        out.line(&description.tls_info.trust_root);
        out.line(&format!(" Issuer Subject:\t{}", description.tls_info.cert_issuer_subject));
        out.line(&format!(" Issuer Public Key:\t{}", description.tls_info.cert_issuer_public_key));
    }
}

#[expect(clippy::cast_precision_loss, reason = "four digits are shown")]
fn memory(bytes: i64) -> String {
    if bytes == 0 { String::new() } else { swarm_template::human::bytes(bytes as f64) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn renders_all_fields_of_a_manager() {
        let node: Node = serde_json::from_value(json!({
            "ID": "a".repeat(25), "Version": {"Index": 1},
            "CreatedAt": "2024-01-02T03:04:05.123456789Z", "UpdatedAt": "2024-01-02T03:04:05Z",
            "Spec": {"Name": "first", "Labels": {"rack": "1", "ssd": ""}, "Role": "manager", "Availability": "drain"},
            "Description": {
                "Hostname": "host-1", "Platform": {"Architecture": "x86_64", "OS": "linux"},
                "Resources": {"NanoCPUs": 2_500_000_000_u64, "MemoryBytes": 4_123_456_789_u64},
                "Engine": {"EngineVersion": "28.2.2", "Labels": {"zone": "a"}, "Plugins": [
                    {"Type": "Volume", "Name": "local"}, {"Type": "Network", "Name": "bridge"}, {"Type": "Network", "Name": "host"}]},
                "TLSInfo": {"TrustRoot": "-----BEGIN CERTIFICATE-----\n", "CertIssuerSubject": "c3ViamVjdA==", "CertIssuerPublicKey": "a2V5"},
            },
            "Status": {"State": "ready", "Message": "all well", "Addr": "10.0.0.1"},
            "ManagerStatus": {"Leader": true, "Reachability": "reachable", "Addr": "10.0.0.1:2377"},
        }))
        .expect("the fixture is a node");
        let expected = "ID:\t\t\taaaaaaaaaaaaaaaaaaaaaaaaa
Name:\t\t\tfirst
Labels:
 - rack=1
 - ssd
Hostname:              \thost-1
Joined at:             \t2024-01-02 03:04:05.123456789 +0000 utc
Status:
 State:\t\t\tReady
 Message:              \tAll well
 Availability:         \tDrain
 Address:\t\t10.0.0.1
Manager Status:
 Address:\t\t10.0.0.1:2377
 Raft Status:\t\tReachable
 Leader:\t\tYes
Platform:
 Operating System:\tlinux
 Architecture:\t\tx86_64
Resources:
 CPUs:\t\t\t2
 Memory:\t\t3.84GiB
Plugins:
 Network:\t\tbridge, host
 Volume:\t\tlocal
Engine Version:\t\t28.2.2
Engine Labels:
 - zone=a
TLS Info:
 TrustRoot:
-----BEGIN CERTIFICATE-----

 Issuer Subject:\tc3ViamVjdA==
 Issuer Public Key:\ta2V5
";
        assert_eq!(pretty(&node), expected);
    }
}
