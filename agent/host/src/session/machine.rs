//! The state machine of one session: it turns events into effects, without I/O or a clock.

use std::{net::IpAddr, time::Duration};
use swarm_pki::ClockFault;
use swarm_protocol::{
    Assignment, CloseReason, DiagnoseRequest, FromAgent, FromManager, Generation, Hello,
    LogSubscription, NodeConfig, PROTOCOL_VERSION, StatusReport, encode, history::HistoryMarks,
    images::ImageQuery, node_stream::StreamCall, questions::EncodedQuestion,
};
use swarm_types::{
    Nanos, NodeDescription, NodeId, Timestamp, TunnelEndpoint,
    causes::NodeCauses,
    limits::{NODE_MESSAGE_BYTES_MAX, STATUS_TEXT_BYTES_MAX, truncate_status_text},
};

/// The agent clamps the manager's heartbeat period to this range.
const PERIOD_MIN: Duration = Duration::from_millis(100);
const PERIOD_MAX: Duration = Duration::from_secs(3600);

/// Per message. Well below the size that managers accept.
const REPORTS_BYTES_MAX: usize = NODE_MESSAGE_BYTES_MAX / 2;
/// A status with this many ports fits into a message. It omits further ones.
const STATUS_PORTS_MAX: usize = 20_000;

#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    Received(FromManager),
    ReportsChanged,
    /// The result of [`Effect::CollectReports`].
    Reports(Vec<StatusReport>),
    HeartbeatDue,
    /// The host's description may have changed.
    Description(Box<NodeDescription>),
    /// The host's problems changed.
    Problems(Vec<String>, NodeCauses),
    Copies(Vec<swarm_types::claims::CopyReport>),
    /// DNS and load balancing are programmed up to this generation.
    NetworksApplied(Generation),
    /// The result of [`Effect::Assign`].
    Assigned(Result<(), String>),
    /// The agent closes the session for this reason.
    Stop(String),
}

/// The session loop performs effects in order.
#[derive(Debug, Clone, PartialEq)]
pub enum Effect {
    Send(FromAgent),
    /// The manager accepted the session, with this heartbeat period. All statuses must be reported
    /// again.
    Accepted(Duration),
    /// `None` if the manager's clock is known to be wrong.
    ManagerClock(Option<Timestamp>),
    HeartbeatPeriod(Duration),
    /// Passes an assignment to the worker.
    Assign(Box<Assignment>),
    /// Fetches the unacknowledged statuses from the worker.
    CollectReports,
    Acknowledged(Vec<StatusReport>),
    Configure(NodeConfig),
    RecordHistory(HistoryMarks),
    ReadLogs(LogSubscription),
    OpenStream(StreamCall),
    /// Runs the handler of the question and sends the result.
    Respond {
        request_id: u64,
        question: EncodedQuestion,
    },
    /// Looks for the image and sends the result.
    FindImage {
        request_id: u64,
        query: ImageQuery,
    },
    /// Lists the images and sends the result.
    ListImages {
        request_id: u64,
    },
    /// Samples the usage and sends the result.
    ReportUsage {
        volumes_revision: Option<u64>,
    },
    ReportSelectedUsage(swarm_protocol::usage::UsageSelection),
    /// Runs a diagnosis and sends the result.
    Diagnose {
        request_id: u64,
        request: DiagnoseRequest,
    },
    End(SessionEnd),
}

/// The reason why a session ended. It decides the delay before the next attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SessionEnd {
    TryAnotherManager(String),
    /// The connection failed, so an early retry puts no load on a manager.
    Unreachable(String),
    /// The agent needs a new session with any manager.
    Reconnect(String),
    /// The node was removed from the cluster.
    Removed,
    /// Retrying fails until the operator intervenes.
    Refused(String),
    /// Another host has the identity of this node.
    SecondHost(String),
    /// The manager's certificate has expired according to this host's clock. Another manager's may
    /// not have.
    Clock(ClockFault),
    Stopped,
}

#[derive(Debug, PartialEq, Eq)]
enum Phase {
    AwaitingWelcome,
    Open,
    Closed,
}

#[derive(Debug)]
pub struct SessionMachine {
    phase: Phase,
    config_generation: Generation,
    /// The unacknowledged batch and its sequence number. Only one is in flight, so later changes
    /// are merged.
    batch: Option<(u64, Vec<StatusReport>)>,
    next_seq: u64,
    has_new_statuses: bool,
    /// The description that was sent last.
    description: NodeDescription,
    /// The newest description since the Hello, until the session is open.
    early_description: Option<Box<NodeDescription>>,
}

/// What the node has received in earlier sessions.
#[derive(Debug, Clone)]
pub struct KnownState {
    pub assignment_generation: Generation,
    pub config_generation: Generation,
    pub history: HistoryMarks,
}

/// The calls of managers that this agent serves.
#[derive(Debug, Clone, Copy, Default)]
pub struct NodeServices {
    pub has_streams: bool,
    pub has_images: bool,
}

impl SessionMachine {
    /// Returns a new session and the effect that sends its [`Hello`].
    #[must_use]
    pub fn start(
        node_id: NodeId,
        description: NodeDescription,
        known: KnownState,
        data_path_addr: Option<IpAddr>,
        tunnel: Option<TunnelEndpoint>,
        services: NodeServices,
    ) -> (Self, Effect) {
        let hello = Hello {
            protocol: PROTOCOL_VERSION,
            node_id,
            description: description.clone(),
            generation: known.assignment_generation,
            // The session loop knows it.
            standing: None,
            data_path_addr,
            tunnel,
            has_logs: true,
            remote_access: services.has_streams,
            has_images: services.has_images,
            accepts_large_frames: true,
            history: known.history,
        };

        let machine = Self {
            phase: Phase::AwaitingWelcome,
            config_generation: known.config_generation,
            batch: None,
            next_seq: 1,
            has_new_statuses: false,
            description,
            early_description: None,
        };
        (machine, Effect::Send(FromAgent::Hello(Box::new(hello))))
    }

    #[must_use]
    pub fn is_open(&self) -> bool {
        self.phase == Phase::Open
    }

    pub fn step(&mut self, event: Event) -> Vec<Effect> {
        match (&self.phase, event) {
            (Phase::Closed, _) => vec![],
            (_, Event::Received(FromManager::Close(reason))) => self.end(closed(reason)),
            (_, Event::Stop(reason)) => {
                let mut effects = vec![Effect::Send(FromAgent::Goodbye { reason })];
                effects.extend(self.end(SessionEnd::Stopped));
                effects
            }
            (Phase::AwaitingWelcome, event) => self.step_before_welcome(event),
            (Phase::Open, Event::Received(message)) => self.receive(message),
            (Phase::Open, Event::ReportsChanged) => self.collect(),
            (Phase::Open, Event::Reports(reports)) => self.report(reports),
            (Phase::Open, Event::HeartbeatDue) => vec![Effect::Send(FromAgent::Heartbeat)],
            (Phase::Open, Event::Description(description)) => self.describe(*description),
            (Phase::Open, Event::Problems(problems, causes)) => {
                let problems = Effect::Send(FromAgent::Problems(truncate_problems(problems)));
                if causes == NodeCauses::default() {
                    vec![problems]
                } else {
                    vec![Effect::Send(FromAgent::ProblemCauses(causes)), problems]
                }
            }
            (Phase::Open, Event::Copies(reports)) if reports.is_empty() => vec![],
            (Phase::Open, Event::Copies(reports)) => vec![Effect::Send(FromAgent::Copies(reports))],
            (Phase::Open, Event::NetworksApplied(generation)) => {
                vec![Effect::Send(FromAgent::Applied { generation })]
            }
            (Phase::Open, Event::Assigned(Ok(()))) => vec![],
            // The next session starts with a complete assignment.
            (Phase::Open, Event::Assigned(Err(error))) => self.end(SessionEnd::Reconnect(error)),
        }
    }

    fn step_before_welcome(&mut self, event: Event) -> Vec<Effect> {
        match event {
            Event::Received(FromManager::Welcome { session_id: _, heartbeat_period, clock }) => {
                self.phase = Phase::Open;
                let mut effects =
                    vec![Effect::Accepted(period(heartbeat_period)), Effect::CollectReports];
                effects.extend(clock.map(|time| Effect::ManagerClock(Some(time))));
                if let Some(description) = self.early_description.take() {
                    effects.extend(self.describe(*description));
                }
                effects
            }
            Event::Received(_) => self.end(SessionEnd::TryAnotherManager(
                "the manager sent a message before it accepted the session".to_owned(),
            )),
            Event::Description(description) => {
                self.early_description = Some(description);
                vec![]
            }
            // Changes since the Hello are sent after the session is open.
            Event::Problems(..)
            | Event::Copies(_)
            | Event::ReportsChanged
            | Event::Reports(_)
            | Event::HeartbeatDue
            | Event::NetworksApplied(_)
            | Event::Assigned(_) => vec![],
            Event::Stop(_) => unreachable!("`step` handles Stop in every phase"),
        }
    }

    fn receive(&mut self, message: FromManager) -> Vec<Effect> {
        match message {
            FromManager::Node(node_config) if node_config.generation < self.config_generation => {
                vec![]
            }
            FromManager::Node(node_config) => {
                self.config_generation = node_config.generation;
                vec![Effect::Configure(node_config)]
            }
            FromManager::Assign(assign) => vec![Effect::Assign(assign)],
            FromManager::History(marks) => vec![Effect::RecordHistory(marks)],
            FromManager::ReadLogs(call) => vec![Effect::ReadLogs(call)],
            FromManager::OpenStream(call) => vec![Effect::OpenStream(call)],
            FromManager::Question { request_id, question } => {
                vec![Effect::Respond { request_id, question }]
            }
            FromManager::ListImages { request_id } => vec![Effect::ListImages { request_id }],
            FromManager::FindImage { request_id, query } => {
                vec![Effect::FindImage { request_id, query }]
            }
            FromManager::ReportUsage { volumes_revision } => {
                vec![Effect::ReportUsage { volumes_revision }]
            }
            FromManager::ReportSelectedUsage(selection) => {
                vec![Effect::ReportSelectedUsage(selection)]
            }
            FromManager::StatusesAcked { seq } => self.acknowledge(seq),
            FromManager::Diagnose { request_id, network, run_checks } => {
                vec![Effect::Diagnose {
                    request_id,
                    request: DiagnoseRequest { network, run_checks },
                }]
            }
            FromManager::HeartbeatPeriod(nanos) => vec![Effect::HeartbeatPeriod(period(nanos))],
            FromManager::Clock(time) => vec![Effect::ManagerClock(time)],
            FromManager::Welcome { .. } => self.end(SessionEnd::TryAnotherManager(
                "the manager accepted the session twice".to_owned(),
            )),
            FromManager::Close(reason) => self.end(closed(reason)),
        }
    }

    fn collect(&mut self) -> Vec<Effect> {
        if self.batch.is_some() {
            self.has_new_statuses = true;
            return vec![];
        }

        vec![Effect::CollectReports]
    }

    /// Sends as many statuses as fit into one message. The rest is collected again after the
    /// acknowledgement.
    fn report(&mut self, mut reports: Vec<StatusReport>) -> Vec<Effect> {
        if reports.is_empty() {
            return vec![];
        }

        let fitting = count_fitting(&reports);
        self.has_new_statuses |= fitting < reports.len();
        reports.truncate(fitting);

        let seq = self.next_seq;
        self.next_seq += 1;
        self.batch = Some((seq, reports.clone()));

        // The spec chooses the ports and their names, and the managers store no name.
        for ports in reports.iter_mut().map(|report| &mut report.status.port_status.ports) {
            ports.truncate(STATUS_PORTS_MAX);
            ports.iter_mut().for_each(|port| port.name.clear());
        }
        vec![Effect::Send(FromAgent::Statuses { seq, reports })]
    }

    fn acknowledge(&mut self, seq: u64) -> Vec<Effect> {
        let Some((_, reports)) = self.batch.take_if(|(sent, _)| *sent <= seq) else {
            return vec![];
        };

        let mut effects = vec![Effect::Acknowledged(reports)];
        if std::mem::take(&mut self.has_new_statuses) {
            effects.push(Effect::CollectReports);
        }
        effects
    }

    fn describe(&mut self, description: NodeDescription) -> Vec<Effect> {
        if description == self.description {
            return vec![];
        }

        self.description = description.clone();
        vec![Effect::Send(FromAgent::Description(Box::new(description)))]
    }

    fn end(&mut self, end: SessionEnd) -> Vec<Effect> {
        self.phase = Phase::Closed;
        vec![Effect::End(end)]
    }
}

/// Returns how many leading statuses fit into one message, but at least one.
fn count_fitting(reports: &[StatusReport]) -> usize {
    let mut bytes = 0;
    let fits = |report: &&StatusReport| {
        // A status that cannot be encoded is sent alone, which reports the error.
        bytes += encode(*report).map_or(REPORTS_BYTES_MAX, |frame| frame.len());
        bytes <= REPORTS_BYTES_MAX
    };
    reports.iter().take_while(fits).count().max(1)
}

/// Keeps the problems that fit into the node's status message.
fn truncate_problems(mut problems: Vec<String>) -> Vec<String> {
    let mut bytes = 0;
    problems.retain_mut(|problem| {
        let fits = bytes < STATUS_TEXT_BYTES_MAX;
        truncate_status_text(problem);
        bytes += problem.len();
        fits
    });
    problems
}

fn closed(reason: CloseReason) -> SessionEnd {
    match reason {
        CloseReason::TryAnotherManager(reason) => SessionEnd::TryAnotherManager(reason),
        CloseReason::Removed => SessionEnd::Removed,
        CloseReason::Refused(reason) => SessionEnd::Refused(reason),
        CloseReason::SecondHost(reason) => SessionEnd::SecondHost(reason),
        CloseReason::Replaced => {
            SessionEnd::TryAnotherManager("a newer session of this node took over".to_owned())
        }
        CloseReason::TooSlow => SessionEnd::Reconnect("this node fell behind".to_owned()),
    }
}

fn period(nanos: Nanos) -> Duration {
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(0)).clamp(PERIOD_MIN, PERIOD_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_types::{Role, SessionId, TaskDefaults, TaskId, TaskStatus};

    fn started() -> SessionMachine {
        let node_id = NodeId::from_random([1; 16]);
        let (machine, first) = SessionMachine::start(
            node_id,
            NodeDescription::default(),
            KnownState {
                assignment_generation: Generation::of(5),
                config_generation: Generation::of(3),
                history: HistoryMarks::default(),
            },
            None,
            None,
            NodeServices::default(),
        );
        let Effect::Send(FromAgent::Hello(hello)) = first else {
            panic!("the first message is a Hello")
        };
        assert_eq!(
            (hello.protocol, hello.node_id, hello.generation),
            (PROTOCOL_VERSION, node_id, Generation::of(5))
        );
        machine
    }

    fn open() -> SessionMachine {
        let mut machine = started();
        let welcome = FromManager::Welcome {
            session_id: SessionId::from_random([2; 16]),
            heartbeat_period: 5_000_000_000,
            clock: None,
        };
        let effects = machine.step(Event::Received(welcome));
        assert_eq!(effects, [Effect::Accepted(Duration::from_secs(5)), Effect::CollectReports]);
        machine
    }

    fn report(n: u8) -> StatusReport {
        StatusReport { task_id: TaskId::from_random([n; 16]), status: TaskStatus::default() }
    }

    fn node_config(generation: u64) -> FromManager {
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
    fn one_batch_of_statuses_is_in_flight_at_a_time() {
        let mut machine = open();
        let sent = machine.step(Event::Reports(vec![report(1)]));
        assert_eq!(sent, [Effect::Send(FromAgent::Statuses { seq: 1, reports: vec![report(1)] })]);
        assert_eq!(machine.step(Event::ReportsChanged), []);
        assert_eq!(machine.step(Event::Received(FromManager::StatusesAcked { seq: 0 })), []);
        let acknowledged = machine.step(Event::Received(FromManager::StatusesAcked { seq: 1 }));
        assert_eq!(acknowledged, [Effect::Acknowledged(vec![report(1)]), Effect::CollectReports]);
        let sent = machine.step(Event::Reports(vec![report(2)]));
        assert_eq!(sent, [Effect::Send(FromAgent::Statuses { seq: 2, reports: vec![report(2)] })]);
        assert_eq!(
            machine.step(Event::Received(FromManager::StatusesAcked { seq: 2 })),
            [Effect::Acknowledged(vec![report(2)])]
        );
        assert_eq!(machine.step(Event::Reports(vec![])), []);
    }

    #[test]
    fn statuses_are_split_to_fit_the_message_limit() {
        let mut machine = open();
        let long = |n: u8| StatusReport {
            status: TaskStatus { err: "x".repeat(62_000), ..TaskStatus::default() },
            ..report(n)
        };
        let mut unreported: Vec<StatusReport> = (0..170).map(long).collect();
        let mut effects = machine.step(Event::Reports(unreported.clone()));
        while let [Effect::Send(FromAgent::Statuses { seq, reports })] = &effects[..] {
            let message = encode(&FromAgent::Statuses { seq: *seq, reports: reports.clone() })
                .expect("encodes");
            assert!(
                !reports.is_empty() && message.len() <= NODE_MESSAGE_BYTES_MAX,
                "{} bytes",
                message.len()
            );
            unreported.drain(..reports.len());
            let acknowledged =
                machine.step(Event::Received(FromManager::StatusesAcked { seq: *seq }));
            assert_eq!(acknowledged.contains(&Effect::CollectReports), !unreported.is_empty());
            effects = machine.step(Event::Reports(unreported.clone()));
        }
        assert_eq!((unreported, effects), (vec![], vec![]));
    }

    #[test]
    fn a_status_with_all_ports_fits_into_a_message() {
        let port = swarm_types::PortConfig {
            name: "x".repeat(99),
            target_port: 65_535,
            published_port: 65_535,
            ..Default::default()
        };
        let mut report = report(1);
        report.status.port_status.ports = std::iter::repeat_n(port, 30_000).collect();
        let effects = open().step(Event::Reports(vec![report]));
        assert!(
            matches!(&effects[..], [Effect::Send(message)] if encode(message).expect("encodes").len() <= NODE_MESSAGE_BYTES_MAX)
        );
    }

    #[test]
    fn problems_are_truncated_to_the_status_limit() {
        let effects = open().step(Event::Problems(
            vec!["x".repeat(STATUS_TEXT_BYTES_MAX / 2); 9],
            NodeCauses::default(),
        ));
        assert!(
            matches!(&effects[..], [Effect::Send(FromAgent::Problems(problems))] if problems.len() == 2),
            "{effects:?}"
        );
    }

    #[test]
    fn an_older_node_config_is_ignored() {
        let mut machine = open();
        assert_eq!(machine.step(Event::Received(node_config(2))), []);
        assert_eq!(machine.step(Event::Received(node_config(3))).len(), 1);
        assert_eq!(machine.step(Event::Received(node_config(9))).len(), 1);
        assert_eq!(machine.step(Event::Received(node_config(8))), []);
    }

    #[test]
    fn a_rejected_assignment_causes_a_reconnect() {
        let mut machine = open();
        let ended = machine.step(Event::Assigned(Err("a gap".into())));
        assert_eq!(ended, [Effect::End(SessionEnd::Reconnect("a gap".into()))]);
        assert_eq!(machine.step(Event::HeartbeatDue), []);
    }

    #[test]
    fn an_unchanged_description_is_not_sent() {
        let mut machine = open();
        assert_eq!(machine.step(Event::Description(Box::default())), []);
        let changed = NodeDescription { hostname: "other".into(), ..Default::default() };
        let effects = machine.step(Event::Description(Box::new(changed.clone())));
        assert_eq!(effects, [Effect::Send(FromAgent::Description(Box::new(changed.clone())))]);
        assert_eq!(machine.step(Event::Description(Box::new(changed))), []);
    }

    #[test]
    fn a_description_that_changes_before_the_welcome_is_sent_after_it() {
        let mut machine = started();
        let changed = Box::new(NodeDescription { hostname: "other".into(), ..Default::default() });
        assert_eq!(machine.step(Event::Description(changed.clone())), []);

        let effects = machine.step(Event::Received(FromManager::Welcome {
            session_id: SessionId::from_random([2; 16]),
            heartbeat_period: 5_000_000_000,
            clock: None,
        }));

        assert_eq!(effects.last(), Some(&Effect::Send(FromAgent::Description(changed))));
    }

    #[test]
    fn close_reasons_map_to_session_ends() {
        let closed = |reason| match open().step(Event::Received(FromManager::Close(reason))).pop() {
            Some(Effect::End(end)) => end,
            other => panic!("expected an end, got {other:?}"),
        };
        assert_eq!(closed(CloseReason::Removed), SessionEnd::Removed);
        assert_eq!(
            closed(CloseReason::TryAnotherManager("x".into())),
            SessionEnd::TryAnotherManager("x".into())
        );
        assert!(matches!(closed(CloseReason::TooSlow), SessionEnd::Reconnect(_)));
        assert!(matches!(closed(CloseReason::Replaced), SessionEnd::TryAnotherManager(_)));
        let premature = started().step(Event::Received(node_config(9)));
        assert!(matches!(premature[..], [Effect::End(SessionEnd::TryAnotherManager(_))]));
        let stopped = open().step(Event::Stop("bye".into()));
        assert_eq!(
            stopped,
            [
                Effect::Send(FromAgent::Goodbye { reason: "bye".into() }),
                Effect::End(SessionEnd::Stopped)
            ]
        );
    }
}
