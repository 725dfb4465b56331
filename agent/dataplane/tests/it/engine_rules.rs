//! Tests how the agent replaces the rules that dockerd keeps in nftables. The cluster tests cover
//! the backend iptables with a real engine.

use std::net::Ipv4Addr;

use crate::host::{published, sh};
use crate::isolation::bridged;
use crate::testbed::{Testbed, query, serve};
use swarm_dataplane::observe_lost_engine_rules;

const ENGINE_TABLE: &str = include_str!("engine_29.nft");
/// dockerd recreates its table with only the changed rules, for example for a new bridge.
const PARTIAL_TABLE: &str = r#"table ip docker-bridges {
    chain nat-POSTROUTING { type nat hook postrouting priority srcnat; policy accept; }
    chain nat-postrouting-out__br-1 { oifname != "br-1" ip saddr 172.30.2.0/24 masquerade; }
}"#;
const OUTSIDE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);

#[test]
#[ignore = "needs root"]
fn the_bridges_keep_their_way_out_after_a_flush_of_the_engines_table() {
    let mut bed = Testbed::new();
    let [host, outside] = ["h1", "h2"].map(|name| bed.pin(name));
    let [(masqueraded, _), (routed, _)] =
        [("docker0", 0), ("routed0", 1)].map(|(name, number)| bridged(&mut bed, name, number));
    sh(&outside, "ip route add default via 192.0.2.1");
    let steps = [(ENGINE_TABLE, false), ("", true), (PARTIAL_TABLE, true), (ENGINE_TABLE, false)];
    let server = serve(&outside, "outside", 80, 2 * steps.len());

    for (table, is_lost) in steps {
        sh(&host, &format!("nft flush ruleset; nft -f - <<'END'\n{table}\nEND"));
        let report = bed.planes[0].ensure(&published());

        assert_eq!((report.errors, report.warnings), (vec![], vec![]));
        assert_eq!(query(&masqueraded, (OUTSIDE, 80)), "outside 192.0.2.1");
        assert_eq!(query(&routed, (OUTSIDE, 80)), "outside 172.30.1.2");
        assert_eq!(host.enter(observe_lost_engine_rules).unwrap(), is_lost);
    }
    server.join().unwrap();
}
