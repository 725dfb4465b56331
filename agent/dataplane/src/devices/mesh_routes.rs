//! Keeps the routes to the ingress tasks apart from those of the host, whose networks may use the
//! same addresses. The functions run in the host namespace.
//!
//! The routes are in a table of their own. One policy rule selects it for the packets that
//! `netfilter::mesh_marks` has marked. Another one selects it if the host has no way to the subnet,
//! because the kernel needs some route for a reply and for `rp_filter`.

use std::net::IpAddr;

use ipnet::IpNet;
use netlink_packet_route::route::RouteProtocol;
use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};
use nix::libc;
use rtnetlink::RuleMessageBuilder;

use crate::desired::{Family, Network};
use crate::devices::kernel::{Kernel, address_family, ignore};
use crate::devices::routes::{MainRoute, Value, observe_main_routes};
use crate::error::Error;
use crate::names::{Prefix, TO_TASK_MARK};
use crate::report::Report;

/// The kernel's rules for its tables `main` and `default` have the two priorities between these.
const PRIORITY_BEFORE_MAIN: u32 = 32_765;
const PRIORITY_AFTER_MAIN: u32 = 32_768;

/// The rule for marked packets precedes those of other programs, because a VPN may claim all
/// destinations.
pub(crate) async fn ensure_rules(
    kernel: &Kernel,
    prefix: Prefix,
    ingress: &Network,
    family: Family,
    report: &mut Report,
) -> Result<(), Error> {
    let (own, others) = observe_rules(kernel, prefix, family).await?;
    let first_other = others
        .iter()
        .map(priority_of)
        .filter(|priority| *priority > 1)
        .fold(PRIORITY_BEFORE_MAIN, u32::min);
    let first = own.first().map_or(u32::MAX, priority_of).min(first_other - 1);

    // A route that rejects the subnet ends the lookup, so the fallback must precede the main table.
    let routes = observe_main_routes(kernel).await?;
    let is_rejected = ingress.subnets(family).all(|subnet| is_null_routed(subnet.range, &routes));
    let fallback = if is_rejected { PRIORITY_BEFORE_MAIN } else { PRIORITY_AFTER_MAIN };

    let marked = [RuleAttribute::FwMark(TO_TASK_MARK), RuleAttribute::FwMask(TO_TASK_MARK)];
    for (priority, selectors) in [(first, &marked[..]), (fallback, &[])] {
        if own.iter().any(|rule| priority_of(rule) == priority) {
            continue;
        }

        let mut message = RuleMessageBuilder::<IpAddr>::new()
            .priority(priority)
            .table_id(prefix.mesh_table())
            .action(RuleAction::ToTable)
            .build();
        message.header.family = address_family(family);
        // systemd-networkd deletes the rules of other protocols.
        message.attributes.push(RuleAttribute::Protocol(RouteProtocol::Kernel));
        message.attributes.extend_from_slice(selectors);

        kernel
            .handle
            .rule()
            .add(message)
            .execute()
            .await
            .map_err(Error::netlink("add a policy rule"))?;
        report.record_addition(format_args!("the policy rule {priority}"));
    }

    let outdated = own.into_iter().filter(|rule| ![first, fallback].contains(&priority_of(rule)));
    delete_rules(kernel, outdated).await
}

/// Returns whether the host rejects the whole subnet, as some providers advise for private
/// addresses. Such a route ends a lookup.
fn is_null_routed(subnet: IpNet, routes: &[MainRoute]) -> bool {
    let covering = routes.iter().filter(|route| route.destination.contains(&subnet));
    let Some(closest) = covering.map(|route| route.destination).max_by_key(IpNet::prefix_len)
    else {
        return false;
    };

    let mut deciding = routes
        .iter()
        .filter(|route| route.destination == closest || subnet.contains(&route.destination));
    deciding.all(|route| route.value == Value::Unreachable)
}

pub(crate) async fn remove_rules(
    kernel: &Kernel,
    prefix: Prefix,
    family: Family,
) -> Result<(), Error> {
    let (own, _) = observe_rules(kernel, prefix, family).await?;
    delete_rules(kernel, own).await
}

/// Returns the rules of this agent and the others, each in the order of their priorities.
async fn observe_rules(
    kernel: &Kernel,
    prefix: Prefix,
    family: Family,
) -> Result<(Vec<RuleMessage>, Vec<RuleMessage>), Error> {
    let rules = kernel.dump_rules(family).await?;

    let own_table = RuleAttribute::Table(prefix.mesh_table());
    Ok(rules.into_iter().partition(|rule| rule.attributes.contains(&own_table)))
}

fn priority_of(rule: &RuleMessage) -> u32 {
    rule.attributes
        .iter()
        .find_map(|attribute| match attribute {
            RuleAttribute::Priority(priority) => Some(*priority),
            _ => None,
        })
        .unwrap_or(0)
}

async fn delete_rules(
    kernel: &Kernel,
    rules: impl IntoIterator<Item = RuleMessage>,
) -> Result<(), Error> {
    for rule in rules {
        ignore(kernel.handle.rule().del(rule).execute().await, libc::ENOENT)
            .map_err(Error::netlink("remove a policy rule"))?;
    }
    Ok(())
}
