//! Renders a project for `stack config`. Variables and paths are resolved, so the output is valid
//! in any directory.

use crate::error::Result;
use crate::node::{Node, scalar};
use crate::project::binds_device;
use crate::short::volume::IGNORED_OPTIONS;
use crate::stack::build::is_remote_context;
use crate::stack::{context::external, environment, ports, unsupported};
use crate::value::{Mapping, Value};
use crate::{Dialect, LoadOptions, Project, yaml};

impl Project {
    /// Renders one compose file in the layout of `docker stack config`. The file yields the same
    /// stack from any directory.
    pub fn to_yaml(&self, load_options: &LoadOptions<'_>) -> Result<String> {
        let mut root = Mapping::new();
        match &self.name {
            Some(name) => root.insert("name".into(), name.clone().into()),
            None => root.insert("version".into(), self.version.clone().into()),
        };
        root.extend(resolve_sections(self, load_options)?);
        Ok(yaml::text(&root))
    }
}

/// Returns the sections with resolved variables, absolute paths and external names. After
/// interpolation, each remaining `$` is doubled, because deploying the output interpolates it
/// again.
fn resolve_sections(project: &Project, load_options: &LoadOptions<'_>) -> Result<Mapping> {
    let mut root = project.tree.clone();
    for (section, part) in root.iter_mut() {
        let section = scalar(section).unwrap_or_default();
        let Value::Mapping(objects) = part else { continue };
        if section.starts_with("x-") {
            continue;
        }

        for (key, object) in objects.iter_mut() {
            let key = scalar(key).unwrap_or_default();
            let path = format!("{section}.{key}");
            match section.as_str() {
                "services" => resolve_service(project, load_options, &path, object)?,
                _ => resolve_object(project, &path, &key, object)?,
            }

            if matches!(load_options.dialect, Dialect::Compose)
                && binds_device(object)
                && let Some(Value::String(device)) = object["driver_opts"].get_mut("device")
                && !device.is_empty()
                && !device.starts_with('$')
            {
                *device = project.host_path(device, load_options);
            }

            if load_options.interpolate {
                double_dollars(object);
            }
        }
    }

    root.retain(|_, section| section.as_mapping().is_none_or(|map| !map.is_empty()));
    Ok(root)
}

fn resolve_service(
    project: &Project,
    load_options: &LoadOptions<'_>,
    path: &str,
    value: &mut Value,
) -> Result<()> {
    let node = Node::new(path, value);
    unsupported::check_service_keys(&node)?;
    let variables = if load_options.interpolate {
        Some(environment::variables(&project.dir, load_options, &node)?)
    } else {
        None
    };

    let Value::Mapping(service) = value else { return Ok(()) };
    if let Some(variables) = variables {
        service.swap_remove("env_file");
        service.swap_remove("environment");
        let pairs = variables
            .into_iter()
            .map(|(key, value)| (key.into(), value.map_or(Value::Null, Value::from)));
        let pairs: Mapping = pairs.collect();
        if !pairs.is_empty() {
            service.insert("environment".into(), pairs.into());
        }
    }

    if let Some(Value::Mapping(labels)) = service.get_mut("labels") {
        labels.values_mut().filter(|label| label.is_null()).for_each(|label| *label = "".into());
    }
    if let Some(dependencies) = service.get_mut("depends_on") {
        restore_short_form(dependencies);
    }

    if let Some(Value::Mapping(build)) = service.get_mut("build") {
        let context = build.get("context").and_then(Value::as_str).unwrap_or(".");
        if !context.starts_with('$') && !is_remote_context(context) {
            build.insert("context".into(), project.host_path(context, load_options).into());
        }
    }

    for file in items(service, "env_file") {
        full_path(project, file, "path");
    }
    for mount in items(service, "volumes") {
        let is_bind = mount.get("type").and_then(Value::as_str) == Some("bind");
        if is_bind
            && let Some(source) = mount.get("source").and_then(Value::as_str)
            && !source.starts_with('$')
        {
            let source = project.host_path(source, load_options);
            mount.insert("source".into(), source.into());
        }
    }

    // These options have no effect, and older parsers reject them.
    for mount in items(service, "volumes") {
        mount.swap_remove(IGNORED_OPTIONS);
        for section in ["bind", "volume"] {
            let Some(Value::Mapping(options)) = mount.get_mut(section) else { continue };
            options.swap_remove("selinux");
            if options.is_empty() {
                mount.swap_remove(section);
            }
        }
    }

    for port in service.get_mut("ports").and_then(Value::as_sequence_mut).into_iter().flatten() {
        // The output keeps a host address, so that its deployment is checked too. `docker stack`
        // accepts one only in the short form.
        match ports::short_form_with_address(&Node::new(format!("{path}.ports"), port))? {
            Some(text)
                if port["name"].is_null()
                    && (port["mode"].is_null() || port["mode"] == "ingress") =>
            {
                *port = text.into()
            }
            Some(_) => {}
            None => drop(port.as_mapping_mut().and_then(|port| port.swap_remove("host_ip"))),
        }
    }

    for section in ["secrets", "configs"] {
        for reference in items(service, section) {
            // Older parsers accept only decimal numbers.
            if let Some(written) = reference.get("mode") {
                let mode = Node::new(format!("{path}.{section}.mode"), written).mode()?;
                reference.insert("mode".into(), mode.into());
            }
        }
    }

    Ok(())
}

/// `docker stack deploy` accepts `depends_on` only as a list.
fn restore_short_form(dependencies: &mut Value) {
    if let Some(entries) =
        dependencies.as_mapping().filter(|entries| entries.values().all(Value::is_null))
    {
        *dependencies = Value::Sequence(entries.keys().cloned().collect());
    }
}

fn items<'a>(service: &'a mut Mapping, key: &str) -> impl Iterator<Item = &'a mut Mapping> {
    service
        .get_mut(key)
        .and_then(Value::as_sequence_mut)
        .into_iter()
        .flatten()
        .filter_map(Value::as_mapping_mut)
}

/// Resolves a network, volume, secret or config.
fn resolve_object(project: &Project, path: &str, key: &str, value: &mut Value) -> Result<()> {
    if value.is_null() {
        *value = Mapping::new().into();
    }

    let old = external(&Node::new(path, value))?;
    let Value::Mapping(object) = value else { return Ok(()) };
    if let Some(name) = old {
        object.insert("external".into(), true.into());
        if !object.contains_key("name") {
            object.insert("name".into(), name.unwrap_or_else(|| key.to_owned()).into());
        }
    }

    for section in ["labels", "driver_opts"] {
        if let Some(pairs) = object.get(section).filter(|pairs| !pairs.is_null()) {
            let pairs = Node::new(format!("{path}.{section}"), pairs).labels()?;
            let pairs = pairs.into_iter().map(|(key, value)| (key.into(), value.into()));
            object.insert(section.into(), Value::Mapping(pairs.collect()));
        }
    }

    full_path(project, object, "file");
    Ok(())
}

/// Makes the path under `key` absolute, unless it starts with a variable.
fn full_path(project: &Project, object: &mut Mapping, key: &str) {
    if let Some(path) =
        object.get(key).and_then(Value::as_str).filter(|path| !path.starts_with('$'))
    {
        let path = crate::project::clean_path(&project.path(path)).display().to_string();
        object.insert(key.into(), path.into());
    }
}

fn double_dollars(value: &mut Value) {
    match value {
        Value::String(text) if text.contains('$') => *text = text.replace('$', "$$"),
        Value::Sequence(items) => items.iter_mut().for_each(double_dollars),
        Value::Mapping(map) => map.values_mut().for_each(double_dollars),
        Value::Tagged(tagged) => double_dollars(&mut tagged.value),
        _ => {}
    }
}
