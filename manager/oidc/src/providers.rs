//! Caches the keys of each provider on one manager, and paces the requests to it.

use crate::{Discovery, InvalidToken, ProviderError, VerifyError, token};
use futures_util::future::join_all;
use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};
use swarm_access::sso::VerifiedToken;
use swarm_state::{SsoProvider, State};
use swarm_types::{SsoProviderId, access::SsoProviderSpec};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

/// A key that the provider has withdrawn verifies no token after this time.
const KEYS_AGE_MAX: Duration = Duration::from_secs(300);
/// Each forged token asks for new keys. All that arrive within this time share one fetch.
const FETCH_INTERVAL: Duration = Duration::from_secs(2);
/// Only the provider can tell an invented code from a real one.
const REDEMPTION_INTERVAL: Duration = Duration::from_millis(50);

/// Clones share the cache.
#[derive(Clone, Default)]
pub struct Providers(Arc<Mutex<HashMap<SsoProviderId, Arc<ProviderCache>>>>);

pub(crate) struct ProviderCache {
    spec: SsoProviderSpec,
    fetches: watch::Sender<Fetches>,
    next_fetch_at: Arc<tokio::sync::Mutex<Instant>>,
    next_redemption_at: tokio::sync::Mutex<Instant>,
}

#[derive(Default)]
struct Fetches {
    /// The last success, with its start. A later failure does not discard it.
    success: Option<(Instant, Arc<Discovery>)>,
    /// The last fetch, with its end, if it has failed.
    failure: Option<(Instant, ProviderError)>,
}

impl Providers {
    /// Asks all providers that are not suspended, and forgets the removed ones.
    pub async fn refresh(&self, state: &State) {
        let mut caches = Vec::new();
        for provider in state.access().sso_providers().filter(|provider| !provider.suspended) {
            caches.push(self.cache(provider));
        }
        self.lock().retain(|id, _| state.access().sso_provider(*id).is_some());

        // `last_error` reports the failures.
        let now = Instant::now();
        join_all(caches.iter().map(|cache| cache.fetch_since(now))).await;
    }

    /// Fails if no login at this provider can succeed on this manager. A provider for people may
    /// log the test of the client. `url` is an address of this cluster.
    pub async fn check_login(
        &self,
        provider: &SsoProvider,
        url: &str,
    ) -> Result<(), ProviderError> {
        let discovery = self.cache(provider).fetch_since(Instant::now()).await?;
        if provider.spec.serves_jobs() {
            return Ok(());
        }

        discovery.check_client(provider, url.to_owned()).await
    }

    /// Returns the error of this manager's last fetch. It sends no request.
    #[must_use]
    pub fn last_error(&self, provider: &SsoProvider) -> Option<ProviderError> {
        self.cache(provider).fetches.borrow().failure.as_ref().map(|(_, error)| error.clone())
    }

    pub(crate) fn cache(&self, provider: &SsoProvider) -> Arc<ProviderCache> {
        let mut caches = self.lock();
        if let Some(cache) = caches.get(&provider.id)
            && cache.spec == provider.spec
        {
            return Arc::clone(cache);
        }

        let cache = Arc::new(ProviderCache {
            spec: provider.spec.clone(),
            fetches: watch::Sender::default(),
            next_fetch_at: Arc::new(Instant::now().into()),
            next_redemption_at: Instant::now().into(),
        });
        caches.insert(provider.id, Arc::clone(&cache));
        cache
    }

    /// Checks all that people and jobs have in common. `url` is the address of the cluster.
    pub(crate) async fn verify(
        &self,
        provider: &SsoProvider,
        url: &str,
        text: &str,
    ) -> Result<VerifiedToken, VerifyError> {
        let arrived_at = Instant::now();
        let cache = self.cache(provider);

        match token::verify(text, &cache.current().await?.keys, provider, url) {
            // The provider may have a new key, also under the id of an old one.
            Err(InvalidToken::Signature) => {
                Ok(token::verify(text, &cache.fetch_since(arrived_at).await?.keys, provider, url)?)
            }
            result => Ok(result?),
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, HashMap<SsoProviderId, Arc<ProviderCache>>> {
        self.0.lock().expect("the lock is not poisoned")
    }
}

impl ProviderCache {
    pub(crate) async fn current(self: &Arc<Self>) -> Result<Arc<Discovery>, ProviderError> {
        let cached = self.fetches.borrow().success.clone();
        match cached {
            Some((started_at, discovery)) if started_at.elapsed() < KEYS_AGE_MAX => Ok(discovery),
            _ => self.fetch_since(Instant::now()).await,
        }
    }

    /// Waits until this manager may send the next code to the provider.
    pub(crate) async fn pace_redemption(&self) {
        let mut next_at = self.next_redemption_at.lock().await;
        sleep_until(*next_at).await;
        *next_at = Instant::now() + REDEMPTION_INTERVAL;
    }

    /// Returns the result of a fetch that is not older than `since`.
    async fn fetch_since(
        self: &Arc<Self>,
        since: Instant,
    ) -> Result<Arc<Discovery>, ProviderError> {
        loop {
            let mut next_at = Arc::clone(&self.next_fetch_at).lock_owned().await;
            match &*self.fetches.borrow() {
                Fetches { success: Some((at, discovery)), .. } if *at >= since => {
                    return Ok(Arc::clone(discovery));
                }
                Fetches { failure: Some((at, error)), .. } if *at >= since => {
                    return Err(error.clone());
                }
                _ => {}
            }

            // The fetch keeps the lock and outlives its request, so that a stranger who hangs up
            // cancels nothing for the others.
            let cache = Arc::clone(self);
            tokio::spawn(async move {
                sleep_until(*next_at).await;
                *next_at = Instant::now() + FETCH_INTERVAL;
                cache.fetch().await;
            });
        }
    }

    async fn fetch(&self) {
        let started_at = Instant::now();
        let result = Discovery::fetch(&self.spec).await;

        self.fetches.send_modify(|fetches| match result {
            Ok(discovery) => {
                fetches.success = Some((started_at, Arc::new(discovery)));
                fetches.failure = None;
            }
            Err(error) => fetches.failure = Some((Instant::now(), error)),
        });
    }
}
