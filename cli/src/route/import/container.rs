//! Describes Traefik's container from a stack file, and finds the container's files on this host.

use super::{
    options::{Options, to_text},
    stack::UNREADABLE_VARIABLE,
};
use crate::{error::CliResult, service::environment::process_variable};
use serde_json::Value;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};
use swarm_compose::{clean_path, split_words};
use swarm_files::beneath::{Directory, LinkPolicy, input_status, is_refused_link, read_input};
use swarm_routing::is_traefik_image;

#[derive(Default)]
pub(super) struct TraefikContainer {
    pub(super) command: Vec<String>,
    pub(super) variables: BTreeMap<String, String>,
    /// Without `traefik.` at the start of the keys.
    pub(super) labels: Options,
    /// The published port of each target port. `None` if it is published on one address.
    pub(super) ports: BTreeMap<String, Option<String>>,
    /// The folders of the named files. They may have a file that no mount provides.
    pub(super) search_dirs: Vec<PathBuf>,
    /// By the path in the container. `None` for a volume or an external object.
    mounts: BTreeMap<PathBuf, Option<FileSource>>,
}

#[derive(Clone, PartialEq)]
pub(super) enum FileSource {
    Host(PathBuf),
    Inline { target: PathBuf, text: String },
}

impl FileSource {
    pub(super) fn path(&self) -> &Path {
        let (Self::Host(path) | Self::Inline { target: path, .. }) = self;
        path
    }

    pub(super) fn read(&self) -> Result<String, String> {
        swarm_text::decode(&self.read_bytes()?)
            .map_err(|reason| format!("cannot read {}: {reason}", self.path().display()))
    }

    pub(super) fn read_bytes(&self) -> Result<Vec<u8>, String> {
        match self {
            Self::Inline { text, .. } => Ok(text.clone().into_bytes()),
            Self::Host(path) => read_input(path).map_err(|error| describe_unreadable(path, &error)),
        }
    }

    pub(super) fn is_folder(&self) -> bool {
        matches!(self, Self::Host(path) if is_directory(path))
    }
}

/// Returns the files below a folder that Traefik would read. A folder inside of it, such as the
/// data of a database, may be unreadable, and is then an error in the list.
pub(super) fn list_folder(dir: &Path) -> Result<Vec<Result<FileSource, String>>, String> {
    let unreadable = |error| describe_unreadable(dir, &error);
    let directory = Directory::open(dir, LinkPolicy::Protected).map_err(unreadable)?;

    let mut files = Vec::new();
    for name in directory.sorted_names().map_err(unreadable)? {
        let path = dir.join(&name);
        if directory.status(&name).map_err(unreadable)?.is_dir() {
            files.extend(list_folder(&path).unwrap_or_else(|reason| vec![Err(reason)]));
        } else if is_configuration(&path) {
            files.push(match input_status(&path) {
                Ok(status) if status.is_file() => Ok(FileSource::Host(path)),
                // Reading a pipe would block.
                Ok(_) => Err(format!("cannot read {}: it is no regular file", path.display())),
                Err(error) => Err(describe_unreadable(&path, &error)),
            });
        }
    }
    Ok(files)
}

fn describe_unreadable(path: &Path, error: &std::io::Error) -> String {
    format!("cannot read {}: {}", path.display(), swarm_client::go_reason(error))
}

/// A link that root does not follow counts, so that the read explains it.
fn exists(path: &Path) -> bool {
    match input_status(path) {
        Ok(_) => true,
        Err(error) => is_refused_link(&error),
    }
}

fn is_directory(path: &Path) -> bool {
    input_status(path).is_ok_and(|status| status.is_dir())
}

pub(super) fn is_configuration(path: &Path) -> bool {
    path.extension().is_some_and(|extension| {
        ["yml", "yaml", "toml"].iter().any(|known| extension.eq_ignore_ascii_case(known))
    })
}

impl TraefikContainer {
    /// Returns the services of a loaded stack with that name, or else with Traefik's image.
    pub(super) fn find_services<'a>(
        stack: &'a Value,
        service_name: Option<&str>,
    ) -> Vec<&'a Value> {
        let services =
            list_entries(&stack["services"]).filter(|(name, service)| match service_name {
                Some(chosen) => *name == chosen,
                None => is_traefik_image(&to_text(&service["image"])),
            });
        services.map(|(_, service)| service).collect()
    }

    pub(super) fn from_service(service: &Value, stack: &Value) -> CliResult<Self> {
        if let Some(cause) = service["environment"][UNREADABLE_VARIABLE].as_str() {
            return Err(format!("{cause}; it has variables of Traefik's service").into());
        }

        let mut container = Self::default();
        let words = list_items(&service["entrypoint"]).chain(list_items(&service["command"]));
        for word in words.map(to_text) {
            // The script of `sh -c` has the flags.
            let script =
                if word.starts_with('-') { None } else { split_words(&word.replace("\\\n", " ")) };
            container.command.extend(script.unwrap_or_else(|| vec![word]));
        }

        container.variables = list_entries(&service["environment"])
            .map(|(name, value)| (name.clone(), to_text(value)))
            .collect();
        for labels in [&service["labels"], &service["deploy"]["labels"]] {
            container.labels.0.extend(Options::from_document(labels).take_section("traefik").0);
        }

        for port in list_items(&service["ports"]).filter(|port| port["protocol"] != "udp") {
            // Only a port with an address keeps its short form.
            let long_form =
                || ["host_ip", "published", "target"].map(|key| to_text(&port[key])).join(":");
            let text = port.as_str().map_or_else(long_form, str::to_owned);
            if let [target, published, address] =
                Vec::from_iter(text.trim_end_matches("/tcp").rsplitn(3, ':'))[..]
            {
                let public_port =
                    if is_any_address(address) { Some(published.to_owned()) } else { None };
                container.ports.entry(target.to_owned()).or_insert(public_port);
            }
        }

        container.read_mounts(service, stack);
        Ok(container)
    }

    fn read_mounts(&mut self, service: &Value, stack: &Value) {
        for mount in list_items(&service["volumes"]) {
            let source = if mount["type"] == "bind" {
                Some(FileSource::Host(to_text(&mount["source"]).into()))
            } else {
                None
            };
            self.mounts.insert(to_container_path(&to_text(&mount["target"])), source);
        }

        for (section, dir) in [("configs", "/"), ("secrets", "/run/secrets")] {
            for reference in list_items(&service[section]) {
                let name = to_text(&reference["source"]);
                let target = Path::new(dir).join(reference["target"].as_str().unwrap_or(&name));
                let object = &stack[section][&name];
                let inline = object["content"].as_str().map(|text| FileSource::Inline {
                    target: target.clone(),
                    text: text.to_owned(),
                });
                let file = object["file"].as_str().map(|file| FileSource::Host(file.into()));
                self.mounts.insert(target, file.or(inline));
            }
        }
    }

    pub(super) fn has_mount(&self, path: &str) -> bool {
        self.mounts.contains_key(&to_container_path(path))
    }

    pub(super) fn find_mounted(&self, path: &str) -> Option<FileSource> {
        let path = to_container_path(path);
        let (rest, source) = self
            .mounts
            .iter()
            .rev()
            .find_map(|(target, source)| Some((path.strip_prefix(target).ok()?, source)))?;

        match source.clone()? {
            FileSource::Host(dir) => {
                let host_path = clean_path(&dir.join(rest));
                if exists(&host_path) { Some(FileSource::Host(host_path)) } else { None }
            }
            inline @ FileSource::Inline { .. } => Some(inline),
        }
    }

    /// Without a mount, it takes the longest end of the path that exists beside a named file.
    pub(super) fn find(&self, path: &str) -> Option<FileSource> {
        let parts = Vec::from_iter(Path::new(path).components());
        let ends = (0..parts.len()).map(|start| PathBuf::from_iter(&parts[start..]));
        let mut candidates = ends
            .flat_map(|end| self.search_dirs.iter().map(move |dir| clean_path(&dir.join(&end))));

        self.find_mounted(path)
            .or_else(|| candidates.find(|path| exists(path)).map(FileSource::Host))
    }

    /// Returns the paths of the mounts inside of a folder that may hold configuration.
    pub(super) fn list_mounts_below(&self, dir: &str) -> Vec<String> {
        let dir = to_container_path(dir);
        let is_dir = |source: &Option<FileSource>| {
            source.as_ref().is_some_and(|source| is_directory(source.path()))
        };

        let below = self.mounts.iter().filter(|(target, source)| {
            target.starts_with(&dir) && (is_configuration(target) || is_dir(source))
        });
        below.map(|(target, _)| target.display().to_string()).collect()
    }

    /// Traefik takes PEM itself in place of a path.
    pub(super) fn read_file(&self, path: &str) -> Result<String, String> {
        if path.contains("-----BEGIN") {
            return Ok(path.to_owned());
        }

        self.find(path)
            .ok_or_else(|| format!("this host lacks {path}; copy it beside the named files"))?
            .read()
    }

    /// The operator's environment supplies a variable that the container lacks.
    pub(super) fn variable(&self, name: &str) -> Option<String> {
        self.variables
            .get(name)
            .cloned()
            .filter(|value| !value.is_empty())
            .or_else(|| process_variable(name))
    }
}

pub(super) fn is_any_address(address: &str) -> bool {
    matches!(address, "" | "0.0.0.0" | "::" | "[::]")
}

fn to_container_path(path: &str) -> PathBuf {
    clean_path(&Path::new("/").join(path))
}

fn list_items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn list_entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}
