//! The loop around the machine: connects, moves frames, performs effects, and tries the next manager.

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

/// From the first packet to the manager's Welcome; then the next manager is tried.
const WELCOME_TIMEOUT: Duration = Duration::from_secs(5);
/// A manager that does not read for this time loses the session.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the manager may take to end its side after our Goodbye.
const GOODBYE_TIMEOUT: Duration = Duration::from_millis(500);
/// Pauses after a refusal that only a person can lift.
const REFUSED_PAUSE: Duration = Duration::from_secs(30);
const REMOVED_PAUSE: Duration = Duration::from_secs(300);
/// A host that was cut off is to hear soon after it is back what it missed: until then it sends packets to tasks that are gone.
/// So it pauses no longer than this after it found nobody, nor after its own manager, which was cut off with it, refused it.
const CUT_OFF_PAUSE_MAX: Duration = Duration::from_millis(300);
/// A clock that differs by more from that of the managers is wrong. Nothing that this host does by its clock needs more than this.
const CLOCK_DIFFERENCE_MAX: Duration = Duration::from_secs(60);
/// A beat is sent up to this part of the period early, so that nodes do not beat together.
const BEAT_EARLY: f64 = 0.1;

/// How the search for a session goes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SessionState {
    /// The manager of the open session.
    pub manager: Option<String>,
    /// Whether a manager has accepted a session since the agent started.
    pub was_welcome: bool,
    /// Why the last session ended, or could not be opened; empty while one is open.
    pub error: String,
    /// Whether the cluster says that the node was removed.
    pub is_removed: bool,
    /// What a manager's certificate showed of this host's clock since the last session.
    pub clock_fault: Option<ClockFault>,
}

/// What this host holds of cluster networks, beside what it should hold.
pub trait NetworkInspector: Send + Sync + 'static {
    /// Of this network, or of all.
    fn diagnose(&self, network: Option<NetworkId>) -> BoxFuture<'_, NodeDiagnosis>;
    /// What the host cannot have, as soon as that is something else than `told`. Cancel-safe.
    fn next_problems<'a>(&'a self, told: &'a [String]) -> BoxFuture<'a, Vec<String>>;
}

/// Keeps a session with one of the managers.
pub struct Session<T> {
    /// This node.
    pub node_id: NodeId,
    /// Where the host takes packets of cluster networks; `None` leaves it to the managers.
    pub data_path_addr: Option<IpAddr>,
    /// The host's end of the tunnels of encrypted networks.
    pub tunnel: Option<TunnelEnd>,
    /// Up to which generation names and load balancing are in place; `None` on hosts that carry no networks.
    pub in_place: Option<watch::Receiver<Generation>>,
    /// Who knows what the host holds of cluster networks; `None` on hosts that carry none.
    pub holdings: Option<Arc<dyn NetworkInspector>>,
    /// This host's tasks.
    pub tasks: T,
    /// Where managers are heard that want to read logs; `None` on hosts whose logs cannot be read.
    pub log_calls: Option<mpsc::Sender<LogSubscription>>,
    /// The way to managers.
    pub dial: Arc<dyn Dial>,
    /// Every manager known.
    pub managers: watch::Receiver<Vec<RemoteManager>>,
    /// Where some of the other nodes would be managers, as known from before: asked when no manager is found for long.
    pub stand_ins_known: Vec<String>,
    /// Addresses of this host's own manager, the best first; tried before the others, if it is one of those known.
    pub own: watch::Receiver<Vec<String>>,
    /// What this host is; no session begins before it is known.
    pub description: watch::Receiver<Option<NodeDescription>>,
    /// The newest orders about this node.
    pub orders: Arc<watch::Sender<Option<NodeConfig>>>,
    /// Generation of the orders known from before.
    pub orders_known: Generation,
    /// How it goes.
    pub state: Arc<watch::Sender<SessionState>>,
    /// Ends the session in order.
    pub stop: CancellationToken,
}

/// What the clock of the session's manager said when the session began.
struct ManagerClock {
    time: SystemTime,
    at: Instant,
}

impl ManagerClock {
    fn new(time: Timestamp) -> Self {
        let since_epoch = Duration::from_nanos(u64::try_from(time.as_nanos()).unwrap_or(0));
        Self { time: SystemTime::UNIX_EPOCH + since_epoch, at: Instant::now() }
    }

    /// What is wrong with this host's clock, which says `now` at the moment `at`.
    fn fault_of(&self, now: SystemTime, at: Instant) -> Option<ClockFault> {
        let manager = self.time + at.duration_since(self.at);
        let difference = now.duration_since(manager).unwrap_or_else(|error| error.duration());
        (difference > CLOCK_DIFFERENCE_MAX).then(|| ClockFault::other_than_managers(now, manager))
    }
}

/// An open stream to a manager.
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
                // The next manager is asked at once: this attempt is not to keep it waiting longer than it takes itself.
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
                // News of managers are worth an attempt at once, unless the cluster has refused the node.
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

    /// One session with one manager; why it ended, and whether it had been accepted.
    async fn run_once(&mut self, addr: &str) -> (End, bool) {
        // Cancel-safe both; nothing was said yet.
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

    /// Whether this host's clock has become wrong or right since this was asked last, by the clock of the session's manager.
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

    /// These problems, and that of the clock.
    fn with_clock_fault(&self, problems: &[String]) -> Vec<String> {
        problems.iter().cloned().chain(self.state.borrow().clock_fault.map(|fault| fault.to_string())).collect()
    }

    async fn accepted(&mut self, addr: &str) {
        // The manager is to hear what is in place already.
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

    /// Performs an effect that is not about the session itself; what follows from it.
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
                // With many waiting this one is dropped: the manager calls again.
                if let Some(Err(error)) = self.log_calls.as_ref().map(|calls| calls.try_send(call)) {
                    tracing::debug!(%error, "a call for logs was not taken");
                }
                Ok(None)
            }
            Effect::Diagnose { request_id, network } => {
                if let Some(holdings) = self.holdings.clone() {
                    // It takes its time, and the session goes on.
                    let outgoing = outgoing.clone();
                    tokio::spawn(async move {
                        let answer = diagnosis(request_id, holdings.diagnose(network).await);
                        // Of a session that is over nobody waits for it.
                        drop(send(&outgoing, &answer).await);
                    });
                }
                Ok(None)
            }
            Effect::Accepted(_) | Effect::ManagerClock(_) | Effect::Period(_) | Effect::End(_) => Ok(None),
        }
    }
}

/// What the host cannot have, when that is something else than was told. Cancel-safe.
async fn next_problems(holdings: Option<&dyn NetworkInspector>, told: &[String]) -> Vec<String> {
    match holdings {
        Some(holdings) => holdings.next_problems(told).await,
        None => std::future::pending().await,
    }
}

/// The next generation that is in place. Cancel-safe.
async fn next_in_place(in_place: &mut Option<watch::Receiver<Generation>>) -> Generation {
    if let Some(seen) = in_place
        && seen.changed().await.is_ok()
    {
        return *seen.borrow_and_update();
    }
    std::future::pending().await
}

/// The answer to a question about networks. One that managers would not take is left out: it would end the session.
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

/// The next message. Cancel-safe: bytes that came are kept in the decoder.
async fn receive(stream: &mut Stream) -> Result<FromManager, String> {
    loop {
        if let Some(message) = stream.decoder.next_value().map_err(|error| error.to_string())? {
            return Ok(message);
        }
        let piece = stream.opened.incoming.next().await.ok_or("the manager ended it")??;
        stream.decoder.extend(&piece);
    }
}

/// Ends our side and waits shortly until the manager has read so far and ended its own.
async fn say_goodbye(stream: &mut Stream) {
    let (closed, _) = mpsc::channel(1);
    stream.opened.outgoing = closed;
    let ended = async { while let Some(Ok(_)) = stream.opened.incoming.next().await {} };
    if timeout(GOODBYE_TIMEOUT, ended).await.is_err() {
        tracing::debug!("the manager did not end the session after the goodbye");
    }
}
