//! Decides for one path when a probe is due, and whether the path is avoided. Does no I/O.
//!
//! It counts ticks instead of reading a clock. An agent that was suspended or starved thus does not
//! take its own pause for silence.

use std::time::Duration;

use super::avoidance::Reachability;

pub(super) const TICK: Duration = Duration::from_millis(100);
/// The interval of the probes. A probe without a reply is repeated on each tick.
const PROBE_TICKS: u32 = 3;
/// At least four probes are lost. The verdict comes 0.4 to 0.7 s after the fault, and so before TCP
/// repeats a SYN after one second.
const SILENT_TICKS_MAX: u32 = 6;
/// The probes continue this long after the kernel last listed the node. A single packet thus
/// suffices for a verdict.
const IN_USE_TICKS: u32 = 15;
/// An avoided path must work this long before it is used again. Each relapse triples the time.
const HOLD_DOWN_TICKS_MIN: u32 = 30;
const HOLD_DOWN_TICKS_MAX: u32 = 600;
/// A failure within this time after a hold-down is a relapse.
const PROBATION_TICKS: u32 = 600;

/// What happened since the previous tick.
#[derive(Debug, Clone, Copy)]
pub(super) struct Observation {
    pub(super) is_in_use: bool,
    pub(super) has_replied: bool,
    /// Whether the node has a task in service, which gets no traffic while the path is avoided.
    pub(super) has_backends: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProbeKind {
    Regular,
    /// The previous probe has no reply.
    Repeated,
}

#[derive(Debug, Default)]
pub(super) struct FailureDetector {
    pub(super) reachability: Reachability,
    /// `None` while the path is not probed.
    probing: Option<Probing>,
    in_use_ticks_left: u32,
    /// The length of the latest hold-down.
    hold_down_ticks: u32,
    hold_down_ticks_left: u32,
    probation_ticks_left: u32,
}

#[derive(Debug, Default)]
struct Probing {
    ticks_since_probe: u32,
    ticks_since_reply: u32,
}

impl FailureDetector {
    /// Returns the probe that is due now.
    pub(super) fn tick(&mut self, observed: Observation) -> Option<ProbeKind> {
        let is_avoided = self.reachability != Reachability::Reachable;
        self.probation_ticks_left =
            if is_avoided { PROBATION_TICKS } else { self.probation_ticks_left.saturating_sub(1) };

        let is_needed = observed.is_in_use || (is_avoided && observed.has_backends);
        self.in_use_ticks_left =
            if is_needed { IN_USE_TICKS } else { self.in_use_ticks_left.saturating_sub(1) };
        if self.in_use_ticks_left == 0 {
            self.reachability = Reachability::Reachable;
            self.probing = None;
            return None;
        }

        let Some(probing) = &mut self.probing else {
            self.probing = Some(Probing::default());
            return Some(ProbeKind::Regular);
        };
        probing.ticks_since_probe += 1;
        probing.ticks_since_reply =
            if observed.has_replied { 0 } else { probing.ticks_since_reply.saturating_add(1) };

        let is_silent = probing.ticks_since_reply >= SILENT_TICKS_MAX;
        let is_unanswered = probing.ticks_since_reply >= probing.ticks_since_probe;
        let needs_repeat = is_unanswered && !is_silent;
        let is_due = probing.ticks_since_probe >= PROBE_TICKS || needs_repeat;
        if is_due {
            probing.ticks_since_probe = 0;
        }

        self.reachability = self.judge(is_silent);
        match (is_due, is_unanswered) {
            (false, _) => None,
            (true, true) => Some(ProbeKind::Repeated),
            (true, false) => Some(ProbeKind::Regular),
        }
    }

    /// Whether a new detector would behave like this one.
    pub(super) fn is_idle(&self) -> bool {
        self.probing.is_none() && self.probation_ticks_left == 0
    }

    fn judge(&mut self, is_silent: bool) -> Reachability {
        let was_reachable = self.reachability == Reachability::Reachable;
        if is_silent {
            if was_reachable {
                let is_relapse = self.probation_ticks_left > 0;
                self.hold_down_ticks = if is_relapse {
                    (self.hold_down_ticks * 3).min(HOLD_DOWN_TICKS_MAX)
                } else {
                    HOLD_DOWN_TICKS_MIN
                };
            }
            self.hold_down_ticks_left = self.hold_down_ticks;
            return Reachability::Unreachable;
        }

        self.hold_down_ticks_left = self.hold_down_ticks_left.saturating_sub(1);
        if was_reachable || self.hold_down_ticks_left == 0 {
            Reachability::Reachable
        } else {
            Reachability::Recovering
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
    use std::collections::BTreeSet;

    use super::*;

    const HOUR: u32 = 36_000;

    #[derive(Default)]
    struct History {
        probes: Vec<u32>,
        /// The ticks at which the path is avoided and used again, in turn.
        changes: Vec<u32>,
    }

    /// `round_trip` returns the ticks until the reply to a probe, or `None` if it is lost.
    fn run(
        ticks: u32,
        has_backends: bool,
        has_traffic: impl Fn(u32) -> bool,
        mut round_trip: impl FnMut(u32) -> Option<u32>,
    ) -> History {
        let mut detector = FailureDetector::default();
        let mut replies = BTreeSet::new();
        let mut history = History::default();
        for now in 0..ticks {
            let was_used = detector.reachability == Reachability::Reachable;
            let observed = Observation {
                is_in_use: was_used && has_traffic(now),
                has_replied: replies.remove(&now),
                has_backends,
            };
            if detector.tick(observed).is_some() {
                history.probes.push(now);
                replies.extend(round_trip(now).map(|ticks| now + ticks));
            }
            history.changes.extend(
                (was_used != (detector.reachability == Reachability::Reachable)).then_some(now),
            );
        }
        history
    }

    #[test]
    fn only_a_path_in_use_is_probed() {
        assert_eq!(
            run(1000, true, |now| now == 100, |_| Some(1)).probes,
            [100, 103, 106, 109, 112]
        );
    }

    #[test]
    fn a_fault_is_detected_before_the_first_retransmission_and_ends_after_the_hold_down() {
        for fault in 100..110 {
            let round_trip = |now| (!(fault..500).contains(&now)).then_some(1);
            for history in [
                run(1000, true, |_| true, round_trip),
                run(1000, true, |now| now == fault, round_trip),
            ] {
                let [avoided, restored] = history.changes[..] else {
                    panic!("{:?}", history.changes)
                };
                assert!(
                    (4..=6).contains(&(avoided - fault)) && (530..=533).contains(&restored),
                    "{fault} {avoided} {restored}"
                );
            }
        }
    }

    #[test]
    fn a_dead_node_without_backends_is_forgotten() {
        let history = run(1000, false, |now| now == 0, |_| None);
        assert_eq!((history.changes, history.probes.last()), (vec![6, 15], Some(&14)));
    }

    #[test]
    fn distance_jitter_and_occasional_loss_avoid_no_path() {
        let mut random = StdRng::seed_from_u64(1);
        assert_eq!(
            run(HOUR, true, |_| true, |_| (!random.random_bool(0.02)).then_some(1)).changes,
            [0; 0]
        );
        assert_eq!(run(HOUR, true, |_| true, |_| Some(random.random_range(1..=4))).changes, [0; 0]);
        for ticks in 1..=6 {
            assert_eq!(run(1000, true, |now| now % 100 < 50, |_| Some(ticks)).changes, [0; 0]);
        }
    }

    #[test]
    fn a_flapping_path_stays_avoided() {
        for (up, changes) in [(10, 1), (50, 3), (200, 5), (500, 7)] {
            let history = run(HOUR, true, |_| true, |now| (now % (up + 10) < up).then_some(1));
            assert_eq!(history.changes.len(), changes, "up for {up} ticks");
        }
        let rare = run(HOUR, true, |_| true, |now| (now % 1000 >= 10).then_some(1));
        assert!(
            rare.changes.chunks(2).all(|outage| outage[1] - outage[0] < 40),
            "a stable minute resets the hold-down"
        );
    }
}
