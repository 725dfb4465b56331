//! Bounds the time of each kind of work on the data of a stack.
//!
//! A dump command prints one byte per minute. It never fails, and no connection is silent, so only
//! the leader can end it. A backup of 2 TB takes as long, and must succeed. So the bounds ask for
//! progress, and only the last one is a total time.

use std::time::Duration;
use swarm_types::schedule::format_duration;

const HOUR: Duration = Duration::from_secs(3600);
/// Fewer bytes do not count as progress. Once per hour, this is 5 KB/s.
const PROGRESS_BYTES_MIN: u64 = 16 << 20;
/// Work is overdue after this fraction of the time that it may spend without progress: five minutes
/// of an hour.
const OVERDUE_DIVISOR: u32 = 12;

/// A step of a backup, or one pass of a move or a restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WorkKind {
    Files,
    Dump,
    /// The tasks also have volumes without a dump command.
    FilesAndDump,
    Images,
    State,
    Verification,
    Prune,
    Move,
    Restore,
}

struct TimeBounds {
    /// Until the first progress.
    start: Duration,
    /// From one progress to the next.
    stall: Duration,
    total: Duration,
}

impl WorkKind {
    fn bounds(self) -> TimeBounds {
        let hours = |start: u32, stall: u32, total: u32| TimeBounds {
            start: start * HOUR,
            stall: stall * HOUR,
            total: total * HOUR,
        };

        match self {
            // The node counts no byte while it makes the frozen copy.
            Self::Files => hours(6, 1, 72),
            Self::Dump => hours(1, 1, 6),
            Self::FilesAndDump => hours(6, 1, 6),
            Self::Images => hours(1, 1, 24),
            Self::State => hours(1, 1, 6),
            Self::Verification => hours(6, 1, 72),
            // A prune counts no bytes.
            Self::Prune => hours(12, 12, 12),
            // Unchanged and empty files add almost no bytes. A restore cannot continue where an
            // earlier one has ended.
            Self::Move | Self::Restore => hours(6, 6, 168),
        }
    }

    fn noun(self) -> &'static str {
        match self {
            Self::Files | Self::Images | Self::State => "backup",
            Self::Dump | Self::FilesAndDump => "dump",
            Self::Verification => "verification",
            Self::Prune => "prune",
            Self::Move => "move",
            Self::Restore => "restore",
        }
    }
}

/// Each reason is a sentence for the operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WorkVerdict {
    InTime,
    /// The work goes on, and the doctor reports it.
    Overdue(String),
    /// The leader ends the work, which fails with this reason.
    Exceeded(String),
}

/// Compares the progress of one piece of work with the bounds of its kind.
#[derive(Debug, Clone)]
pub struct ProgressWatch {
    kind: WorkKind,
    /// The counter at the last progress.
    counted_bytes: u64,
    /// The age of the work at the last progress.
    progressed_after: Option<Duration>,
}

impl ProgressWatch {
    /// `done_bytes` is the counter at the start of the work.
    #[must_use]
    pub fn new(kind: WorkKind, done_bytes: u64) -> Self {
        Self { kind, counted_bytes: done_bytes, progressed_after: None }
    }

    /// `elapsed` is the age of the work on a monotonic clock. `done_bytes` falls when the work
    /// starts again after an interruption.
    pub fn observe(&mut self, elapsed: Duration, done_bytes: u64) -> WorkVerdict {
        if done_bytes.abs_diff(self.counted_bytes) >= PROGRESS_BYTES_MIN {
            self.counted_bytes = done_bytes;
            self.progressed_after = Some(elapsed);
        }

        let bounds = self.kind.bounds();
        let (idle, idle_max) = match self.progressed_after {
            // The frozen copy follows a preload, or the work has started again.
            Some(age) if done_bytes == 0 => (elapsed.saturating_sub(age), bounds.start),
            Some(age) => (elapsed.saturating_sub(age), bounds.stall),
            None => (elapsed, bounds.start),
        };

        let noun = self.kind.noun();
        let describe_stall =
            |span| format!("the {noun} has made almost no progress for {}", format_duration(span));
        let describe_age =
            |span| format!("the {noun} has not ended within {}", format_duration(span));

        if elapsed >= bounds.total {
            WorkVerdict::Exceeded(describe_age(bounds.total))
        } else if idle >= idle_max {
            WorkVerdict::Exceeded(describe_stall(idle_max))
        } else if idle >= idle_max / OVERDUE_DIVISOR {
            let stall = describe_stall(idle_max / OVERDUE_DIVISOR);
            WorkVerdict::Overdue(format!("{stall}, and fails after {}", format_duration(idle_max)))
        } else if elapsed >= bounds.total / 2 {
            WorkVerdict::Overdue(format!(
                "{}, and fails after {}",
                describe_age(bounds.total / 2),
                format_duration(bounds.total)
            ))
        } else {
            WorkVerdict::InTime
        }
    }
}
