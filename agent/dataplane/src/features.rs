//! Tests the kernel features that cluster networks need by using them in a temporary namespace.

use nix::sched::{CloneFlags, unshare};
use rtnetlink::LinkVxlan;

use crate::devices::kernel::Kernel;
use crate::devices::netns::Netns;
use crate::error::Error;
use crate::names::VXLAN;
use crate::netfilter::{conntrack, nft};

/// Uses the expressions of the load balancers, which are separate kernel modules.
const SAMPLE_RULES: &str = "add table ip sample
add chain ip sample pre { type nat hook prerouting priority dstnat; }
add counter ip sample tcp_80
add rule ip sample pre counter name tcp_80
add rule ip sample pre fib daddr type local ct mark 0 dnat to numgen inc mod 1 map { 0 : 192.0.2.1 }
";

#[derive(Debug)]
pub struct KernelFeatures {
    pub nftables: Result<(), Error>,
    pub vxlan: Result<(), Error>,
    pub conntrack: Result<(), Error>,
}

impl KernelFeatures {
    /// Blocks. Fails if the process cannot create a network namespace. The namespace has no name,
    /// so it ends with its thread.
    pub fn observe() -> Result<Self, Error> {
        Netns::current()?.enter(|| {
            unshare(CloneFlags::CLONE_NEWNET)
                .map_err(|errno| Error::Run { program: "unshare", source: errno.into() })?;

            let vxlan = Kernel::with_connection(async |kernel| {
                let device = LinkVxlan::new(VXLAN, 1).build();
                kernel
                    .handle
                    .link()
                    .add(device)
                    .execute()
                    .await
                    .map_err(Error::netlink("create a VXLAN device"))
            });

            Ok(Self {
                nftables: nft::apply(SAMPLE_RULES),
                vxlan,
                conntrack: conntrack::check_support(),
            })
        })
    }
}
