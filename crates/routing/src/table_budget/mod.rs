//! Decides how much of the proxies' table a stack may use.
//!
//! `size` measures labels and routes before they are expanded. `limits` lists what admission
//! accepts. Stored routes may exceed these limits. They work until the table exceeds
//! [`TABLE_BYTES_MAX`], and then only the largest stacks lose routes.

mod limits;
pub(crate) mod size;

pub use limits::{Excess, STACK_BYTES_MAX};
pub(crate) use limits::{Limit, StackUsage};

use std::collections::BTreeMap;
use swarm_types::ServiceId;

/// Bounds the routes of all stacks. The rest of a frame of 64 MiB is for the tasks and for the
/// certificates in secrets.
pub const TABLE_BYTES_MAX: usize = 40 << 20;

/// A stack, or a service outside of all stacks.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum BudgetOwner {
    Stack(String),
    Service(ServiceId),
}

impl BudgetOwner {
    #[must_use]
    pub fn new(stack: Option<&String>, service: ServiceId) -> Self {
        stack.cloned().map_or(Self::Service(service), Self::Stack)
    }
}

/// Returns the largest cap for each owner under which all items together take at most `total_max`.
/// An item is an owner and a size.
pub fn find_fair_share<K: Ord>(
    items: impl IntoIterator<Item = (K, usize)>,
    total_max: usize,
) -> usize {
    let mut sizes = Vec::from_iter(sum_by_owner(items).into_values());
    sizes.sort_unstable();

    // An owner that needs less than an equal share leaves the rest to the larger ones.
    let mut remaining = total_max;
    for (position, size) in sizes.iter().enumerate() {
        let share = remaining / (sizes.len() - position);
        if *size > share {
            return share;
        }
        remaining -= size;
    }

    total_max
}

/// Returns for each item whether it fits the allowance of its owner. Smaller items come first, and
/// then earlier ones.
pub fn select_fitting<K: Ord>(
    items: &[(K, usize)],
    allowance_of: impl Fn(&K) -> usize,
) -> Vec<bool> {
    let mut positions = Vec::from_iter(0..items.len());
    positions.sort_by_key(|position| items[*position].1);

    let mut used = BTreeMap::<&K, usize>::new();
    let mut fits = vec![false; items.len()];
    for position in positions {
        let (owner, size) = &items[position];
        let total = used.entry(owner).or_default();
        *total += size;
        fits[position] = *total <= allowance_of(owner);
    }

    fits
}

pub(crate) fn sum_by_owner<K: Ord>(
    items: impl IntoIterator<Item = (K, usize)>,
) -> BTreeMap<K, usize> {
    let mut sums = BTreeMap::new();
    for (owner, size) in items {
        *sums.entry(owner).or_default() += size;
    }
    sums
}
