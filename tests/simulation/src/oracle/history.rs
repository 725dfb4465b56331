//! Checks that the history of a compare-and-set register is linearizable.
//!
//! This is the algorithm of Wing and Gong with Lowe's memoization. A depth-first search tries to
//! find an order that is consistent with the results and with real time. It visits each pair of
//! completed operations and register value only once.

use std::collections::HashSet;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum OperationKind {
    /// `None` if the key did not exist.
    Read(Option<String>),
    /// Replaces `previous` with `value`. Every write has a unique value.
    Write { previous: Option<String>, value: String },
}

/// One operation of one client, with logical timestamps.
#[derive(Debug, Clone)]
pub(crate) struct Operation {
    pub(crate) client: usize,
    pub(crate) kind: OperationKind,
    pub(crate) started: u64,
    /// `None` if the outcome is unknown. The operation may then take effect at any later time, or
    /// never.
    pub(crate) ended: Option<u64>,
}

impl std::fmt::Display for Operation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let ended = self.ended.map_or_else(|| "?".to_owned(), |ended| ended.to_string());
        write!(f, "client {} from {} to {ended}: ", self.client, self.started)?;
        let shown = |value: &Option<String>| value.clone().unwrap_or_else(|| "nothing".to_owned());
        match &self.kind {
            OperationKind::Read(seen) => write!(f, "reads {}", shown(seen)),
            OperationKind::Write { previous, value } => {
                write!(f, "writes {value} over {}", shown(previous))
            }
        }
    }
}

/// The start and end events in time order, as a circular doubly linked list.
struct Events {
    /// The operation's index, and whether the event is its end.
    entries: Vec<(usize, bool)>,
    next: Vec<usize>,
    previous: Vec<usize>,
    begin_of: Vec<usize>,
    end_of: Vec<usize>,
}

/// The sentinel node.
const HEAD: usize = 0;

impl Events {
    fn of(operations: &[Operation]) -> Self {
        let mut moments: Vec<(u64, usize, bool)> = Vec::new();
        for (number, operation) in operations.iter().enumerate() {
            moments.push((operation.started, number, false));
            moments.push((operation.ended.unwrap_or(u64::MAX), number, true));
        }
        moments.sort_unstable();
        let count = moments.len() + 1;
        let mut events = Self {
            entries: vec![(usize::MAX, false)],
            next: (0..count).map(|at| (at + 1) % count).collect(),
            previous: (0..count).map(|at| (at + count - 1) % count).collect(),
            begin_of: vec![0; operations.len()],
            end_of: vec![0; operations.len()],
        };
        for (at, (_, number, is_end)) in moments.into_iter().enumerate() {
            events.entries.push((number, is_end));
            let positions = if is_end { &mut events.end_of } else { &mut events.begin_of };
            positions[number] = at + 1;
        }
        events
    }

    fn unlink(&mut self, operation: usize) {
        for at in [self.begin_of[operation], self.end_of[operation]] {
            let before = self.previous[at];
            let after = self.next[at];
            (self.next[before], self.previous[after]) = (after, before);
        }
    }

    /// Undoes [`Self::unlink`]. Calls must be in reverse order.
    fn relink(&mut self, operation: usize) {
        for at in [self.end_of[operation], self.begin_of[operation]] {
            let before = self.previous[at];
            let after = self.next[at];
            (self.next[before], self.previous[after]) = (at, at);
        }
    }
}

/// On failure, returns an operation that cannot be linearized and the end of the longest valid
/// order.
pub(crate) fn check(operations: &[Operation]) -> Result<(), String> {
    let mut events = Events::of(operations);
    let mut tried: HashSet<(Vec<u64>, Option<&str>)> = HashSet::new();
    let mut done = vec![0_u64; operations.len().div_ceil(64)];
    let mut value: Option<&str> = None;
    let mut order: Vec<(usize, Option<&str>)> = Vec::new();
    let mut best: (usize, String) = (0, String::new());
    let mut at = events.next[HEAD];
    while at != HEAD {
        let (number, is_end) = events.entries[at];
        let operation = &operations[number];
        if !is_end {
            if let Some(after) = outcome(&operation.kind, value) {
                let mut then = done.clone();
                then[number / 64] |= 1 << (number % 64);
                if tried.insert((then.clone(), after)) {
                    order.push((number, value));
                    (done, value) = (then, after);
                    events.unlink(number);
                    at = events.next[HEAD];
                    continue;
                }
            }
            at = events.next[at];
            continue;
        }
        // Only operations with an unknown outcome remain.
        if operation.ended.is_none() {
            return Ok(());
        }
        if best.1.is_empty() || order.len() > best.0 {
            let prefix: Vec<String> = order
                .iter()
                .rev()
                .take(12)
                .rev()
                .map(|(n, _)| operations[*n].to_string())
                .collect();
            best = (
                order.len(),
                format!("({operation}) cannot be linearized after\n    {}", prefix.join("\n    ")),
            );
        }
        let Some((last, before)) = order.pop() else { return Err(best.1) };
        done[last / 64] &= !(1 << (last % 64));
        value = before;
        events.relink(last);
        at = events.next[events.begin_of[last]];
    }
    Ok(())
}

/// The value after the operation, if it can happen now.
fn outcome<'a>(kind: &'a OperationKind, value: Option<&'a str>) -> Option<Option<&'a str>> {
    match kind {
        OperationKind::Read(seen) => (seen.as_deref() == value).then_some(value),
        OperationKind::Write { previous, value: new } => {
            (previous.as_deref() == value).then_some(Some(new))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `r=x 3-5` reads, `a>b 3-5` writes b over a, `-` is nothing, `3-?` never ended.
    fn history(lines: &[&str]) -> Vec<Operation> {
        let value = |text: &str| (text != "-").then(|| text.to_owned());
        let one = |(client, line): (usize, &&str)| {
            let (kind, when) = line.split_once(' ').expect("two parts");
            let (started, ended) = when.split_once('-').expect("two moments");
            let kind = match kind.split_once('>') {
                Some((previous, new)) => {
                    OperationKind::Write { previous: value(previous), value: new.to_owned() }
                }
                None => OperationKind::Read(value(kind.trim_start_matches("r="))),
            };
            Operation {
                client,
                kind,
                started: started.parse().expect("a number"),
                ended: ended.parse().ok(),
            }
        };
        lines.iter().enumerate().map(one).collect()
    }

    fn is_linearizable(lines: &[&str]) -> bool {
        check(&history(lines)).is_ok()
    }

    #[test]
    fn linearizable_histories_pass() {
        assert!(is_linearizable(&[]));
        assert!(is_linearizable(&["->a 1-2", "r=a 3-4", "a>b 5-6", "r=b 7-8"]));
        // A read that is concurrent with a write may return either value.
        assert!(is_linearizable(&["->a 1-2", "a>b 3-9", "r=a 4-5", "r=b 6-7"]));
        // Overlapping writes may take effect in either order.
        assert!(is_linearizable(&["b>a 1-10", "->b 2-9", "r=a 11-12"]));
    }

    #[test]
    fn lost_writes_stale_reads_and_double_writes_are_noticed() {
        assert!(!is_linearizable(&["->a 1-2", "r=- 3-4"]));
        assert!(!is_linearizable(&["->a 1-2", "a>b 3-4", "r=a 5-6"]));
        assert!(!is_linearizable(&["->a 1-2", "a>b 3-6", "a>c 4-5"]));
        assert!(!is_linearizable(&["->a 1-2", "a>b 3-9", "r=b 4-5", "r=a 6-7"]));
        assert!(!is_linearizable(&["r=x 1-2"]));
    }

    #[test]
    fn an_unacknowledged_write_may_apply_late_or_never() {
        assert!(is_linearizable(&["->a 1-2", "a>b 3-?", "r=a 4-5", "r=a 8-9"]));
        assert!(is_linearizable(&["->a 1-2", "a>b 3-?", "r=a 4-5", "r=b 8-9"]));
        assert!(!is_linearizable(&["->a 1-2", "a>b 3-?", "r=b 4-5", "r=a 8-9"]));
    }

    #[test]
    fn long_histories_are_quick() {
        let mut lines = vec!["->0 1-2".to_owned()];
        for n in 0_usize..400 {
            let from = 3 + n * 10;
            lines.push(format!("{n}>{} {from}-{}", n + 1, from + 9));
            lines.push(format!("{n}>x{n} {}-?", from + 1));
            lines.push(format!("r={n} {}-{}", from + 2, from + 8));
        }
        let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
        assert!(is_linearizable(&lines));
    }
}
