//! The session loop: connects to a manager, feeds events to the state machine, performs its
//! effects, and reconnects.

use super::{
    dial::{Dialer, SessionStream},
    machine::{Effect, Event, KnownState, NodeServices, SessionEnd, SessionMachine},
    manager_selection::{self, FallbackRotation, RECONNECT_BACKOFF},
    questions::QuestionHandlers,
    tasks::TaskWorker,
};
use bytes::Bytes;
use futures_util::{
    StreamExt as _,
    future::{BoxFuture, OptionFuture},
};
use std::{
    net::IpAddr,
    sync::Arc,
    time::{Duration, SystemTime},
};
use swarm_pki::ClockFault;
use swarm_protocol::{
    COPY_REPORTS_MAX, DiagnoseRequest, FrameDecoder, FromAgent, FromManager, Generation,
    HostStanding, LARGE_FRAME_BYTES_MAX, LogSubscription, NodeConfig, encode, encode_with_max,
    history::HistoryMarks,
    images::{ImageCopy, ImageList, ImageQuery, ImageRequest},
    node_stream::StreamCall,
    questions::Presence,
    usage::{UsageReport, UsageSelection, VolumeList},
};
use swarm_types::{
    NodeDescription, NodeDiagnosis, NodeId, RemoteManager, Timestamp, TunnelEndpoint,
    causes::{NodeCauses, PortRefusal, TakenPort},
    hosts::COPY_ADVICE,
    limits::NODE_MESSAGE_BYTES_MAX,
    lookup::Lookup,
};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;

/// A manager opens the stream without any work.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// The manager commits the registration first, and another attempt would only queue behind that. It
/// redirects the agent if it has no leader, and the pings of the connection detect its death.
const WELCOME_TIMEOUT: Duration = Duration::from_secs(30);
/// The session ends if the manager does not read for this long.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for the manager to close its half of the stream after the Goodbye.
const GOODBYE_TIMEOUT: Duration = Duration::from_millis(500);
/// These delays are long because only the operator can fix the cause.
const REFUSED_DELAY: Duration = Duration::from_secs(30);
const REMOVED_DELAY: Duration = Duration::from_secs(300);
/// The leader lists a copy for four times as long.
const COPY_NOTICE_INTERVAL: Duration = Duration::from_secs(5);
/// Caps the delay when the host may be partitioned: a manager is unreachable, or the local manager
/// redirects the agent. After a partition the host sends packets to removed tasks until it has a
/// session again.
const PARTITION_DELAY_MAX: Duration = Duration::from_millis(300);
/// A larger difference from the manager's clock is reported. The agent needs no better accuracy.
const CLOCK_DIFFERENCE_MAX: Duration = Duration::from_secs(60);
/// A heartbeat is early by up to this fraction of the period, so that nodes do not synchronize.
const HEARTBEAT_JITTER: f64 = 0.1;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SessionState {
    /// The manager's address while a session is open.
    pub manager: Option<String>,
    /// Whether a manager has accepted a session since the agent started.
    pub was_accepted: bool,
    /// The reason why the last session ended or could not be opened; empty while one is open.
    pub error: String,
    pub is_removed: bool,
    /// Why the leader refused this host as a copy. The owner of the session stores it, and sets it
    /// again after a restart. Only the operator clears it.
    pub copy_refusal: Option<String>,
    /// Whether the operator has cleared `copy_refusal` since the last session.
    pub is_chosen: bool,
    /// Set if a manager's clock or certificate contradicts this host's clock.
    pub clock_fault: Option<ClockFault>,
}

impl SessionState {
    /// Completes the first message of a session, or replaces it on a copy.
    fn introduce_host(&self, message: FromAgent) -> FromAgent {
        let FromAgent::Hello(mut hello) = message else { return message };
        if self.copy_refusal.is_some() {
            return FromAgent::CopyNotice { data_path_addr: hello.data_path_addr };
        }

        hello.standing = Some(match (self.is_chosen, self.was_accepted) {
            (true, _) => HostStanding::Chosen,
            (false, true) => HostStanding::Resumed,
            (false, false) => HostStanding::Started,
        });
        FromAgent::Hello(hello)
    }
}

/// What the operator must know about this host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostProblems {
    pub texts: Vec<String>,
    /// The meaning of the texts that are about the port of a route.
    pub port_refusals: Vec<PortRefusal>,
    /// The meaning of the texts that are about a port of another program.
    pub taken_ports: Vec<TakenPort>,
}

/// Diagnoses this host and its cluster networks.
pub trait NetworkInspector: Send + Sync + 'static {
    fn diagnose(&self, request: DiagnoseRequest) -> BoxFuture<'_, NodeDiagnosis>;
    /// Waits until the host's problems differ from `reported`, and returns them. Cancel-safe.
    fn next_problems<'a>(&'a self, reported: &'a HostProblems) -> BoxFuture<'a, HostProblems>;
}

/// Offers the images of this host to other nodes.
pub trait ImageServer: Send + Sync + 'static {
    fn find(&self, query: ImageQuery) -> BoxFuture<'static, Lookup<ImageCopy>>;
    fn list(&self) -> BoxFuture<'static, Result<ImageList, String>>;
    /// Connects to the calling manager and sends the part.
    fn send(&self, call: StreamCall, request: ImageRequest) -> BoxFuture<'static, ()>;
}

/// Measures this host and its tasks.
pub trait UsageSource: Send + Sync + 'static {
    /// Returns `None` while an earlier sample is in progress.
    fn sample(&self) -> BoxFuture<'_, Option<UsageReport>>;
    /// Measures since the previous call. Returns `None` if that call is in progress or too recent.
    fn sample_selection(&self, selection: UsageSelection) -> BoxFuture<'_, Option<UsageReport>>;
    /// Returns the newest list, or `None` before the first one.
    fn volumes(&self) -> Option<Arc<VolumeList>>;
}

/// Maintains a session with one of the managers.
pub struct Session<T> {
    pub node_id: NodeId,
    /// `None` lets the manager use the source address of the session.
    pub data_path_addr: Option<IpAddr>,
    pub tunnel: Option<TunnelEndpoint>,
    /// The generation up to which DNS and load balancing are programmed; `None` without a data
    /// plane.
    pub applied_generation: Option<watch::Receiver<Generation>>,
    /// `None` without a data plane.
    pub network_inspector: Option<Arc<dyn NetworkInspector>>,
    pub tasks: T,
    /// `None` if this host serves no logs.
    pub log_subscriptions_tx: Option<mpsc::Sender<LogSubscription>>,
    /// `None` if this host forbids remote access.
    pub stream_calls_tx: Option<mpsc::Sender<StreamCall>>,
    /// `None` without an engine.
    pub image_server: Option<Arc<dyn ImageServer>>,
    pub usage_source: Option<Arc<dyn UsageSource>>,
    pub question_handlers: QuestionHandlers,
    pub dialer: Arc<dyn Dialer>,
    pub managers: watch::Receiver<Vec<RemoteManager>>,
    /// Used until the first [`NodeConfig`] arrives.
    pub stored_fallback_addrs: Vec<String>,
    /// The verified address of a manager. Each one interrupts a session or an attempt with another
    /// manager.
    pub hint_rx: Option<watch::Receiver<String>>,
    /// What this node has seen of the managers. The owner stores it across restarts.
    pub history_tx: watch::Sender<HistoryMarks>,
    /// In order of preference.
    pub local_manager_addrs: watch::Receiver<Vec<String>>,
    /// `None` while the engine is unavailable. The agent has no session then.
    pub description: watch::Receiver<Option<NodeDescription>>,
    pub node_config: Arc<watch::Sender<Option<NodeConfig>>>,
    /// Used until the first [`NodeConfig`] arrives.
    pub stored_config_generation: Generation,
    pub state: Arc<watch::Sender<SessionState>>,
    /// Closes the session with a Goodbye.
    pub stop: CancellationToken,
}

/// The last time that the manager sent.
struct ManagerClock {
    time: SystemTime,
    at: Instant,
}

impl ManagerClock {
    fn new(time: Timestamp) -> Self {
        let since_epoch = Duration::from_nanos(u64::try_from(time.as_nanos()).unwrap_or(0));
        Self { time: SystemTime::UNIX_EPOCH + since_epoch, at: Instant::now() }
    }

    /// `now` is this host's wall clock at the instant `at`.
    fn fault_of(&self, now: SystemTime, at: Instant) -> Option<ClockFault> {
        let manager = self.time + at.duration_since(self.at);
        let difference = now.duration_since(manager).unwrap_or_else(|error| error.duration());
        if difference <= CLOCK_DIFFERENCE_MAX {
            return None;
        }

        Some(ClockFault::differs_from_managers(now, manager))
    }
}

struct Stream {
    transport: SessionStream,
    decoder: FrameDecoder,
    welcome_deadline: Instant,
}

impl<T: TaskWorker> Session<T> {
    /// Runs until stopped.
    pub async fn run(mut self) {
        self.question_handlers = std::mem::take(&mut self.question_handlers)
            .with::<Presence, _>(|()| std::future::ready(()));

        let stored_refusal = self.state.borrow().copy_refusal.clone();
        if let Some(reason) = stored_refusal {
            self.stand_down(&reason).await;
        }

        let mut backoff = RECONNECT_BACKOFF;
        let mut candidates = Vec::new();
        let mut previous: Option<String> = None;
        let mut rotation = FallbackRotation::default();
        let mut fallback = None;
        let mut hint_rx = self.hint_rx.take();
        let mut hint = None;
        let first = rand::random_range(0..usize::MAX);

        loop {
            if candidates.is_empty() {
                candidates = self.dial_order(previous.take());
                fallback = rotation.next(&self.fallback_addrs(), first).map(str::to_owned);
                candidates.extend(fallback.clone());
                candidates.extend(hint.clone());
            }

            let mut is_fallback = false;
            let mut is_local = false;
            let ended = if candidates.is_empty() {
                SessionEnd::TryAnotherManager("no manager is known".to_owned())
            } else {
                let addr = candidates.remove(0);
                is_fallback = fallback.as_ref() == Some(&addr);
                is_local = self.local_manager_addrs.borrow().contains(&addr);

                let (ended, was_open) = tokio::select! {
                    biased;
                    Some(hinted) = next_hint(&mut hint_rx, &addr) => {
                        candidates = vec![hinted.clone()];
                        hint = Some(hinted);
                        backoff.reset();
                        (SessionEnd::Reconnect("a manager has a new address".to_owned()), false)
                    }
                    result = self.run_once(&addr) => result,
                };

                if was_open {
                    backoff.reset();
                    rotation.reset();
                    candidates.clear();
                    previous = Some(addr);
                    hint = None;
                }
                ended
            };

            let is_known_copy = self.state.borrow().copy_refusal.is_some();
            let delay = match &ended {
                SessionEnd::Stopped => return,
                // A failed fallback must not delay the next known manager.
                SessionEnd::TryAnotherManager(_) | SessionEnd::Unreachable(_) if is_fallback => {
                    Duration::ZERO
                }
                SessionEnd::TryAnotherManager(_) if is_local => {
                    backoff.next_jittered_delay(rand::random()).min(PARTITION_DELAY_MAX)
                }
                SessionEnd::Unreachable(_) => {
                    backoff.next_jittered_delay(rand::random()).min(PARTITION_DELAY_MAX)
                }
                SessionEnd::TryAnotherManager(_)
                | SessionEnd::Clock(_)
                | SessionEnd::Reconnect(_) => backoff.next_jittered_delay(rand::random()),
                SessionEnd::Refused(_) => REFUSED_DELAY,
                SessionEnd::Removed => REMOVED_DELAY,
                SessionEnd::SecondHost(_) if is_known_copy => {
                    backoff.reset();
                    rotation.reset();
                    COPY_NOTICE_INTERVAL
                }
                // The first notice follows at once, because it makes the leader name this host.
                SessionEnd::SecondHost(reason) => {
                    self.stand_down(reason).await;
                    Duration::ZERO
                }
            };
            self.publish_end(&ended);
            self.tasks.set_session_open(false).await;

            let is_rejected = matches!(ended, SessionEnd::Removed | SessionEnd::Refused(_));
            let needs_other_manager = matches!(
                ended,
                SessionEnd::TryAnotherManager(_)
                    | SessionEnd::Unreachable(_)
                    | SessionEnd::Clock(_)
            );
            // All are cancel-safe.
            tokio::select! {
                () = self.stop.cancelled() => return,
                () = sleep(delay) => {}
                // A forced cluster may accept a node that another one has rejected.
                Some(hinted) = next_hint(&mut hint_rx, ""), if is_rejected => {
                    candidates = vec![hinted.clone()];
                    hint = Some(hinted);
                }
                // A new list of managers ends the delay, unless the cluster has rejected the node.
                Ok(()) = self.managers.changed(), if needs_other_manager => candidates.clear(),
            }
        }
    }

    async fn stand_down(&self, reason: &str) {
        tracing::error!("{reason}. {COPY_ADVICE}");
        self.state.send_modify(|state| state.copy_refusal = Some(reason.to_owned()));
        self.tasks.stand_down().await;
    }

    fn dial_order(&mut self, previous: Option<String>) -> Vec<String> {
        let managers = self.managers.borrow_and_update().clone();
        let local = self.local_manager_addrs.borrow();
        let local = manager_selection::LocalManager { node_id: self.node_id, addrs: &local };
        manager_selection::dial_order(local, &managers, previous.as_deref(), |bound| {
            rand::random_range(0..bound)
        })
    }

    fn fallback_addrs(&self) -> Vec<String> {
        match &*self.node_config.borrow() {
            Some(node_config) => node_config.fallback_addrs.clone(),
            None => self.stored_fallback_addrs.clone(),
        }
    }

    fn publish_end(&self, end: &SessionEnd) {
        let error = match end {
            SessionEnd::Stopped => return,
            SessionEnd::TryAnotherManager(reason)
            | SessionEnd::Unreachable(reason)
            | SessionEnd::Reconnect(reason)
            | SessionEnd::SecondHost(reason)
            | SessionEnd::Refused(reason) => reason.clone(),
            SessionEnd::Clock(fault) => fault.to_string(),
            SessionEnd::Removed => {
                format!(
                    "rpc error: code = PermissionDenied desc = Permission denied: node {} was \
                     removed from swarm",
                    self.node_id
                )
            }
        };

        tracing::info!(%error, "no session with a manager");
        self.state.send_modify(|state| {
            state.manager = None;
            state.is_removed = matches!(end, SessionEnd::Removed);
            if let SessionEnd::Clock(fault) = end {
                state.clock_fault = Some(*fault);
            }
            state.error = error;
        });
    }

    /// Runs one session. Returns why it ended, and whether the manager had accepted it.
    async fn run_once(&mut self, addr: &str) -> (SessionEnd, bool) {
        // Both are cancel-safe.
        let description = tokio::select! {
            () = self.stop.cancelled() => return (SessionEnd::Stopped, false),
            description = self.description.wait_for(Option::is_some) => match description {
                Ok(known) => (*known).clone().unwrap_or_default(),
                Err(_) => return (SessionEnd::Stopped, false),
            },
        };

        let config_generation = self
            .node_config
            .borrow()
            .as_ref()
            .map_or(self.stored_config_generation, |node_config| node_config.generation);
        let known = KnownState {
            assignment_generation: self.tasks.generation(),
            config_generation,
            history: self.history_tx.borrow().clone(),
        };
        let (mut machine, hello) = SessionMachine::start(
            self.node_id,
            description,
            known,
            self.data_path_addr,
            self.tunnel,
            NodeServices {
                has_streams: self.stream_calls_tx.is_some(),
                has_images: self.image_server.is_some(),
            },
        );
        let Effect::Send(hello) = hello else { unreachable!("a session starts with a Hello") };

        let hello = self.state.borrow().introduce_host(hello);
        let transport = tokio::select! {
            () = self.stop.cancelled() => return (SessionEnd::Stopped, false),
            transport = self.open(addr, &hello) => transport,
        };
        let mut stream = match transport {
            Ok(stream) => stream,
            Err(end) => return (end, false),
        };

        let end = self.drive(&mut machine, &mut stream, addr).await;
        let was_open = self.state.borrow().manager.as_deref() == Some(addr);
        (end, was_open)
    }

    async fn open(&self, addr: &str, hello: &FromAgent) -> Result<Stream, SessionEnd> {
        let welcome_deadline = Instant::now() + WELCOME_TIMEOUT;
        let hello = encode(hello).map_err(|error| SessionEnd::Refused(error.to_string()))?;

        let transport = timeout(OPEN_TIMEOUT, self.dialer.open(addr, hello)).await;
        let transport = transport.map_err(|_| {
            SessionEnd::Unreachable(format!("{addr} did not accept the session in time"))
        })??;

        Ok(Stream {
            transport,
            decoder: FrameDecoder::with_max(LARGE_FRAME_BYTES_MAX),
            welcome_deadline,
        })
    }

    async fn drive(
        &mut self,
        machine: &mut SessionMachine,
        stream: &mut Stream,
        addr: &str,
    ) -> SessionEnd {
        let mut reports = self.tasks.reports_changed();
        let mut copies_rx = self.tasks.copy_reports();
        let welcome_deadline = stream.welcome_deadline;
        let mut period = Duration::MAX;
        let mut heartbeat_at = Instant::now();
        let network_inspector = self.network_inspector.clone();
        let mut problems = HostProblems::default();
        let mut manager_clock = None;

        loop {
            if machine.is_open() && self.clock_fault_changed(manager_clock.as_ref()) {
                for effect in machine.step(self.with_clock_fault(&problems)) {
                    if let Err(end) = self.perform(effect, &stream.transport.outgoing).await {
                        return end;
                    }
                }
            }

            // All are cancel-safe.
            let event = tokio::select! {
                () = self.stop.cancelled() => Event::Stop("the agent stops".to_owned()),
                received = receive(stream) => match received {
                    Ok(message) => Event::Received(message),
                    Err(error) => {
                        let reason = format!("the session with {addr} broke: {error}");
                        return SessionEnd::TryAnotherManager(reason);
                    }
                },
                Ok(()) = reports.changed() => Event::ReportsChanged,
                Ok(()) = copies_rx.changed(), if machine.is_open() => {
                    let copies = copies_rx.borrow_and_update();
                    Event::Copies(copies.values().take(COPY_REPORTS_MAX).cloned().collect())
                }
                () = sleep_until(heartbeat_at), if machine.is_open() => {
                    heartbeat_at = next_heartbeat(period);
                    Event::HeartbeatDue
                }
                Ok(()) = self.description.changed() => {
                    match self.description.borrow_and_update().clone() {
                        Some(description) => Event::Description(Box::new(description)),
                        None => {
                            let reason = "this host's container engine is unavailable".to_owned();
                            return SessionEnd::TryAnotherManager(reason);
                        }
                    }
                }
                new_problems = next_problems(network_inspector.as_deref(), &problems),
                    if machine.is_open() =>
                {
                    problems.clone_from(&new_problems);
                    self.with_clock_fault(&problems)
                }
                generation = next_applied_generation(&mut self.applied_generation),
                    if machine.is_open() => Event::NetworksApplied(generation),
                () = sleep_until(welcome_deadline), if !machine.is_open() => {
                    let reason = format!("{addr} did not accept the session in time");
                    return SessionEnd::TryAnotherManager(reason);
                }
            };

            let mut effects: std::collections::VecDeque<Effect> = machine.step(event).into();
            while let Some(effect) = effects.pop_front() {
                match effect {
                    Effect::Accepted(new_period) => {
                        period = new_period;
                        heartbeat_at = next_heartbeat(period);
                        self.on_accepted(addr).await;
                    }
                    Effect::ManagerClock(time) => manager_clock = time.map(ManagerClock::new),
                    Effect::HeartbeatPeriod(new_period) => {
                        period = new_period;
                        heartbeat_at = heartbeat_at.min(next_heartbeat(period));
                    }
                    Effect::End(end) => {
                        if end == SessionEnd::Stopped {
                            close_stream(stream).await;
                        }
                        return end;
                    }
                    effect => match self.perform(effect, &stream.transport.outgoing).await {
                        Ok(Some(event)) => effects.extend(machine.step(event)),
                        Ok(None) => {}
                        Err(end) => return end,
                    },
                }
            }
        }
    }

    /// Compares this host's clock with the manager's. Returns whether it has become wrong or
    /// correct since the last call.
    fn clock_fault_changed(&self, manager: Option<&ManagerClock>) -> bool {
        let fault = manager.and_then(|manager| manager.fault_of(SystemTime::now(), Instant::now()));
        self.state.send_if_modified(|state| {
            let is_changed = state.clock_fault.is_some() != fault.is_some();
            if is_changed {
                state.clock_fault = fault;
            }
            is_changed
        })
    }

    fn with_clock_fault(&self, problems: &HostProblems) -> Event {
        let HostProblems { mut texts, port_refusals, taken_ports } = problems.clone();
        let clock_fault = self.state.borrow().clock_fault.map(|fault| fault.to_string());
        texts.extend(clock_fault.clone());

        let causes =
            NodeCauses { clock_fault, port_refusals, taken_ports, ..NodeCauses::default() };
        Event::Problems(texts, causes)
    }

    async fn on_accepted(&mut self, addr: &str) {
        // Reports the current generation to the new manager.
        if let Some(applied_generation) = &mut self.applied_generation {
            applied_generation.mark_changed();
        }

        tracing::info!(manager = addr, "a manager accepted the session");
        self.tasks.set_session_open(true).await;
        self.tasks.report_all_again().await;
        self.state.send_replace(SessionState {
            manager: Some(addr.to_owned()),
            was_accepted: true,
            ..SessionState::default()
        });
    }

    fn open_stream(&self, mut call: StreamCall) {
        match (call.image.take(), &self.image_server, &self.stream_calls_tx) {
            (Some(request), Some(server), _) => drop(tokio::spawn(server.send(call, request))),
            // A full queue drops the call. The manager resends it.
            (None, _, Some(calls_tx)) => calls_tx
                .try_send(call)
                .unwrap_or_else(|error| tracing::debug!(%error, "dropped a stream call")),
            _ => tracing::debug!("ignored a stream call that this agent does not offer"),
        }
    }

    /// Performs an effect that does not change the timers of the session. Returns the resulting
    /// event.
    async fn perform(
        &self,
        effect: Effect,
        outgoing: &mpsc::Sender<Bytes>,
    ) -> Result<Option<Event>, SessionEnd> {
        match effect {
            Effect::Send(message) => send(outgoing, &message).await.map(|()| None),
            Effect::Assign(assign) => Ok(Some(Event::Assigned(self.tasks.assign(*assign).await))),
            Effect::CollectReports => Ok(Some(Event::Reports(self.tasks.unreported().await))),
            Effect::Acknowledged(reports) => {
                self.tasks.acknowledge(&reports).await;
                Ok(None)
            }
            Effect::Configure(node_config) => {
                self.node_config.send_replace(Some(node_config));
                Ok(None)
            }
            Effect::RecordHistory(marks) => {
                self.history_tx.send_replace(marks);
                Ok(None)
            }
            Effect::ReadLogs(subscription) => {
                // A full queue drops the subscription. The manager resends it.
                if let Some(subscriptions_tx) = &self.log_subscriptions_tx
                    && let Err(error) = subscriptions_tx.try_send(subscription)
                {
                    tracing::debug!(%error, "dropped a log subscription");
                }
                Ok(None)
            }
            Effect::OpenStream(call) => {
                self.open_stream(call);
                Ok(None)
            }
            Effect::Respond { request_id, question } => {
                // An empty response spares the manager the wait for its time limit.
                let response = OptionFuture::from(self.question_handlers.start(&question));
                respond_later(outgoing, async move {
                    FromAgent::Response { request_id, response: response.await }
                });
                Ok(None)
            }
            Effect::FindImage { request_id, query } => {
                if let Some(server) = &self.image_server {
                    let lookup = server.find(query);
                    respond_later(outgoing, async move { describe_copy(request_id, lookup.await) });
                }
                Ok(None)
            }
            Effect::ListImages { request_id } => {
                if let Some(server) = &self.image_server {
                    let listed = server.list();
                    respond_later(outgoing, async move { describe_list(request_id, listed.await) });
                }
                Ok(None)
            }
            Effect::ReportUsage { volumes_revision } => {
                if let Some(source) = self.usage_source.clone() {
                    tokio::spawn(report_usage(source, volumes_revision, outgoing.downgrade()));
                }
                Ok(None)
            }
            Effect::ReportSelectedUsage(selection) => {
                if let Some(source) = self.usage_source.clone() {
                    tokio::spawn(report_selected_usage(source, selection, outgoing.downgrade()));
                }
                Ok(None)
            }
            Effect::Diagnose { request_id, request } => {
                if let Some(network_inspector) = self.network_inspector.clone() {
                    respond_later(outgoing, async move {
                        diagnosis_message(request_id, network_inspector.diagnose(request).await)
                    });
                }
                Ok(None)
            }
            Effect::Accepted(_)
            | Effect::ManagerClock(_)
            | Effect::HeartbeatPeriod(_)
            | Effect::End(_) => Ok(None),
        }
    }
}

/// Sends the response when it is ready, so that a slow one does not block the session.
fn respond_later(
    outgoing: &mpsc::Sender<Bytes>,
    response: impl Future<Output = FromAgent> + Send + 'static,
) {
    let outgoing = outgoing.clone();
    tokio::spawn(async move {
        let response = response.await;
        // The response is not needed after the session has ended.
        drop(send(&outgoing, &response).await);
    });
}

fn describe_copy(request_id: u64, lookup: Lookup<ImageCopy>) -> FromAgent {
    let (copy, has_failed) = match lookup {
        Lookup::Found(copy) => (Some(copy), false),
        Lookup::Absent => (None, false),
        Lookup::Unknown(error) => {
            tracing::warn!(error, "could not look for an image");
            (None, true)
        }
    };
    FromAgent::ImageCopy { request_id, copy, has_failed }
}

fn describe_list(request_id: u64, listed: Result<ImageList, String>) -> FromAgent {
    match listed {
        Ok(images) => FromAgent::ImageList { request_id, images, has_failed: false },
        Err(error) => {
            tracing::warn!(error, "could not list the images");
            FromAgent::ImageList { request_id, images: ImageList::default(), has_failed: true }
        }
    }
}

/// The sender is weak, so that a slow sample does not keep the stream of an ended session open.
async fn report_usage(
    source: Arc<dyn UsageSource>,
    volumes_revision: Option<u64>,
    outgoing: mpsc::WeakSender<Bytes>,
) {
    let Some(mut report) = source.sample().await else { return };
    let Some(outgoing) = outgoing.upgrade() else { return };

    report.enforce_limits();
    let volumes = source.volumes().filter(|list| Some(list.revision) != volumes_revision);

    // The response is not needed after the session has ended.
    drop(send(&outgoing, &FromAgent::Usage { report: Box::new(report), volumes }).await);
}

async fn report_selected_usage(
    source: Arc<dyn UsageSource>,
    selection: UsageSelection,
    outgoing: mpsc::WeakSender<Bytes>,
) {
    let Some(mut report) = source.sample_selection(selection).await else { return };
    let Some(outgoing) = outgoing.upgrade() else { return };

    report.is_selection = true;
    report.enforce_limits();

    // The response is not needed after the session has ended.
    drop(send(&outgoing, &FromAgent::Usage { report: Box::new(report), volumes: None }).await);
}

/// Waits for a hint other than `current`. Cancel-safe.
async fn next_hint(hint_rx: &mut Option<watch::Receiver<String>>, current: &str) -> Option<String> {
    let hint_rx = hint_rx.as_mut()?;
    hint_rx.changed().await.ok()?;
    hint_rx.wait_for(|hint| hint != current).await.ok().map(|hint| hint.clone())
}

/// Cancel-safe.
async fn next_problems(
    network_inspector: Option<&dyn NetworkInspector>,
    reported: &HostProblems,
) -> HostProblems {
    match network_inspector {
        Some(network_inspector) => network_inspector.next_problems(reported).await,
        None => std::future::pending().await,
    }
}

/// Cancel-safe.
async fn next_applied_generation(
    applied_generation: &mut Option<watch::Receiver<Generation>>,
) -> Generation {
    if let Some(generation_rx) = applied_generation
        && generation_rx.changed().await.is_ok()
    {
        return *generation_rx.borrow_and_update();
    }
    std::future::pending().await
}

/// Replaces an oversized diagnosis with an error, because the manager would not receive it.
fn diagnosis_message(request_id: u64, diagnosis: NodeDiagnosis) -> FromAgent {
    let response = FromAgent::Diagnosis { request_id, diagnosis: Box::new(diagnosis) };
    if encode(&response).is_ok_and(|frame| frame.len() <= NODE_MESSAGE_BYTES_MAX) {
        return response;
    }

    let error =
        "too many network entries differ to list them; diagnose one network at a time".to_owned();
    FromAgent::Diagnosis {
        request_id,
        diagnosis: Box::new(NodeDiagnosis { error, ..NodeDiagnosis::default() }),
    }
}

fn next_heartbeat(period: Duration) -> Instant {
    Instant::now() + period.mul_f64(1.0 - HEARTBEAT_JITTER * rand::random::<f64>())
}

/// Omits a message for which the manager would close the session. The state machine bounds those
/// that must arrive.
async fn send(outgoing: &mpsc::Sender<Bytes>, message: &FromAgent) -> Result<(), SessionEnd> {
    let frame = match encode_with_max(message, NODE_MESSAGE_BYTES_MAX) {
        Ok(frame) => frame,
        Err(error) => {
            tracing::error!(%error, "could not send a report to the manager");
            return Ok(());
        }
    };

    match timeout(SEND_TIMEOUT, outgoing.send(frame)).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(_)) => {
            Err(SessionEnd::TryAnotherManager("the manager closed the session".to_owned()))
        }
        Err(_) => {
            Err(SessionEnd::TryAnotherManager("the manager stopped reading the session".to_owned()))
        }
    }
}

/// Cancel-safe: a partial frame stays in the decoder.
async fn receive(stream: &mut Stream) -> Result<FromManager, String> {
    loop {
        if let Some(message) = stream.decoder.next_value().map_err(|error| error.to_string())? {
            return Ok(message);
        }

        let chunk =
            stream.transport.incoming.next().await.ok_or("the manager closed the stream")??;
        stream.decoder.extend(&chunk);
    }
}

/// Closes the agent's half of the stream, and waits briefly for the manager to close its half.
async fn close_stream(stream: &mut Stream) {
    let (closed, _) = mpsc::channel(1);
    stream.transport.outgoing = closed;

    let ended = async { while let Some(Ok(_)) = stream.transport.incoming.next().await {} };
    if timeout(GOODBYE_TIMEOUT, ended).await.is_err() {
        tracing::debug!("the manager did not end the session after the goodbye");
    }
}
