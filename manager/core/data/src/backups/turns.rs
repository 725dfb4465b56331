//! Shares the leader and the nodes between the stacks.
//!
//! The stack `shop` has a volume whose backup takes five hours, and `blog` has a small one on the
//! same node. The step of `shop` has the node to itself for one turn. It then goes on, but the step
//! of `blog` starts beside it. The other volumes of `shop` on that node wait.

use super::{
    share::list_limited_stacks,
    steps::{BackupStep, StepAction},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use swarm_state::{BackupSource, State};
use swarm_types::{BackupSourceId, NodeId, ServiceId, Timestamp};

/// Most steps end within this time, so they still run one after the other.
pub(super) const TURN: Duration = Duration::from_secs(30);

/// A step that the leader has started, and whose result is not stored yet.
#[derive(Debug, Clone, Copy)]
pub struct RunningStep<'a> {
    pub step: &'a BackupStep,
    /// On a monotonic clock.
    pub elapsed: Duration,
}

/// Something that steps compete for.
#[derive(Clone, Copy, PartialEq)]
enum Lane {
    /// Each step has a process on the leader.
    Leader,
    /// Each frozen copy needs space on its node.
    Node(NodeId),
    Dumps,
    Verifications,
}

/// The most steps that a lane has at once. A further step waits.
struct LaneLimits {
    /// Counts only the steps that are younger than [`TURN`].
    in_turn: usize,
    total: usize,
    per_group: usize,
    per_stack: usize,
}

impl Lane {
    fn limits(self) -> LaneLimits {
        match self {
            Self::Leader => LaneLimits { in_turn: 4, total: 16, per_group: 4, per_stack: 3 },
            Self::Node(_) | Self::Verifications => {
                LaneLimits { in_turn: 1, total: 4, per_group: 2, per_stack: 1 }
            }
            Self::Dumps => LaneLimits { in_turn: 3, total: 12, per_group: 2, per_stack: 1 },
        }
    }

    /// The state and the images need no lane, so no stack can delay them. Each is one repository,
    /// and so has one step at a time.
    fn list_for(step: &BackupStep) -> Vec<Self> {
        if step.sources[0].location().is_none() {
            return Vec::new();
        }

        let mut lanes = vec![Self::Leader];
        match &step.action {
            StepAction::SaveData(node, _) => {
                if step.has_frozen_copy() {
                    lanes.push(Self::Node(*node));
                }
                if step.has_dump() {
                    lanes.push(Self::Dumps);
                }
            }
            StepAction::Verify(_) => lanes.push(Self::Verifications),
            StepAction::SaveImages
            | StepAction::SaveState
            | StepAction::Fail(_)
            | StepAction::Prune
            | StepAction::Measure => {}
        }
        lanes
    }
}

/// A step in one of its lanes.
struct LaneUse {
    lane: Lane,
    stack: String,
    is_in_turn: bool,
}

/// Knows which stacks use the lanes, and when each had its last turn.
pub(super) struct Turns<'a> {
    state: &'a State,
    now: Timestamp,
    /// By stack. The data outside of stacks has the empty name.
    groups: BTreeMap<String, String>,
    uses: Vec<LaneUse>,
    busy_sources: BTreeSet<BackupSourceId>,
    /// Two steps of one stack would each take the rest of its share.
    busy_shares: BTreeSet<String>,
    /// Two frozen members could cost the quorum. A restore also needs the times of their snapshots
    /// in the order of the freezes.
    busy_services: BTreeSet<ServiceId>,
    stack_served_at: BTreeMap<String, Timestamp>,
    group_served_at: BTreeMap<String, Timestamp>,
}

impl<'a> Turns<'a> {
    /// The stacks that one client can multiply have the same `group_of`.
    pub(super) fn new(
        state: &'a State,
        running: &[RunningStep<'_>],
        group_of: &dyn Fn(&str) -> String,
        now: Timestamp,
    ) -> Self {
        let stacks = BTreeSet::from_iter(
            state.backups().sources().map(|source| source.stack().unwrap_or_default()),
        );
        let mut turns = Self {
            state,
            now,
            groups: stacks.into_iter().map(|stack| (stack.to_owned(), group_of(stack))).collect(),
            uses: Vec::new(),
            busy_sources: BTreeSet::new(),
            busy_shares: BTreeSet::new(),
            busy_services: BTreeSet::new(),
            stack_served_at: BTreeMap::new(),
            group_served_at: BTreeMap::new(),
        };

        for source in state.backups().sources() {
            let Some(location) = source.location() else { continue };

            // A new source counts too, so that a stack cannot get ahead by replacing its volumes.
            turns.record_turn(&location.stack, source.created_at);
            let attempts = [&source.last_backup, &source.last_verification, &source.last_prune];
            for attempt in attempts.into_iter().flatten() {
                turns.record_turn(&location.stack, attempt.ended_at);
            }
        }

        for running in running {
            turns.add_step(running.step, running.elapsed);
        }
        turns
    }

    /// Returns the `candidates` that may start. The group that has waited longest goes first, and
    /// within it such a stack. The steps of one stack keep their order.
    pub(super) fn choose_steps(mut self, mut candidates: Vec<BackupStep>) -> Vec<BackupStep> {
        let mut chosen = Vec::new();
        loop {
            candidates.retain(|step| self.may_start(step));
            let Some(first) =
                (0..candidates.len()).min_by_key(|index| self.rank(&candidates[*index]))
            else {
                return chosen;
            };

            let step = candidates.remove(first);
            self.add_step(&step, Duration::ZERO);
            chosen.push(step);
        }
    }

    fn may_start(&self, step: &BackupStep) -> bool {
        if step.sources.iter().any(|source| self.busy_sources.contains(&source.id)) {
            return false;
        }

        if step.members().any(|member| self.busy_services.contains(&member.service)) {
            return false;
        }

        let limited_stacks = list_limited_stacks(self.state, step);
        if limited_stacks.into_iter().any(|stack| self.busy_shares.contains(stack)) {
            return false;
        }

        Lane::list_for(step).into_iter().all(|lane| self.has_room(lane, step))
    }

    fn has_room(&self, lane: Lane, step: &BackupStep) -> bool {
        let others = Vec::from_iter(self.uses.iter().filter(|other| other.lane == lane));

        // The disk may have space for only one copy at a time.
        if matches!(lane, Lane::Node(_))
            && step.sources.iter().any(|source| has_lacked_space(source))
        {
            return others.is_empty();
        }

        let stack = stack_of_step(step);
        let group = self.group_of(stack);
        let in_turn = others.iter().filter(|other| other.is_in_turn).count();
        let of_group = others.iter().filter(|other| self.group_of(&other.stack) == group).count();
        let of_stack = others.iter().filter(|other| other.stack == stack).count();

        let limits = lane.limits();
        others.len() < limits.total
            && in_turn < limits.in_turn
            && of_group < limits.per_group
            && of_stack < limits.per_stack
    }

    fn rank(&self, step: &BackupStep) -> (Option<Timestamp>, Option<Timestamp>) {
        let stack = stack_of_step(step);
        (
            self.group_served_at.get(self.group_of(stack)).copied(),
            self.stack_served_at.get(stack).copied(),
        )
    }

    fn add_step(&mut self, step: &BackupStep, elapsed: Duration) {
        self.busy_sources.extend(step.sources.iter().map(|source| source.id));
        self.busy_services.extend(step.members().map(|member| member.service));
        self.busy_shares
            .extend(list_limited_stacks(self.state, step).into_iter().map(str::to_owned));

        let stack = stack_of_step(step);
        let elapsed_nanos = i64::try_from(elapsed.as_nanos()).unwrap_or(i64::MAX);
        let started_at = Timestamp::from_nanos(self.now.as_nanos().saturating_sub(elapsed_nanos));
        for lane in Lane::list_for(step) {
            self.uses.push(LaneUse { lane, stack: stack.to_owned(), is_in_turn: elapsed < TURN });
            self.record_turn(stack, started_at);
        }
    }

    fn record_turn(&mut self, stack: &str, time: Timestamp) {
        // A time that a faster clock has written would keep the stack at the end of the queue.
        if time > self.now {
            return;
        }

        let group = self.group_of(stack).to_owned();
        for served_at in [
            self.stack_served_at.entry(stack.to_owned()).or_default(),
            self.group_served_at.entry(group).or_default(),
        ] {
            *served_at = time.max(*served_at);
        }
    }

    fn group_of(&self, stack: &str) -> &str {
        self.groups.get(stack).map_or("", String::as_str)
    }
}

fn stack_of_step(step: &BackupStep) -> &str {
    step.sources[0].stack().unwrap_or_default()
}

fn has_lacked_space(source: &BackupSource) -> bool {
    let failure = source.last_backup.as_ref().and_then(|attempt| attempt.failure.as_ref());
    failure.is_some_and(|failure| failure.lacked_space)
}
