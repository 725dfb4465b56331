//! Draws a project, and writes its Compose file.

use serde_json::{Value, json};
use std::fmt;
use swarm_tests::chaos::SeededRng;

/// The service that the migration precedes. Both have the same image, variables and named volume.
pub(super) const APP: &str = "app";
pub(super) const MIGRATION: &str = "migrate";
/// The registry has this many versions of an image. The first follows the last.
pub(super) const VERSIONS: u8 = 4;

/// Like `initdb`, a first start that is interrupted leaves files that never start again. `/dev/shm`
/// is empty after each start.
const SERVER_SCRIPT: &str = r#"trap 'exit 0' TERM USR1
if [ ! -e /initialized ]; then
    mkdir /initializing || exit 1
    [ -z "$AWAITED" ] || wget -qO- "http://$AWAITED:8080/" || touch /too-early
    sleep "$FIRST_START_SECONDS"
    touch /initialized
fi
httpd -p 8080 -h /www
echo "$VERSION" >/dev/shm/version
echo "$EDITS" >/dev/shm/edits
sleep infinity &
wait"#;

const MIGRATION_SCRIPT: &str = r#"echo "version $VERSION, $EDITS edits" >/named/schema
if [ -e /anonymous/used ]; then echo old; else echo new; fi >/named/migration
touch /anonymous/used"#;

#[derive(Debug)]
pub(super) struct Project {
    pub(super) name: String,
    /// The first three bytes of the addresses on its network.
    subnet: String,
    pub(super) images: Vec<Image>,
    pub(super) services: Vec<Service>,
    pub(super) has_migration: bool,
}

#[derive(Debug)]
pub(super) struct Image {
    pub(super) repository: String,
    pub(super) tag: String,
    /// What the tag means in the registry, from 1.
    pub(super) version: u8,
    pub(super) declares_volume: bool,
    pull_policy: Option<&'static str>,
}

#[derive(Debug)]
pub(super) struct Service {
    pub(super) name: &'static str,
    /// An index into the images of the project.
    pub(super) image: usize,
    pub(super) restart: Option<&'static str>,
    pub(super) check: HealthCheck,
    pub(super) replicas: u8,
    pub(super) named_volume: Option<&'static str>,
    pub(super) has_anonymous_volume: bool,
    /// A port on 127.0.0.1.
    pub(super) port: Option<u16>,
    pub(super) address: Option<String>,
    /// The awaited service and the condition.
    dependency: Option<(&'static str, &'static str)>,
    /// The value of a variable.
    pub(super) edits: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HealthCheck {
    Absent,
    Passing,
    /// The first start takes several intervals, which a `start_period` covers.
    SlowWithStartPeriod,
    /// The container is unhealthy during its first start.
    Slow,
    /// The image lacks the program, so the container is never healthy.
    MissingProgram,
}

/// A container of Compose, and the task with the same number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Slot {
    pub(super) service: &'static str,
    pub(super) number: u8,
}

impl fmt::Debug for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.service, self.number)
    }
}

/// Returns true once in `times`.
pub(super) fn one_in(rng: &mut SeededRng, times: u64) -> bool {
    rng.below(times) == 0
}

impl Project {
    /// Neighbouring seeds get different ports and subnets, because they share the hosts.
    pub(super) fn draw(seed: u64, rng: &mut SeededRng) -> Self {
        let lane = u16::try_from(seed % 250).expect("the remainder is small");
        let mut project = Self {
            name: format!("life{seed}"),
            subnet: format!("172.28.{lane}"),
            images: Vec::new(),
            services: Vec::new(),
            has_migration: one_in(rng, 4),
        };

        for name in ["db", APP] {
            project.images.push(Image {
                repository: format!("{}/{name}", project.name),
                tag: rng.choose(&["latest", "alpine"]).to_owned(),
                version: 1,
                declares_volume: one_in(rng, 2),
                pull_policy: rng.choose(&[None, None, None, Some("missing"), Some("always")]),
            });
        }

        let names: &[_] = if one_in(rng, 2) { &["db", APP] } else { &["db", APP, "worker"] };
        for (index, name) in (0..).zip(names) {
            let mut service = project.draw_service(name, rng);
            if service.replicas == 1 && one_in(rng, 2) {
                service.port = Some(20_000 + lane * 10 + index);
            }
            if service.replicas == 1 && one_in(rng, 3) {
                service.address = Some(format!("{}.{}", project.subnet, 100 + index));
            }
            project.services.push(service);
        }
        project
    }

    fn draw_service(&self, name: &'static str, rng: &mut SeededRng) -> Service {
        use HealthCheck::{Absent, MissingProgram, Passing, Slow, SlowWithStartPeriod};

        // `up` gives up on a dependency as soon as it is unhealthy.
        let dependency = match self.services.last() {
            Some(_) if one_in(rng, 3) => None,
            Some(awaited) if matches!(awaited.check, Passing | SlowWithStartPeriod) => {
                Some((awaited.name, "service_healthy"))
            }
            Some(awaited) => Some((awaited.name, "service_started")),
            None => None,
        };

        let named_volume = match name {
            APP if self.has_migration => Some("uploads"),
            "db" => rng.choose(&[None, Some("rows")]),
            _ => rng.choose(&[None, None, Some("uploads")]),
        };

        // The worker has the image of the application.
        let image = usize::from(name != "db");
        let has_anonymous_volume = one_in(rng, 3);

        // Each deployment with a missing program takes a minute, so that case is rare. On new data
        // it would take ten, because no check ends a first start.
        let has_data =
            named_volume.is_some() || has_anonymous_volume || self.images[image].declares_volume;
        let check = if !has_data && one_in(rng, 2) {
            MissingProgram
        } else {
            rng.choose(&[Absent, Absent, Absent, Passing, Passing, SlowWithStartPeriod, Slow])
        };

        Service {
            name,
            image,
            restart: rng.choose(&[
                None,
                Some("no"),
                Some("on-failure"),
                Some("on-failure:1"),
                Some("always"),
                Some("unless-stopped"),
                Some("unless-stopped"),
            ]),
            check,
            replicas: rng.choose(&[1, 1, 1, 2]),
            named_volume,
            has_anonymous_volume,
            port: None,
            address: None,
            dependency,
            edits: 0,
        }
    }

    pub(super) fn service(&self, name: &str) -> &Service {
        self.services.iter().find(|service| service.name == name).expect("no service is removed")
    }

    pub(super) fn service_mut(&mut self, name: &str) -> &mut Service {
        let found = self.services.iter_mut().find(|service| service.name == name);
        found.expect("no service is removed")
    }

    pub(super) fn slots(&self) -> Vec<Slot> {
        self.services.iter().flat_map(Service::slots).collect()
    }

    pub(super) fn compose_file(&self, registry: &str) -> Value {
        let mut file = json!({"name": self.name});
        for service in &self.services {
            file["services"][service.name] = self.service_entry(service, registry);
            if let Some(volume) = service.named_volume {
                file["volumes"][volume] = json!({});
            }
            if service.address.is_some() {
                let subnet = format!("{}.0/24", self.subnet);
                file["networks"]["default"] = json!({"ipam": {"config": [{"subnet": subnet}]}});
            }
        }

        if self.has_migration {
            let mut migration = self.program_entry(self.service(APP), MIGRATION_SCRIPT, registry);
            migration["volumes"] = json!(["uploads:/named", "/anonymous"]);
            file["services"][MIGRATION] = migration;
            file["services"][APP]["depends_on"][MIGRATION] =
                json!({"condition": "service_completed_successfully"});
        }
        file
    }

    fn service_entry(&self, service: &Service, registry: &str) -> Value {
        let mut entry = self.program_entry(service, SERVER_SCRIPT, registry);
        entry["deploy"] = json!({"replicas": service.replicas});
        entry["environment"]["FIRST_START_SECONDS"] = json!(service.check.first_start_seconds());
        if let Some(restart) = service.restart {
            entry["restart"] = json!(restart);
        }
        if let Some(check) = service.check.entry() {
            entry["healthcheck"] = check;
        }

        let mut volumes = Vec::from_iter(service.named_volume.map(|key| format!("{key}:/named")));
        if service.has_anonymous_volume {
            volumes.push("/anonymous".to_owned());
        }
        entry["volumes"] = json!(volumes);

        if let Some(port) = service.port {
            entry["ports"] = json!([format!("127.0.0.1:{port}:8080")]);
        }
        if let Some(address) = &service.address {
            entry["networks"] = json!({"default": {"ipv4_address": address}});
        }

        if let Some((awaited, condition)) = service.dependency {
            entry["depends_on"][awaited] = json!({"condition": condition});
            if condition == "service_healthy" {
                entry["environment"]["AWAITED"] = json!(awaited);
            }
        }
        entry
    }

    fn program_entry(&self, service: &Service, script: &str, registry: &str) -> Value {
        let image = &self.images[service.image];
        let mut entry = json!({
            "image": format!("{registry}/{}:{}", image.repository, image.tag),
            "command": ["sh", "-c", script.replace('$', "$$")],
            "environment": {"EDITS": service.edits},
        });

        if let Some(policy) = image.pull_policy {
            entry["pull_policy"] = json!(policy);
        }
        entry
    }
}

impl Image {
    pub(super) fn release_next_version(&mut self) {
        self.version = self.version % VERSIONS + 1;
    }
}

impl Service {
    pub(super) fn slots(&self) -> impl Iterator<Item = Slot> {
        (1..=self.replicas).map(|number| Slot { service: self.name, number })
    }

    pub(super) fn can_scale(&self) -> bool {
        self.port.is_none() && self.address.is_none()
    }
}

impl HealthCheck {
    pub(super) fn can_pass(self) -> bool {
        !matches!(self, Self::Absent | Self::MissingProgram)
    }

    fn first_start_seconds(self) -> u8 {
        match self {
            Self::Slow | Self::SlowWithStartPeriod => 8,
            Self::Absent | Self::Passing | Self::MissingProgram => 0,
        }
    }

    /// A check costs more CPU than all else in an idle container, hence the long interval.
    fn entry(self) -> Option<Value> {
        let probe = json!(["CMD", "test", "-e", "/dev/shm/edits", "-a", "!", "-e", "/dev/shm/ill"]);
        let (test, start_period) = match self {
            Self::Absent => return None,
            Self::Passing | Self::SlowWithStartPeriod => (probe, "60s"),
            Self::Slow => (probe, "0s"),
            Self::MissingProgram => (json!(["CMD", "curl", "http://localhost:8080/"]), "0s"),
        };

        Some(json!({"test": test, "interval": "3s", "retries": 1, "start_period": start_period}))
    }
}

#[cfg(test)]
mod tests {
    use super::{HealthCheck, Project, SeededRng};

    #[test]
    fn only_a_service_without_data_has_a_check_that_never_passes() {
        let mut count = 0;
        for seed in 0..200 {
            let project = Project::draw(seed, &mut SeededRng::new(seed));

            for service in &project.services {
                if service.check == HealthCheck::MissingProgram {
                    count += 1;
                    assert!(service.named_volume.is_none(), "{project:?}");
                    assert!(!service.has_anonymous_volume, "{project:?}");
                    assert!(!project.images[service.image].declares_volume, "{project:?}");
                }
            }
        }

        assert!(count > 0, "no seed has such a check");
    }
}
