//! Obtains the certificates of the routes while the proxy is on.

use super::driver::{Controller, LeaderTerm, PassResult};
use std::{sync::Arc, time::Duration};
use swarm_acme::{client::ProxyBarrier, dns::records::RecordCleaner};
use swarm_routes::issuer::{Issuer, needs_pass};
use swarm_state::{Event, Key};

pub(crate) struct Certificates {
    wait_for_proxies: ProxyBarrier,
    /// `None` while the proxy is off.
    issuer: Option<Issuer>,
    cleaner: RecordCleaner,
}

impl Certificates {
    pub(crate) fn new(term: &LeaderTerm, wait_for_proxies: ProxyBarrier) -> Self {
        Self { wait_for_proxies, issuer: None, cleaner: RecordCleaner::new(term.store.clone()) }
    }
}

impl Controller for Certificates {
    const NAME: &str = "route certificates";
    const PAUSE: Duration = Duration::from_millis(50);
    const WATCHES_PAYLOADS: bool = true;

    fn wakes_on(&self, event: &Event) -> bool {
        if self.issuer.is_some() { needs_pass(event) } else { event.key == Key::Cluster }
    }

    /// A change of the ACME settings drops all jobs.
    async fn pass(&mut self, term: &LeaderTerm) -> PassResult {
        let settings = term.store.state().proxy().map(|proxy| proxy.acme.clone());
        if self.issuer.as_ref().map(|issuer| &issuer.settings) != settings.as_ref() {
            let records = Arc::clone(&self.cleaner.writer);
            self.issuer = settings.map(|settings| {
                Issuer::new(
                    term.store.clone(),
                    settings,
                    Arc::clone(&self.wait_for_proxies),
                    records,
                )
            });
        }

        let result = match &mut self.issuer {
            Some(issuer) => issuer.run_pass().await.map(Some),
            None => Ok(None),
        };

        self.cleaner.start_removals(|name| {
            self.issuer.as_ref().is_some_and(|issuer| issuer.is_ordering(name))
        });
        Ok(result?)
    }

    async fn wait_for_job(&mut self) {
        let Some(issuer) = &mut self.issuer else { return std::future::pending().await };
        issuer.wait_for_job().await;
    }
}
