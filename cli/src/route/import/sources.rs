//! Reads the named files and those that they refer to. The content of a file tells its kind.

use super::{
    container::{FileSource, TraefikContainer},
    options::{Options, parse_yaml},
};
use crate::error::CliResult;
use regex_lite::{Captures, Regex};
use serde_json::Value;
use std::path::{Path, PathBuf};
use swarm_compose::{Source, clean_path};

const STATIC_SECTIONS: [&str; 6] =
    ["entrypoints", "providers", "certificatesresolvers", "serverstransport", "accesslog", "api"];
const DYNAMIC_SECTIONS: [&str; 4] = ["http", "tcp", "udp", "tls"];
/// Traefik looks for its static file here, with each of its extensions.
const STATIC_PATHS: [&str; 2] = ["/etc/traefik/traefik", "/traefik"];

#[derive(Default)]
pub(super) struct TraefikConfig {
    pub(super) container: TraefikContainer,
    pub(super) static_options: Options,
    pub(super) dynamic_files: Vec<Options>,
    /// Traefik ignores these unless the static file is also its dynamic one, so they yield to all
    /// other files.
    dynamic_options_of_static_file: Options,
    /// The accounts and certificates in `acme.json`, with the name of each resolver.
    pub(super) acme_stores: Vec<(String, Options)>,
    pub(super) paths: Vec<PathBuf>,
    /// The parts that the import leaves out, each with the reason.
    pub(super) omissions: Vec<String>,
}

impl TraefikConfig {
    /// The first argument that starts with `--` and all later ones are Traefik's flags.
    pub(super) fn load(args: &[String], service: Option<&str>) -> CliResult<Self> {
        let first_flag = args.iter().position(|arg| arg.starts_with("--")).unwrap_or(args.len());
        let (names, flags) = args.split_at(first_flag);

        let mut config = Self::default();
        let mut stacks = Vec::new();
        let mut others = Vec::new();
        let mut search_dirs = Vec::new();
        for name in names {
            for file in FileSource::Host(clean_path(&std::path::absolute(name)?)).expand()? {
                let text = file.read()?;
                let dir = file.path().parent().unwrap_or(Path::new("/")).to_owned();
                search_dirs.push(dir.clone());

                let is_stack = text
                    .lines()
                    .any(|line| line.starts_with("services:") || line.starts_with("include:"));
                if is_stack {
                    config.paths.push(file.path().to_owned());
                    stacks.push(Source { name: file.path().display().to_string(), dir, text });
                } else {
                    others.push((file, text));
                }
            }
        }

        if !stacks.is_empty() {
            config.container = TraefikContainer::from_stack(&stacks, service)?;
        }
        config.container.search_dirs =
            if names.is_empty() { vec![std::env::current_dir()?] } else { search_dirs };
        config.container.command.extend_from_slice(flags);

        for (file, text) in others {
            config.add_file(&file, &text)?;
        }
        config.choose_static_options()?;
        config.follow_references()?;
        config.dynamic_files.push(std::mem::take(&mut config.dynamic_options_of_static_file));
        Ok(config)
    }

    fn add_file(&mut self, file: &FileSource, text: &str) -> CliResult {
        let path = file.path();
        if self.paths.iter().any(|known| known == path) {
            return Ok(());
        }
        self.paths.push(path.to_owned());

        let document = self.expand_variables(text).and_then(|text| parse_document(path, &text));
        let document =
            document.map_err(|reason| format!("cannot parse {}: {reason}", path.display()))?;
        let mut options = Options::from_document(&document);

        let is_acme_store = options
            .list_children("")
            .iter()
            .any(|resolver| options.is_on(&format!("{resolver}.account")));
        if is_acme_store {
            self.acme_stores.extend(options.take_children(""));
            return Ok(());
        }

        let is_dynamic = |key: &str| {
            key.split('.').next().is_some_and(|section| DYNAMIC_SECTIONS.contains(&section))
        };
        let (dynamic, rest) = options.0.into_iter().partition(|(key, _)| is_dynamic(key));
        let dynamic = Options(dynamic);
        let rest = Options(rest);

        if STATIC_SECTIONS.iter().any(|section| rest.is_on(section)) {
            if !self.static_options.0.is_empty() {
                return Err(format!(
                    "{} is a second static configuration, and Traefik has only one",
                    path.display()
                )
                .into());
            }
            self.static_options = rest;
            self.dynamic_options_of_static_file = dynamic;
        } else if dynamic.0.is_empty() && !rest.0.is_empty() {
            return Err(format!(
                "{} is neither a stack file nor a file of Traefik 2 or 3",
                path.display()
            )
            .into());
        } else {
            self.dynamic_files.push(dynamic);
        }
        Ok(())
    }

    /// A dynamic file is a Go template. Most use only `env`.
    fn expand_variables(&self, text: &str) -> Result<String, String> {
        let call = Regex::new(r#"(?m)^[ \t]*#.*|\{\{-?\s*env\s+["`](\w+)["`]\s*-?\}\}"#)
            .expect("the expression is valid");
        let mut names =
            call.captures_iter(text).filter_map(|groups| groups.get(1)).map(|name| name.as_str());
        if let Some(name) = names.find(|name| self.container.variable(name).is_none()) {
            return Err(format!("it needs the variable {name}; set it for this command"));
        }

        let expand = |groups: &Captures<'_>| {
            groups
                .get(1)
                .and_then(|name| self.container.variable(name.as_str()))
                .unwrap_or_else(|| groups[0].to_owned())
        };
        Ok(call.replace_all(text, expand).into_owned())
    }

    /// Traefik takes only the first of its file, its flags and its variables.
    fn choose_static_options(&mut self) -> CliResult {
        let mut flags = Options::from_flags(&self.container.command);
        let named = flags.take("configfile");

        if self.static_options.0.is_empty() {
            let container = &self.container;
            let mut usual = STATIC_PATHS.iter().flat_map(|path| {
                ["toml", "yaml", "yml"].map(|extension| format!("{path}.{extension}"))
            });
            let is_mounted =
                |path: &String| container.has_mount(path) || container.find_mounted(path).is_some();
            if let Some(path) = named.or_else(|| usual.find(is_mounted)) {
                let file = container.find(&path).ok_or_else(|| {
                    format!("this host lacks Traefik's file {path}; name a copy of it too")
                })?;
                self.add_file(&file, &file.read()?)?;
            }
        }

        for (noun, options) in [
            ("flags", flags),
            ("variables TRAEFIK_*", Options::from_variables(&self.container.variables)),
        ] {
            if self.static_options.0.is_empty() {
                self.static_options = options;
            } else if !options.0.is_empty() {
                self.omissions.push(format!(
                    "the {noun}: Traefik reads only the first of its static file, its flags and \
                     its variables"
                ));
            }
        }
        Ok(())
    }

    fn follow_references(&mut self) -> CliResult {
        let mut provider = self.static_options.take_section("providers.file");
        let mut paths = Vec::new();
        if let Some(path) = provider.take("directory").or_else(|| provider.take("filename")) {
            paths = self.container.list_mounts_below(&path);
            if paths.is_empty() || self.container.find_mounted(&path).is_some() {
                paths.push(path);
            }
        }

        for resolver in self.static_options.list_children("certificatesresolvers") {
            let storage =
                self.static_options.take(&format!("certificatesresolvers.{resolver}.acme.storage"));
            if self.acme_stores.iter().all(|(name, _)| *name != resolver) {
                paths.push(storage.unwrap_or_else(|| "acme.json".to_owned()));
            }
        }

        for path in paths {
            let Some(source) = self.container.find(&path) else {
                self.omissions.push(format!(
                    "{path}: this host lacks it; name a copy of it, unless you have"
                ));
                continue;
            };
            for file in source.expand()? {
                self.add_file(&file, &file.read()?)?;
            }
        }
        Ok(())
    }
}

/// No error quotes the text, because it may have keys.
fn parse_document(path: &Path, text: &str) -> Result<Value, String> {
    if path.extension().is_some_and(|extension| extension == "toml") {
        toml::from_str(text).map_err(|error| {
            let offset = error.span().map_or(0, |span| span.start);
            let line = text.bytes().take(offset).filter(|byte| *byte == b'\n').count() + 1;
            format!("{} at line {line}", error.message())
        })
    } else if text.lines().any(|line| line.trim_start().starts_with("{{")) {
        Err("the only supported action of a template is env".to_owned())
    } else if text.starts_with('{') {
        serde_json::from_str(text).map_err(|error| error.to_string())
    } else {
        parse_yaml(text)
    }
}
