//! Follows the problems over time, and decides which deliveries are due.
//!
//! A *change* is what a channel has not received yet: a problem, its higher level, a reminder or
//! its end. A message is due when a change has lasted for the wait of the channel. It carries all
//! changes that have lasted for half of that wait, and a younger change holds it back for at most
//! another half. So the consequences of one fault share a message.

use super::{
    candidate::{Candidate, find_awaited_dead_hosts, is_ready},
    flapping::FlapDetector,
    level::{Level, LevelHistory},
};
use crate::{Problem, problem::UPDATE_KEY_SUFFIX};
use std::{collections::BTreeMap, time::Duration};
use swarm_state::{AlertLog, Notice, OpenAlert, State};
use swarm_types::{
    AlertChannelId, Severity, Timestamp,
    alerts::{Alert, AlertChannel, ChannelFailure, ChannelKind},
};

const ERROR_REMINDER: Duration = Duration::from_secs(6 * 3600);
/// Many warnings stand for long, such as that of two managers.
const WARNING_REMINDER: Duration = Duration::from_secs(7 * 86_400);
/// Only the memory of the leader has the results of these checks. A new leader gets this many waits
/// to find their problems again.
const LEADER_CHECKS: [&str; 3] = ["autoscale", "controller", "registry"];
const REDISCOVERY_WAITS: u32 = 10;
/// Bounds the size of the log. Further problems wait until an alert closes, errors first.
const OPEN_MAX: usize = 2000;
/// The problems of stacks leave the rest to the nodes and the cluster, so that no deployer can hide
/// a dead host.
const OPEN_FOR_STACKS_MAX: usize = 1500;
/// Further problems of a stack wait too, so that one stack cannot fill the log.
const PER_STACK_MAX: usize = 100;
const CLOSED_MAX: usize = 100;
/// The first retry follows after half of the channel's wait, and at the latest after this time.
const FIRST_RETRY_MAX: Duration = Duration::from_secs(30);
const RETRY_MAX: Duration = Duration::from_secs(300);

/// The severity of a notice whose delivery has begun. A new leader repeats that message, or sends
/// the end of its problem.
const UNCONFIRMED: Severity = Severity::Ok;

/// The waits use the monotonic clock, so that a step of the wall clock sends nothing early.
#[derive(Debug, Clone, Copy)]
pub struct ClockReading {
    pub wall: Timestamp,
    pub monotonic: Duration,
}

/// Describes the results of the checks that run on the nodes.
#[derive(Debug, Clone, Copy)]
pub struct NodeChecks {
    /// A new leader has no results, so it cannot tell that a problem of a node has ended.
    pub has_results: bool,
    /// The shortest time between two runs that the size of the cluster allows.
    pub pause: Duration,
}

/// One message to send. [`AlertTracker::record_result`] must receive its result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delivery {
    pub channel: AlertChannelId,
    /// Empty for a heartbeat.
    pub alerts: Vec<Alert>,
}

#[derive(Default)]
pub struct AlertTracker {
    log: AlertLog,
    /// The texts of an alert change often, so they alone cause no write.
    is_unsaved: bool,
    /// Such a manager sends no heartbeats, and surveys too irregularly to tell a flapping problem.
    is_follower: bool,
    flapping: FlapDetector,
    candidates: BTreeMap<String, Candidate>,
    /// The first survey without the problem, for each open alert that has none.
    absences: BTreeMap<String, ClockReading>,
    channels: BTreeMap<AlertChannelId, ChannelProgress>,
}

#[derive(Default)]
struct ChannelProgress {
    /// The alerts of the open delivery.
    sending: Option<Vec<Alert>>,
    /// The levels of its firing alerts, by key.
    sending_levels: BTreeMap<String, Level>,
    /// The keys whose notices the open delivery has created. An unconfirmed notice of an earlier
    /// leader may stand for a received message.
    new_notices: Vec<String>,
    not_before: Duration,
}

impl AlertTracker {
    /// Continues the stored log. The waits begin again.
    #[must_use]
    pub fn resume(state: &State) -> Self {
        Self { log: state.alerts().log().cloned().unwrap_or_default(), ..Self::default() }
    }

    /// For a manager that does not lead. A heartbeat proves that the cluster has a leader.
    #[must_use]
    pub fn without_heartbeats() -> Self {
        Self { is_follower: true, ..Self::default() }
    }

    /// Takes all current problems, errors first, and returns the deliveries that are due.
    pub fn plan(
        &mut self,
        state: &State,
        problems: Vec<Problem>,
        checks: NodeChecks,
        clock: ClockReading,
    ) -> Vec<Delivery> {
        self.forget_removed_channels(state);
        self.observe(state, problems, checks, clock);
        self.close_alerts(state, clock);

        let skipped = self.is_follower.then_some(ChannelKind::Heartbeat);
        let channels =
            state.alerts().channels().filter(|channel| Some(channel.api.kind) != skipped);
        channels.filter_map(|channel| self.plan_delivery(&channel.api, clock)).collect()
    }

    /// After a failure the changes stay due, and the retries slow down.
    pub fn record_result(
        &mut self,
        channel: &AlertChannel,
        result: Result<(), String>,
        clock: ClockReading,
    ) {
        let Some(progress) = self.channels.get_mut(&channel.id) else { return };
        let alerts = progress.sending.take().unwrap_or_default();
        let new_notices = std::mem::take(&mut progress.new_notices);

        if let Err(error) = result {
            let since =
                self.log.failures.get(&channel.id).map_or(clock.wall, |failure| failure.since);
            if channel.kind != ChannelKind::Heartbeat {
                let first_retry = (channel.wait() / 2).min(FIRST_RETRY_MAX);
                progress.not_before =
                    clock.monotonic + (clock.wall.since(since) / 4).clamp(first_retry, RETRY_MAX);
            }

            for key in new_notices {
                if let Some(open) = self.log.open.get_mut(&key) {
                    open.notices.remove(&channel.id);
                }
            }

            let failure = ChannelFailure { since, error };
            self.is_unsaved |=
                self.log.failures.insert(channel.id, failure.clone()) != Some(failure);
            return;
        }

        self.is_unsaved |= self.log.failures.remove(&channel.id).is_some() || !alerts.is_empty();
        for alert in alerts {
            let Some(open) = self.log.open.get_mut(&alert.key) else { continue };
            let earlier = open.notices.remove(&channel.id).as_ref().map(Level::of_notice);
            if let Some(sent) = progress.sending_levels.remove(&alert.key) {
                let Level { severity, extent } = sent.max(earlier.unwrap_or_default());
                open.notices.insert(channel.id, Notice { at: clock.wall, severity, extent });
            }
        }
    }

    /// Returns the log if it has changed since [`Self::mark_saved`].
    #[must_use]
    pub fn unsaved_log(&self) -> Option<&AlertLog> {
        self.is_unsaved.then_some(&self.log)
    }

    pub fn mark_saved(&mut self) {
        self.is_unsaved = false;
    }

    #[must_use]
    pub fn has_open_alerts(&self) -> bool {
        !self.log.open.is_empty()
    }

    fn forget_removed_channels(&mut self, state: &State) {
        let exists =
            |id: &AlertChannelId| state.alerts().channels().any(|channel| channel.api.id == *id);
        self.channels.retain(|id, _| exists(id));
        self.log.failures.retain(|id, _| exists(id));
        self.log.open.values_mut().for_each(|open| open.notices.retain(|id, _| exists(id)));

        // Without a channel the leader no longer follows the problems, so it cannot tell when they
        // end.
        if state.alerts().shortest_wait().is_none() && self.has_open_alerts() {
            self.log.open.clear();
            self.is_unsaved = true;
        }
    }

    fn observe(
        &mut self,
        state: &State,
        mut problems: Vec<Problem>,
        checks: NodeChecks,
        clock: ClockReading,
    ) {
        let mut earlier = std::mem::take(&mut self.candidates);
        let Some(wait) = state.alerts().shortest_wait() else { return };

        let dead_hosts = find_awaited_dead_hosts(state, &problems);
        if !self.is_follower {
            let pausing = self.flapping.find_pausing(state, &problems, wait, clock.monotonic);
            problems.extend(pausing);
        }

        // The open alerts come first, so that they count towards the limit of their stack.
        problems.sort_by_key(|problem| !self.log.open.contains_key(&problem.key));
        let mut counts = BTreeMap::<String, usize>::new();
        for problem in problems {
            let mut candidate =
                Candidate::new(state, problem, &dead_hosts, checks, clock.wall, clock.monotonic);
            let key = candidate.alert.key.clone();

            let count = candidate.stack.clone().map_or(0, |stack| {
                *counts.entry(stack).and_modify(|count| *count += 1).or_insert(1)
            });
            if count > PER_STACK_MAX && !self.log.open.contains_key(&key) {
                continue;
            }

            if let Some(earlier) = earlier.remove(&key) {
                // The time of a reboot does not count against the start that follows it.
                let has_rebooted = earlier.awaits_reboot && !candidate.awaits_reboot;
                if !has_rebooted {
                    candidate.listed_since = earlier.listed_since;
                }
                candidate.alert.since = candidate.alert.since.min(earlier.alert.since);
                candidate.levels = earlier.levels;
            } else if let Some(open) = self.log.open.get(&key) {
                candidate.levels = LevelHistory::of_notices(open.notices.values(), clock.monotonic);
            }
            candidate.levels.record(candidate.level, clock.monotonic, wait / 2);

            if let Some(open) = self.log.open.get_mut(&key) {
                self.is_unsaved |= open.api.ended_at.is_some();
                // `alert ls` reads the log, and must tell the pause of a problem from its episode.
                self.is_unsaved |= self.flapping.has_switched(&key, clock.monotonic);
                self.is_unsaved |= lower_notices(open, candidate.levels.peak());
                candidate.alert.since = candidate.alert.since.min(open.api.since);
                open.api = candidate.alert.clone();
            } else if candidate.unexpected_for(clock.monotonic - candidate.listed_since, wait)
                >= Some(wait)
            {
                self.is_unsaved |= open_alert(&mut self.log, &candidate);
            }
            self.candidates.insert(key, candidate);
        }

        let is_observable = |open: &OpenAlert| match open.node.and_then(|id| state.node(id)) {
            // A node that is not ready reports nothing, which does not end its problems.
            Some(node) => checks.has_results && is_ready(node),
            None => {
                clock.monotonic >= wait * REDISCOVERY_WAITS
                    || !LEADER_CHECKS.contains(&open.api.check.as_str())
            }
        };
        // A problem of the tasks includes the failed update of their service.
        let is_listed = |key: &str| {
            [key, key.trim_end_matches(UPDATE_KEY_SUFFIX)]
                .iter()
                .any(|key| self.candidates.contains_key(*key))
        };

        let absent =
            self.log.open.iter().filter(|(key, open)| !is_listed(key) && is_observable(open));
        self.absences = absent
            .map(|(key, _)| (key.clone(), self.absences.get(key).copied().unwrap_or(clock)))
            .collect();
    }

    fn close_alerts(&mut self, state: &State, clock: ClockReading) {
        let wait = state.alerts().shortest_wait().unwrap_or_default();
        for (key, absence) in &self.absences {
            let Some(open) = self.log.open.get_mut(key) else { continue };
            if clock.monotonic - absence.monotonic < wait {
                continue;
            }

            self.is_unsaved |= open.api.ended_at.is_none();
            open.api.ended_at.get_or_insert(absence.wall);

            // The alert stays open until each channel that knows of it has received its end.
            let mut sending =
                self.channels.values().flat_map(|progress| progress.sending.iter().flatten());
            if open.notices.is_empty() && sending.all(|alert| alert.key != *key) {
                self.log.closed.extend(self.log.open.remove(key).map(|open| open.api));
                self.is_unsaved = true;
            }
        }

        self.log.closed.drain(..self.log.closed.len().saturating_sub(CLOSED_MAX));
    }

    fn plan_delivery(&mut self, channel: &AlertChannel, clock: ClockReading) -> Option<Delivery> {
        let progress = self.channels.entry(channel.id).or_default();
        if progress.sending.is_some() || clock.monotonic < progress.not_before {
            return None;
        }

        let alerts = if channel.kind == ChannelKind::Heartbeat {
            progress.not_before = clock.monotonic + channel.wait();
            Vec::new()
        } else {
            let due = self.collect_due_alerts(channel, clock);
            if due.is_empty() {
                return None;
            }
            due
        };

        let progress = self.channels.entry(channel.id).or_default();
        // The retries of a failing channel write nothing.
        let is_failing = self.log.failures.contains_key(&channel.id);
        let first_attempts: &[Alert] = if is_failing { &[] } else { &alerts };
        for alert in first_attempts {
            if let Some(open) = self
                .log
                .open
                .get_mut(&alert.key)
                .filter(|open| !open.notices.contains_key(&channel.id))
            {
                open.notices.insert(
                    channel.id,
                    Notice { at: clock.wall, severity: UNCONFIRMED, extent: 0 },
                );
                progress.new_notices.push(alert.key.clone());
                self.is_unsaved = true;
            }
        }

        let firing = alerts.iter().filter_map(|alert| self.candidates.get_key_value(&alert.key));
        progress.sending_levels = firing.map(|(key, firing)| (key.clone(), firing.level)).collect();
        progress.sending = Some(alerts.clone());
        Some(Delivery { channel: channel.id, alerts })
    }

    fn collect_due_alerts(&mut self, channel: &AlertChannel, clock: ClockReading) -> Vec<Alert> {
        let wait = channel.wait();
        let changes = self.list_changes(channel, clock);
        let ages = changes.iter().map(|(age, _)| *age);
        let is_collecting = ages.clone().any(|age| age < wait / 2);
        let due_after = if is_collecting { wait + wait / 2 } else { wait };
        if ages.max() < Some(due_after) {
            return Vec::new();
        }

        let mut alerts: Vec<_> = changes
            .into_iter()
            .filter(|(age, _)| *age >= wait / 2)
            .map(|(_, alert)| alert)
            .collect();
        alerts.retain(|alert| match self.candidates.get(&alert.key) {
            Some(candidate) if !self.log.open.contains_key(&alert.key) => {
                let is_opened = open_alert(&mut self.log, candidate);
                self.is_unsaved |= is_opened;
                is_opened
            }
            _ => true,
        });
        alerts
    }

    /// Returns each change with the time for which it has lasted. A silence holds back no end.
    fn list_changes(&self, channel: &AlertChannel, clock: ClockReading) -> Vec<(Duration, Alert)> {
        let notice_of = |key: &str| self.log.open.get(key)?.notices.get(&channel.id);
        let firing = self
            .candidates
            .values()
            .filter(|candidate| candidate.is_for(channel) && !candidate.is_silenced)
            .filter_map(|candidate| {
                let alert = &candidate.alert;
                let reminder = if alert.severity == Severity::Error {
                    ERROR_REMINDER
                } else {
                    WARNING_REMINDER
                };
                let received =
                    notice_of(&alert.key).filter(|notice| notice.severity != UNCONFIRMED);
                let worse_since = received
                    .and_then(|notice| candidate.levels.worse_since(Level::of_notice(notice)));

                let listed_for = match (received, worse_since) {
                    // The channel does not know of the problem.
                    (None, _) => clock.monotonic - candidate.listed_since,
                    // The problem has become worse than the channel knows.
                    (Some(_), Some(since)) => clock.monotonic - since,
                    // Only a reminder can be due.
                    (Some(notice), _) => clock.wall.since(notice.at).checked_sub(reminder)?,
                };
                Some((candidate.unexpected_for(listed_for, channel.wait())?, alert.clone()))
            });

        let ended = self.absences.iter().filter(|(key, _)| notice_of(key).is_some()).filter_map(
            |(key, absence)| {
                Some((
                    clock.monotonic - absence.monotonic,
                    Alert { ended_at: Some(absence.wall), ..self.log.open.get(key)?.api.clone() },
                ))
            },
        );

        firing.chain(ended).collect()
    }
}

/// Forgets that the channels know of a level above `peak`, so that its return is sent again.
/// Returns whether a notice has changed.
fn lower_notices(open: &mut OpenAlert, peak: Level) -> bool {
    let mut has_changed = false;
    for notice in open.notices.values_mut().filter(|notice| Level::of_notice(notice) > peak) {
        notice.severity = peak.severity;
        notice.extent = peak.extent;
        has_changed = true;
    }
    has_changed
}

/// Returns `false` if the log is full.
fn open_alert(log: &mut AlertLog, candidate: &Candidate) -> bool {
    let open_max = if candidate.stack.is_some() { OPEN_FOR_STACKS_MAX } else { OPEN_MAX };
    if log.open.len() >= open_max {
        return false;
    }

    let open =
        OpenAlert { api: candidate.alert.clone(), node: candidate.node, notices: BTreeMap::new() };
    log.open.insert(candidate.alert.key.clone(), open);
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Kind, Reference};

    #[test]
    fn the_problems_of_a_stack_leave_room_for_a_node() {
        let state = State::default();
        let checks = NodeChecks { has_results: true, pause: Duration::ZERO };
        let mut log = AlertLog::default();
        let mut open = |kind: Kind, number: usize| {
            let problem = Problem {
                key: number.to_string(),
                object: Some(Reference::new(kind, "a", "a")),
                ..Problem::default()
            };
            open_alert(
                &mut log,
                &Candidate::new(
                    &state,
                    problem,
                    &[].into(),
                    checks,
                    Timestamp::default(),
                    Duration::ZERO,
                ),
            )
        };
        assert_eq!(
            (0..OPEN_MAX).filter(|number| open(Kind::Stack, *number)).count(),
            OPEN_FOR_STACKS_MAX
        );
        assert!(open(Kind::Node, OPEN_MAX));
    }
}
