//! Rewrites the relative paths of an included or extended file, so that they resolve from the file
//! that names it.

use crate::project::{binds_device, clean_path};
use crate::stack::build::is_remote_context;
use crate::value::{Mapping, Value};
use std::path::{Path, PathBuf};

pub(super) struct PathPrefix<'a> {
    dir: &'a Path,
    is_interpolated: bool,
}

impl<'a> PathPrefix<'a> {
    pub(super) fn of_file(file: &'a str, is_interpolated: bool) -> Self {
        Self { dir: Path::new(file).parent().unwrap_or(Path::new("")), is_interpolated }
    }

    pub(super) fn of_dir(dir: &'a Path, is_interpolated: bool) -> Self {
        Self { dir, is_interpolated }
    }

    pub(super) fn rebase_project(&self, tree: &mut Mapping) {
        for service in objects(tree, "services").filter_map(Value::as_mapping_mut) {
            if let Some(Value::Mapping(build)) = service.get_mut("build") {
                build.entry("context".into()).or_insert_with(|| ".".into());
            }
            self.rebase_service(service);
        }

        for section in ["secrets", "configs"] {
            objects(tree, section).for_each(|object| self.rebase_key(object, "file"));
        }
        for volume in objects(tree, "volumes") {
            if binds_device(volume) {
                self.rebase_key(&mut volume["driver_opts"], "device");
            }
        }
    }

    pub(super) fn rebase_service(&self, service: &mut Mapping) {
        if let Some(build) = service.get_mut("build")
            && !build["context"].as_str().is_some_and(is_remote_context)
        {
            self.rebase_key(build, "context");
        }

        items(service, "env_file").for_each(|file| self.rebase_key(file, "path"));
        for mount in items(service, "volumes") {
            let is_bind =
                mount["type"].as_str().is_some_and(|kind| kind.eq_ignore_ascii_case("bind"));
            if is_bind && mount["source"] != "" {
                self.rebase_key(mount, "source");
            }
        }
    }

    fn rebase_key(&self, value: &mut Value, key: &str) {
        let Some(Value::String(path)) = value.get_mut(key) else { return };
        let is_relative =
            !path.starts_with(['/', '~']) && (self.is_interpolated || !path.starts_with('$'));
        if is_relative {
            let joined: PathBuf =
                Path::new(".").join(self.dir).join(path.as_str()).components().collect();
            let rebased = if joined.is_absolute() { clean_path(&joined) } else { joined };
            *path = rebased.display().to_string();
        }
    }
}

fn objects<'a>(tree: &'a mut Mapping, section: &str) -> impl Iterator<Item = &'a mut Value> {
    tree.get_mut(section).and_then(Value::as_mapping_mut).into_iter().flat_map(Mapping::values_mut)
}

fn items<'a>(service: &'a mut Mapping, key: &str) -> impl Iterator<Item = &'a mut Value> {
    service.get_mut(key).and_then(Value::as_sequence_mut).into_iter().flatten()
}
