//! Builds the node description from the engine's `/info` and `/plugins`.

use crate::executor::devices::observe_devices;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use swarm_engine::{
    Engine, ManagedPlugin,
    models::{GenericResourcesInner, PluginsInfo, SystemInfo},
};
use swarm_host::{blocking::run_blocking, disk::DiskUsage, engine_dirs::EngineDirs};
use swarm_types::{
    EngineDescription, GenericResource, NodeDescription, NodeDevice, Platform, PluginDescription,
    Resources, TlsInfo, error_chain::chain,
};

/// Every node supports this driver, whether or not its engine lists it.
const OVERLAY: &str = "overlay";

/// The plugins that `/info` omits, as the engine has last listed them.
#[derive(Default)]
pub(super) struct ManagedPlugins(Mutex<Arc<Vec<ManagedPlugin>>>);

impl ManagedPlugins {
    /// Keeps the last list after a failure, because tasks avoid a node that lacks their plugin.
    pub(super) async fn observe(&self, engine: &Engine) -> Arc<Vec<ManagedPlugin>> {
        let listed = engine.list_plugins().await;

        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match listed {
            Ok(plugins) => *last = Arc::new(plugins.unwrap_or_default()),
            Err(error) => {
                tracing::debug!(error = %chain(&error), "could not list the engine's managed plugins")
            }
        }
        Arc::clone(&last)
    }
}

/// Whether a disk of the engine was full at the last observation.
#[derive(Default)]
pub(super) struct DiskState(AtomicBool);

impl DiskState {
    /// Returns whether a disk is full. The engine must run on this host. Its directories are absent
    /// if it runs in another mount namespace, and no disk then counts as full.
    pub(super) async fn observe(&self, info: &SystemInfo) -> bool {
        let info = serde_json::json!(info);
        let was_full = self.0.load(Ordering::Relaxed);
        let is_full = run_blocking(move || {
            EngineDirs::locate(&info).all.iter().any(|dir| match DiskUsage::of(dir) {
                Ok(disk) => disk.is_full(was_full),
                // The doctor reports a disk that fails.
                Err(_) => was_full,
            })
        })
        .await;

        match (self.0.swap(is_full, Ordering::Relaxed), is_full) {
            (false, true) => tracing::error!(
                "the engine's disk is full; new tasks avoid this host until it has space"
            ),
            (true, false) => tracing::info!("the engine's disk has space again"),
            _ => {}
        }
        is_full
    }
}

/// The engine must run on this host.
pub(super) async fn devices(info: &SystemInfo) -> Vec<NodeDevice> {
    let discovered = info
        .discovered_devices
        .iter()
        .flatten()
        .filter(|device| device.source.as_deref() == Some("cdi"));
    let listed = discovered.filter_map(|device| device.id.clone()).collect();
    let spec_folders = info.cdi_spec_dirs.clone().unwrap_or_default();

    run_blocking(move || observe_devices(&listed, &spec_folders)).await
}

pub(super) fn description(info: SystemInfo, managed: &[ManagedPlugin]) -> NodeDescription {
    NodeDescription {
        hostname: info.name.unwrap_or_default(),
        platform: Platform {
            architecture: info.architecture.unwrap_or_default(),
            os: info.os_type.unwrap_or_default(),
        },
        resources: Resources {
            nano_cpus: info.ncpu.unwrap_or_default().saturating_mul(1_000_000_000),
            memory_bytes: info.mem_total.unwrap_or_default(),
            generic_resources: info
                .generic_resources
                .unwrap_or_default()
                .into_iter()
                .filter_map(generic_resource)
                .collect(),
        },
        engine: EngineDescription {
            unresponsive: false,
            disk_full: false,
            engine_version: info.server_version.unwrap_or_default(),
            labels: info
                .labels
                .unwrap_or_default()
                .iter()
                .filter_map(|label| label.split_once('='))
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .collect(),
            plugins: plugins(info.plugins.unwrap_or_default(), managed),
        },
        tls_info: TlsInfo::default(),
        addresses: Vec::new(),
        subnets: Vec::new(),
        devices: Vec::new(),
    }
}

fn plugins(info: PluginsInfo, managed: &[ManagedPlugin]) -> Vec<PluginDescription> {
    let network = info.network.unwrap_or_default().into_iter().chain([OVERLAY.to_owned()]);
    let of_kind = |kind: &'static str, names: Vec<String>| {
        names.into_iter().map(move |name| PluginDescription { kind: kind.into(), name })
    };

    // The set sorts and deduplicates, so that equal hosts have equal descriptions.
    of_kind("Network", network.collect())
        .chain(of_kind("Volume", info.volume.unwrap_or_default()))
        .chain(of_kind("Log", info.log.unwrap_or_default()))
        .chain(of_kind("Authorization", info.authorization.unwrap_or_default()))
        .chain(managed.iter().flat_map(ManagedPlugin::descriptions))
        .collect::<BTreeSet<_>>()
        .into_iter()
        .collect()
}

fn generic_resource(resource: GenericResourcesInner) -> Option<GenericResource> {
    if let Some(named) = resource.named_resource_spec {
        return Some(GenericResource::Named { kind: named.kind?, value: named.value? });
    }

    let discrete = resource.discrete_resource_spec?;
    Some(GenericResource::Discrete { kind: discrete.kind?, value: discrete.value? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_host_is_described_as_swarm_does() {
        let info = json!({
            "Name": "alpha", "Architecture": "x86_64", "OSType": "linux", "NCPU": 2, "MemTotal": 25_000_000_000_i64,
            "ServerVersion": "20.10.24", "Labels": ["rack=r1", "zone=a=b", "bare"],
            "Plugins": {"Volume": ["local"], "Network": ["bridge", "host"], "Authorization": null, "Log": ["local", "json-file"]},
            "GenericResources": [
                {"DiscreteResourceSpec": {"Kind": "SSD", "Value": 3}},
                {"NamedResourceSpec": {"Kind": "GPU", "Value": "UUID1"}}
            ],
        });
        let got = description(serde_json::from_value(info).expect("as the engine writes it"), &[]);
        assert_eq!(got.hostname, "alpha");
        assert_eq!(got.platform, Platform { architecture: "x86_64".into(), os: "linux".into() });
        assert_eq!(
            (got.resources.nano_cpus, got.resources.memory_bytes),
            (2_000_000_000, 25_000_000_000)
        );
        assert_eq!(
            got.resources.generic_resources,
            [
                GenericResource::Discrete { kind: "SSD".into(), value: 3 },
                GenericResource::Named { kind: "GPU".into(), value: "UUID1".into() },
            ]
        );
        let labels: Vec<_> = got.engine.labels.iter().map(|(k, v)| format!("{k}:{v}")).collect();
        assert_eq!(labels, ["rack:r1", "zone:a=b"]);
        let plugins: Vec<_> =
            got.engine.plugins.iter().map(|p| format!("{}/{}", p.kind, p.name)).collect();
        assert_eq!(
            plugins,
            [
                "Log/json-file",
                "Log/local",
                "Network/bridge",
                "Network/host",
                "Network/overlay",
                "Volume/local"
            ]
        );
    }

    #[tokio::test]
    async fn a_failed_listing_keeps_the_plugins() {
        let listed = r#"[{"Name":"nfs","Enabled":true,"Config":{"Interface":{}}}]"#;
        let mut listings = [(200, listed), (500, ""), (200, "[]")].into_iter();
        let (_dir, address) = swarm_agent_peers::stub_dockerd::engine(move |request| {
            let (status, body) = if request.contains("/plugins") {
                listings.next().unwrap()
            } else {
                (200, r#"{"ApiVersion":"1.41"}"#)
            };
            (status, body.to_owned())
        });
        let engine = Engine::at(&address).unwrap();
        let plugins = ManagedPlugins::default();

        for count in [1, 1, 0] {
            assert_eq!(plugins.observe(&engine).await.len(), count);
        }
    }

    /// Disabled plugins are omitted, and a setting without a value is accepted.
    #[test]
    fn the_description_includes_managed_plugins() {
        let plugin = |name: &str, enabled: bool, types: serde_json::Value| {
            let config = json!({"Interface": {"Types": types, "Socket": "s"}, "Env": [{"Name": "DEBUG", "Value": null}]});
            json!({"Id": "1", "Name": name, "Enabled": enabled, "Config": config})
        };
        let managed = json!([
            plugin("loki:latest", true, json!(["docker.logdriver/1.0"])),
            plugin(
                "vieux/sshfs:latest",
                true,
                json!(["docker.volumedriver/1.0", "docker.metricscollector/1.0"])
            ),
            plugin(
                "both:2",
                true,
                json!(["docker.networkdriver/1.0", "docker.authz/1.0", "other.logdriver/1.0"])
            ),
            plugin("off:latest", false, json!(["docker.logdriver/1.0"])),
            plugin("nothing:1", true, json!(null)),
        ]);
        let managed: Vec<ManagedPlugin> =
            serde_json::from_value(managed).expect("as the engine writes it");
        let info = json!({"Plugins": {"Volume": ["local"], "Network": [], "Log": ["json-file"]}});
        let got =
            description(serde_json::from_value(info).expect("as the engine writes it"), &managed);
        let plugins: Vec<_> =
            got.engine.plugins.iter().map(|p| format!("{}/{}", p.kind, p.name)).collect();
        assert_eq!(
            plugins,
            [
                "Authorization/both:2",
                "Log/json-file",
                "Log/loki:latest",
                "Network/both:2",
                "Network/overlay",
                "Volume/local",
                "Volume/vieux/sshfs:latest",
            ]
        );
    }
}
