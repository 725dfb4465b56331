//! Tests the loop that obtains the certificates of routes.

use super::*;
use crate::controllers::{certificates::Certificates, driver::drive};
use swarm_types::{ProxySpec, ROUTE_LABEL, ServiceSpec};

/// The cluster's own CA signs for this host, so the loop places no order.
fn state_with_internal_route(is_proxy_enabled: bool) -> State {
    let mut proxy = ProxySpec { enabled: is_proxy_enabled, ..ProxySpec::default() };
    proxy.acme.email = "ops@example.com".into();
    let mut cluster = cluster();
    cluster.api.spec.proxy = Some(proxy.into());

    let labels = [(ROUTE_LABEL.into(), "wiki.internal".into())].into();
    let spec = ServiceSpec { name: "shop".into(), labels, ..ServiceSpec::default() };
    let (_, changes) =
        swarm_planner::commands::new_service(spec, CREATED_AT, &mut rand::random::<[u8; 16]>);

    let mut state = state_of(cluster);
    let applied = state.apply(2, vec![Batch { by: Actor::Planner, guards: vec![], changes }]);
    assert!(applied.results[0].is_ok());
    state
}

#[tokio::test(start_paused = true)]
async fn the_loop_writes_nothing_while_the_proxy_is_off_or_idle() {
    for is_enabled in [false, true] {
        let before = state_with_internal_route(is_enabled);
        let (store, _log, _leadership_tx) = LocalLog::store(before.clone());

        let running = tokio::spawn(drive(store.clone(), Default::default(), |term| {
            Certificates::new(term, Arc::new(|_| Box::pin(async {})))
        }));
        assert!(tokio::time::timeout(Duration::from_secs(3600), running).await.is_err());

        assert_eq!(store.state().applied() - before.applied(), u64::from(is_enabled));
    }
}
