//! Tests that external kernel changes are detected immediately.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::net::Ipv4Addr;
use std::time::Duration;

use crate::testbed::{NET, Testbed, desired, ip};
use swarm_dataplane::Mesh;

/// Well below the interval of the periodic pass.
const SOON: Duration = Duration::from_secs(5);

/// Waits for the carrier events of new devices, which the kernel sends within a second.
async fn settle(watch: &swarm_dataplane::KernelWatch) {
    while tokio::time::timeout(Duration::from_millis(1500), watch.changed()).await.is_ok() {}
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn detects_external_changes_and_ignores_container_links() {
    let mut bed = Testbed::new();
    let one = Ipv4Addr::new(10, 0, 1, 3);
    let two = Ipv4Addr::new(10, 0, 1, 4);
    let mut state = desired(1, &[(1, one), (2, two)], &[(Ipv4Addr::new(10, 0, 1, 2), &[one, two])]);
    state.mesh = Some(Mesh { network: NET.into(), ports: BTreeMap::new(), snat_address: None });
    assert_eq!(bed.planes[0].ensure(&state).errors, Vec::<String>::new());
    let host = bed.pin("h1");
    let mut watch = bed.planes[0].watch();
    watch.set_networks([NET].into_iter()).expect("a subscription");

    bed.container(1, one);
    settle(&watch).await;
    let network = bed.planes[0].namespace(NET).expect("the network's namespace");
    let run = |namespace: &swarm_dataplane::Netns, command: &str| {
        let words: Vec<_> = command.split_whitespace().collect();
        let status =
            namespace.enter(|| Ok(std::process::Command::new(words[0]).args(&words[1..]).status()));
        assert!(status.expect("a namespace").expect("a program").success(), "{command}");
    };
    // Changes to unrelated host objects and to the container's link are ignored.
    run(&host, "ip link add other type veth peer name another");
    run(&host, "nft add table ip other");
    run(&network, "ip link set t0a000103 mtu 1400");
    let changed = tokio::time::timeout(Duration::from_millis(200), watch.changed()).await;
    assert!(changed.is_err(), "an unrelated change was reported");

    let prefix = bed.prefix(1).to_string();
    let table = bed.prefix(1).mesh_table();
    let ours = [
        (&network, "ip route del 10.0.1.4/32".to_owned()),
        (&network, "ip neigh flush dev vx0 nud permanent".to_owned()),
        (&network, "bridge fdb del 02:fe:00:00:00:02 dev vx0".to_owned()),
        (&network, "nft flush chain ip swarm vip_0a000102".to_owned()),
        (&network, "ip rule del fwmark 0x10002".to_owned()),
        (&network, "ip link del vx0".to_owned()),
        (&host, format!("nft delete table ip {prefix}")),
        (&host, format!("nft delete table ip {prefix}-isolation")),
        (&host, format!("ip rule del table {table}")),
        (&host, format!("ip route del 10.0.1.0/24 table {table}")),
        (&host, format!("ip route del 10.0.1.4/32 table {table}")),
        (&host, format!("bridge fdb del 02:fe:00:00:00:02 dev {prefix}in")),
        (&host, format!("ip link del {prefix}up")),
    ];
    for (namespace, command) in ours {
        run(namespace, &command);
        tokio::time::timeout(SOON, watch.changed())
            .await
            .unwrap_or_else(|_| panic!("the watcher missed {command}"));
        watch.discard_events();
    }
    assert!(!watch.take_changed(), "all events were consumed");
    run(&network, "ip route add 10.0.1.99/32 dev lo");
    let attempt = async {
        while !watch.take_changed() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(SOON, attempt).await.expect("polling detects the change");
    let report = bed.planes[0].ensure(&state);
    assert!(report.repairs.len() >= 9 && report.errors.is_empty(), "{report:?}");
    watch.set_networks([NET].into_iter()).expect("a subscription");
    settle(&watch).await;
    let mut other = desired(1, &[(1, one), (2, two)], &[(Ipv4Addr::new(10, 0, 1, 9), &[two])]);
    other.mesh = state.mesh;
    assert!(bed.planes[0].ensure(&other).added > 0);
    watch.set_networks([NET].into_iter()).expect("a subscription");
    let changed = tokio::time::timeout(Duration::from_millis(200), watch.changed()).await;
    assert!(changed.is_err(), "the agent's own change was reported");
    watch.close();
    ip(&format!("-n {} link del other", bed.full_name("h1")));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn two_readers_can_read_events_concurrently() {
    let mut bed = Testbed::new();
    let one = Ipv4Addr::new(10, 0, 1, 3);
    let two = Ipv4Addr::new(10, 0, 1, 4);
    assert_eq!(
        bed.planes[0].ensure(&desired(1, &[(1, one), (2, two)], &[])).errors,
        Vec::<String>::new()
    );
    let mut watch = bed.planes[0].watch();
    watch.set_networks([NET].into_iter()).expect("a subscription");
    let network = bed.planes[0].namespace(NET).expect("the network's namespace");
    // Messages of several lengths, one after the other.
    let changes = "route add 10.0.1.99/32 dev lo\naddress add 10.9.9.9/32 dev lo\nroute del 10.0.1.99/32 dev lo\naddress del 10.9.9.9/32 dev lo\n";
    let changing = std::thread::spawn(move || {
        let run = || {
            let mut ip = std::process::Command::new("ip")
                .args(["-batch", "-"])
                .stdin(std::process::Stdio::piped())
                .spawn()?;
            ip.stdin.take().expect("its input").write_all(changes.repeat(2000).as_bytes())?;
            ip.wait()
        };
        network.enter(|| Ok(run())).expect("a namespace").expect("ip").success()
    });
    // Read concurrently with the watcher's own loop.
    while !changing.is_finished() {
        watch.take_changed();
    }
    assert!(changing.join().expect("no panic"), "ip failed");
}
