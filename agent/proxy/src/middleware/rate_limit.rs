//! Runs the middleware `ratelimit`.

use super::headers::header_text;
use crate::{
    body::{Body, plain_page},
    client::limit_key,
    locks::Mutex,
};
use http::{
    Response, StatusCode,
    header::{HOST, RETRY_AFTER},
    request::Parts,
};
use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
    net::IpAddr,
    ops::ControlFlow::{self, Break, Continue},
    time::{Duration, Instant},
};
use swarm_routing::{
    middleware::{RateLimit, RateSource},
    normalize_host,
};

/// A source gets a full bucket after at least this many others have sent requests since its last
/// one. A limiter stays below 1 MB.
const SOURCES_PER_GENERATION: usize = 14_000;
/// The limiters of a stack divide this number, so together they stay below 32 MB.
const STACK_SOURCES_PER_GENERATION: usize = 16 * SOURCES_PER_GENERATION;
/// A request waits for its token for half an interval, and at most this long, as in Traefik.
const DELAY_MAX: Duration = Duration::from_millis(500);

pub(super) struct RateLimiter {
    settings: RateLimit,
    started: Instant,
    hasher: RandomState,
    buckets: Mutex<Buckets>,
}

/// The time at which each bucket is full again, by the hash of its source.
#[derive(Default)]
struct Buckets {
    recent: HashMap<u64, Duration>,
    older: HashMap<u64, Duration>,
}

impl RateLimiter {
    pub(super) fn new(settings: RateLimit) -> Self {
        Self {
            settings,
            started: Instant::now(),
            hasher: RandomState::new(),
            buckets: Mutex::default(),
        }
    }

    /// `limiter_count` is the number of limiters in the stack.
    pub(super) async fn admit(
        &self,
        head: &Parts,
        client: IpAddr,
        limiter_count: usize,
    ) -> ControlFlow<Response<Body>> {
        let source = match &self.settings.source {
            RateSource::Client => self.hasher.hash_one(limit_key(client)),
            RateSource::Host => {
                self.hasher.hash_one(normalize_host(header_text(&head.headers, HOST)))
            }
            RateSource::Header(name) => self.hasher.hash_one(header_text(&head.headers, name)),
        };
        let reservation = self.buckets.lock().reserve_token(
            &self.settings,
            source,
            self.started.elapsed(),
            limiter_count,
        );

        match reservation {
            Ok(Duration::ZERO) => {}
            Ok(delay) => tokio::time::sleep(delay).await,
            Err(delay) => {
                let mut response = plain_page(StatusCode::TOO_MANY_REQUESTS, "Try again later.");
                response
                    .headers_mut()
                    .insert(RETRY_AFTER, delay.as_secs().saturating_add(1).into());
                return Break(response);
            }
        }

        Continue(())
    }
}

impl Buckets {
    /// Returns the time until the source has a token. The token is reserved unless the result is an
    /// error.
    fn reserve_token(
        &mut self,
        limit: &RateLimit,
        source: u64,
        now: Duration,
        limiter_count: usize,
    ) -> Result<Duration, Duration> {
        let stack_share = STACK_SOURCES_PER_GENERATION / limiter_count.max(1);
        if self.recent.len() >= SOURCES_PER_GENERATION.min(stack_share) {
            self.older = std::mem::take(&mut self.recent);
        }

        let full_at = self
            .recent
            .entry(source)
            .or_insert_with(|| self.older.remove(&source).unwrap_or_default());
        let debt = full_at.saturating_sub(now);
        let burst_allowance = limit.interval.saturating_mul(limit.burst.saturating_sub(1));
        let delay = debt.saturating_sub(burst_allowance);
        if delay > DELAY_MAX.min(limit.interval / 2) {
            return Err(delay);
        }

        *full_at = now.max(*full_at).saturating_add(limit.interval);
        Ok(delay)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: RateLimit =
        RateLimit { interval: Duration::from_millis(100), burst: 2, source: RateSource::Client };

    #[test]
    fn a_source_gets_its_burst_and_then_the_average() {
        let mut buckets = Buckets::default();
        let ms = Duration::from_millis;
        let results = [0, 0, 0, 60, 60, 900, 900, 900]
            .map(|now| buckets.reserve_token(&LIMIT, 1, ms(now), 1));
        assert_eq!(
            results,
            [Ok(0), Ok(0), Err(100), Ok(40), Err(140), Ok(0), Ok(0), Err(100)]
                .map(|result| result.map(ms).map_err(ms))
        );
    }

    #[test]
    fn the_limiters_of_a_stack_share_their_memory() {
        let mut buckets = Buckets::default();
        assert!(
            (0..2000)
                .all(|source| buckets.reserve_token(&LIMIT, source, Duration::ZERO, 1000).is_ok())
        );
        assert!(
            1000 * (buckets.recent.len() + buckets.older.len()) <= 2 * STACK_SOURCES_PER_GENERATION
        );
    }

    #[test]
    fn many_sources_take_bounded_memory_and_do_not_free_a_busy_one() {
        let mut buckets = Buckets::default();
        let mut admitted = 0;
        for source in 1..50_000 {
            assert!(buckets.reserve_token(&LIMIT, source, Duration::ZERO, 1).is_ok());
            admitted += u32::from(
                source % 1000 == 0 && buckets.reserve_token(&LIMIT, 0, Duration::ZERO, 1).is_ok(),
            );
        }
        assert_eq!(admitted, LIMIT.burst);
        assert!(buckets.recent.len() + buckets.older.len() <= 2 * SOURCES_PER_GENERATION);
    }
}
