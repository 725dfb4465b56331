//! The state machine of one session: it turns events into effects, without I/O or a clock.

use std::{net::IpAddr, time::Duration};
use swarm_pki::ClockFault;
use swarm_protocol::{
    Assignment, CloseReason, FromAgent, FromManager, Generation, Hello, LogSubscription, NodeConfig, PROTOCOL_VERSION, StatusReport, encode,
};
use swarm_types::{
    Nanos, NetworkId, NodeDescription, NodeId, Timestamp, TunnelEnd,
    limits::{NODE_MESSAGE_BYTES_MAX, STATUS_TEXT_BYTES_MAX, cut_status_text},
};

/// The agent clamps the manager's heartbeat period to this range.
const PERIOD_MIN: Duration = Duration::from_millis(100);
const PERIOD_MAX: Duration = Duration::from_secs(3600);

/// Per message. Well below the size that managers accept.
const REPORTS_BYTES_MAX: usize = NODE_MESSAGE_BYTES_MAX / 2;

#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    Received(FromManager),
    ReportsChanged,
    /// The result of [`Effect::CollectReports`].
    Reports(Vec<StatusReport>),
    BeatDue,
    /// The host's description may have changed.
    Description(Box<NodeDescription>),
    /// The host's problems changed.
    Problems(Vec<String>),
    /// DNS and load balancing are programmed up to this generation.
    InPlace(Generation),
    /// The result of [`Effect::Assign`].
    Assigned(Result<(), String>),
    /// The agent closes the session for this reason.
    Stop(String),
}

/// The session loop performs effects in order.
#[derive(Debug, Clone, PartialEq)]
pub enum Effect {
    Send(FromAgent),
    /// The manager accepted the session, with this heartbeat period. All statuses must be reported again.
    Accepted(Duration),
    ManagerClock(Timestamp),
    Period(Duration),
    /// Passes an assignment to the worker.
    Assign(Box<Assignment>),
    /// Fetches the unacknowledged statuses from the worker.
    CollectReports,
    Taken(Vec<StatusReport>),
    Orders(NodeConfig),
    ReadLogs(LogSubscription),
    /// Diagnoses one network or all of them, and sends the result.
    Diagnose {
        request_id: u64,
        network: Option<NetworkId>,
    },
    End(End),
}

/// The reason why a session ended. It decides the delay before the next attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum End {
    Elsewhere(String),
    /// The connection failed, so an early retry puts no load on a manager.
    Unreached(String),
    /// The agent needs a new session with any manager.
    Again(String),
    /// The node was removed from the cluster.
    Removed,
    /// Retrying fails until the operator intervenes.
    Refused(String),
    /// The manager's certificate has expired according to this host's clock. Another manager's may not have.
    Clock(ClockFault),
    Stopped,
}

#[derive(Debug, PartialEq, Eq)]
enum Phase {
    AwaitingWelcome,
    Open,
    Over,
}

#[derive(Debug)]
pub struct Machine {
    phase: Phase,
    orders: Generation,
    /// The unacknowledged batch and its sequence number. Only one is in flight, so later changes are merged.
    batch: Option<(u64, Vec<StatusReport>)>,
    next_seq: u64,
    has_news: bool,
    /// The description that was sent last.
    description: NodeDescription,
}

impl Machine {
    /// Returns a new session and the effect that sends its [`Hello`].
    #[must_use]
    pub fn start(
        node_id: NodeId,
        description: NodeDescription,
        held: Generation,
        orders: Generation,
        data_path_addr: Option<IpAddr>,
        tunnel: Option<TunnelEnd>,
        has_logs: bool,
    ) -> (Self, Effect) {
        let hello = Hello {
            protocol: PROTOCOL_VERSION,
            node_id,
            description: description.clone(),
            generation: held,
            data_path_addr,
            tunnel,
            has_logs,
        };
        let machine = Self { phase: Phase::AwaitingWelcome, orders, batch: None, next_seq: 1, has_news: false, description };
        (machine, Effect::Send(FromAgent::Hello(Box::new(hello))))
    }

    #[must_use]
    pub fn is_open(&self) -> bool {
        self.phase == Phase::Open
    }

    pub fn step(&mut self, event: Event) -> Vec<Effect> {
        match (&self.phase, event) {
            (Phase::Over, _) => vec![],
            (_, Event::Received(FromManager::Close(reason))) => self.end(closed(reason)),
            (_, Event::Stop(reason)) => {
                let mut effects = vec![Effect::Send(FromAgent::Goodbye { reason })];
                effects.extend(self.end(End::Stopped));
                effects
            }
            (Phase::AwaitingWelcome, event) => self.step_unwelcome(event),
            (Phase::Open, Event::Received(message)) => self.receive(message),
            (Phase::Open, Event::ReportsChanged) => self.collect(),
            (Phase::Open, Event::Reports(reports)) => self.report(reports),
            (Phase::Open, Event::BeatDue) => vec![Effect::Send(FromAgent::Heartbeat)],
            (Phase::Open, Event::Description(description)) => self.describe(*description),
            (Phase::Open, Event::Problems(problems)) => vec![Effect::Send(FromAgent::Problems(first_problems(problems)))],
            (Phase::Open, Event::InPlace(generation)) => vec![Effect::Send(FromAgent::Applied { generation })],
            (Phase::Open, Event::Assigned(Ok(()))) => vec![],
            // The next session starts with a complete assignment.
            (Phase::Open, Event::Assigned(Err(error))) => self.end(End::Again(error)),
        }
    }

    fn step_unwelcome(&mut self, event: Event) -> Vec<Effect> {
        match event {
            Event::Received(FromManager::Welcome { session_id: _, heartbeat_period, clock }) => {
                self.phase = Phase::Open;
                let accepted = [Effect::Accepted(period(heartbeat_period)), Effect::CollectReports];
                accepted.into_iter().chain(clock.map(Effect::ManagerClock)).collect()
            }
            Event::Received(_) => self.end(End::Elsewhere("the manager spoke before it accepted the session".to_owned())),
            // Changes since the Hello are sent after the session is open.
            Event::Description(_)
            | Event::Problems(_)
            | Event::ReportsChanged
            | Event::Reports(_)
            | Event::BeatDue
            | Event::InPlace(_)
            | Event::Assigned(_) => vec![],
            Event::Stop(_) => unreachable!("step takes it in every phase"),
        }
    }

    fn receive(&mut self, message: FromManager) -> Vec<Effect> {
        match message {
            FromManager::Node(orders) if orders.generation < self.orders => vec![],
            FromManager::Node(orders) => {
                self.orders = orders.generation;
                vec![Effect::Orders(orders)]
            }
            FromManager::Assign(assign) => vec![Effect::Assign(assign)],
            FromManager::ReadLogs(call) => vec![Effect::ReadLogs(call)],
            FromManager::StatusesAcked { seq } => self.taken(seq),
            FromManager::Diagnose { request_id, network } => vec![Effect::Diagnose { request_id, network }],
            FromManager::HeartbeatPeriod(nanos) => vec![Effect::Period(period(nanos))],
            FromManager::Welcome { .. } => self.end(End::Elsewhere("the manager accepted the session twice".to_owned())),
            FromManager::Close(reason) => self.end(closed(reason)),
        }
    }

    fn collect(&mut self) -> Vec<Effect> {
        if self.batch.is_some() {
            self.has_news = true;
            return vec![];
        }
        vec![Effect::CollectReports]
    }

    /// Sends as many statuses as fit into one message. The rest is collected again after the acknowledgement.
    fn report(&mut self, mut reports: Vec<StatusReport>) -> Vec<Effect> {
        if reports.is_empty() {
            return vec![];
        }
        let fitting = count_fitting(&reports);
        self.has_news |= fitting < reports.len();
        reports.truncate(fitting);
        let seq = self.next_seq;
        self.next_seq += 1;
        self.batch = Some((seq, reports.clone()));
        vec![Effect::Send(FromAgent::Statuses { seq, reports })]
    }

    fn taken(&mut self, seq: u64) -> Vec<Effect> {
        match self.batch.take_if(|(sent, _)| *sent <= seq) {
            Some((_, reports)) => {
                let mut effects = vec![Effect::Taken(reports)];
                if std::mem::take(&mut self.has_news) {
                    effects.push(Effect::CollectReports);
                }
                effects
            }
            None => vec![],
        }
    }

    fn describe(&mut self, description: NodeDescription) -> Vec<Effect> {
        if description == self.description {
            return vec![];
        }
        self.description = description.clone();
        vec![Effect::Send(FromAgent::Description(Box::new(description)))]
    }

    fn end(&mut self, end: End) -> Vec<Effect> {
        self.phase = Phase::Over;
        vec![Effect::End(end)]
    }
}

/// Returns how many leading statuses fit into one message, but at least one.
fn count_fitting(reports: &[StatusReport]) -> usize {
    let mut bytes = 0;
    let fits = |report: &&StatusReport| {
        // A status that cannot be encoded is sent alone, which reports the error.
        bytes += encode(report).map_or(REPORTS_BYTES_MAX, |frame| frame.len());
        bytes <= REPORTS_BYTES_MAX
    };
    reports.iter().take_while(fits).count().max(1)
}

/// Keeps the problems that fit into the node's status message.
fn first_problems(mut problems: Vec<String>) -> Vec<String> {
    let mut bytes = 0;
    problems.retain_mut(|problem| {
        let has_room = bytes < STATUS_TEXT_BYTES_MAX;
        cut_status_text(problem);
        bytes += problem.len();
        has_room
    });
    problems
}

fn closed(reason: CloseReason) -> End {
    match reason {
        CloseReason::TryAnotherManager(why) => End::Elsewhere(why),
        CloseReason::Removed => End::Removed,
        CloseReason::Refused(why) => End::Refused(why),
        CloseReason::Replaced => End::Elsewhere("a newer session of this node took over".to_owned()),
        CloseReason::TooSlow => End::Again("this node fell behind".to_owned()),
    }
}

fn period(nanos: Nanos) -> Duration {
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(0)).clamp(PERIOD_MIN, PERIOD_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_types::{Role, SessionId, TaskDefaults, TaskId, TaskStatus};

    fn started() -> Machine {
        let node_id = NodeId::from_random([1; 16]);
        let (machine, first) = Machine::start(node_id, NodeDescription::default(), Generation::of(5), Generation::of(3), None, None, true);
        let Effect::Send(FromAgent::Hello(hello)) = first else { panic!("the first message is a Hello") };
        assert_eq!((hello.protocol, hello.node_id, hello.generation), (PROTOCOL_VERSION, node_id, Generation::of(5)));
        machine
    }

    fn open() -> Machine {
        let mut machine = started();
        let welcome = FromManager::Welcome { session_id: SessionId::from_random([2; 16]), heartbeat_period: 5_000_000_000, clock: None };
        let effects = machine.step(Event::Received(welcome));
        assert_eq!(effects, [Effect::Accepted(Duration::from_secs(5)), Effect::CollectReports]);
        machine
    }

    fn report(n: u8) -> StatusReport {
        StatusReport { task_id: TaskId::from_random([n; 16]), status: TaskStatus::default() }
    }

    fn orders(generation: u64) -> FromManager {
        FromManager::Node(NodeConfig {
            generation: Generation::of(generation),
            role: Role::Worker,
            managers: vec![],
            fallback_addrs: vec![],
            root_ca: String::new(),
            issuer: String::new(),
            task_defaults: TaskDefaults::default(),
        })
    }

    #[test]
    fn statuses_go_one_batch_at_a_time_until_taken() {
        let mut machine = open();
        let sent = machine.step(Event::Reports(vec![report(1)]));
        assert_eq!(sent, [Effect::Send(FromAgent::Statuses { seq: 1, reports: vec![report(1)] })]);
        assert_eq!(machine.step(Event::ReportsChanged), []);
        assert_eq!(machine.step(Event::Received(FromManager::StatusesAcked { seq: 0 })), []);
        let taken = machine.step(Event::Received(FromManager::StatusesAcked { seq: 1 }));
        assert_eq!(taken, [Effect::Taken(vec![report(1)]), Effect::CollectReports]);
        let sent = machine.step(Event::Reports(vec![report(2)]));
        assert_eq!(sent, [Effect::Send(FromAgent::Statuses { seq: 2, reports: vec![report(2)] })]);
        assert_eq!(machine.step(Event::Received(FromManager::StatusesAcked { seq: 2 })), [Effect::Taken(vec![report(2)])]);
        assert_eq!(machine.step(Event::Reports(vec![])), []);
    }

    #[test]
    fn statuses_of_any_number_go_in_messages_that_managers_take() {
        let mut machine = open();
        let long = |n: u8| StatusReport { status: TaskStatus { err: "x".repeat(62_000), ..TaskStatus::default() }, ..report(n) };
        let mut unreported: Vec<StatusReport> = (0..170).map(long).collect();
        let mut effects = machine.step(Event::Reports(unreported.clone()));
        while let [Effect::Send(FromAgent::Statuses { seq, reports })] = &effects[..] {
            let message = encode(&FromAgent::Statuses { seq: *seq, reports: reports.clone() }).expect("has a form");
            assert!(!reports.is_empty() && message.len() <= NODE_MESSAGE_BYTES_MAX, "{} bytes", message.len());
            unreported.drain(..reports.len());
            let taken = machine.step(Event::Received(FromManager::StatusesAcked { seq: *seq }));
            assert_eq!(taken.contains(&Effect::CollectReports), !unreported.is_empty());
            effects = machine.step(Event::Reports(unreported.clone()));
        }
        assert_eq!((unreported, effects), (vec![], vec![]));
    }

    #[test]
    fn no_more_problems_are_told_than_a_node_shows() {
        let told = open().step(Event::Problems(vec!["x".repeat(STATUS_TEXT_BYTES_MAX / 2); 9]));
        assert!(matches!(&told[..], [Effect::Send(FromAgent::Problems(problems))] if problems.len() == 2), "{told:?}");
    }

    #[test]
    fn older_orders_are_refused() {
        let mut machine = open();
        assert_eq!(machine.step(Event::Received(orders(2))), []);
        assert_eq!(machine.step(Event::Received(orders(3))).len(), 1);
        assert_eq!(machine.step(Event::Received(orders(9))).len(), 1);
        assert_eq!(machine.step(Event::Received(orders(8))), []);
    }

    #[test]
    fn a_refused_assignment_starts_anew() {
        let mut machine = open();
        let ended = machine.step(Event::Assigned(Err("a gap".into())));
        assert_eq!(ended, [Effect::End(End::Again("a gap".into()))]);
        assert_eq!(machine.step(Event::BeatDue), []);
    }

    #[test]
    fn only_changes_of_the_host_are_told() {
        let mut machine = open();
        assert_eq!(machine.step(Event::Description(Box::default())), []);
        let changed = NodeDescription { hostname: "other".into(), ..Default::default() };
        let told = machine.step(Event::Description(Box::new(changed.clone())));
        assert_eq!(told, [Effect::Send(FromAgent::Description(Box::new(changed.clone())))]);
        assert_eq!(machine.step(Event::Description(Box::new(changed))), []);
    }

    #[test]
    fn endings_say_what_to_do_next() {
        let closed = |reason| match open().step(Event::Received(FromManager::Close(reason))).pop() {
            Some(Effect::End(end)) => end,
            other => panic!("expected an end, got {other:?}"),
        };
        assert_eq!(closed(CloseReason::Removed), End::Removed);
        assert_eq!(closed(CloseReason::TryAnotherManager("x".into())), End::Elsewhere("x".into()));
        assert!(matches!(closed(CloseReason::TooSlow), End::Again(_)));
        assert!(matches!(closed(CloseReason::Replaced), End::Elsewhere(_)));
        let unwelcome = started().step(Event::Received(orders(9)));
        assert!(matches!(unwelcome[..], [Effect::End(End::Elsewhere(_))]));
        let stopped = open().step(Event::Stop("bye".into()));
        assert_eq!(stopped, [Effect::Send(FromAgent::Goodbye { reason: "bye".into() }), Effect::End(End::Stopped)]);
    }
}
