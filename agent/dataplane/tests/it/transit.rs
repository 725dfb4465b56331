//! Tests the paths from the reverse proxies to the tasks.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, TcpStream};
use std::time::Duration;

use crate::forged::reaches;
use crate::testbed::{NET, Testbed, desired, ip, query, serve};
use swarm_dataplane::{Report, Transit, transit_id};

const TASK: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 3);

#[test]
#[ignore = "needs root"]
fn proxies_reach_only_the_routed_port_and_tasks_reach_no_proxy() {
    let mut bed = Testbed::new();
    let unrouted = desired(1, &[(1, TASK)], &[]);
    let mut states = [unrouted.clone(), desired(2, &[], &[])];
    let local = [(TASK, (NET.to_owned(), [8080].into()))].into();
    states[0].add_transit(Transit { mtu: 1450, proxies: [2].into(), local, ..Transit::default() });
    // The second node does not have the task's network.
    states[1].networks.clear();
    states[1].add_transit(Transit {
        mtu: 1450,
        remote: [(TASK.into(), 1)].into(),
        ..Transit::default()
    });
    for (plane, state) in bed.planes.iter_mut().zip(&states) {
        let report = plane.update(state);
        assert_eq!((report.errors, report.warnings), (vec![], vec![]));
        assert_eq!(plane.ensure(state), Report::default());
    }
    let task = bed.container(1, TASK);
    ip(&format!("-n {} route add default via 10.0.1.1", bed.full_name("c3")));
    let server = serve(&task, "task", 8080, 2);
    for node in [1, 2] {
        let proxy = bed.planes[usize::from(node) - 1]
            .namespace(transit_id(false))
            .expect("a transit network");
        let address = IpAddr::from([198, 18, 128, node]);
        assert_eq!(query(&proxy, (TASK, 8080)), "task 10.0.1.1");
        // The task would refuse a connection that arrives.
        let unrouted = proxy.enter(|| {
            Ok(TcpStream::connect_timeout(&(TASK, 8081).into(), Duration::from_millis(200)))
        });
        assert_eq!(
            unrouted.expect("a namespace").map(drop).map_err(|error| error.kind()),
            Err(ErrorKind::TimedOut)
        );
        assert!(!reaches(&task, TASK.into(), &proxy, (address, 80).into()));
    }
    server.join().expect("the server ends");
    assert_eq!(bed.planes[0].update(&unrouted).errors, Vec::<String>::new());
    assert!(bed.planes[0].namespace(transit_id(false)).is_err());
    assert_eq!(bed.planes[0].ensure(&unrouted), Report::default());
}
