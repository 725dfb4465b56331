//! Decides which packets of the host namespace go to an ingress task, and marks them for
//! `devices::mesh_routes`.
//!
//! An address in the ingress subnet may also belong to a machine that the host reaches. Only two
//! kinds of packets go to a task: those of a connection that was DNATed into the subnet, and the
//! replies to a client in the subnet. A connection mark names the exceptions, in which that server
//! or client is *foreign*. So a host without an overlap gets no connection marks.

use crate::desired::Family;
use crate::names::{
    FOREIGN_CLIENT_MARK, FOREIGN_SERVER_MARK, HOST_UPLINK_GROUP, MESH_GROUP, TO_TASK_MARK,
};
use crate::netfilter::load_balancer::block;

/// Returns the rule that marks the first packet to a published port. It precedes the DNAT.
pub(super) fn first_packet_rule() -> String {
    format!(
        "meta l4proto . th dport @owned fib daddr type local \
         meta mark set meta mark | {TO_TASK_MARK:#x}"
    )
}

/// `subnet` is an nftables expression for the ingress subnets.
pub(super) fn add_chains(table: &mut String, family: Family, subnet: &str) {
    let devices = format!("{HOST_UPLINK_GROUP}-{MESH_GROUP}");
    let mark = format!("meta mark set meta mark | {TO_TASK_MARK:#x}");
    let unmark = format!("meta mark set meta mark & {:#x}", !TO_TASK_MARK);
    let to_server =
        format!("ct direction original ct status dnat ct reply {family} saddr {subnet}");
    let hook = |kind: &str, hook: &str, priority: i32| {
        format!("type {kind} hook {hook} priority {priority}; policy accept;")
    };

    let find_foreign = [
        format!("iifgroup {devices} {unmark} return"),
        // An ICMP error belongs to the connection, and comes from neither of its ends.
        "ct state related return".into(),
        format!(
            "{family} saddr {subnet} ct direction original \
             ct mark set ct mark | {FOREIGN_CLIENT_MARK:#x}"
        ),
        format!(
            "ct status & confirmed == 0 {to_server} meta mark & {TO_TASK_MARK:#x} == 0 \
             ct mark set ct mark | {FOREIGN_SERVER_MARK:#x}"
        ),
    ];
    block(table, "chain find_foreign", &find_foreign);

    let mark_packet = [
        format!("{to_server} ct mark & {FOREIGN_SERVER_MARK:#x} == 0 {mark}"),
        format!(
            "ct direction reply ct original {family} saddr {subnet} \
             ct mark & {FOREIGN_CLIENT_MARK:#x} == 0 {mark}"
        ),
    ];
    block(table, "chain mark_packet", &mark_packet);

    // A firewall that checks the reverse path of a task's packet needs the mark too. `find_foreign`
    // removes it.
    block(
        table,
        "chain from_tasks",
        &[hook("filter", "prerouting", -310), format!("iifgroup {devices} {mark}")],
    );

    // This hook follows the NAT, and the rules that overwrite marks.
    block(
        table,
        "chain before_routing",
        &[
            hook("filter", "prerouting", 1000),
            "jump find_foreign".into(),
            "jump mark_packet".into(),
        ],
    );

    // The kernel routes the host's own packet as soon as the NAT has changed it.
    block(
        table,
        "chain before_own_nat",
        &[hook("route", "output", -110), "jump mark_packet".into()],
    );
    block(
        table,
        "chain after_own_nat",
        &[hook("filter", "output", -90), "jump find_foreign".into()],
    );

    // A VXLAN packet inherits the mark of its payload.
    block(
        table,
        "chain after_routing",
        &[hook("filter", "postrouting", -310), format!("oifgroup {devices} {unmark}")],
    );
}
