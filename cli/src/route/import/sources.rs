//! Reads the named files and those that they refer to. The content of a file tells its kind.
//!
//! A file that is not Traefik's is skipped and named. A broken file of Traefik fails the import.

use super::{
    container::{FileSource, TraefikContainer, list_folder},
    exposure::HttpsRouters,
    file_kind::{
        DYNAMIC_SECTIONS, FileKind, has_traefik_heading, is_broken_traefik_stack, is_stack_file,
        is_unrelated_stack, list_services, list_traefik_services,
    },
    options::{Options, parse_yaml},
    stack::load_stack,
};
use crate::error::CliResult;
use regex_lite::{Captures, Regex};
use serde_json::Value;
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};
use swarm_compose::{Source, clean_path};

const FOREIGN: &str = "it has no section of Traefik 2 or 3";
const OTHER_STACK: &str = "it is a stack file that no argument names";
const FOREIGN_STACK: &str = "it is a stack file without Traefik's service";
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
    is_static_file_named: bool,
    /// The accounts and certificates in `acme.json`, with the name of each resolver.
    pub(super) acme_stores: Vec<(String, Options)>,
    pub(super) paths: Vec<PathBuf>,
    /// The parts that the import leaves out, each with the reason.
    pub(super) omissions: Vec<String>,
    pub(super) https_routers: HttpsRouters,
    /// What Traefik refuses and the proxy may serve, each with the remedy.
    pub(super) exposures: Vec<String>,
    /// The files that are not Traefik's, each with the reason.
    pub(super) skipped: Vec<String>,
}

/// The reason why the import reads a file.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// The operator names the file.
    Argument,
    /// The operator names its folder.
    ArgumentFolder,
    /// Traefik's configuration names it as its static file or as its `acme.json`.
    Reference,
    /// It is `providers.file.filename`.
    ProviderFile,
    /// It lies in `providers.file.directory`.
    ProviderFolder,
}

struct InputFile {
    path: PathBuf,
    origin: Origin,
    /// With replacement characters if `decoding_error` is set.
    text: String,
    decoding_error: Option<String>,
}

impl TraefikConfig {
    /// The first argument that starts with `--` and all later ones are Traefik's flags.
    pub(super) fn load(args: &[String], service: Option<&str>) -> CliResult<Self> {
        let first_flag = args.iter().position(|arg| arg.starts_with("--")).unwrap_or(args.len());
        let (names, flags) = args.split_at(first_flag);

        let mut config = Self::default();
        let mut files = Vec::new();
        for name in names {
            let source = FileSource::Host(clean_path(&std::path::absolute(name)?));
            files.extend(config.read_files(&source, Origin::Argument)?);
        }
        let search_dirs = Vec::from_iter(files.iter().map(InputFile::dir));

        let (stacks, others): (Vec<_>, Vec<_>) =
            files.into_iter().partition(|file| is_stack_file(&file.text));
        config.add_stacks(stacks, service)?;
        config.container.search_dirs =
            if names.is_empty() { vec![std::env::current_dir()?] } else { search_dirs };
        config.container.command.extend_from_slice(flags);

        for file in others {
            config.add_file(&file)?;
        }
        if config.paths.is_empty() && flags.is_empty() {
            let reasons = [config.skipped, config.omissions].concat();
            let lines = String::from_iter(reasons.iter().map(|reason| format!("\n  {reason}")));
            return Err(format!(
                "the arguments name neither Traefik's stack file nor a file of Traefik 2 or \
                 3{lines}"
            )
            .into());
        }

        config.choose_static_options()?;
        config.follow_references()?;
        config.dynamic_files.push(std::mem::take(&mut config.dynamic_options_of_static_file));
        Ok(config)
    }

    /// Reads a file, or the files of a folder. Only a file that was found in a folder may be
    /// unreadable.
    fn read_files(&mut self, source: &FileSource, origin: Origin) -> CliResult<Vec<InputFile>> {
        let (sources, origin) = match origin {
            _ if !source.is_folder() => (vec![Ok(source.clone())], origin),
            Origin::Argument | Origin::Reference => {
                (list_folder(source.path())?, Origin::ArgumentFolder)
            }
            _ => (list_folder(source.path())?, Origin::ProviderFolder),
        };

        let mut files = Vec::new();
        for source in sources {
            match source.and_then(|source| InputFile::read(&source, origin)) {
                Ok(file) => files.push(file),
                Err(reason) if origin.is_folder() => {
                    let omission = format!("{reason}; if it is Traefik's, name a copy of it too");
                    if !self.omissions.contains(&omission) {
                        self.omissions.push(omission);
                    }
                }
                Err(reason) => return Err(reason.into()),
            }
        }
        Ok(files)
    }

    /// Merges the stack files that the operator names. Without one, it merges those of the named
    /// folders that define Traefik's service.
    fn add_stacks(&mut self, files: Vec<InputFile>, service: Option<&str>) -> CliResult {
        let has_named = files.iter().any(|file| file.origin == Origin::Argument);
        let candidates = files.iter().filter(|file| !has_named || file.origin == Origin::Argument);
        let traefik_services = match service {
            Some(name) => BTreeSet::from([name.to_owned()]),
            None => candidates.flat_map(|file| list_traefik_services(&file.text)).collect(),
        };
        let is_merged = |file: &InputFile| {
            if has_named {
                // The shell names another project's file too, for `stack.yml rules/*`.
                return file.origin == Origin::Argument
                    && !is_unrelated_stack(&file.text, &traefik_services);
            }
            is_broken_traefik_stack(&file.text)
                || !list_services(&file.text).is_disjoint(&traefik_services)
        };
        let (merged, others): (Vec<_>, Vec<_>) = files.into_iter().partition(is_merged);

        if !merged.is_empty() {
            let sources = merged.iter().map(InputFile::to_source).collect::<Result<Vec<_>, _>>()?;
            let stack = load_stack(&sources, &mut self.skipped)?;
            match TraefikContainer::find_services(&stack, service)[..] {
                [found] => {
                    self.container = TraefikContainer::from_service(found, &stack)?;
                    self.paths.extend(merged.into_iter().map(|file| file.path));
                }
                [] if traefik_services.is_empty() => {
                    merged.iter().for_each(|file| self.skip(&file.path, FOREIGN_STACK));
                }
                _ => {
                    return Err(format!(
                        "{} does not have exactly one service that runs Traefik; name it with \
                         --service",
                        sources[0].name
                    )
                    .into());
                }
            }
        }

        for file in others {
            let is_passed_over = has_named && file.origin != Origin::Argument;
            self.skip(&file.path, if is_passed_over { OTHER_STACK } else { FOREIGN_STACK });
        }
        Ok(())
    }

    fn add_file(&mut self, file: &InputFile) -> CliResult {
        let path = &file.path;
        if self.paths.contains(path) {
            return Ok(());
        }

        if file.origin.is_folder() && is_stack_file(&file.text) {
            self.skip(path, OTHER_STACK);
            return Ok(());
        }

        let document = match self.parse_file(file) {
            Ok(document) => document,
            // The operator or the configuration that names a file takes it for Traefik's.
            Err(reason) if !file.origin.is_folder() || has_traefik_heading(&file.text) => {
                return Err(format!("cannot parse {}: {reason}", path.display()).into());
            }
            Err(_) => {
                self.skip(path, "it does not parse, and has no section of Traefik");
                return Ok(());
            }
        };

        let is_dynamic = |key: &str| {
            key.split('.').next().is_some_and(|section| DYNAMIC_SECTIONS.contains(&section))
        };
        let mut options = Options::from_document(&document);
        let (dynamic, rest) = options.0.clone().into_iter().partition(|(key, _)| is_dynamic(key));
        let (dynamic, rest) = (Options(dynamic), Options(rest));

        let is_in_provider = matches!(file.origin, Origin::ProviderFile | Origin::ProviderFolder);
        let is_in_dynamic_folder = file.origin.is_folder() && self.is_static_file_named;
        match FileKind::of(&document, &file.text) {
            FileKind::AcmeStore => self.acme_stores.extend(options.take_children("")),
            FileKind::Dynamic => self.dynamic_files.push(dynamic),
            FileKind::Static if is_in_provider || is_in_dynamic_folder => {
                self.omissions.push(format!(
                    "the static options in {}: Traefik ignores them in a dynamic file",
                    path.display()
                ));
                self.dynamic_files.push(dynamic);
            }
            FileKind::Static if !self.static_options.0.is_empty() => {
                return Err(format!(
                    "{} is a second static configuration, and Traefik has only one",
                    path.display()
                )
                .into());
            }
            FileKind::Static => {
                self.is_static_file_named = file.origin == Origin::Argument;
                self.static_options = rest;
                self.dynamic_options_of_static_file = dynamic;
            }
            FileKind::Version1 if !is_in_provider => {
                return Err(format!("{} is a file of Traefik 1", path.display()).into());
            }
            FileKind::Misplaced => {
                let fault =
                    format!("{}: its routers or middlewares are outside of http", path.display());
                if !is_in_provider {
                    return Err(fault.into());
                }
                self.omissions.push(format!("{fault}, so Traefik ignores them too"));
            }
            FileKind::Foreign if file.origin == Origin::Reference => {
                return Err(format!("{} is no file of Traefik 2 or 3", path.display()).into());
            }
            FileKind::Version1 | FileKind::Foreign => {
                self.skip(path, FOREIGN);
                return Ok(());
            }
        }

        self.paths.push(path.clone());
        Ok(())
    }

    /// A file can be found twice, and keeps its first verdict.
    fn skip(&mut self, path: &Path, reason: &str) {
        let start = format!("{}: ", path.display());
        let is_known = self.paths.iter().any(|known| known == path)
            || self.skipped.iter().any(|line| line.starts_with(&start));
        if !is_known {
            self.skipped.push(format!("{start}{reason}"));
        }
    }

    fn parse_file(&self, file: &InputFile) -> Result<Value, String> {
        if let Some(reason) = &file.decoding_error {
            return Err(reason.clone());
        }

        parse_document(&file.path, &self.expand_variables(&file.text)?)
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
                self.add_file(&InputFile::read(&file, Origin::Reference)?)?;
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
        let location = match provider.take("directory") {
            Some(dir) => Some((dir, Origin::ProviderFolder)),
            None => provider.take("filename").map(|file| (file, Origin::ProviderFile)),
        };
        if let Some((path, origin)) = location {
            let mounts = self.container.list_mounts_below(&path);
            paths.extend(mounts.into_iter().map(|mount| (mount, origin)));
            if paths.is_empty() || self.container.find_mounted(&path).is_some() {
                paths.push((path, origin));
            }
        }

        for resolver in self.static_options.list_children("certificatesresolvers") {
            let storage =
                self.static_options.take(&format!("certificatesresolvers.{resolver}.acme.storage"));
            if self.acme_stores.iter().all(|(name, _)| *name != resolver) {
                paths.push((storage.unwrap_or_else(|| "acme.json".to_owned()), Origin::Reference));
            }
        }

        for (path, origin) in paths {
            let Some(source) = self.container.find(&path) else {
                self.omissions.push(format!(
                    "{path}: this host lacks it; name a copy of it, unless you have"
                ));
                continue;
            };
            for file in self.read_files(&source, origin)? {
                self.add_file(&file)?;
            }
        }
        Ok(())
    }
}

impl Origin {
    fn is_folder(self) -> bool {
        matches!(self, Self::ArgumentFolder | Self::ProviderFolder)
    }
}

impl InputFile {
    fn read(source: &FileSource, origin: Origin) -> Result<Self, String> {
        let bytes = source.read_bytes()?;
        let (text, decoding_error) = match swarm_text::decode(&bytes) {
            Ok(text) => (text, None),
            Err(error) => (swarm_text::decode_lossy(&bytes), Some(error.to_string())),
        };

        Ok(Self { path: source.path().to_owned(), origin, text, decoding_error })
    }

    fn dir(&self) -> PathBuf {
        self.path.parent().unwrap_or(Path::new("/")).to_owned()
    }

    fn to_source(&self) -> Result<Source, String> {
        let name = self.path.display().to_string();
        match &self.decoding_error {
            Some(reason) => Err(format!("cannot read {name}: {reason}")),
            None => Ok(Source { name, dir: self.dir(), text: self.text.clone() }),
        }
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
