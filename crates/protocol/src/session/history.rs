//! Decides whether the history of a manager contains what a node has seen.
//!
//! For example, the only manager is cloned at noon, and the copy runs as staging. The cluster is
//! idle, so the copy lacks no log entry. But a manager counts *ticks* on its disk while it runs,
//! and tells its nodes the count. On the copy, the run of noon ends at tick 500. A node that has
//! seen tick 501 of that run therefore knows the copy from an original that has rebooted.
//!
//! Invariants:
//! - A node learns a tick or a log index only after the manager has synced it. A disk that was
//!   never copied or rolled back thus contains every mark, whatever its age and the clocks say.
//! - A refusal needs a majority of the voters that the node knew, because Raft repairs a minority.
//!   Only those count that are members in the judged cluster.
//! - Runs belong to a Raft id. A forced, restored or rebuilt manager has a new one, and lacks
//!   nothing.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Older runs are forgotten, and their marks then prove nothing.
const RUNS_MAX: usize = 128;

/// How an operator separates a copy of a manager from the original's nodes.
pub const MANAGER_COPY_ADVICE: &str = "To give the copy an identity of its own, run \
    `swarm leave --force` on it, and then `swarm init` or `swarm restore URL --rehearsal`";

/// What a node has seen of the managers. The default has no marks, and suits every manager.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryMarks {
    /// Includes the voters without a mark.
    pub voter_count: usize,
    pub by_raft_id: BTreeMap<u64, HistoryMark>,
}

/// A moment in the run of one manager.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryMark {
    pub run_id: u64,
    pub tick: u64,
    /// The log index that the manager had applied and synced.
    pub index: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HistoryVerdict {
    /// Nothing shows that the history lacks what the node has seen.
    Complete,
    /// The managers run on copies or old snapshots of their disks.
    Incomplete,
    /// This manager lacks its mark, and the silent ones could make that a majority.
    Undecided,
}

impl HistoryMarks {
    /// Judges the cluster of the manager `own`. `others` are the logs of those `members` that have
    /// responded, and must have been read after the node got its marks.
    #[must_use]
    pub fn judge(
        &self,
        own: &RunLog,
        others: &[RunLog],
        members: &BTreeSet<u64>,
    ) -> HistoryVerdict {
        let logs: BTreeMap<u64, &RunLog> =
            others.iter().chain([own]).map(|log| (log.raft_id, log)).collect();
        let lacking_count = logs.values().filter(|log| log.lacks(self)).count();

        // A snapshot from the time of a single manager does not know the later voters.
        let (silent, non_members): (Vec<u64>, Vec<u64>) = self
            .by_raft_id
            .keys()
            .copied()
            .filter(|id| !logs.contains_key(id))
            .partition(|id| members.contains(id));
        let majority = self.voter_count.saturating_sub(non_members.len()) / 2 + 1;

        if lacking_count >= majority {
            HistoryVerdict::Incomplete
        } else if own.lacks(self) && lacking_count + silent.len() >= majority {
            HistoryVerdict::Undecided
        } else {
            HistoryVerdict::Complete
        }
    }
}

/// What one manager tells the others about its history.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ManagerHistory {
    pub runs: RunLog,
    /// `None` until the current run is on the disk.
    pub mark: Option<HistoryMark>,
}

/// The runs of one manager, oldest first. Each start of its process begins a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunLog {
    pub raft_id: u64,
    runs: Vec<ManagerRun>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct ManagerRun {
    /// Random, so that two copies of a disk begin different runs.
    id: u64,
    /// The earlier runs have applied no higher log index.
    start_index: u64,
    /// Zero until the run is stored.
    tick: u64,
}

impl RunLog {
    /// Continues the `stored` log, unless that belongs to a former Raft id.
    #[must_use]
    pub fn resume(stored: Option<Self>, raft_id: u64) -> Self {
        match stored {
            Some(log) if log.raft_id == raft_id => log,
            _ => Self { raft_id, runs: Vec::new() },
        }
    }

    /// Ends the current run, which has reached `log_index` at most.
    pub fn begin_run(&mut self, id: u64, log_index: u64) {
        let start_index = self.runs.last().map_or(0, |run| run.start_index).max(log_index);
        self.runs.push(ManagerRun { id, start_index, tick: 0 });

        if self.runs.len() > RUNS_MAX {
            self.runs.remove(0);
        }
    }

    /// The caller must store the log before it gives out a further mark.
    pub fn tick(&mut self) {
        if let Some(run) = self.runs.last_mut() {
            run.tick += 1;
        }
    }

    /// Returns `None` before the first tick of the current run.
    #[must_use]
    pub fn mark(&self, applied_index: u64) -> Option<HistoryMark> {
        let run = self.runs.last().filter(|run| run.tick > 0)?;
        Some(HistoryMark { run_id: run.id, tick: run.tick, index: applied_index })
    }

    /// Whether the node has seen a moment of this manager that this disk has never had.
    #[must_use]
    pub fn lacks(&self, marks: &HistoryMarks) -> bool {
        let Some(mark) = marks.by_raft_id.get(&self.raft_id) else { return false };
        let Some(position) = self.runs.iter().position(|run| run.id == mark.run_id) else {
            // A run that is merely forgotten has ended before the oldest one began.
            return self.runs.first().is_some_and(|oldest| mark.index > oldest.start_index);
        };

        let lacks_ticks = mark.tick > self.runs[position].tick;
        let lacks_entries =
            self.runs.get(position + 1).is_some_and(|next| mark.index > next.start_index);
        lacks_ticks || lacks_entries
    }

    /// Whether the node is ahead in the current run, as after the rollback of a virtual machine
    /// with its memory. That run must end, because its ticks would catch up.
    #[must_use]
    pub fn is_current_run_behind(&self, marks: &HistoryMarks) -> bool {
        match (self.runs.last(), marks.by_raft_id.get(&self.raft_id)) {
            (Some(run), Some(mark)) => run.id == mark.run_id && run.tick < mark.tick,
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{HistoryVerdict::*, *};

    /// The end of the log of an idle cluster.
    const INDEX: u64 = 40;

    fn booted(disk: &RunLog, run_id: u64, log_index: u64) -> RunLog {
        let mut log = disk.clone();
        log.begin_run(run_id, log_index);
        ticked(&log, 1)
    }

    fn manager(raft_id: u64) -> RunLog {
        booted(&RunLog::resume(None, raft_id), 1, 0)
    }

    fn ticked(log: &RunLog, count: u64) -> RunLog {
        let mut log = log.clone();
        (0..count).for_each(|_| log.tick());
        log
    }

    fn marks_of(voters: &[&RunLog], index: u64) -> HistoryMarks {
        let marks = voters.iter().map(|log| (log.raft_id, log.mark(index).expect("has ticked")));
        HistoryMarks { voter_count: voters.len(), by_raft_id: marks.collect() }
    }

    fn judge_alone(marks: &HistoryMarks, log: &RunLog) -> HistoryVerdict {
        marks.judge(log, &[], &[log.raft_id].into())
    }

    #[test]
    fn a_copy_of_an_idle_manager_is_refused_and_the_rebooted_original_is_not() {
        let snapshot = manager(1);
        let original = ticked(&snapshot, 1);
        let marks = marks_of(&[&original], INDEX);

        let copy = ticked(&booted(&snapshot, 2, INDEX), 1000);

        assert_eq!(judge_alone(&marks, &copy), Incomplete);
        assert_eq!(judge_alone(&marks, &booted(&copy, 3, 9000)), Incomplete);
        assert_eq!(judge_alone(&marks, &original), Complete);
        assert_eq!(judge_alone(&marks, &booted(&original, 4, INDEX)), Complete);
    }

    #[test]
    fn a_snapshot_that_lacks_one_entry_or_one_run_is_refused() {
        let snapshot = manager(1);
        let restarted = booted(&snapshot, 2, INDEX);

        let copy = booted(&snapshot, 3, INDEX);

        assert_eq!(judge_alone(&marks_of(&[&snapshot], INDEX + 1), &copy), Incomplete);
        assert_eq!(judge_alone(&marks_of(&[&restarted], INDEX + 1), &copy), Incomplete);
    }

    #[test]
    fn a_node_returns_after_any_number_of_restarts() {
        let mut log = manager(1);
        let marks = marks_of(&[&log], INDEX);

        for run_id in 2..300 {
            log = booted(&log, run_id, INDEX);
            assert_eq!(judge_alone(&marks, &log), Complete);
        }

        assert_eq!(log.runs.len(), RUNS_MAX);
    }

    #[test]
    fn a_new_raft_id_or_a_lost_run_log_refuses_no_node() {
        let snapshot = manager(1);
        let marks = marks_of(&[&ticked(&snapshot, 9)], INDEX);

        let forced = booted(&RunLog::resume(Some(snapshot), 2), 2, INDEX - 9);
        let without_file = booted(&RunLog::resume(None, 1), 2, INDEX);

        assert_eq!(judge_alone(&marks, &forced), Complete);
        assert_eq!(judge_alone(&marks, &without_file), Complete);
    }

    #[test]
    fn only_a_majority_of_old_disks_is_refused() {
        let original = |raft_id| ticked(&manager(raft_id), 1);
        let copy = |raft_id| booted(&manager(raft_id), 2, INDEX);
        let marks = marks_of(&[&original(1), &original(2), &original(3)], INDEX);
        let members = BTreeSet::from([1, 2, 3]);

        assert_eq!(marks.judge(&copy(1), &[copy(2)], &members), Incomplete);
        assert_eq!(marks.judge(&manager(4), &[copy(1), copy(2)], &members), Incomplete);
        assert_eq!(marks.judge(&copy(1), &[original(2), original(3)], &members), Complete);
        assert_eq!(marks.judge(&copy(1), &[original(2)], &members), Undecided);
        assert_eq!(marks.judge(&original(2), &[copy(1)], &members), Complete);
    }

    #[test]
    fn a_snapshot_from_before_the_promotions_is_refused() {
        let snapshot = manager(1);
        let marks = marks_of(&[&ticked(&snapshot, 1), &manager(2), &manager(3)], INDEX);

        let copy = booted(&snapshot, 2, INDEX);

        assert_eq!(judge_alone(&marks, &copy), Incomplete);
        assert_eq!(judge_alone(&marks, &manager(2)), Complete, "the others were demoted");
        assert_eq!(marks.judge(&copy, &[manager(2)], &[1, 2].into()), Complete, "2 repaired it");
    }
}
