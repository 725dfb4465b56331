//! The session loop: connects to a manager, feeds events to the state machine, performs its effects, and reconnects.

use super::{
    choice::{self, RECONNECT_BACKOFF, StandIns},
    dial::{Dial, Opened},
    machine::{Effect, End, Event, Machine},
    tasks::Tasks,
};
use bytes::Bytes;
use futures_util::{StreamExt as _, future::BoxFuture};
use std::{
    net::IpAddr,
    sync::Arc,
    time::{Duration, SystemTime},
};
use swarm_pki::ClockFault;
use swarm_protocol::{FrameDecoder, FromAgent, FromManager, Generation, LogSubscription, NodeConfig, encode};
use swarm_types::{NetworkId, NodeDescription, NodeDiagnosis, NodeId, RemoteManager, Timestamp, TunnelEnd, limits::NODE_MESSAGE_BYTES_MAX};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep, sleep_until, timeout, timeout_at},
};
use tokio_util::sync::CancellationToken;

/// From the start of the dial to the manager's Welcome.
const WELCOME_TIMEOUT: Duration = Duration::from_secs(5);
/// The session ends if the manager does not read for this long.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for the manager to close its half of the stream after the Goodbye.
const GOODBYE_TIMEOUT: Duration = Duration::from_millis(500);
/// These delays are long because only the operator can fix the cause.
const REFUSED_PAUSE: Duration = Duration::from_secs(30);
const REMOVED_PAUSE: Duration = Duration::from_secs(300);
/// Caps the delay when the host may be partitioned: a manager is unreachable, or the local manager redirects the agent. After a partition
/// the host sends packets to removed tasks until it has a session again.
const CUT_OFF_PAUSE_MAX: Duration = Duration::from_millis(300);
/// A larger difference from the manager's clock is reported. The agent needs no better accuracy.
const CLOCK_DIFFERENCE_MAX: Duration = Duration::from_secs(60);
/// A heartbeat is early by up to this fraction of the period, so that nodes do not synchronize.
const BEAT_EARLY: f64 = 0.1;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SessionState {
    /// The manager's address while a session is open.
    pub manager: Option<String>,
    /// Whether a manager has accepted a session since the agent started.
    pub was_welcome: bool,
    /// The reason why the last session ended or could not be opened; empty while one is open.
    pub error: String,
    pub is_removed: bool,
    /// Set if a manager's clock or certificate contradicts this host's clock.
    pub clock_fault: Option<ClockFault>,
}

/// Compares the observed state of this host's cluster networks with the desired state.
pub trait NetworkInspector: Send + Sync + 'static {
    /// `None` selects all networks.
    fn diagnose(&self, network: Option<NetworkId>) -> BoxFuture<'_, NodeDiagnosis>;
    /// Waits until the host's problems differ from `reported`, and returns them. Cancel-safe.
    fn next_problems<'a>(&'a self, told: &'a [String]) -> BoxFuture<'a, Vec<String>>;
}

/// Maintains a session with one of the managers.
pub struct Session<T> {
    pub node_id: NodeId,
    /// `None` lets the manager use the source address of the session.
    pub data_path_addr: Option<IpAddr>,
    pub tunnel: Option<TunnelEnd>,
    /// The generation up to which DNS and load balancing are programmed; `None` without a data plane.
    pub in_place: Option<watch::Receiver<Generation>>,
    /// `None` without a data plane.
    pub holdings: Option<Arc<dyn NetworkInspector>>,
    pub tasks: T,
    /// `None` if this host serves no logs.
    pub log_calls: Option<mpsc::Sender<LogSubscription>>,
    pub dial: Arc<dyn Dial>,
    pub managers: watch::Receiver<Vec<RemoteManager>>,
    /// Used until the first [`NodeConfig`] arrives.
    pub stand_ins_known: Vec<String>,
    /// In order of preference.
    pub own: watch::Receiver<Vec<String>>,
    /// `None` while the engine is unavailable. The agent has no session then.
    pub description: watch::Receiver<Option<NodeDescription>>,
    pub orders: Arc<watch::Sender<Option<NodeConfig>>>,
    /// Used until the first [`NodeConfig`] arrives.
    pub orders_known: Generation,
    pub state: Arc<watch::Sender<SessionState>>,
    /// Closes the session with a Goodbye.
    pub stop: CancellationToken,
}

/// The manager's clock at the start of the session.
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
        (difference > CLOCK_DIFFERENCE_MAX).then(|| ClockFault::differs_from_managers(now, manager))
    }
}

struct Stream {
    opened: Opened,
    decoder: FrameDecoder,
    welcome_by: Instant,
}

impl<T: Tasks> Session<T> {
    /// Runs until stopped.
    pub async fn run(mut self) {
        let mut backoff = RECONNECT_BACKOFF;
        let mut candidates = Vec::new();
        let mut left: Option<String> = None;
        let mut fallback_addrs = StandIns::default();
        let mut stand_in = None;
        let first = rand::random_range(0..usize::MAX);
        loop {
            if candidates.is_empty() {
                candidates = self.order(left.take());
                stand_in = fallback_addrs.next(&self.fallback_addrs(), first).map(str::to_owned);
                candidates.extend(stand_in.clone());
            }
            let (mut is_stand_in, mut is_own) = (false, false);
            let ended = if candidates.is_empty() {
                End::Elsewhere("no manager is known".to_owned())
            } else {
                let addr = candidates.remove(0);
                is_stand_in = stand_in.as_ref() == Some(&addr);
                is_own = self.own.borrow().contains(&addr);
                let (ended, was_open) = self.run_once(&addr).await;
                if was_open {
                    backoff.reset();
                    fallback_addrs.reset();
                    candidates.clear();
                    left = Some(addr);
                }
                ended
            };
            let pause = match &ended {
                End::Stopped => return,
                // A failed fallback must not delay the next known manager.
                End::Elsewhere(_) | End::Unreached(_) if is_stand_in => Duration::ZERO,
                End::Elsewhere(_) if is_own => backoff.next_jittered_delay(rand::random()).min(CUT_OFF_PAUSE_MAX),
                End::Unreached(_) => backoff.next_jittered_delay(rand::random()).min(CUT_OFF_PAUSE_MAX),
                End::Elsewhere(_) | End::Clock(_) | End::Again(_) => backoff.next_jittered_delay(rand::random()),
                End::Refused(_) => REFUSED_PAUSE,
                End::Removed => REMOVED_PAUSE,
            };
            self.tell_end(&ended);
            // All are cancel-safe.
            tokio::select! {
                () = self.stop.cancelled() => return,
                () = sleep(pause) => {}
                // A new list of managers ends the delay, unless the cluster has rejected the node.
                Ok(()) = self.managers.changed(), if matches!(ended, End::Elsewhere(_) | End::Unreached(_) | End::Clock(_)) => candidates.clear(),
            }
        }
    }

    fn order(&mut self, left: Option<String>) -> Vec<String> {
        let managers = self.managers.borrow_and_update().clone();
        let own = self.own.borrow();
        let own = choice::Own { node_id: self.node_id, addrs: &own };
        choice::order(own, &managers, left.as_deref(), |bound| rand::random_range(0..bound))
    }

    fn fallback_addrs(&self) -> Vec<String> {
        self.orders.borrow().as_ref().map_or_else(|| self.stand_ins_known.clone(), |orders| orders.fallback_addrs.clone())
    }

    fn tell_end(&self, end: &End) {
        let error = match end {
            End::Stopped => return,
            End::Elsewhere(why) | End::Unreached(why) | End::Again(why) | End::Refused(why) => why.clone(),
            End::Clock(fault) => fault.to_string(),
            End::Removed => {
                format!("rpc error: code = PermissionDenied desc = Permission denied: node {} was removed from swarm", self.node_id)
            }
        };
        tracing::info!(%error, "no session with a manager");
        self.state.send_modify(|state| {
            state.manager = None;
            state.is_removed = matches!(end, End::Removed);
            if let End::Clock(fault) = end {
                state.clock_fault = Some(*fault);
            }
            state.error = error;
        });
    }

    /// Runs one session. Returns why it ended, and whether the manager had accepted it.
    async fn run_once(&mut self, addr: &str) -> (End, bool) {
        // Both are cancel-safe.
        let description = tokio::select! {
            () = self.stop.cancelled() => return (End::Stopped, false),
            description = self.description.wait_for(Option::is_some) => match description {
                Ok(known) => (*known).clone().unwrap_or_default(),
                Err(_) => return (End::Stopped, false),
            },
        };
        let orders = self.orders.borrow().as_ref().map_or(self.orders_known, |orders| orders.generation);
        let (mut machine, hello) = Machine::start(
            self.node_id,
            description,
            self.tasks.generation(),
            orders,
            self.data_path_addr,
            self.tunnel,
            self.log_calls.is_some(),
        );
        let Effect::Send(hello) = hello else { unreachable!("a session starts by saying Hello") };
        let opened = tokio::select! {
            () = self.stop.cancelled() => return (End::Stopped, false),
            opened = self.open(addr, &hello) => opened,
        };
        let mut stream = match opened {
            Ok(stream) => stream,
            Err(end) => return (end, false),
        };
        let end = self.drive(&mut machine, &mut stream, addr).await;
        let was_open = self.state.borrow().manager.as_deref() == Some(addr);
        (end, was_open)
    }

    async fn open(&self, addr: &str, hello: &FromAgent) -> Result<Stream, End> {
        let welcome_by = Instant::now() + WELCOME_TIMEOUT;
        let hello = encode(hello).map_err(|error| End::Refused(error.to_string()))?;
        let opened = timeout_at(welcome_by, self.dial.open(addr, hello)).await;
        let opened = opened.map_err(|_| End::Unreached(format!("{addr} did not accept the session in time")))??;
        Ok(Stream { opened, decoder: FrameDecoder::default(), welcome_by })
    }

    async fn drive(&mut self, machine: &mut Machine, stream: &mut Stream, addr: &str) -> End {
        let mut reports = self.tasks.reports_changed();
        let welcome_by = stream.welcome_by;
        let mut period = Duration::MAX;
        let mut beat_at = Instant::now();
        let holdings = self.holdings.clone();
        let mut problems = Vec::new();
        let mut manager_clock = None;
        loop {
            if self.clock_fault_changed(manager_clock.as_ref()) {
                for effect in machine.step(Event::Problems(self.with_clock_fault(&problems))) {
                    if let Err(end) = self.perform(effect, &stream.opened.outgoing).await {
                        return end;
                    }
                }
            }
            // All are cancel-safe.
            let event = tokio::select! {
                () = self.stop.cancelled() => Event::Stop("the agent stops".to_owned()),
                received = receive(stream) => match received {
                    Ok(message) => Event::Received(message),
                    Err(error) => return End::Elsewhere(format!("the session with {addr} broke: {error}")),
                },
                Ok(()) = reports.changed() => Event::ReportsChanged,
                () = sleep_until(beat_at), if machine.is_open() => {
                    beat_at = next_beat(period);
                    Event::BeatDue
                }
                Ok(()) = self.description.changed() => {
                    match self.description.borrow_and_update().clone() {
                        Some(description) => Event::Description(Box::new(description)),
                        None => return End::Elsewhere("this host's container engine is away".to_owned()),
                    }
                }
                news = next_problems(holdings.as_deref(), &problems), if machine.is_open() => {
                    problems.clone_from(&news);
                    Event::Problems(self.with_clock_fault(&problems))
                }
                generation = next_in_place(&mut self.in_place), if machine.is_open() => Event::InPlace(generation),
                () = sleep_until(welcome_by), if !machine.is_open() => {
                    return End::Elsewhere(format!("{addr} did not accept the session in time"));
                }
            };
            let mut todo: std::collections::VecDeque<Effect> = machine.step(event).into();
            while let Some(effect) = todo.pop_front() {
                match effect {
                    Effect::Accepted(every) => {
                        period = every;
                        beat_at = next_beat(period);
                        self.accepted(addr).await;
                    }
                    Effect::ManagerClock(time) => manager_clock = Some(ManagerClock::new(time)),
                    Effect::Period(every) => {
                        period = every;
                        beat_at = beat_at.min(next_beat(period));
                    }
                    Effect::End(end) => {
                        if end == End::Stopped {
                            say_goodbye(stream).await;
                        }
                        return end;
                    }
                    effect => match self.perform(effect, &stream.opened.outgoing).await {
                        Ok(Some(event)) => todo.extend(machine.step(event)),
                        Ok(None) => {}
                        Err(end) => return end,
                    },
                }
            }
        }
    }

    /// Compares this host's clock with the manager's. Returns whether it has become wrong or correct since the last call.
    fn clock_fault_changed(&self, manager: Option<&ManagerClock>) -> bool {
        let Some(manager) = manager else { return false };
        let fault = manager.fault_of(SystemTime::now(), Instant::now());
        self.state.send_if_modified(|state| {
            let is_changed = state.clock_fault.is_some() != fault.is_some();
            if is_changed {
                state.clock_fault = fault;
            }
            is_changed
        })
    }

    fn with_clock_fault(&self, problems: &[String]) -> Vec<String> {
        problems.iter().cloned().chain(self.state.borrow().clock_fault.map(|fault| fault.to_string())).collect()
    }

    async fn accepted(&mut self, addr: &str) {
        // Reports the current generation to the new manager.
        if let Some(in_place) = &mut self.in_place {
            in_place.mark_changed();
        }
        tracing::info!(manager = addr, "a manager accepted the session");
        self.tasks.report_all_again().await;
        self.state.send_replace(SessionState {
            manager: Some(addr.to_owned()),
            was_welcome: true,
            error: String::new(),
            is_removed: false,
            clock_fault: None,
        });
    }

    /// Performs an effect that does not change the timers of the session. Returns the resulting event.
    async fn perform(&self, effect: Effect, outgoing: &mpsc::Sender<Bytes>) -> Result<Option<Event>, End> {
        match effect {
            Effect::Send(message) => send(outgoing, &message).await.map(|()| None),
            Effect::Assign(assign) => Ok(Some(Event::Assigned(self.tasks.assign(*assign).await))),
            Effect::CollectReports => Ok(Some(Event::Reports(self.tasks.unreported().await))),
            Effect::Taken(reports) => {
                self.tasks.taken(&reports).await;
                Ok(None)
            }
            Effect::Orders(orders) => {
                self.orders.send_replace(Some(orders));
                Ok(None)
            }
            Effect::ReadLogs(call) => {
                // A full queue drops the subscription. The manager resends it.
                if let Some(Err(error)) = self.log_calls.as_ref().map(|calls| calls.try_send(call)) {
                    tracing::debug!(%error, "a call for logs was not taken");
                }
                Ok(None)
            }
            Effect::Diagnose { request_id, network } => {
                if let Some(holdings) = self.holdings.clone() {
                    // A diagnosis is slow and must not block the session.
                    let outgoing = outgoing.clone();
                    tokio::spawn(async move {
                        let answer = diagnosis(request_id, holdings.diagnose(network).await);
                        // The response is not needed after the session has ended.
                        drop(send(&outgoing, &answer).await);
                    });
                }
                Ok(None)
            }
            Effect::Accepted(_) | Effect::ManagerClock(_) | Effect::Period(_) | Effect::End(_) => Ok(None),
        }
    }
}

/// Cancel-safe.
async fn next_problems(holdings: Option<&dyn NetworkInspector>, told: &[String]) -> Vec<String> {
    match holdings {
        Some(holdings) => holdings.next_problems(told).await,
        None => std::future::pending().await,
    }
}

/// Cancel-safe.
async fn next_in_place(in_place: &mut Option<watch::Receiver<Generation>>) -> Generation {
    if let Some(seen) = in_place
        && seen.changed().await.is_ok()
    {
        return *seen.borrow_and_update();
    }
    std::future::pending().await
}

/// Replaces an oversized diagnosis with an error, because the manager would close the session.
fn diagnosis(request_id: u64, diagnosis: NodeDiagnosis) -> FromAgent {
    let answer = FromAgent::Diagnosis { request_id, diagnosis: Box::new(diagnosis) };
    if encode(&answer).is_ok_and(|frame| frame.len() <= NODE_MESSAGE_BYTES_MAX) {
        return answer;
    }
    let error = "too many entries of its networks differ to name them; diagnose one network at a time".to_owned();
    FromAgent::Diagnosis { request_id, diagnosis: Box::new(NodeDiagnosis { error, ..NodeDiagnosis::default() }) }
}

fn next_beat(period: Duration) -> Instant {
    Instant::now() + period.mul_f64(1.0 - BEAT_EARLY * rand::random::<f64>())
}

async fn send(outgoing: &mpsc::Sender<Bytes>, message: &FromAgent) -> Result<(), End> {
    let frame = encode(message).map_err(|error| End::Refused(error.to_string()))?;
    match timeout(SEND_TIMEOUT, outgoing.send(frame)).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(_)) => Err(End::Elsewhere("the manager closed the session".to_owned())),
        Err(_) => Err(End::Elsewhere("the manager does not read what it is told".to_owned())),
    }
}

/// Cancel-safe: a partial frame stays in the decoder.
async fn receive(stream: &mut Stream) -> Result<FromManager, String> {
    loop {
        if let Some(message) = stream.decoder.next_value().map_err(|error| error.to_string())? {
            return Ok(message);
        }
        let piece = stream.opened.incoming.next().await.ok_or("the manager ended it")??;
        stream.decoder.extend(&piece);
    }
}

/// Closes the agent's half of the stream, and waits briefly for the manager to close its half.
async fn say_goodbye(stream: &mut Stream) {
    let (closed, _) = mpsc::channel(1);
    stream.opened.outgoing = closed;
    let ended = async { while let Some(Ok(_)) = stream.opened.incoming.next().await {} };
    if timeout(GOODBYE_TIMEOUT, ended).await.is_err() {
        tracing::debug!("the manager did not end the session after the goodbye");
    }
}
