//! Lists the limits that admission applies to the routes of a stack.

use super::{BudgetOwner, TABLE_BYTES_MAX};
use std::collections::BTreeMap;
use swarm_types::ServiceId;

/// Enough for about 600 hosts with their certificates.
pub const STACK_BYTES_MAX: usize = 4 << 20;
/// The last quarter of the table is for stacks up to this size, so a few large stacks cannot keep
/// out all others.
const SMALL_STACK_BYTES_MAX: usize = 256 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Limit {
    /// Applies to the sum over the services. The other limits apply to the largest value.
    Bytes,
    Expressions,
    HeaderBytes,
    GroupReferences,
    BcryptCost,
    Ports,
}

impl Limit {
    /// `table_bytes` counts each stack up to [`STACK_BYTES_MAX`].
    fn maximum(self, table_bytes: usize) -> usize {
        match self {
            Self::Bytes if table_bytes > TABLE_BYTES_MAX => 0,
            Self::Bytes if table_bytes > TABLE_BYTES_MAX / 4 * 3 => SMALL_STACK_BYTES_MAX,
            Self::Bytes => STACK_BYTES_MAX,
            Self::Expressions => 64,
            // Each open request holds a copy.
            Self::HeaderBytes => 32 << 10,
            Self::GroupReferences => 32,
            // About a quarter of a second for one password.
            Self::BcryptCost => 12,
            // Each task carries the ports of its service to each proxy.
            Self::Ports => 32,
        }
    }

    fn describe(self, amount: usize, maximum: usize) -> String {
        let sizes =
            format!("{} KiB, and the limit is {} KiB", amount.div_ceil(1024), maximum / 1024);

        match self {
            Self::Bytes if maximum < STACK_BYTES_MAX => {
                format!(
                    "the routes of the stack expand to {sizes} while the proxy's table is this \
                     full; remove routes in any stack"
                )
            }
            Self::Bytes => format!(
                "the routes of the stack expand to {sizes}; use fewer routes, or fewer and \
                 smaller middlewares"
            ),
            Self::Expressions => {
                format!("a route has {amount} regular expressions, and the limit is {maximum}")
            }
            Self::HeaderBytes => format!("the headers that a route sets take {sizes}"),
            Self::GroupReferences => format!(
                "a replacement has {amount} references to groups, and the limit is {maximum}"
            ),
            Self::BcryptCost => {
                format!(
                    "a bcrypt hash has the cost {amount}, and the limit is {maximum}; create it \
                     with `htpasswd -nB -C {maximum} USER`"
                )
            }
            Self::Ports => format!(
                "the routes lead to {amount} ports of one service, and the limit is {maximum}"
            ),
        }
    }
}

/// A limit that a stack exceeds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Excess {
    /// The service that contributes most.
    pub service: ServiceId,
    pub message: String,
    pub(crate) owner: BudgetOwner,
    pub(crate) limit: Limit,
    pub(crate) amount: usize,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct StackUsage {
    total_bytes: usize,
    largest: BTreeMap<Limit, (usize, ServiceId)>,
}

impl StackUsage {
    pub(crate) fn record(&mut self, limit: Limit, amount: usize, service: ServiceId) {
        if limit == Limit::Bytes {
            self.total_bytes += amount;
        }
        if amount > self.largest_amount(limit) {
            self.largest.insert(limit, (amount, service));
        }
    }

    pub(crate) fn amount(&self, limit: Limit) -> usize {
        if limit == Limit::Bytes { self.total_bytes } else { self.largest_amount(limit) }
    }

    fn largest_amount(&self, limit: Limit) -> usize {
        self.largest.get(&limit).map_or(0, |(amount, _)| *amount)
    }

    pub(crate) fn list_excesses(
        &self,
        owner: &BudgetOwner,
        table_bytes: usize,
    ) -> impl Iterator<Item = Excess> {
        self.largest.iter().filter_map(move |(&limit, &(_, service))| {
            let amount = self.amount(limit);
            let maximum = limit.maximum(table_bytes);
            if amount <= maximum {
                return None;
            }

            let message = limit.describe(amount, maximum);
            Some(Excess { service, message, owner: owner.clone(), limit, amount })
        })
    }
}
