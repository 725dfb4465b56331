//! Tests the loop's scheduling. The config stays unknown, so the kernel is not changed.

use super::*;
use crate::standalone::attachments::NameServers;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use swarm_dataplane::{Netns, Prefix};

const LIMIT: Duration = Duration::from_secs(30);

struct Fixture {
    config: Arc<watch::Sender<NetworkConfig>>,
    requests: mpsc::Sender<Request>,
    dataplane_loop: DataplaneLoop,
}

fn dataplane_loop() -> Fixture {
    let prefix = Prefix::of(&format!("plane-tests-{}", std::process::id()));
    let (config, config_rx) = watch::channel(NetworkConfig::Unknown);
    let (requests, requests_rx) = mpsc::channel(4);
    let dns =
        Arc::new(DnsService::new(prefix, "/nowhere/resolv.conf".into(), NameServers::default()));
    let dataplane = Dataplane::new(
        prefix,
        Netns::current().expect("a namespace"),
        super::super::userspace_tunnel("/nowhere".as_ref()),
    );
    let tunnel = TunnelSettings { key: KeyFile::new("/nowhere".as_ref()), port: 1 };
    let status = watch::Sender::default();
    let applied_generation = watch::Sender::default();
    Fixture {
        config: Arc::new(config),
        requests,
        dataplane_loop: DataplaneLoop::new(
            dataplane,
            config_rx,
            requests_rx,
            status,
            applied_generation,
            dns,
            tunnel,
        ),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn config_changes_do_not_starve_link_requests() {
    let Fixture { config, requests, dataplane_loop } = dataplane_loop();
    let running = tokio::spawn(dataplane_loop.run());
    let stop = Arc::new(AtomicBool::new(false));
    let config_tx = thread::spawn({
        let config = Arc::clone(&config);
        let stop = Arc::clone(&stop);
        move || {
            while !stop.load(Ordering::Relaxed) {
                config.send_replace(NetworkConfig::Unknown);
            }
        }
    });
    let attempt = async {
        for _ in 0..20 {
            let (reply, reply_rx) = oneshot::channel();
            let remove_link = Request::RemoveLink(
                NetworkId::from_random([1; 16]),
                Ipv4Addr::new(10, 0, 1, 3),
                reply,
            );
            requests.send(remove_link).await.expect("a loop that runs");
            assert_eq!(reply_rx.await.expect("a response"), Ok(()));
        }
    };
    let result = tokio::time::timeout(LIMIT, attempt).await;
    stop.store(true, Ordering::Relaxed);
    config_tx.join().expect("the sender does not panic");
    running.abort();
    result.expect("link requests are served between config changes");
}

#[tokio::test]
async fn passes_with_warnings_back_off() {
    let mut dataplane_loop = dataplane_loop().dataplane_loop;
    dataplane_loop.status.send_modify(|status| status.warnings = vec!["taken".into()]);
    let pauses: Vec<_> = (0..6).map(|_| dataplane_loop.next_delay(true).as_secs()).collect();
    assert_eq!(pauses, [2, 4, 8, 16, 30, 30]);
    assert_eq!(
        dataplane_loop.next_delay(false),
        RETRY_AFTER,
        "errors are retried without back-off"
    );
    assert_eq!(dataplane_loop.next_delay(true), RETRY_AFTER);
    dataplane_loop.status.send_modify(|status| status.warnings.clear());
    assert_eq!(dataplane_loop.next_delay(true), RECONCILE_INTERVAL);
}

#[tokio::test]
async fn an_incremental_pass_schedules_a_full_pass() {
    let mut dataplane_loop = dataplane_loop().dataplane_loop;
    dataplane_loop.full_pass().await;
    assert_eq!(dataplane_loop.next_full_pass_at, dataplane_loop.last_pass_at + RECONCILE_INTERVAL);
    dataplane_loop.incremental_pass().await;
    let first = dataplane_loop.next_full_pass_at;
    assert_eq!(first, dataplane_loop.last_pass_at + RECONCILE_AFTER_OWN_CHANGE);
    dataplane_loop.incremental_pass().await;
    dataplane_loop.after_own_change();
    assert_eq!(
        dataplane_loop.next_full_pass_at, first,
        "further changes do not postpone the full pass"
    );
}
