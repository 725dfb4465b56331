//! Routes by source address inside a container. The routing mesh preserves the client's address, so
//! the destination of a reply does not lead back to the ingress network.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;

use netlink_packet_route::rule::RuleAction;
use nix::libc;
use rtnetlink::RouteMessageBuilder;

use crate::devices::kernel::{Kernel, ignore};
use crate::devices::netns::Netns;
use crate::error::Error;

/// The number of the routing table, and the priority of its rule. The rule of the main table
/// has 32766.
const TABLE: u32 = 2377;

/// Sends the packets from each source address to its gateway. `routes` has at most one such pair
/// per family. Blocks.
pub fn ensure_reply_routes(namespace: &Path, routes: &[(IpAddr, IpAddr)]) -> Result<(), Error> {
    Netns::open(namespace)?.enter(|| {
        Kernel::with_connection(async |kernel| {
            for &(source, gateway) in routes {
                let failed = || Error::netlink(format!("route packets from {source}"));
                let route = match gateway {
                    IpAddr::V4(gateway) => RouteMessageBuilder::<Ipv4Addr>::new()
                        .table_id(TABLE)
                        .gateway(gateway)
                        .build(),
                    IpAddr::V6(gateway) => RouteMessageBuilder::<Ipv6Addr>::new()
                        .table_id(TABLE)
                        .gateway(gateway)
                        .build(),
                };
                kernel.handle.route().add(route).replace().execute().await.map_err(failed())?;

                let rule = kernel
                    .handle
                    .rule()
                    .add()
                    .priority(TABLE)
                    .table_id(TABLE)
                    .action(RuleAction::ToTable);
                let added = match source {
                    IpAddr::V4(source) => rule.v4().source_prefix(source, 32).execute().await,
                    IpAddr::V6(source) => rule.v6().source_prefix(source, 128).execute().await,
                };
                ignore(added, libc::EEXIST).map_err(failed())?;
            }
            Ok(())
        })
    })
}
