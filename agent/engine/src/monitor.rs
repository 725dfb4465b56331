//! Caches the engine's API version range and response headers, which the gateway shows to its
//! clients.

use crate::{
    negotiation::{VERSION_BYTES_MAX, VERSION_PATH, default_prefix},
    patience::PING_PATH,
};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, header};
use http_body_util::Full;
use hyper::client::conn::http1;
use std::{
    sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
    time::Duration,
};
use swarm_backend::{BackendError, BufferedResponse, Endpoint};
use swarm_engine_api::ApiRange;
use swarm_types::{ApiVersion, error_chain::chain};
use tokio::{
    sync::{Mutex, watch},
    time::{sleep, timeout},
};

/// The docker CLI gives up on a ping after two seconds.
const PROBE_WAIT_MAX: Duration = Duration::from_secs(1);
const PROBE_RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub const API_VERSION: HeaderName = HeaderName::from_static("api-version");
const BUILDER_VERSION: HeaderName = HeaderName::from_static("builder-version");
const EXPERIMENTAL: HeaderName = HeaderName::from_static("docker-experimental");
const OS_TYPE: HeaderName = HeaderName::from_static("ostype");

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EngineInfo {
    pub versions: ApiRange,
    /// The `Server` header.
    server: HeaderValue,
    /// The `/_ping` headers that clients evaluate.
    ping: Vec<(HeaderName, HeaderValue)>,
}

impl Default for EngineInfo {
    /// Applies until an engine has responded.
    fn default() -> Self {
        Self {
            versions: ApiRange::up_to(ApiVersion::NEWEST),
            server: HeaderValue::from_static(concat!(
                "Swarm/",
                env!("CARGO_PKG_VERSION"),
                " (linux)"
            )),
            ping: vec![
                (EXPERIMENTAL, HeaderValue::from_static("false")),
                (OS_TYPE, HeaderValue::from_static("linux")),
            ],
        }
    }
}

impl EngineInfo {
    fn from_responses(ping: &HeaderMap, version: &Bytes) -> Self {
        let version: serde_json::Value = serde_json::from_slice(version).unwrap_or_default();
        let from_ping = || ApiRange::up_to(version_in(ping).unwrap_or(ApiVersion::OLDEST));

        let kept = [EXPERIMENTAL, OS_TYPE, BUILDER_VERSION];
        Self {
            versions: ApiRange::of_engine(&version).unwrap_or_else(from_ping),
            server: ping.get(header::SERVER).cloned().unwrap_or_else(|| Self::default().server),
            ping: kept
                .into_iter()
                .filter_map(|name| Some((name.clone(), ping.get(&name)?.clone())))
                .collect(),
        }
    }

    /// Lowers the API version that a response of the engine names, so that the gateway accepts it.
    pub fn limit_offered_version(headers: &mut HeaderMap) {
        if let Some(of_engine) = version_in(headers) {
            headers.insert(API_VERSION, offer_header(ApiRange::up_to(of_engine)));
        }
    }

    pub fn add_default_headers(&self, headers: &mut HeaderMap) {
        headers.reserve(2 + self.ping.len());
        headers.entry(API_VERSION).or_insert_with(|| offer_header(self.versions));
        headers.entry(header::SERVER).or_insert_with(|| self.server.clone());
        for (name, value) in self.ping.iter().filter(|(name, _)| *name != BUILDER_VERSION) {
            headers.entry(name).or_insert_with(|| value.clone());
        }
    }

    pub fn builder(&self) -> Option<(HeaderName, HeaderValue)> {
        self.ping.iter().find(|(name, _)| *name == BUILDER_VERSION).cloned()
    }
}

fn version_in(headers: &HeaderMap) -> Option<ApiVersion> {
    ApiVersion::parse_lenient(headers.get(API_VERSION)?.to_str().ok()?)
}

fn offer_header(versions: ApiRange) -> HeaderValue {
    HeaderValue::try_from(versions.offered().to_string())
        .expect("digits and a dot are a header value")
}

/// Probes the engine on first use. A disconnect invalidates the cache, because another version may
/// return.
#[derive(Debug)]
pub struct Monitor {
    endpoint: Endpoint,
    cache: RwLock<InfoCache>,
    probe_lock: Arc<Mutex<()>>,
    disconnects: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct InfoCache {
    /// `None` while no engine is connected.
    current: Option<LiveEngine>,
    last: Arc<EngineInfo>,
    /// Counts the probes.
    epoch: u64,
}

#[derive(Debug)]
struct LiveEngine {
    info: Arc<EngineInfo>,
    /// The gateway detects that the engine has stopped when this idle connection closes.
    _idle: http1::SendRequest<Full<Bytes>>,
}

impl Monitor {
    /// Does not connect yet.
    pub(crate) fn new(endpoint: Endpoint) -> Arc<Self> {
        Arc::new(Self {
            endpoint,
            cache: RwLock::default(),
            probe_lock: Arc::default(),
            disconnects: watch::Sender::new(0),
        })
    }

    #[must_use]
    pub fn disconnects(&self) -> watch::Receiver<u64> {
        self.disconnects.subscribe()
    }

    /// Returns the most recent information without a probe.
    pub fn last_info(&self) -> Arc<EngineInfo> {
        let cache = self.read();
        Arc::clone(cache.current.as_ref().map_or(&cache.last, |current| &current.info))
    }

    /// Waits only briefly for a probe, for a request that must work while the engine is down or
    /// slow.
    pub fn info_or_last(self: &Arc<Self>) -> BoxFuture<'_, Arc<EngineInfo>> {
        Box::pin(async move {
            match timeout(PROBE_WAIT_MAX, self.info()).await {
                Ok(Ok(info)) => info,
                _ => self.last_info(),
            }
        })
    }

    /// Clamps the version prefix of a client's path to the engine's range.
    pub(crate) async fn prefix_for_client(
        self: &Arc<Self>,
        requested: Option<ApiVersion>,
    ) -> Result<String, BackendError> {
        let Some(requested) = requested else { return Ok(self.default_prefix()) };

        let info = self.info().await?;
        Ok(format!("/v{}", info.versions.closest(requested)))
    }

    /// The prefix of a request that names no version. Waits for no probe, so it is empty until the
    /// engine is known.
    pub(crate) fn default_prefix(&self) -> String {
        match self.current() {
            Some(info) => default_prefix(info.versions.closest(ApiVersion::NEWEST)),
            None => String::new(),
        }
    }

    /// Probes the engine if the cache is invalid. The probe outlives its caller, because the engine
    /// starts processes for each one.
    pub async fn info(self: &Arc<Self>) -> Result<Arc<EngineInfo>, BackendError> {
        if let Some(info) = self.current() {
            return Ok(info);
        }

        // Another caller may complete its probe while this one waits for the lock.
        let one_at_a_time = Arc::clone(&self.probe_lock).lock_owned().await;
        if let Some(info) = self.current() {
            return Ok(info);
        }

        let engine = Arc::clone(self);
        let probe = tokio::spawn(async move {
            let _one_at_a_time = one_at_a_time;
            engine.probe().await.inspect(|info| {
                tracing::info!(
                    endpoint = %engine.endpoint,
                    api = %info.versions.offered(),
                    "the engine responds"
                );
            })
        });
        probe.await.map_err(|error| BackendError::broken(&self.endpoint, error))?
    }

    /// Probes the engine after each disconnect, so that the gateway's own responses also carry its
    /// version. Runs until dropped.
    pub fn watch_version(self: &Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(Arc::clone(self).probe_after_disconnects())
    }

    async fn probe_after_disconnects(self: Arc<Self>) {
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
                    tracing::debug!(error = %chain(&error), "the engine does not respond yet");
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
        let mut sender = swarm_backend::open::<Full<Bytes>>(&self.endpoint, invalidate).await?;

        let ping = self.fetch_for_probe(&mut sender, PING_PATH).await?;
        self.write().last = Arc::new(EngineInfo::from_responses(&ping.headers, &Bytes::new()));
        let version = self.fetch_for_probe(&mut sender, VERSION_PATH).await?;
        let info = Arc::new(EngineInfo::from_responses(&ping.headers, &version.body));

        let is_closed = sender.is_closed();
        {
            let mut cache = self.write();
            cache.last = Arc::clone(&info);
            cache.current = Some(LiveEngine { info: Arc::clone(&info), _idle: sender });
        }
        if is_closed {
            // The close callback ran before the cache was filled.
            self.invalidate(epoch);
        }

        Ok(info)
    }

    async fn fetch_for_probe(
        &self,
        sender: &mut http1::SendRequest<Full<Bytes>>,
        path: &str,
    ) -> Result<BufferedResponse, BackendError> {
        let broken = |source: hyper::Error| BackendError::broken(&self.endpoint, source);
        let request =
            Request::builder().method(Method::GET).uri(path).header(header::HOST, "docker");
        let request = request.body(Full::default()).expect("the paths are constants");

        sender.ready().await.map_err(broken)?;
        let response = sender.send_request(request).await.map_err(broken)?;
        swarm_backend::collect(&self.endpoint, response, VERSION_BYTES_MAX).await
    }

    /// Does nothing if a newer probe has started since `epoch`.
    fn invalidate(&self, epoch: u64) {
        let previous = {
            let mut cache = self.write();
            if cache.epoch == epoch { cache.current.take() } else { None }
        };

        if previous.is_some() {
            tracing::info!(endpoint = %self.endpoint, "the engine disconnected");
            self.disconnects.send_modify(|count| *count += 1);
        }
    }

    /// Invalidates the cache if a response has a different `Server` header.
    pub fn detect_replacement(&self, headers: &HeaderMap) {
        let Some(server) = headers.get(header::SERVER) else {
            return;
        };

        if self.current().is_some_and(|info| info.server != *server) {
            let epoch = self.read().epoch;
            self.invalidate(epoch);
        }
    }

    fn read(&self) -> RwLockReadGuard<'_, InfoCache> {
        // A poisoned lock is safe to use, because every update is a single assignment.
        self.cache.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, InfoCache> {
        self.cache.write().unwrap_or_else(PoisonError::into_inner)
    }
}
