//! Reads and writes the Docker context of a login.
//!
//! A renewal keeps the key, and one rename replaces the certificate. A concurrent docker command
//! thus always finds a matching pair.

use super::cluster::ClusterUrl;
use crate::error::{CliError, CliResult};
use rcgen::KeyPair;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use swarm_client::{context_metadata_path, context_tls_dir, go_reason, parse_config};
use swarm_files::beneath::{Directory, LinkPolicy, OutputFile, read_input_text, real_path};
use swarm_files::ignore_not_found;
use swarm_types::access::SsoLogin;

/// Marks the contexts that a login may change.
const METADATA_KEY: &str = "SwarmLogin";

/// What a renewal needs to know of the last login.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct LoginContext {
    #[serde(skip)]
    pub(super) name: String,
    pub(super) url: String,
    /// Verifies `url`. `None` stands for the roots of this machine.
    pub(super) ca_certificate: Option<String>,
    pub(super) provider: Option<String>,
    /// The last `--stack`. Empty if the rules of all stacks count.
    #[serde(default)]
    pub(super) stack: String,
}

pub(super) struct ContextStore {
    config_dir: PathBuf,
}

impl ContextStore {
    pub(super) fn new(config_dir: PathBuf) -> Self {
        Self { config_dir }
    }

    /// Returns the context of an earlier login.
    pub(super) fn require(&self, name: &str) -> CliResult<LoginContext> {
        let metadata = read_file(&context_metadata_path(&self.config_dir, name))?;
        metadata.as_deref().and_then(parse_context).ok_or_else(|| {
            format!("context {name:?} has no login to renew; run `swarm login URL`").into()
        })
    }

    /// Returns the context of an earlier login at `url`, or else a new one that is not stored yet.
    ///
    /// Among several logins at `url`, the context `current` wins, because the command that an
    /// expired login prints names only the address.
    pub(super) fn find_or_plan(
        &self,
        url: &ClusterUrl,
        name: Option<&str>,
        current: &str,
    ) -> CliResult<LoginContext> {
        let earlier = self.list()?.into_iter().filter(|context| {
            context.url == url.to_string() && name.is_none_or(|name| name == context.name)
        });
        if let Some(context) = earlier.min_by_key(|context| context.name != current) {
            return Ok(context);
        }

        let of_host = url.host.replace('[', "ip-").replace(']', "").replace(':', "-");
        let name = name.map_or(of_host, str::to_owned);
        if !is_context_name(&name) {
            return Err(format!("{name:?} is no valid name of a context; specify --name").into());
        }
        if read_file(&context_metadata_path(&self.config_dir, &name))?.is_some() {
            return Err(format!(
                "context {name:?} exists, and is no login to {url}; specify another --name"
            )
            .into());
        }

        Ok(LoginContext {
            name,
            url: url.to_string(),
            ca_certificate: None,
            provider: None,
            stack: String::new(),
        })
    }

    fn list(&self) -> CliResult<Vec<LoginContext>> {
        let root = self.config_dir.join("contexts/meta");
        let names =
            Directory::open(&root, LinkPolicy::Protected).and_then(|root| root.sorted_names());
        let names = ignore_not_found(names).map_err(|error| file_error(&root, &error))?;

        let mut contexts = Vec::new();
        // A desktop may leave hidden files there.
        for name in names.iter().flatten().filter(|name| !name.as_encoded_bytes().starts_with(b"."))
        {
            let metadata = read_file(&root.join(name).join("meta.json"))?;
            contexts.extend(metadata.as_deref().and_then(parse_context));
        }
        Ok(contexts)
    }

    /// Replaces a key that is missing or damaged.
    pub(super) fn ensure_key(&self, name: &str) -> CliResult<KeyPair> {
        let path = context_tls_dir(&self.config_dir, name).join("key.pem");
        if let Some(Ok(key)) = read_file(&path)?.as_deref().map(KeyPair::from_pem) {
            return Ok(key);
        }

        let key = KeyPair::generate().map_err(|error| format!("cannot create a key: {error}"))?;
        write_file(&path, &key.serialize_pem())?;
        Ok(key)
    }

    /// `address` is the `host:port` of the API port.
    pub(super) fn save(
        &self,
        context: &LoginContext,
        login: &SsoLogin,
        address: &str,
    ) -> CliResult {
        let tls_dir = context_tls_dir(&self.config_dir, &context.name);
        write_file(&tls_dir.join("ca.pem"), &login.ca_certificate)?;
        write_file(&tls_dir.join("cert.pem"), &login.certificate)?;

        // This file comes last, because the context exists from then on.
        let metadata = json!({
            "Name": context.name,
            "Metadata": {"Description": "Created by swarm login", METADATA_KEY: context},
            "Endpoints": {"docker": {"Host": format!("tcp://{address}"), "SkipTLSVerify": false}},
        });
        write_file(&context_metadata_path(&self.config_dir, &context.name), &metadata.to_string())
    }

    /// Acts like `docker context use`, and keeps the other settings.
    pub(super) fn make_current(&self, name: &str) -> CliResult {
        let mut path = self.config_dir.join("config.json");
        let mut config = Map::new();
        if let Some(text) = read_file(&path)? {
            config =
                parse_config(text.as_bytes()).map_err(|error| file_error(&path, &error.into()))?;
            // The file may be a link into a repository of settings.
            path = real_path(&path, LinkPolicy::Protected)
                .map_err(|error| file_error(&path, &error))?;
        }

        let former = config.insert("currentContext".to_owned(), name.into());
        if former.is_some_and(|former| former == name) {
            return Ok(());
        }
        write_file(&path, &format!("{:#}\n", Value::Object(config)))
    }
}

/// Returns `None` for a context that no login has created.
fn parse_context(metadata: &str) -> Option<LoginContext> {
    let metadata: Value = serde_json::from_str(metadata).ok()?;
    let context = LoginContext::deserialize(&metadata["Metadata"][METADATA_KEY]).ok()?;
    Some(LoginContext { name: metadata["Name"].as_str()?.to_owned(), ..context })
}

/// Follows the rule of the docker CLI.
fn is_context_name(name: &str) -> bool {
    name != "default"
        && name.len() > 1
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "_.+-".contains(c))
}

fn read_file(path: &Path) -> CliResult<Option<String>> {
    ignore_not_found(read_input_text(path)).map_err(|error| file_error(path, &error))
}

fn write_file(path: &Path, text: &str) -> CliResult {
    let directory = path.parent().expect("each file is in the directory of the configuration");
    let write = || -> io::Result<()> {
        Directory::ensure(directory, LinkPolicy::Protected, 0o700)?;
        let output = OutputFile::create(path)?;
        output.file().write_all(text.as_bytes())?;
        output.finish()
    };
    write().map_err(|error| file_error(path, &error))
}

fn file_error(path: &Path, error: &io::Error) -> CliError {
    CliError::new(format!("{}: {}", path.display(), go_reason(error)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_client::ConfigFile;

    #[test]
    fn a_renewal_finds_the_stack_of_the_current_context() {
        let directory = tempfile::tempdir().unwrap();
        let store = ContextStore::new(directory.path().to_owned());
        let url = ClusterUrl::parse("https://swarm.test").unwrap();
        for stack in ["blog", "shop"] {
            let mut context = store.find_or_plan(&url, Some(stack), "default").unwrap();
            context.stack = stack.to_owned();
            let metadata = json!({"Name": stack, "Metadata": {METADATA_KEY: context}});
            let path = context_metadata_path(directory.path(), stack);
            write_file(&path, &metadata.to_string()).unwrap();
        }

        let renewed = ["blog", "shop"].map(|current| store.find_or_plan(&url, None, current));

        assert_eq!(renewed.map(|context| context.unwrap().stack), ["blog", "shop"]);
    }

    #[test]
    fn a_login_accepts_an_empty_configuration_file() {
        let directory = tempfile::tempdir().unwrap();
        write_file(&directory.path().join("config.json"), "").unwrap();

        let before = ConfigFile::load(directory.path()).unwrap();
        ContextStore::new(directory.path().to_owned()).make_current("prod").unwrap();

        assert_eq!(before.current_context, "");
        assert_eq!(ConfigFile::load(directory.path()).unwrap().current_context, "prod");
    }
}
