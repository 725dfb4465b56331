//! Publishes the TXT records of challenges, and removes them.
//!
//! Invariant: a record is in the state from before its creation until after its removal. The leader
//! removes each stored record whose order it does not run, also while the proxy is off. No end of
//! an order needs its own cleanup, and neither does an election.

use super::{
    lookup::Resolvers,
    zones::{enclosing_zone, is_zone_occupied, validating_zone},
};
use crate::writes::commit_certificate;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use swarm_dns_providers::{ProviderError, RecordChange, change_record};
use swarm_state::DnsChallengeRecord;
use swarm_store::{ProposeError, Store};
use swarm_types::{DnsZoneSpec, Version};
use tokio::{
    sync::{Mutex, OwnedMutexGuard},
    task::JoinSet,
    time::Instant,
};

/// Providers lock an account after many refused requests. A change of the settings ends the delay.
const REMOVAL_RETRY_DELAY: Duration = Duration::from_secs(300);

#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    #[error("the challenge belongs at {0}, which is in no DNS zone of the cluster")]
    NoZone(String),
    #[error(
        "a challenge would take {0} out of DNS, because only a wildcard record resolves it; add a \
         record, or use a wildcard certificate"
    )]
    HidesWildcard(String),
    #[error("could not change the DNS zone {0}")]
    Provider(String, #[source] ProviderError),
    #[error("could not store the progress")]
    Store(#[from] ProposeError),
}

pub struct RecordWriter {
    store: Store,
    /// A name and its wildcard share a record set, which most providers read and replace as a
    /// whole.
    zone_locks: Mutex<BTreeMap<String, Arc<Mutex<()>>>>,
}

impl RecordWriter {
    /// Publishes the challenge of the certificate `name`, and waits for the zone's servers.
    /// Dropping the future is safe at any time.
    pub(crate) async fn publish(&self, name: &str, value: String) -> Result<(), RecordError> {
        let (record, resolvers) = self.locate(name, value).await?;
        if let Some(previous) = self.stored_record(name).filter(|previous| *previous != record) {
            self.remove(name, &previous).await?;
        }

        let lock = self.lock_zone_for_record(name, &record.zone).await;
        commit_certificate(&self.store, name, |certificate| {
            certificate.dns_record = Some(record.clone())
        })
        .await?;

        // From the commit on, admission keeps the zone.
        let spec =
            self.zone_spec(&record.zone).ok_or_else(|| RecordError::NoZone(record.name.clone()))?;
        change_record(&spec, &record, RecordChange::Add)
            .await
            .map_err(|error| RecordError::Provider(record.zone.clone(), error))?;
        drop(lock);

        // The leader may see other servers than the ACME server does, so a timeout is no error.
        let propagation = resolvers.wait_for_record(&record);
        let timeout = spec.provider.profile().propagation_timeout;
        if tokio::time::timeout(timeout, propagation).await.is_err() {
            tracing::warn!(
                record = record.name,
                "the leader does not see the challenge on all name servers; the validation starts \
                 anyway"
            );
        }
        Ok(())
    }

    async fn locate(
        &self,
        name: &str,
        value: String,
    ) -> Result<(DnsChallengeRecord, Resolvers), RecordError> {
        let host = name.strip_prefix("*.").unwrap_or(name);
        let direct = format!("_acme-challenge.{host}");
        let state = self.store.state();
        let (_, spec) =
            validating_zone(&state, name).ok_or_else(|| RecordError::NoZone(direct.clone()))?;

        let delegation = Resolvers::of_zone(spec).await.find_delegation(host).await;
        let owner = delegation.clone().unwrap_or(direct);
        let (zone, spec) =
            enclosing_zone(&state, &owner).ok_or_else(|| RecordError::NoZone(owner.clone()))?;

        let resolvers = Resolvers::of_zone(spec).await;
        // A service for dynamic DNS creates no name for the challenge, so it hides no wildcard.
        let creates_name = delegation.is_none() && !spec.provider.profile().has_single_value;
        if creates_name && resolvers.depends_on_wildcard(host, zone).await {
            return Err(RecordError::HidesWildcard(name.to_owned()));
        }

        Ok((
            DnsChallengeRecord { zone: zone.clone(), name: owner, value, removal_error: None },
            resolvers,
        ))
    }

    /// Stores the cause of a failure in the record.
    async fn remove(&self, name: &str, record: &DnsChallengeRecord) -> Result<(), RecordError> {
        let _lock = self.lock_zone_for_record(name, &record.zone).await;
        let is_stored = self
            .stored_record(name)
            .is_some_and(|stored| stored.name == record.name && stored.value == record.value);
        if !is_stored {
            return Ok(());
        }

        let result = match self.zone_spec(&record.zone) {
            Some(spec) => change_record(&spec, record, RecordChange::Remove).await,
            None => {
                tracing::warn!(
                    record = record.name,
                    "the zone of a challenge was removed; delete its TXT record by hand"
                );
                Ok(())
            }
        };

        let remaining = result.as_ref().err().map(|error| DnsChallengeRecord {
            removal_error: Some(error.to_string()),
            ..record.clone()
        });
        commit_certificate(&self.store, name, |certificate| {
            certificate.dns_record.clone_from(&remaining)
        })
        .await?;
        result.map_err(|error| RecordError::Provider(record.zone.clone(), error))
    }

    /// Waits until the record of the certificate `name` can change without harm to another one.
    async fn lock_zone_for_record(&self, name: &str, zone: &str) -> OwnedMutexGuard<()> {
        let mut state_rx = self.store.watch_state();
        loop {
            let lock = self.lock_zone(zone).await;
            if !is_zone_occupied(&self.store.state(), zone, name) {
                return lock;
            }

            // The removal of the other record needs the lock.
            drop(lock);
            let freed = state_rx.wait_for(|state| !is_zone_occupied(state, zone, name));
            if freed.await.is_err() {
                // The manager is stopping, so the commit of the record fails too.
                return self.lock_zone(zone).await;
            }
        }
    }

    async fn lock_zone(&self, zone: &str) -> OwnedMutexGuard<()> {
        let lock = Arc::clone(self.zone_locks.lock().await.entry(zone.to_owned()).or_default());
        lock.lock_owned().await
    }

    fn stored_record(&self, name: &str) -> Option<DnsChallengeRecord> {
        self.store.state().certificate_named(name)?.dns_record.clone()
    }

    fn zone_spec(&self, zone: &str) -> Option<DnsZoneSpec> {
        self.store.state().cluster()?.dns_zones.get(zone).cloned()
    }
}

/// Lives as long as the leadership. Dropping it ends all removals.
pub struct RecordCleaner {
    pub writer: Arc<RecordWriter>,
    removals: JoinSet<()>,
    /// The start of the last removal for each certificate, and the version of the settings at that
    /// time.
    attempts: BTreeMap<String, (Instant, Version)>,
}

impl RecordCleaner {
    pub fn new(store: Store) -> Self {
        Self {
            writer: Arc::new(RecordWriter { store, zone_locks: Mutex::default() }),
            removals: JoinSet::new(),
            attempts: BTreeMap::new(),
        }
    }

    /// `is_ordering` tells whether this leader runs the order of a name.
    pub fn start_removals(&mut self, is_ordering: impl Fn(&str) -> bool) {
        while let Some(ended) = self.removals.try_join_next() {
            ended.expect("a removal does not panic");
        }

        let state = self.writer.store.state();
        let settings = state.cluster().map(|cluster| cluster.spec_version).unwrap_or_default();
        self.attempts.retain(|name, (at, version)| {
            !is_ordering(name) && *version == settings && at.elapsed() < REMOVAL_RETRY_DELAY
        });

        for certificate in state.certificates() {
            let Some(record) = certificate.dns_record.clone() else { continue };
            let name = certificate.name.clone();
            if is_ordering(&name) || self.attempts.contains_key(&name) {
                continue;
            }

            self.attempts.insert(name.clone(), (Instant::now(), settings));
            let writer = Arc::clone(&self.writer);
            self.removals.spawn(async move {
                if let Err(error) = writer.remove(&name, &record).await {
                    tracing::warn!(
                        record = record.name,
                        error = crate::chain(&error),
                        "could not remove a challenge from DNS; retrying"
                    );
                }
            });
        }
    }
}
