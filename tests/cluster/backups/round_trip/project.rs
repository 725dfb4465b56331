//! Draws a stack or a Compose project from a seed, and knows which of its services must come back.

use serde_json::{Value, json};
use swarm_tests::chaos::SeededRng;

/// Each host has its own files below this path.
pub(super) const ROOT: &str = "/mnt";
/// With this many, four consecutive seeds have each kind of mount and of image.
const SERVICES: usize = 5;

#[derive(Debug, Clone, Copy, PartialEq)]
enum MountKind {
    Volume,
    VolumePerSlot,
    /// A volume with `o: bind`.
    BoundVolume,
    Anonymous,
    Disposable,
    Tmpfs,
    HostPath,
    Config,
    Bind,
    ReadOnlyBind,
    IncludedBind,
    IncludedReadOnlyBind,
    Relative,
    RelativeReadOnly,
    RelativeFile,
    /// A relative bind inside another one.
    RelativeNested,
}

use MountKind::*;

const STACK_MOUNTS: [MountKind; 10] = [
    Volume,
    VolumePerSlot,
    BoundVolume,
    IncludedBind,
    IncludedReadOnlyBind,
    Anonymous,
    Bind,
    ReadOnlyBind,
    Tmpfs,
    HostPath,
];
const COMPOSE_MOUNTS: [MountKind; 10] = [
    Relative,
    RelativeReadOnly,
    RelativeFile,
    RelativeNested,
    Bind,
    Volume,
    BoundVolume,
    Anonymous,
    IncludedBind,
    HostPath,
];
/// A second mount never makes its service incomplete, so that it hides no other fault.
const SECOND_MOUNTS: [MountKind; 6] = [Volume, Disposable, Tmpfs, HostPath, Config, IncludedBind];

/// The references of the images, by their origin.
pub(super) struct Images {
    pub(super) of_registry: String,
    pub(super) of_manager: String,
    pub(super) of_worker: String,
    pub(super) by_id: String,
}

#[derive(Default)]
pub(super) struct Service {
    pub(super) name: String,
    /// The files in the container that must have the name of the service as their text.
    pub(super) marks: Vec<String>,
    /// Those of the marks that the task writes.
    pub(super) written_marks: Vec<String>,
    pub(super) is_incomplete: bool,
}

#[derive(Default)]
pub(super) struct Project {
    pub(super) name: String,
    pub(super) is_compose: bool,
    pub(super) file: Value,
    pub(super) services: Vec<Service>,
    /// The commands that create the sources of the binds, in the folder of the project.
    pub(super) setup: Vec<String>,
    /// The files that a new host must have outside the engine's directory.
    pub(super) host_files: Vec<String>,
}

impl Project {
    pub(super) fn draw(seed: u64, images: &Images) -> Self {
        let mut rng = SeededRng::new(seed);
        let is_compose = seed.is_multiple_of(2);
        let mut project = Self { name: format!("p{seed}"), is_compose, ..Self::default() };

        let kinds = if is_compose { COMPOSE_MOUNTS } else { STACK_MOUNTS };
        for index in 0..SERVICES {
            let key = format!("s{index}");
            let image = if rng.below(2) == 0 { &images.of_registry } else { &images.of_manager };
            let role = if rng.below(2) == 0 { "manager" } else { "worker" };
            let mut service = project.new_service(&key, image, role);

            let first = kinds[(seed as usize / 2 * SERVICES + index) % kinds.len()];
            let second = rng.choose(&SECOND_MOUNTS);
            project.add_mount(&mut service, &key, "a", first);
            project.add_mount(&mut service, &key, "b", second);
            project.services.push(service);
        }

        if is_compose {
            project.add_host_user(images, 20_000 + seed % 10_000);
        } else {
            let image = if seed % 4 == 1 { &images.of_worker } else { &images.by_id };
            let service = project.new_service("local", image, "worker");
            project.services.push(Service { is_incomplete: true, ..service });
        }
        project
    }

    /// Returns a Compose project that has a tie and no data.
    pub(super) fn without_data(images: &Images) -> Self {
        let mut project = Self { name: "bare".to_owned(), is_compose: true, ..Self::default() };
        project.add_host_user(images, 19_999);
        project
    }

    pub(super) fn folder(&self) -> String {
        format!("{ROOT}/{}", self.name)
    }

    fn add_host_user(&mut self, images: &Images, port: u64) {
        let service = self.new_service("port", &images.of_manager, "");
        self.file["services"]["port"]["command"] = json!(["httpd", "-f", "-p", "80"]);
        self.file["services"]["port"]["ports"] = json!([format!("127.0.0.1:{port}:80")]);
        self.services.push(service);
    }

    /// A Compose project chooses its nodes itself, and ignores `role`.
    fn new_service(&mut self, key: &str, image: &str, role: &str) -> Service {
        let constraints = if self.is_compose { vec![] } else { vec![format!("node.role=={role}")] };
        self.file["services"][key] = json!({
            "image": image,
            "command": ["sleep", "infinity"],
            "stop_signal": "SIGKILL",
            "environment": {"RELEASE": "$RELEASE"},
            "volumes": [],
            "deploy": {
                "placement": {"constraints": constraints},
                "labels": {"swarm.backup.max-freeze": "60s"},
            },
        });

        Service { name: format!("{}_{key}", self.name), ..Service::default() }
    }

    fn add_mount(&mut self, service: &mut Service, key: &str, letter: &str, kind: MountKind) {
        let source = format!("{key}{letter}");
        let path = format!("{}/{source}", self.folder());
        let target = format!("/{letter}");
        let mark = format!("{target}/mark");
        self.setup.push(format!("mkdir {source}"));

        let mounts = match kind {
            Volume | VolumePerSlot | BoundVolume | Disposable => {
                vec![json!(format!("{source}:{target}"))]
            }
            Anonymous => vec![json!(target)],
            Tmpfs => vec![json!({"type": "tmpfs", "target": target})],
            HostPath => vec![json!(format!("/proc:{target}:ro"))],
            Config => Vec::new(),
            Bind | IncludedBind => vec![json!(format!("{path}:{target}"))],
            ReadOnlyBind | IncludedReadOnlyBind => vec![json!(format!("{path}:{target}:ro"))],
            Relative => vec![json!(format!("./{source}:{target}"))],
            RelativeReadOnly => vec![json!(format!("./{source}:{target}:ro"))],
            RelativeFile => vec![json!(format!("./{source}/mark:{mark}:ro"))],
            RelativeNested => {
                vec![
                    json!(format!("./{source}:/outer")),
                    json!(format!("./{source}/inner:{target}")),
                ]
            }
        };
        let volumes = self.file["services"][key]["volumes"].as_array_mut();
        volumes.expect("each service has the list").extend(mounts);

        match kind {
            Volume => self.file["volumes"][&source] = json!({}),
            VolumePerSlot => {
                let name = format!("{}-{{{{.Task.Slot}}}}", service.name);
                self.file["volumes"][&source] = json!({"name": name});
            }
            BoundVolume => {
                let options = json!({"type": "none", "o": "bind", "device": path});
                self.file["volumes"][&source] = json!({"driver_opts": options});
                self.host_files.push(format!("{path}/mark"));
            }
            Disposable => {
                self.file["volumes"][&source] = json!({});
                self.list_target(key, "swarm.volume.disposable", &target);
            }
            Config => {
                self.file["configs"][&source] = json!({"content": service.name});
                self.file["services"][key]["configs"] = json!([{"source": source, "target": mark}]);
            }
            IncludedBind | IncludedReadOnlyBind => {
                self.list_target(key, "swarm.backup.include", &target)
            }
            RelativeNested => service.marks.push("/outer/inner/mark".to_owned()),
            Bind | ReadOnlyBind => service.is_incomplete = true,
            Anonymous => service.is_incomplete = !self.is_compose,
            Tmpfs | HostPath | Relative | RelativeReadOnly | RelativeFile => {}
        }

        match kind {
            Disposable | Tmpfs | HostPath => return,
            Config => {}
            ReadOnlyBind | IncludedReadOnlyBind | RelativeReadOnly | RelativeFile => {
                self.setup.push(format!("echo {} >{source}/mark", service.name));
            }
            _ => service.written_marks.push(mark.clone()),
        }
        service.marks.push(mark);
    }

    fn list_target(&mut self, key: &str, label: &str, target: &str) {
        let value = &mut self.file["services"][key]["deploy"]["labels"][label];
        *value = match value.as_str() {
            Some(others) => json!(format!("{others},{target}")),
            None => json!(target),
        };
    }
}
