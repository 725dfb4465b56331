//! Turns a problem that comes and goes into one that lasts.
//!
//! For example, n1 is down for 40 seconds every five minutes. No *episode* lasts for the wait of a
//! channel, so none would be sent. With 90 seconds each would be two messages. From the fourth
//! episode on, the problem stays listed in the pauses, and so is one alert.
//!
//! Only the memory of the leader has the episodes, so that a short problem causes no write.

use super::candidate::is_maintenance;
use crate::Problem;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use swarm_state::State;
use swarm_types::Severity;

/// The restart of three managers, one after the other, is no series.
const EPISODES_MIN: u32 = 4;
/// A longer pause or a longer episode ends a series.
const PAUSE_MAX: Duration = Duration::from_secs(3600);
/// A problem stays listed for this many of its longest pause.
const QUIET_PAUSES: u32 = 2;
/// Further problems are not followed until a series ends.
const SERIES_MAX: usize = 4000;

#[derive(Default)]
pub(super) struct FlapDetector {
    /// By the key of the problem.
    series: BTreeMap<String, Series>,
}

/// All times are monotonic.
#[derive(Default)]
struct Series {
    /// As the last survey with it has listed it.
    problem: Problem,
    /// The episodes that have ended, and the sum of their lengths.
    episodes: u32,
    listed_for: Duration,
    longest_pause: Duration,
    is_listed: bool,
    /// The start of the present episode or pause.
    changed_at: Duration,
}

impl FlapDetector {
    /// Records a survey, and returns the flapping problems that it lacks. Their episodes together
    /// have lasted for `wait`.
    pub(super) fn find_pausing(
        &mut self,
        state: &State,
        problems: &[Problem],
        wait: Duration,
        now: Duration,
    ) -> Vec<Problem> {
        self.series.retain(|_, series| {
            now - series.changed_at < PAUSE_MAX && has_object(state, &series.problem)
        });

        for problem in problems {
            let is_planned = problem.is_slow_start || is_maintenance(state, problem);
            let has_room = self.series.len() < SERIES_MAX || self.series.contains_key(&problem.key);
            if !is_planned && has_room {
                self.series.entry(problem.key.clone()).or_default().record_episode(problem, now);
            }
        }

        let listed = BTreeSet::from_iter(problems.iter().map(|problem| &problem.key));
        let mut pausing = Vec::new();
        for (_, series) in self.series.iter_mut().filter(|(key, _)| !listed.contains(key)) {
            series.record_pause(now);
            if series.is_flapping(wait, now) {
                pausing.push(series.describe_pause());
            }
        }
        pausing
    }

    /// Whether the survey at `now` has begun an episode or a pause of a long series.
    pub(super) fn has_switched(&self, key: &str, now: Duration) -> bool {
        self.series
            .get(key)
            .is_some_and(|series| series.episodes >= EPISODES_MIN && series.changed_at == now)
    }
}

impl Series {
    fn record_episode(&mut self, problem: &Problem, now: Duration) {
        self.problem.clone_from(problem);
        if self.is_listed {
            return;
        }

        if self.episodes > 0 {
            self.longest_pause = self.longest_pause.max(now - self.changed_at);
        }
        self.is_listed = true;
        self.changed_at = now;
    }

    fn record_pause(&mut self, now: Duration) {
        if !self.is_listed {
            return;
        }

        self.episodes += 1;
        self.listed_for += now - self.changed_at;
        self.is_listed = false;
        self.changed_at = now;
    }

    fn is_flapping(&self, wait: Duration, now: Duration) -> bool {
        let may_return = now - self.changed_at < self.longest_pause * QUIET_PAUSES;
        self.episodes >= EPISODES_MIN && self.listed_for >= wait && may_return
    }

    /// A pause is only a warning, so an episode that lasts is sent as an error.
    fn describe_pause(&self) -> Problem {
        let last = self.problem.clone();
        Problem {
            severity: Severity::Warning,
            title: format!("{}, again and again", last.title),
            cause: format!("It has come and gone {} times. {}", self.episodes, last.cause),
            extent: 0,
            ..last
        }
    }
}

fn has_object(state: &State, problem: &Problem) -> bool {
    problem.service.is_none_or(|id| state.service(id).is_some())
        && problem.node.is_none_or(|id| state.node(id).is_some())
}
