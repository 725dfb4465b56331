//! Bounds the certificates that secrets add to the proxies' table, which has one copy of a secret
//! for each of its names.

use std::collections::{BTreeMap, BTreeSet};
use swarm_routing::{STACK_BYTES_MAX, find_fair_share, select_fitting};
use swarm_state::{Certificate, State};
use swarm_types::{Labels, Secret, SecretId, access::stack_of};

/// Beyond it, the largest secrets of the largest stacks are not served. Together with the routes it
/// fits a frame.
const TABLE_BYTES_MAX: usize = 16 << 20;
/// The name and the fields of one copy.
const ENTRY_BYTES: usize = 512;

/// The secrets that provide a certificate, each with the size of its copies.
pub(crate) struct SecretSizes<'a>(Vec<(&'a Secret, usize)>);

impl<'a> SecretSizes<'a> {
    /// Takes the number of names of each secret.
    pub(crate) fn new(counts: impl IntoIterator<Item = (&'a Secret, usize)>) -> Self {
        Self(
            counts
                .into_iter()
                .map(|(secret, names)| (secret, measure_copies(secret.spec.data.bytes(), names)))
                .collect(),
        )
    }

    /// Counts the names that the leader has given to each secret, so it parses no secret.
    pub(crate) fn of_stored_names(state: &'a State) -> Self {
        let mut counts = BTreeMap::<SecretId, usize>::new();
        let with_copy =
            state.certificates().filter(|certificate| !is_served_by_wildcard(state, certificate));
        for id in with_copy.filter_map(|certificate| certificate.secret) {
            *counts.entry(id).or_default() += 1;
        }

        Self::new(counts.into_iter().filter_map(|(id, count)| Some((&**state.secret(id)?, count))))
    }

    /// Returns the secrets that do not fit the table.
    pub(crate) fn list_excluded(&self) -> BTreeSet<SecretId> {
        let share = find_fair_share(self.by_stack(), TABLE_BYTES_MAX);
        self.list_beyond(|_| share)
    }

    /// Returns the secrets that admission would refuse.
    pub(crate) fn list_excessive(&self) -> BTreeSet<SecretId> {
        self.list_beyond(|stack| limit_of(*stack))
    }

    fn list_beyond(&self, allowance_of: impl Fn(&Option<&'a str>) -> usize) -> BTreeSet<SecretId> {
        self.0
            .iter()
            .zip(select_fitting(&self.by_stack(), allowance_of))
            .filter(|(_, fits)| !fits)
            .map(|((secret, _), _)| secret.id)
            .collect()
    }

    fn by_stack(&self) -> Vec<(Option<&'a str>, usize)> {
        self.0.iter().map(|(secret, bytes)| (stack_of(&secret.spec.labels), *bytes)).collect()
    }
}

/// Only admins of the cluster create secrets outside of stacks.
fn limit_of(stack: Option<&str>) -> usize {
    if stack.is_some() { STACK_BYTES_MAX } else { TABLE_BYTES_MAX }
}

fn measure_copies(data: &[u8], names: usize) -> usize {
    names * (ENTRY_BYTES + data.len())
}

/// Whether the wildcard of the name has the same secret. The proxy then needs no copy for the name.
pub(crate) fn is_served_by_wildcard(state: &State, certificate: &Certificate) -> bool {
    certificate.secret.is_some()
        && wildcard_of(state, certificate)
            .is_some_and(|wildcard| wildcard.secret == certificate.secret)
}

/// Returns the wildcard that covers a host.
pub(crate) fn wildcard_of<'a>(
    state: &'a State,
    certificate: &Certificate,
) -> Option<&'a Certificate> {
    let (_, parent) = certificate.name.split_once('.').filter(|(label, _)| *label != "*")?;
    state.certificate_named(&format!("*.{parent}")).map(|wildcard| &**wildcard)
}

/// Checks a secret whose certificate has `names` names. A stored secret beyond a limit can still be
/// renewed.
pub fn check_secret_size(
    state: &State,
    name: &str,
    labels: &Labels,
    data: &[u8],
    names: usize,
) -> Result<(), String> {
    if names == 0 {
        return Ok(());
    }

    // The stored secrets of the same name do not count.
    let mut sizes = SecretSizes::of_stored_names(state);
    let former: usize = sizes
        .0
        .extract_if(.., |(secret, _)| secret.spec.name == name)
        .map(|(_, bytes)| bytes)
        .sum();

    let stack = stack_of(labels);
    let mut totals = BTreeMap::<_, usize>::new();
    for (stack, bytes) in sizes.by_stack() {
        *totals.entry(stack).or_default() += bytes;
    }

    let bytes = measure_copies(data, names);
    let own = totals.remove(&stack).unwrap_or(0) + bytes;
    let others = totals.into_iter().map(|(stack, total)| total.min(limit_of(stack))).sum();
    let limit = limit_of(stack).min(TABLE_BYTES_MAX.saturating_sub(others));

    // A renewed chain may be a little longer.
    if own <= limit || bytes <= former + former / 4 {
        return Ok(());
    }

    Err(format!(
        "the certificates of the stack take {} KiB in the proxy's table, and {} KiB are \
         available; a secret counts once for each of its names",
        own.div_ceil(1024),
        limit / 1024
    ))
}
