//! What the gateway knows of the engine behind it.

use super::version::{NEWEST, OLDEST};
use crate::{
    backend::{self, BackendError, BufferedResponse, Endpoint},
    chain,
};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, header};
use http_body_util::Full;
use hyper::client::conn::http1;
use std::{
    sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
    time::Duration,
};
use swarm_types::ApiVersion;
use tokio::{
    sync::{Mutex, watch},
    time::{sleep, timeout},
};

/// How long the engine may take to say what it is.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Between two attempts to learn what an engine is that does not answer.
const PROBE_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Bytes of `/version` at most.
const VERSION_BYTES_MAX: usize = 1 << 20;

pub(crate) const API_VERSION: HeaderName = HeaderName::from_static("api-version");
const BUILDER_VERSION: HeaderName = HeaderName::from_static("builder-version");
const EXPERIMENTAL: HeaderName = HeaderName::from_static("docker-experimental");
const OS_TYPE: HeaderName = HeaderName::from_static("ostype");

/// What an engine says of itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EngineInfo {
    /// The newest API version it speaks that the gateway speaks too.
    pub newest: ApiVersion,
    /// The oldest one.
    pub oldest: ApiVersion,
    /// Its `Server` header.
    server: HeaderValue,
    /// Headers it answers a ping with, of those that clients look at.
    ping: Vec<(HeaderName, HeaderValue)>,
}

impl Default for EngineInfo {
    /// What is answered while no engine has ever answered us.
    fn default() -> Self {
        Self {
            newest: NEWEST,
            oldest: OLDEST,
            server: HeaderValue::from_static(concat!("Swarm/", env!("CARGO_PKG_VERSION"), " (linux)")),
            ping: vec![(EXPERIMENTAL, HeaderValue::from_static("false")), (OS_TYPE, HeaderValue::from_static("linux"))],
        }
    }
}

impl EngineInfo {
    fn from_responses(ping: &HeaderMap, version: &Bytes) -> Self {
        let version: serde_json::Value = serde_json::from_slice(version).unwrap_or_default();
        let field = |name: &str| version.get(name).and_then(serde_json::Value::as_str).and_then(ApiVersion::parse_lenient);
        let from_ping = || ping.get(API_VERSION).and_then(|value| value.to_str().ok()).and_then(ApiVersion::parse_lenient);
        let newest = field("ApiVersion").or_else(from_ping).unwrap_or(OLDEST).min(NEWEST);
        let kept = [EXPERIMENTAL, OS_TYPE, BUILDER_VERSION];
        Self {
            newest,
            oldest: field("MinAPIVersion").unwrap_or(OLDEST).min(newest),
            server: ping.get(header::SERVER).cloned().unwrap_or_else(|| Self::default().server),
            ping: kept.into_iter().filter_map(|name| Some((name.clone(), ping.get(&name)?.clone()))).collect(),
        }
    }

    /// Adds the headers that every answer has, where the answer has none of its own.
    pub(crate) fn add_default_headers(&self, headers: &mut HeaderMap) {
        let version = HeaderValue::try_from(self.newest.to_string()).expect("digits and a dot are a header value");
        headers.entry(API_VERSION).or_insert(version);
        headers.entry(header::SERVER).or_insert_with(|| self.server.clone());
        for (name, value) in self.ping.iter().filter(|(name, _)| *name != BUILDER_VERSION) {
            headers.entry(name).or_insert_with(|| value.clone());
        }
    }

    /// The builder that the engine prefers, for answers to a ping.
    pub(crate) fn builder(&self) -> Option<(HeaderName, HeaderValue)> {
        self.ping.iter().find(|(name, _)| *name == BUILDER_VERSION).cloned()
    }
}

/// The engine behind the gateway. Its facts are learned on the first need and forgotten when it goes away, which an idle
/// connection tells at once: another version may come back.
#[derive(Debug)]
pub struct Engine {
    endpoint: Endpoint,
    cache: RwLock<InfoCache>,
    probe_lock: Mutex<()>,
    /// Counts the times that the engine went away.
    disconnects: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct InfoCache {
    /// What holds for the engine that runs.
    current: Option<LiveEngine>,
    /// What held for the last one.
    last: Arc<EngineInfo>,
    /// Tells one acquaintance from the next.
    epoch: u64,
}

#[derive(Debug)]
struct LiveEngine {
    info: Arc<EngineInfo>,
    /// Idles until the engine goes away; its end is how we hear of that.
    _idle: http1::SendRequest<Full<Bytes>>,
}

impl Engine {
    /// The engine at this address. Nothing is asked yet.
    #[must_use]
    pub fn new(endpoint: Endpoint) -> Arc<Self> {
        Arc::new(Self { endpoint, cache: RwLock::default(), probe_lock: Mutex::default(), disconnects: watch::Sender::new(0) })
    }

    /// Where it answers.
    pub(crate) fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// Changes each time the engine went away.
    #[must_use]
    pub fn disconnects(&self) -> watch::Receiver<u64> {
        self.disconnects.subscribe()
    }

    /// What it says of itself, or said last.
    pub(crate) fn last_info(&self) -> Arc<EngineInfo> {
        let cache = self.read();
        Arc::clone(cache.current.as_ref().map_or(&cache.last, |current| &current.info))
    }

    /// What it says of itself, asked if need be.
    pub(crate) async fn info(self: &Arc<Self>) -> Result<Arc<EngineInfo>, BackendError> {
        if let Some(info) = self.current() {
            return Ok(info);
        }
        let _one_at_a_time = self.probe_lock.lock().await;
        if let Some(info) = self.current() {
            return Ok(info);
        }
        let timed_out = |_| BackendError::Timeout { endpoint: self.endpoint.clone(), after: PROBE_TIMEOUT };
        let info = timeout(PROBE_TIMEOUT, self.probe()).await.map_err(timed_out)??;
        tracing::info!(endpoint = %self.endpoint, api = %info.newest, "the engine answers");
        Ok(info)
    }

    /// Keeps the facts known, so that also answers which do not need the engine carry its version. Runs until dropped.
    pub async fn watch_version(self: Arc<Self>) {
        let mut disconnects = self.disconnects();
        loop {
            disconnects.borrow_and_update();
            match self.info().await {
                Ok(_) => {
                    if disconnects.changed().await.is_err() {
                        return;
                    }
                }
                Err(error) => {
                    tracing::debug!(error = %chain(&error), "the engine does not answer yet");
                    sleep(PROBE_RETRY_INTERVAL).await;
                }
            }
        }
    }

    fn current(&self) -> Option<Arc<EngineInfo>> {
        self.read().current.as_ref().map(|current| Arc::clone(&current.info))
    }

    async fn probe(self: &Arc<Self>) -> Result<Arc<EngineInfo>, BackendError> {
        let epoch = {
            let mut cache = self.write();
            cache.epoch += 1;
            cache.epoch
        };
        let engine = Arc::downgrade(self);
        let invalidate = move || {
            if let Some(engine) = engine.upgrade() {
                engine.invalidate(epoch);
            }
        };
        let mut sender = backend::open::<Full<Bytes>>(&self.endpoint, invalidate).await?;
        let ping = self.fetch(&mut sender, "/_ping").await?;
        let version = self.fetch(&mut sender, "/version").await?;
        let info = Arc::new(EngineInfo::from_responses(&ping.headers, &version.body));
        let is_closed = sender.is_closed();
        {
            let mut cache = self.write();
            cache.last = Arc::clone(&info);
            cache.current = Some(LiveEngine { info: Arc::clone(&info), _idle: sender });
        }
        if is_closed {
            // Its end was noticed before there was anything to forget.
            self.invalidate(epoch);
        }
        Ok(info)
    }

    async fn fetch(&self, sender: &mut http1::SendRequest<Full<Bytes>>, path: &str) -> Result<BufferedResponse, BackendError> {
        let broken = |source: hyper::Error| BackendError::broken(&self.endpoint, source);
        let request = Request::builder().method(Method::GET).uri(path).header(header::HOST, "docker");
        let request = request.body(Full::default()).expect("the paths are constants");
        sender.ready().await.map_err(broken)?;
        let response = sender.send_request(request).await.map_err(broken)?;
        backend::collect(&self.endpoint, response, VERSION_BYTES_MAX).await
    }

    /// Forgets what holds for an engine that went away, unless another one was met since.
    fn invalidate(&self, epoch: u64) {
        let previous = {
            let mut cache = self.write();
            if cache.epoch == epoch { cache.current.take() } else { None }
        };
        if previous.is_some() {
            tracing::info!(endpoint = %self.endpoint, "the engine went away");
            self.disconnects.send_modify(|count| *count += 1);
        }
    }

    /// Looks at an answer's headers: another engine may be speaking.
    pub(crate) fn detect_replacement(&self, headers: &HeaderMap) {
        let Some(server) = headers.get(header::SERVER) else {
            return;
        };
        if self.current().is_some_and(|info| info.server != *server) {
            let epoch = self.read().epoch;
            self.invalidate(epoch);
        }
    }

    fn read(&self) -> RwLockReadGuard<'_, InfoCache> {
        // A poisoned lock still holds whole facts: they are replaced in single assignments.
        self.cache.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, InfoCache> {
        self.cache.write().unwrap_or_else(PoisonError::into_inner)
    }
}
