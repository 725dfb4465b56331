//! Orders the existing lines of several tasks by time, and joins them with the followed lines
//! without duplicates.

use super::line::{LineStream, LogLine};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use swarm_types::{TaskId, Timestamp};

/// Beyond these limits, the oldest lines are dropped.
const LINES_MAX: u64 = 50_000;
const TEXT_BYTES_MAX: usize = 8 << 20;
/// The tasks together send this many times the requested lines, because one of them may have all
/// the newest.
const OVERSUPPLY: u64 = 10;

pub(super) struct Backlog {
    /// `None` requests all lines.
    tail: Option<u64>,
    pub(super) lines_per_task: u64,
    /// By time and arrival. The parts of a long line have the same time.
    lines: BTreeMap<(Timestamp, u64), LogLine>,
    arrivals: u64,
    text_bytes: usize,
    is_truncated: bool,
    tasks: HashMap<String, TaskProgress>,
    notices: BTreeSet<String>,
}

#[derive(Default)]
struct TaskProgress {
    line_count: u64,
    newest: Timestamp,
    /// Whether the followed log has repeated the newest line, which shows that no line is missing.
    is_joined: bool,
}

impl Backlog {
    pub(super) fn new(tail: Option<u64>, task_count: usize) -> Self {
        let total = tail.unwrap_or(LINES_MAX).min(LINES_MAX);
        Self {
            tail,
            lines_per_task: total.min((total * OVERSUPPLY).div_ceil(task_count.max(1) as u64)),
            lines: BTreeMap::new(),
            arrivals: 0,
            text_bytes: 0,
            is_truncated: false,
            tasks: HashMap::new(),
            notices: BTreeSet::new(),
        }
    }

    pub(super) fn add(&mut self, line: LogLine) {
        if line.stream == LineStream::System {
            self.notices.insert(line.text);
            return;
        }

        let task = self.tasks.entry(line.names.task_id.clone()).or_default();
        task.line_count += 1;
        task.newest = task.newest.max(line.time);
        self.is_truncated |= task.line_count >= self.lines_per_task;

        self.arrivals += 1;
        self.text_bytes += line.text.len();
        self.lines.insert((line.time, self.arrivals), line);

        let lines_max = self.tail.unwrap_or(LINES_MAX).min(LINES_MAX);
        while self.lines.len() as u64 > lines_max || self.text_bytes > TEXT_BYTES_MAX {
            self.text_bytes -= self.lines.pop_first().map_or(0, |(_, oldest)| oldest.text.len());
            self.is_truncated = true;
        }
    }

    /// Returns the lines in the order of their times, and then the notices.
    pub(super) fn take_lines(&mut self) -> Vec<LogLine> {
        if self.is_truncated && self.tail != Some(self.lines.len() as u64) {
            self.notices.insert(
                "Older lines are left out. `swarm service logs` prints all lines.".to_owned(),
            );
        }

        std::mem::take(&mut self.lines)
            .into_values()
            .chain(self.notices.iter().map(|text| LogLine::notice(text)))
            .collect()
    }

    pub(super) fn has_notices(&self) -> bool {
        !self.notices.is_empty()
    }

    pub(super) fn newest_time(&self, task: TaskId) -> Option<Timestamp> {
        self.tasks.get(task.as_str()).map(|task| task.newest)
    }

    /// Removes the followed lines that the backlog had, and adds a notice where lines are missing
    /// between the two.
    pub(super) fn join(&mut self, followed: Vec<LogLine>) -> Vec<LogLine> {
        let mut lines = Vec::with_capacity(followed.len());
        for line in followed {
            if let Some(task) = self.tasks.get_mut(&line.names.task_id)
                && line.time <= task.newest
            {
                task.is_joined = true;
                continue;
            }

            if self.tasks.remove(&line.names.task_id).is_some_and(|task| !task.is_joined) {
                lines.push(LogLine::notice(&format!(
                    "Some lines of {} are left out, because it writes very fast.",
                    line.names.task
                )));
            }

            let is_repeated_notice =
                line.stream == LineStream::System && self.notices.remove(&line.text);
            if !is_repeated_notice {
                lines.push(line);
            }
        }
        lines
    }
}
