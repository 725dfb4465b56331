//! State that all commands share: the API client and the user's configuration.

use crate::command_line::{BooleanFlag as _, csv};
use crate::error::{CliError, CliResult};
use crate::output::{print_line, unless_stdout_closed, warn};
use crate::suggestion::did_you_mean;
use futures_util::StreamExt as _;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::path::PathBuf;
use swarm_client::{
    ApiVersion, Client, ClientError, ClientOptions, ConfigFile, ConnectFlags, Environment,
    RequestBuilder, Transport, config_dir, context_name, resolve,
};
use swarm_types::{Node, RegistryAuth, SwarmInfo};

pub(crate) use swarm_console::response::{SwarmSection, decode};

/// The global flags.
#[derive(clap::Args, Debug, Clone, Default)]
pub(crate) struct GlobalFlags {
    /// Location of client config files (default "~/.docker")
    #[arg(long, value_name = "string")]
    pub(crate) config: Option<PathBuf>,
    /// Daemon socket to connect to
    #[arg(short = 'H', long, value_name = "list")]
    host: Vec<String>,
    /// Name of the context to use to connect to the daemon (overrides DOCKER_HOST env var and
    /// default context set with "docker context use")
    #[arg(short = 'c', long, value_name = "string")]
    pub(crate) context: Option<String>,
    /// Set the logging level ("debug", "info", "warn", "error", "fatal") (default "info")
    #[arg(short = 'l', long, value_name = "string")]
    log_level: Option<String>,
    /// Use TLS; implied by --tlsverify
    #[arg(long, boolean_flag())]
    tls: Option<bool>,
    /// Trust certs signed only by this CA (default "~/.docker/ca.pem")
    #[arg(long = "tlscacert", value_name = "string")]
    tls_ca_cert: Option<PathBuf>,
    /// Path to TLS certificate file (default "~/.docker/cert.pem")
    #[arg(long = "tlscert", value_name = "string")]
    tls_cert: Option<PathBuf>,
    /// Path to TLS key file (default "~/.docker/key.pem")
    #[arg(long = "tlskey", value_name = "string")]
    tls_key: Option<PathBuf>,
    /// Use TLS and verify the remote
    #[arg(long = "tlsverify", boolean_flag())]
    tls_verify: Option<bool>,
}

pub(crate) struct Cli {
    pub(crate) api: Api,
    /// From `config.json`.
    pub(crate) config: ConfigFile,
    /// Holds `config.json` and the contexts.
    pub(crate) config_dir: PathBuf,
    /// Name of the Docker context in use.
    pub(crate) context: String,
    /// The `host:port` of an endpoint with TLS.
    pub(crate) tls_address: Option<String>,
}

impl Cli {
    /// Loads the configuration and resolves the endpoint. The first request opens the connection.
    pub(crate) fn open(globals: &GlobalFlags) -> CliResult<Self> {
        let levels = ["trace", "debug", "info", "warn", "warning", "error", "fatal", "panic"];
        if let Some(level) = &globals.log_level
            && !levels.contains(&level.to_lowercase().as_str())
        {
            return Err(CliError::new(format!("unable to parse logging level: {level}")));
        }

        let environment = Environment::from_process();
        let dir = config_dir(globals.config.as_deref(), &environment);
        // An invalid file must not prevent access to the cluster.
        let config = ConfigFile::load(&dir).unwrap_or_else(|error| {
            warn(&format!("WARNING: {error}"));
            ConfigFile::default()
        });

        let flags = ConnectFlags {
            hosts: globals.host.clone(),
            context: globals.context.clone(),
            tls: globals.tls.unwrap_or_default(),
            tls_verify: globals.tls_verify,
            tls_ca_cert: globals.tls_ca_cert.clone(),
            tls_cert: globals.tls_cert.clone(),
            tls_key: globals.tls_key.clone(),
        };
        let endpoint = resolve(&flags, &environment, &config, &dir)
            .map_err(|e| CliError::new(e.to_string()))?;
        let tls_address = match &endpoint.transport {
            Transport::Tcp { host, port, tls: Some(_) } if host.contains(':') => {
                Some(format!("[{host}]:{port}"))
            }
            Transport::Tcp { host, port, tls: Some(_) } => Some(format!("{host}:{port}")),
            _ => None,
        };

        let version = environment
            .get("DOCKER_API_VERSION")
            .map(str::parse::<ApiVersion>)
            .transpose()
            .map_err(|e| CliError::new(e.to_string()))?;

        let mut headers = config.http_headers.clone();
        if let Some(text) = environment.get("DOCKER_CUSTOM_HEADERS") {
            let custom = parse_custom_headers(text, &endpoint.transport)
                .map_err(|error| error.context("DOCKER_CUSTOM_HEADERS"))?;
            headers.retain(|name, _| {
                !custom.iter().any(|(other, _)| name.eq_ignore_ascii_case(other))
            });
            headers.extend(custom);
        }

        let client = Client::with_options(
            endpoint,
            ClientOptions { version, headers: headers.into_iter().collect() },
        );
        let context = context_name(&flags, &environment, &config).to_owned();
        Ok(Self {
            tls_address,
            api: Api { client, version_pinned: version.is_some() },
            context,
            config,
            config_dir: dir,
        })
    }

    /// Returns the same configuration with another daemon.
    pub(crate) fn with_client(&self, client: Client) -> Self {
        Self {
            api: Api::new(client),
            config: self.config.clone(),
            config_dir: self.config_dir.clone(),
            context: self.context.clone(),
            tls_address: None,
        }
    }
}

/// Only a verified TLS server gets a token. An error never repeats the text.
fn parse_custom_headers(text: &str, transport: &Transport) -> CliResult<Vec<(String, String)>> {
    let mut headers = Vec::new();
    for field in csv::fields(text)? {
        let (name, value) = field
            .split_once('=')
            .ok_or("expected NAME=VALUE, as in \"Authorization=Bearer TOKEN\"")?;
        let name = name.trim();

        if name.eq_ignore_ascii_case("authorization") {
            match transport {
                Transport::Tcp { tls: Some(tls), .. } if !tls.skip_verify => {}
                Transport::Tcp { .. } => {
                    return Err(
                        "a token needs verified TLS; use a context with the CA, or --tlsverify"
                            .into(),
                    );
                }
                Transport::Unix { .. } | Transport::Ssh(_) => continue,
            }
        }

        headers.push((name.to_owned(), value.to_owned()));
    }
    Ok(headers)
}

/// Sends requests to the daemon. Errors carry the daemon's message.
pub(crate) struct Api {
    client: Client,
    /// Whether `DOCKER_API_VERSION` is set.
    version_pinned: bool,
}

impl Api {
    pub(crate) fn new(client: Client) -> Self {
        Self { client, version_pinned: false }
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> CliResult<T> {
        decode(&self.send(self.client.get(path), path).await?.bytes().await?)
    }

    /// Like [`Api::get`], with registry credentials. Returns `None` for null and for each of the
    /// `statuses`.
    pub(crate) async fn find_with_auth<T: DeserializeOwned>(
        &self,
        path: &str,
        auth: Option<&RegistryAuth>,
        statuses: &[u16],
    ) -> CliResult<Option<T>> {
        match authorized(self.client.get(path), auth).send().await {
            Ok(response) => decode(&response.bytes().await?),
            Err(error)
                if error.status().is_some_and(|status| statuses.contains(&status.as_u16())) =>
            {
                Ok(None)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the raw response body.
    pub(crate) async fn get_text(&self, path: &str) -> CliResult<String> {
        Ok(self.send(self.client.get(path), path).await?.text().await?)
    }

    pub(crate) async fn get_stream(&self, path: &str) -> CliResult<swarm_client::BodyStream> {
        Ok(self.client.get(path).send().await?.stream())
    }

    /// Passes each line of a stream to `print`, until the stream ends or the reader closes standard
    /// output.
    pub(crate) async fn for_each_line(
        &self,
        path: &str,
        print: impl Fn(&str) -> CliResult,
    ) -> CliResult {
        let mut stream = self.get_stream(path).await?;
        let mut buffer = Vec::new();

        while let Some(chunk) = unless_stdout_closed(stream.next()).await? {
            buffer.extend_from_slice(&chunk?);

            // An incomplete last line stays in the buffer until the next chunk.
            let end = buffer.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
            String::from_utf8_lossy(&buffer[..end])
                .lines()
                .map(str::trim)
                .filter(|line| !line.is_empty())
                .try_for_each(&print)?;
            buffer.drain(..end);
        }
        Ok(())
    }

    /// Like [`Api::get_text`], but returns `None` on 404.
    pub(crate) async fn find_text(&self, path: &str) -> CliResult<Option<String>> {
        match self.client.get(path).send().await {
            Ok(response) => Ok(Some(response.text().await?)),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Like [`Api::find_text`], but also returns `None` on 403.
    pub(crate) async fn find_permitted_text(&self, path: &str) -> CliResult<Option<String>> {
        match self.client.get(path).send().await {
            Ok(response) => Ok(Some(response.text().await?)),
            Err(error)
                if error.status().is_some_and(|status| matches!(status.as_u16(), 403 | 404)) =>
            {
                Ok(None)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Like [`Api::get`], but returns `None` on 404.
    pub(crate) async fn find<T: DeserializeOwned>(&self, path: &str) -> CliResult<Option<T>> {
        self.find_text(path).await?.map(|text| decode(text.as_bytes())).transpose()
    }

    /// Posts JSON and decodes the response.
    ///
    /// The path has no API version unless the user pinned one. The agent advertises the version of
    /// its engine, but the cluster supports newer fields, which a request with that version would
    /// lose.
    pub(crate) async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> CliResult<T> {
        self.post_with_auth(path, body, None).await
    }

    /// Like [`Api::post`], with registry credentials.
    pub(crate) async fn post_with_auth<T>(
        &self,
        path: &str,
        body: &impl Serialize,
        auth: Option<&RegistryAuth>,
    ) -> CliResult<T>
    where
        T: DeserializeOwned,
    {
        let request = authorized(self.client.post(path), auth).json(body);
        let request = if self.version_pinned { request } else { request.unversioned() };
        Ok(request.fetch().await?)
    }

    /// Posts JSON and prints the warnings of the response.
    pub(crate) async fn post_and_warn(&self, path: &str, body: &impl Serialize) -> CliResult {
        let response: serde_json::Value = self.post(path, body).await?;

        let warnings = response["Warnings"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(serde_json::Value::as_str);
        warnings.for_each(|warning| warn(&format!("WARNING: {warning}")));
        Ok(())
    }

    /// Posts an optional JSON body and discards the response body.
    pub(crate) async fn post_empty(&self, path: &str, body: Option<&impl Serialize>) -> CliResult {
        Ok(with_body(self.client.post(path), body).finish().await?)
    }

    /// Posts no body and streams the response body.
    pub(crate) async fn post_stream(&self, path: &str) -> CliResult<swarm_client::BodyStream> {
        Ok(self.client.post(path).send().await?.stream())
    }

    pub(crate) async fn post_with_query<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, &str)],
        body: &impl Serialize,
    ) -> CliResult<T> {
        Ok(self.client.post(path).queries(query.iter().copied()).json(body).fetch().await?)
    }

    /// Posts binary data and decodes the response.
    pub(crate) async fn post_bytes<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, &str)],
        body: Vec<u8>,
    ) -> CliResult<T> {
        let request = self.client.post(path).queries(query.iter().copied());
        Ok(request.body("application/octet-stream", body).fetch().await?)
    }

    pub(crate) async fn delete(&self, path: &str) -> CliResult {
        Ok(self.send(self.client.delete(path), path).await?.bytes().await.map(drop)?)
    }

    /// Deletes each object and prints its name. Continues after errors.
    pub(crate) async fn delete_each(
        &self,
        names: &[String],
        path_of: impl Fn(&str) -> String,
    ) -> CliResult {
        let mut failures = Vec::new();
        for name in names {
            match self.delete(&path_of(name)).await {
                Ok(()) => print_line(name)?,
                Err(failure) => failures.push(failure),
            }
        }
        CliError::join(failures)
    }

    /// Sends a request. If `path` names a service or a node that does not exist, the error suggests
    /// similar names.
    async fn send(&self, request: RequestBuilder, path: &str) -> CliResult<swarm_client::Response> {
        let object = path.split('?').next().and_then(|path| path.rsplit_once('/'));
        match (request.send().await, object) {
            (Err(error), Some((collection @ ("/services" | "/nodes"), name)))
                if error.is_not_found() =>
            {
                let suggestion = self.suggest_name(&[collection], name).await;
                Err(CliError::new(format!("{}{suggestion}", CliError::from(error))))
            }
            (Err(error), _)
                if path.starts_with("/swarm/stacks/") || path.starts_with("/swarm/services/") =>
            {
                Err(explain_missing_endpoint(error))
            }
            (response, _) => Ok(response?),
        }
    }

    /// Suggests names from `collections`, such as `/services`. A failed request only omits
    /// suggestions, because the caller has its own error.
    pub(crate) async fn suggest_name(&self, collections: &[&str], typed: &str) -> String {
        let mut objects = Vec::new();
        for collection in collections {
            let listed = self.client.get(collection).fetch::<Vec<serde_json::Value>>().await;
            objects.extend(listed.unwrap_or_default());
        }

        let names = objects
            .iter()
            .flat_map(|object| [&object["Spec"]["Name"], &object["Description"]["Hostname"]]);
        did_you_mean("", typed, names.filter_map(serde_json::Value::as_str))
    }

    /// Whether the daemon may serve cluster objects. Unlike [`Api::swarm_info`], this works while
    /// dockerd is down.
    pub(crate) async fn is_manager(&self) -> CliResult<bool> {
        Ok(self.client.ping().await?.swarm == "active/manager")
    }

    pub(crate) async fn swarm_info(&self) -> CliResult<SwarmInfo> {
        Ok(self.get::<SwarmSection>("/info").await?.swarm)
    }

    /// Replaces `self` with the id of the daemon's node. Other references are returned unchanged.
    pub(crate) async fn resolve_self(&self, name_or_id: &str) -> CliResult<String> {
        if name_or_id != "self" {
            return Ok(name_or_id.to_owned());
        }

        let info = self.swarm_info().await?;
        if info.node_id.is_empty() {
            // A manager-only request fails with the daemon's explanation of why this host has no
            // node id.
            let _: Vec<Node> = self.get("/nodes").await?;
            return Err("node ID not found in /info".into());
        }
        Ok(info.node_id)
    }

    /// Returns the negotiated API version, or the newest if the daemon is unreachable.
    pub(crate) async fn version(&self) -> ApiVersion {
        self.client.version().await.unwrap_or(swarm_client::NEWEST_API_VERSION)
    }

    /// For raw connections, upgrades and streamed request bodies.
    pub(crate) fn client(&self) -> &Client {
        &self.client
    }
}

/// Replaces dockerd's response to a path that only the agent serves.
pub(crate) fn explain_missing_endpoint(error: ClientError) -> CliError {
    match error {
        ClientError::Api(error) if error.message == "page not found" => {
            "this command needs swarm-agent, but the daemon is a Docker engine: check \
             DOCKER_HOST, or use the docker CLI"
                .into()
        }
        error => error.into(),
    }
}

fn authorized(request: RequestBuilder, auth: Option<&RegistryAuth>) -> RequestBuilder {
    match auth {
        Some(auth) => request.header("X-Registry-Auth", auth.header()),
        None => request,
    }
}

fn with_body(request: RequestBuilder, body: Option<&impl Serialize>) -> RequestBuilder {
    match body {
        Some(body) => request.json(body),
        None => request,
    }
}
