//! Records every manager's commits and every client's results, detects safety violations, and
//! hashes all of it into the trace.

pub(super) mod durability;
pub(super) mod history;

use history::{Operation, OperationKind};
use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash, Hasher},
    sync::{Arc, Mutex},
};
use swarm_state::Event;
use swarm_store::Committed;
use tokio::sync::broadcast;

/// The result of a write from the client's point of view.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Outcome {
    Stored,
    /// The write must never become visible.
    Refused,
    Unknown,
}

pub(crate) struct PendingOperation {
    client: usize,
    key: String,
    moment: u64,
}

#[derive(Default)]
struct Inner {
    /// For each log index, the first manager that applied it and the resulting events.
    entries: BTreeMap<u64, (usize, Vec<Event>)>,
    leaders: BTreeMap<u64, usize>,
    /// The configs that every later read must return.
    known: BTreeSet<String>,
    refused: BTreeSet<String>,
    histories: BTreeMap<String, Vec<Operation>>,
    /// Writes with an unknown outcome.
    open: BTreeMap<(String, u64), Operation>,
    moment: u64,
    acknowledged: usize,
    reads: usize,
    violation: Option<String>,
    trace: DefaultHasher,
}

/// Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Oracle(Arc<Mutex<Inner>>);

impl Oracle {
    fn with<T>(&self, work: impl FnOnce(&mut Inner) -> T) -> T {
        work(&mut self.0.lock().expect("the lock is not poisoned"))
    }

    pub(crate) fn violation(&self) -> Option<String> {
        self.with(|w| w.violation.clone())
    }

    /// Returns the numbers of acknowledged writes and of completed reads.
    pub(crate) fn counts(&self) -> (usize, usize) {
        self.with(|w| (w.acknowledged, w.reads))
    }

    /// Returns a hash of all recorded events in order. Identical runs have the same trace.
    pub(crate) fn trace(&self) -> u64 {
        self.with(|w| w.trace.finish())
    }

    pub(crate) fn add_to_trace(&self, event: impl Hash) {
        self.with(|w| event.hash(&mut w.trace));
    }

    /// Checks that this manager applies the same events at each index as the others.
    pub(crate) async fn watch(
        self,
        host_index: usize,
        mut changes: broadcast::Receiver<Arc<Committed>>,
    ) {
        loop {
            match changes.recv().await {
                Ok(committed) if committed.replaced => {}
                Ok(committed) => self.with(|w| w.committed(host_index, &committed)),
                Err(broadcast::error::RecvError::Lagged(_)) => {}
                Err(broadcast::error::RecvError::Closed) => return,
            }
        }
    }

    /// Checks that each term has at most one leader.
    pub(crate) fn record_leader(&self, host_index: usize, term: u64) {
        self.with(|w| {
            let first = *w.leaders.entry(term).or_insert(host_index);
            if first != host_index {
                w.fail(format!("managers {first} and {host_index} both lead in term {term}"));
            }
        });
    }

    /// Returns the last term that had a leader.
    pub(crate) fn newest_term(&self) -> u64 {
        self.with(|w| w.leaders.last_key_value().map_or(0, |(term, _)| *term))
    }

    pub(crate) fn record_create(&self, name: &str, outcome: Outcome) {
        self.with(|w| {
            (name, outcome).hash(&mut w.trace);
            match outcome {
                Outcome::Stored => {
                    w.acknowledged += 1;
                    w.known.insert(name.to_owned());
                }
                Outcome::Refused => drop(w.refused.insert(name.to_owned())),
                Outcome::Unknown => {}
            }
        });
    }

    /// Returns the configs that a read starting now must include.
    pub(crate) fn known(&self) -> BTreeSet<String> {
        self.with(|w| w.known.clone())
    }

    /// Checks that a list result contains `expected` and no refused config.
    pub(crate) fn record_list(
        &self,
        expected: &BTreeSet<String>,
        names: &BTreeSet<String>,
        client: &str,
    ) {
        self.with(|w| {
            (client, names.len()).hash(&mut w.trace);
            w.reads += 1;
            if let Some(lost) = expected.difference(names).next() {
                w.fail(format!(
                    "{client}: a read does not see {lost}, which was stored or seen before it began"
                ));
            }
            if let Some(ghost) = w.refused.intersection(names).next().cloned() {
                w.fail(format!("{client}: {ghost} was refused but exists"));
            }
            w.known.extend(names.iter().cloned());
        });
    }

    pub(crate) fn begin(&self, client: usize, key: &str) -> PendingOperation {
        self.with(|w| {
            w.moment += 1;
            PendingOperation { client, key: key.to_owned(), moment: w.moment }
        })
    }

    pub(crate) fn finish_read(&self, pending: PendingOperation, value: Option<&str>) {
        self.with(|w| {
            w.reads += 1;
            w.end(pending, OperationKind::Read(value.map(str::to_owned)));
        });
    }

    /// Until [`Self::finish_write`] is called, the write may take effect at any time or never.
    pub(crate) fn start_write(
        &self,
        pending: &PendingOperation,
        previous: Option<&str>,
        value: &str,
    ) {
        let kind =
            OperationKind::Write { previous: previous.map(str::to_owned), value: value.to_owned() };
        self.with(|w| {
            let operation =
                Operation { client: pending.client, kind, started: pending.moment, ended: None };
            w.open.insert((pending.key.clone(), pending.moment), operation);
        });
    }

    pub(crate) fn finish_write(&self, pending: PendingOperation, outcome: Outcome) {
        self.with(|w| {
            (pending.moment, outcome).hash(&mut w.trace);
            if outcome == Outcome::Unknown {
                return;
            }
            let Some(operation) = w.open.remove(&(pending.key.clone(), pending.moment)) else {
                return;
            };
            // A refused write stays out of the history, so a read of its value fails the check.
            if outcome == Outcome::Stored {
                w.acknowledged += 1;
                w.end(pending, operation.kind);
            }
        });
    }

    /// Checks that the history of each key is linearizable.
    pub(crate) fn check_histories(&self) -> Result<(), String> {
        self.with(|w| {
            for (key, history) in &w.histories {
                let open = w
                    .open
                    .iter()
                    .filter(|((of, _), _)| of == key)
                    .map(|(_, operation)| operation.clone());
                let all: Vec<Operation> = history.iter().cloned().chain(open).collect();
                history::check(&all)
                    .map_err(|reason| format!("{key} is not linearizable: {reason}"))?;
            }
            Ok(())
        })
    }
}

impl Inner {
    fn committed(&mut self, host_index: usize, committed: &Committed) {
        let index = committed.index;
        let events = &committed.events;
        (host_index, index, events.len()).hash(&mut self.trace);
        match self.entries.get(&index) {
            None => drop(self.entries.insert(index, (host_index, events.clone()))),
            Some((first, known)) if known != events => {
                let message = format!(
                    "index {index}: manager {first} applied {known:?}, manager {host_index} {events:?}"
                );
                self.fail(message);
            }
            Some(_) => {}
        }
    }

    fn end(&mut self, pending: PendingOperation, kind: OperationKind) {
        self.moment += 1;
        (pending.client, &pending.key, pending.moment, self.moment).hash(&mut self.trace);
        let operation = Operation {
            client: pending.client,
            kind,
            started: pending.moment,
            ended: Some(self.moment),
        };
        self.histories.entry(pending.key).or_default().push(operation);
    }

    /// Keeps only the first violation.
    fn fail(&mut self, message: String) {
        self.violation.get_or_insert(message);
    }
}
