//! Accounts for the discrete and named generic resources of a node.

use std::collections::{BTreeMap, BTreeSet};
use swarm_specs::template::GenericRequest;
use swarm_types::{GenericResource, NodeDevice};

/// The generic resources that tasks hold on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct GenericUsage {
    counts: BTreeMap<String, i64>,
    /// The number of holders per kind and name. It exceeds one only after the node changed its
    /// description.
    named: BTreeMap<(String, String), u32>,
}

impl GenericUsage {
    /// Adds the resources of a task, or subtracts them if `sign` is negative.
    pub(crate) fn account(&mut self, held: &[GenericResource], sign: i64) {
        for resource in held {
            match resource {
                GenericResource::Discrete { kind, value } => {
                    let count = self.counts.entry(kind.clone()).or_default();
                    *count += sign * value;
                    if *count == 0 {
                        self.counts.remove(kind);
                    }
                }
                GenericResource::Named { kind, value } => {
                    let key = (kind.clone(), value.clone());
                    let holders = self.named.entry(key.clone()).or_default();
                    *holders = if sign < 0 { holders.saturating_sub(1) } else { *holders + 1 };
                    if *holders == 0 {
                        self.named.remove(&key);
                    }
                }
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.counts.is_empty() && self.named.is_empty()
    }

    pub(crate) fn held_names(&self, kind: &str) -> impl Iterator<Item = &str> {
        self.named.keys().filter(move |(held, _)| held == kind).map(|(_, name)| name.as_str())
    }

    /// Whether the node has all the resources that its tasks hold. Devices do not count.
    pub(crate) fn is_within(&self, total: &[GenericResource]) -> bool {
        if self.is_empty() {
            return true;
        }

        let (counts, named) = inventory(total);
        let has_counts = self
            .counts
            .iter()
            .all(|(kind, held)| counts.get(kind.as_str()).is_some_and(|has| held <= has));
        if !has_counts {
            return false;
        }

        let mut held_names = self.named.iter().filter(|((kind, _), _)| kind != NodeDevice::KIND);
        held_names.all(|((kind, name), holders)| {
            *holders == 1
                && named.get(kind.as_str()).is_some_and(|names| names.contains(name.as_str()))
        })
    }

    /// Chooses free resources, or returns `None` if too few are free. A count takes named resources
    /// in name order.
    pub(crate) fn claim(
        &self,
        total: &[GenericResource],
        requested: &GenericRequest,
    ) -> Option<Vec<GenericResource>> {
        if requested.counts.is_empty() && requested.named.is_empty() {
            return Some(Vec::new());
        }

        let (counts, mut named) = inventory(total);
        let mut claimed = Vec::new();
        for key @ (kind, name) in &requested.named {
            if self.named.contains_key(key) || !named.get_mut(kind.as_str())?.remove(name.as_str())
            {
                return None;
            }
            claimed.push(GenericResource::Named { kind: kind.clone(), value: name.clone() });
        }

        for (kind, required) in requested.counts.iter().filter(|(_, required)| **required > 0) {
            if let Some(has) = counts.get(kind.as_str()) {
                let held = self.counts.get(kind).copied().unwrap_or(0);
                if has - held < *required {
                    return None;
                }
                claimed.push(GenericResource::Discrete { kind: kind.clone(), value: *required });
            } else {
                let names = named.get(kind.as_str())?;
                let free = names
                    .iter()
                    .filter(|name| !self.named.contains_key(&(kind.clone(), (**name).to_owned())));
                let required = usize::try_from(*required).ok()?;
                let taken: Vec<_> = free.take(required).collect();
                if taken.len() < required {
                    return None;
                }
                claimed.extend(taken.into_iter().map(|name| GenericResource::Named {
                    kind: kind.clone(),
                    value: (*name).to_owned(),
                }));
            }
        }

        Some(claimed)
    }

    /// Returns the part of the request that is not free.
    pub(crate) fn shortage(
        &self,
        total: &[GenericResource],
        requested: &GenericRequest,
    ) -> Vec<GenericResource> {
        let (counts, mut named) = inventory(total);
        for (kind, names) in &mut named {
            self.held_names(kind).for_each(|held| names.retain(|name| *name != held));
        }

        let mut missing = Vec::new();
        for (kind, name) in &requested.named {
            if !named.get_mut(kind.as_str()).is_some_and(|names| names.remove(name.as_str())) {
                missing.push(GenericResource::Named { kind: kind.clone(), value: name.clone() });
            }
        }

        for (kind, required) in &requested.counts {
            let free = match counts.get(kind.as_str()) {
                Some(has) => has - self.counts.get(kind).copied().unwrap_or(0),
                None => named
                    .get(kind.as_str())
                    .map_or(0, |names| i64::try_from(names.len()).unwrap_or(i64::MAX)),
            };
            if free < *required {
                missing.push(GenericResource::Discrete {
                    kind: kind.clone(),
                    value: required.saturating_sub(free),
                });
            }
        }

        missing
    }
}

type Inventory<'a> = (BTreeMap<&'a str, i64>, BTreeMap<&'a str, BTreeSet<&'a str>>);

fn inventory(total: &[GenericResource]) -> Inventory<'_> {
    let (mut counts, mut named) = Inventory::default();
    for resource in total {
        match resource {
            GenericResource::Discrete { kind, value } => {
                *counts.entry(kind.as_str()).or_default() += value
            }
            GenericResource::Named { kind, value } => {
                named.entry(kind.as_str()).or_default().insert(value.as_str());
            }
        }
    }

    (counts, named)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(kind: &str, value: i64) -> GenericResource {
        GenericResource::Discrete { kind: kind.into(), value }
    }

    fn named(kind: &str, value: &str) -> GenericResource {
        GenericResource::Named { kind: kind.into(), value: value.into() }
    }

    #[test]
    fn discrete_and_named_resources_are_claimed_until_exhausted() {
        let total = [count("SSD", 3), named("GPU", "b"), named("GPU", "a"), named("GPU", "c")];
        let mut used = GenericUsage::default();
        let requested = GenericRequest::of(&[count("SSD", 2), count("GPU", 2)]);
        let by_name = GenericRequest::of(&[count("GPU", 1), named("GPU", "a")]);
        assert_eq!(used.claim(&total, &by_name), Some(vec![named("GPU", "a"), named("GPU", "b")]));
        assert_eq!(used.claim(&total, &GenericRequest::of(&[named("GPU", "d")])), None);
        let first = used.claim(&total, &requested).expect("there is enough");
        assert_eq!(first, [named("GPU", "a"), named("GPU", "b"), count("SSD", 2)]);
        used.account(&first, 1);
        assert_eq!(used.claim(&total, &by_name), None);
        assert_eq!(used.claim(&total, &requested), None);
        assert_eq!(
            used.claim(&total, &GenericRequest::of(&[count("GPU", 1)])),
            Some(vec![named("GPU", "c")])
        );
        assert_eq!(used.claim(&total, &GenericRequest::of(&[count("FPGA", 1)])), None);
        assert_eq!(used.shortage(&total, &requested), [count("GPU", 1), count("SSD", 1)]);
        assert_eq!(used.shortage(&total, &by_name), [named("GPU", "a")]);
        assert!(used.is_within(&total));
        assert!(!used.is_within(&[count("SSD", 1), named("GPU", "a"), named("GPU", "b")]));
        assert!(!used.is_within(&[count("SSD", 2), named("GPU", "a")]));
        used.account(&first, -1);
        assert!(used.is_empty());
    }
}
