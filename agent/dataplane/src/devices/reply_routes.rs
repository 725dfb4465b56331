//! Routes by source address inside a container. The routing mesh preserves the client's address, so
//! the destination of a reply does not lead back to the ingress network.

use std::net::IpAddr;
use std::path::Path;

use netlink_packet_route::rule::RuleAction;
use nix::libc;
use rtnetlink::{RouteMessageBuilder, RuleMessageBuilder};

use crate::desired::Family;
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
                let route = RouteMessageBuilder::<IpAddr>::new_static()
                    .table_id(TABLE)
                    .gateway(gateway)
                    .build();
                kernel.handle.route().replace(route).execute().await.map_err(failed())?;

                let rule = RuleMessageBuilder::<IpAddr>::new()
                    .priority(TABLE)
                    .table_id(TABLE)
                    .action(RuleAction::ToTable)
                    .source_prefix(source, Family::of(source).bits())
                    .build();
                let added = kernel.handle.rule().add(rule).execute().await;
                ignore(added, libc::EEXIST).map_err(failed())?;
            }
            Ok(())
        })
    })
}
