//! One session on this manager: the hello, the registration with the leader, then orders out and reports in.

use super::{Inner, LinkError, Reached, assignments::Told, draining::drained, outbox::Outbox};
use crate::quota::guard_bytes;
use axum::{body::Body, response::Response};
use bytes::Bytes;
use futures_util::{Stream, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use std::{
    cmp::Ordering,
    convert::Infallible,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, SystemTime},
};
use swarm_pki::NodeIdentity;
use swarm_protocol::{
    Assignment, CloseReason, ClosedSession, FrameDecoder, FromAgent, FromManager, Generation, Hello, LeaderMessage, LeaderResponse,
    PROTOCOL_VERSION, StatusReport, encode,
};
use swarm_state::State;
use swarm_types::{
    NodeDescription, NodeId, SessionId, TaskId,
    limits::{NODE_MESSAGE_BYTES_MAX, cut_status_text},
};
use tokio::{sync::mpsc, time::Instant};
use tokio_stream::wrappers::ReceiverStream;

/// An agent that has not said hello by then is turned away.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// Sessions of one node that are being opened at a time. An agent opens one, and more only when managers were slow to answer it.
pub(super) const OPENING_MAX: usize = 8;
/// A manager that does not catch up with what the agent knows by then sends it elsewhere.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// Frames that may wait for a slow agent; when it does not read for [`SEND_TIMEOUT`], the session ends.
const FRAMES_WAITING_MAX: usize = 16;
/// Bytes that may wait for one node, those of its replaced sessions included: two frames of the largest size. More end the session.
pub(super) const UNREAD_BYTES_MAX: usize = 128 << 20;
/// See [`FRAMES_WAITING_MAX`].
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes of secrets and configs in one message, about. A node may need more than a message can have.
const PAYLOAD_BYTES_AT_ONCE: usize = 4 << 20;

/// The newest state lacks what a node knows by no more than entries without changes, which are applied by then.
const LAST_ENTRIES_TIMEOUT: Duration = Duration::from_secs(2);
/// What that means if it is otherwise.
const BEHIND: &str = "a node knows more than the managers; if their state was put back from an older copy, \
                      `swarm init --force-new-cluster` makes a cluster of it that nodes follow";

/// Why a session ends, from inside.
enum End {
    /// The agent is told why.
    Close(CloseReason),
    /// The agent said that it ends on purpose.
    Goodbye,
    /// The connection broke or was silent for too long.
    Lost(String),
}

/// Answers at once with a streaming body and runs the session beside.
pub(super) fn open(inner: Arc<Inner>, peer: NodeIdentity, from: SocketAddr, body: Body) -> Response {
    let (frames, receiver) = mpsc::channel::<Result<Bytes, Infallible>>(FRAMES_WAITING_MAX);
    tokio::spawn(async move {
        let mut session =
            Session { inner, node_id: peer.node_id.clone(), frames, decoder: FrameDecoder::with_max(NODE_MESSAGE_BYTES_MAX), epoch: 0 };
        let end = session.run(&peer, from, body).await;
        if let End::Close(mut reason) = end {
            // A refusal quotes what the agent sent.
            if let CloseReason::Refused(text) = &mut reason {
                cut_status_text(text);
            }
            tracing::debug!(node = %peer.node_id, ?reason, "session closed");
            // The agent may be gone already; it then finds out by the end of the stream.
            let _ = session.send(&FromManager::Close(reason)).await;
        }
    });
    Response::new(Body::from_stream(ReceiverStream::new(receiver)))
}

struct Session {
    inner: Arc<Inner>,
    /// From the certificate.
    node_id: String,
    frames: mpsc::Sender<Result<Bytes, Infallible>>,
    decoder: FrameDecoder,
    /// The cluster's epoch when the session began. Inside the manager, generations are log indices.
    epoch: u64,
}

/// Tasks that are being taken out of the load balancing everywhere; each ends with those that may stop.
type Draining = FuturesUnordered<BoxFuture<'static, Vec<TaskId>>>;

type Frames = futures_util::stream::BoxStream<'static, Result<Bytes, axum::Error>>;

impl Session {
    async fn run(&mut self, peer: &NodeIdentity, from: SocketAddr, body: Body) -> End {
        let Some(opening) = self.inner.opening.reserve(peer.node_id.clone(), 1) else {
            return End::Close(CloseReason::TryAnotherManager("too many sessions of this node are being opened".into()));
        };
        let mut frames = body.into_data_stream().boxed();
        let mut hello = match tokio::time::timeout(HELLO_TIMEOUT, self.next(&mut frames)).await {
            Ok(Ok(FromAgent::Hello(hello))) => hello,
            Ok(Ok(_)) => return End::Close(CloseReason::Refused("a session begins with a hello".into())),
            Ok(Err(end)) => return end,
            Err(_) => return End::Close(CloseReason::Refused("no hello came in time".into())),
        };
        let node_id = hello.node_id;
        if let Err(end) = self.check_hello(&mut hello, peer).await {
            return end;
        }
        let session_id = SessionId::from_random(rand::random());
        if let Err(end) = self.register(&hello, session_id, from).await {
            return end;
        }
        let reached = self.inner.enter(node_id, session_id);
        drop(opening);
        // A stop that came between the check and the entry would otherwise be missed.
        if *self.inner.stopping.borrow() {
            self.inner.exit(ClosedSession { node_id, session_id, announced: true });
            return End::Close(CloseReason::TryAnotherManager("this manager stops".into()));
        }
        tracing::info!(%node_id, %session_id, %from, "session opened");
        let valid_for = peer.not_after.duration_since(SystemTime::now()).unwrap_or_default();
        let end = tokio::select! {
            end = self.stream((node_id, session_id), &hello, frames, reached) => Some(end),
            () = tokio::time::sleep(valid_for) => None,
        };
        // Requests are checked when they begin; this one may outlive the certificate it began with.
        let end = end.unwrap_or_else(|| End::Close(CloseReason::TryAnotherManager("the certificate of this session has expired".into())));
        // One that does not read is as good as lost.
        let announced = !matches!(end, End::Lost(_) | End::Close(CloseReason::TooSlow));
        if let End::Lost(reason) = &end {
            tracing::info!(%node_id, %session_id, %reason, "session lost");
        }
        self.inner.exit(ClosedSession { node_id, session_id, announced });
        end
    }

    /// The hello must be this certificate's, in our protocol, of a node in the cluster; and this manager must know at
    /// least what the agent knows. Its generation becomes the log index up to which it knows this cluster.
    async fn check_hello(&mut self, hello: &mut Hello, peer: &NodeIdentity) -> Result<(), End> {
        let refused = |text: String| Err(End::Close(CloseReason::Refused(text)));
        if hello.protocol != PROTOCOL_VERSION {
            return refused(format!("this manager speaks protocol {PROTOCOL_VERSION}, not {}", hello.protocol));
        }
        if hello.node_id.as_str() != peer.node_id {
            return refused("a node may only speak for itself".into());
        }
        check_description(&hello.description)?;
        let elsewhere = |reason: &str| End::Close(CloseReason::TryAnotherManager(reason.into()));
        let known = async {
            let newest = self.inner.store.linearizable().await.map_err(|e| elsewhere(&e.to_string()))?;
            let mut states = self.inner.store.watch_state();
            let has_it = states.wait_for(|state| known_of(state, hello.generation).is_some());
            match tokio::time::timeout(LAST_ENTRIES_TIMEOUT, has_it).await {
                Ok(state) => state.map(|state| state.clone()).map_err(|_| elsewhere("this manager stops")),
                Err(_) => {
                    tracing::warn!(node_id = %hello.node_id, known = ?hello.generation, applied = newest.applied(), "{BEHIND}");
                    Err(elsewhere(BEHIND))
                }
            }
        };
        let state = tokio::select! {
            state = tokio::time::timeout(CATCH_UP_TIMEOUT, known) => state,
            () = self.inner.leader_elsewhere() => return Err(elsewhere("this manager knows no leader")),
        };
        let state = state.map_err(|_| elsewhere("this manager does not have the newest state yet"))??;
        self.epoch = epoch(&state);
        hello.generation = Generation::of(known_of(&state, hello.generation).unwrap_or(0));
        if state.node(hello.node_id).is_none() {
            return Err(End::Close(CloseReason::Removed));
        }
        Ok(())
    }

    async fn register(&self, hello: &Hello, session_id: SessionId, from: SocketAddr) -> Result<(), End> {
        let message = LeaderMessage::Register {
            node_id: hello.node_id,
            session_id,
            description: Box::new(hello.description.clone()),
            addr: from.ip().to_string(),
            data_path_addr: hello.data_path_addr,
            tunnel: hello.tunnel,
        };
        match self.inner.link.send(message).await {
            Ok(LeaderResponse::Done | LeaderResponse::Attached(_)) => Ok(()),
            Ok(LeaderResponse::Refused(reason)) => Err(End::Close(reason)),
            Ok(LeaderResponse::NotLeader) => Err(End::Close(CloseReason::TryAnotherManager("the leader is changing".into()))),
            Ok(LeaderResponse::Failed(reason)) | Err(LinkError::Failed(reason)) => Err(End::Close(CloseReason::TryAnotherManager(reason))),
            Err(error @ LinkError::NoLeader) => Err(End::Close(CloseReason::TryAnotherManager(error.to_string()))),
        }
    }

    async fn stream(&mut self, (node_id, session_id): (NodeId, SessionId), hello: &Hello, mut frames: Frames, reached: Reached) -> End {
        let Reached { wake, mut closing, mut questions, mut log_calls } = reached;
        let mut told = Told::nothing_since(hello.generation);
        let mut draining = Draining::new();
        let mut beat = self.inner.timing.beat(&self.inner.store.state());
        if let Err(end) =
            self.send(&FromManager::Welcome { session_id, heartbeat_period: nanos(beat), clock: self.inner.link.clock() }).await
        {
            return end;
        }
        self.journal_knows(hello.generation).await;
        if let Err(end) = self.send_orders(&mut told, &mut draining, node_id, session_id).await {
            return end;
        }
        let mut outbox = Outbox::new(Arc::clone(&self.inner), node_id);
        // Counted from the agent's last word, not from whatever else this loop does meanwhile.
        let mut heard = Instant::now();
        loop {
            let silence = self.inner.timing.silence(&self.inner.store.state());
            tokio::select! {
                reason = close_asked(&mut closing) => return End::Close(reason),
                // Dropping `next` loses nothing: whole frames stay in the decoder.
                frame = tokio::time::timeout_at(heard + silence, self.next(&mut frames)) => match frame {
                    Err(_) => return End::Lost("no heartbeat in time".into()),
                    Ok(Err(end)) => return end,
                    Ok(Ok(message)) => {
                        heard = Instant::now();
                        match message {
                            FromAgent::Applied { generation } => {
                                // Whatever it has in place of earlier epochs is nothing of this one.
                                let index = if generation.epoch == self.epoch { generation.index } else { 0 };
                                self.inner.note_applied(node_id, session_id, index);
                            }
                            FromAgent::Diagnosis { request_id: question, diagnosis } => self.inner.asked.answer(question, node_id, *diagnosis),
                            message => {
                                if let Err(end) = take(node_id, message, &mut outbox) {
                                    return end;
                                }
                            }
                        }
                    }
                },
                Some((question, network)) = questions.recv() => {
                    if let Err(end) = self.send(&FromManager::Diagnose { request_id: question, network }).await {
                        return end;
                    }
                }
                () = wake.notified() => {
                    if let Err(end) = self.send_orders(&mut told, &mut draining, node_id, session_id).await {
                        return end;
                    }
                    let new_beat = self.inner.timing.beat(&self.inner.store.state());
                    if new_beat != beat {
                        beat = new_beat;
                        if let Err(end) = self.send(&FromManager::HeartbeatPeriod(nanos(beat))).await {
                            return end;
                        }
                    }
                }
                Some(tasks) = draining.next(), if !draining.is_empty() => {
                    told.release(&tasks);
                    if let Err(end) = self.send_orders(&mut told, &mut draining, node_id, session_id).await {
                        return end;
                    }
                }
                // An agent that knows nothing of it would not understand the message.
                Some(call) = log_calls.recv(), if hello.has_logs => {
                    if let Err(end) = self.send(&FromManager::ReadLogs(call)).await {
                        return end;
                    }
                }
                taken = outbox.next_taken() => {
                    if let Err(end) = self.send(&FromManager::StatusesAcked { seq: taken }).await {
                        return end;
                    }
                }
            }
        }
    }

    /// Ends when the state that orders are written from has all that the agent and this manager know now.
    async fn journal_knows(&self, generation: Generation) {
        let least = generation.index.max(self.inner.store.state().last_change());
        let mut progress = self.inner.progress.subscribe();
        loop {
            progress.borrow_and_update();
            let applied = {
                let journal = self.inner.journal.lock().expect("nothing panics while holding it");
                journal.state(self.inner.store.state()).applied()
            };
            if applied >= least || progress.changed().await.is_err() {
                return;
            }
        }
    }

    async fn send_orders(&mut self, told: &mut Told, draining: &mut Draining, node_id: NodeId, session_id: SessionId) -> Result<(), End> {
        let (state, news) = {
            let mut journal = self.inner.journal.lock().expect("nothing panics while holding it");
            let state = journal.state(self.inner.store.state());
            let news = told.news(&mut journal, &state, node_id);
            (state, news)
        };
        if state.node(node_id).is_none() {
            return Err(End::Close(CloseReason::Removed));
        }
        if epoch(&state) != self.epoch {
            // It began before the new cluster was complete, and what it is told would count for older than what it knows.
            return Err(End::Close(CloseReason::TryAnotherManager("the cluster was made anew".into())));
        }
        if !news.only_networks
            && let Some(mut orders) = told.node_orders(&state, node_id)
        {
            orders.generation = self.in_epoch(orders.generation);
            self.send(&FromManager::Node(orders)).await?;
        }
        let assign = told.assign(&state, node_id, news);
        // Before it is sent: what the node confirms must be known to have been told.
        let on_networks = assign.as_ref().filter(|a| a.from.is_none() || !a.networks.is_empty()).map(|a| a.generation.index);
        self.inner.note_networks(node_id, session_id, told.networks(), told.seen(), on_networks);
        if let Some((left, tasks)) = told.newly_held() {
            draining.push(Box::pin(drained(Arc::clone(&self.inner), left, tasks)));
        }
        if let Some(mut assign) = assign {
            (assign.generation, assign.from) = (self.in_epoch(assign.generation), assign.from.map(|from| self.in_epoch(from)));
            let (generation, rest) = (assign.generation, assign.payloads.split_off(PAYLOAD_BYTES_AT_ONCE));
            self.send(&FromManager::Assign(Box::new(assign))).await?;
            for payloads in rest {
                let more = Assignment { payloads, ..Assignment::empty(Some(generation), generation) };
                self.send(&FromManager::Assign(Box::new(more))).await?;
            }
        }
        Ok(())
    }

    /// As agents know it.
    fn in_epoch(&self, generation: Generation) -> Generation {
        Generation { epoch: self.epoch, ..generation }
    }

    async fn send(&self, message: &FromManager) -> Result<(), End> {
        let frame = encode(message).map_err(|e| End::Close(CloseReason::Refused(crate::chain(&e))))?;
        let reservation = self.inner.unread.reserve(self.node_id.clone(), frame.len()).ok_or(End::Close(CloseReason::TooSlow))?;
        match tokio::time::timeout(SEND_TIMEOUT, self.frames.send(Ok(guard_bytes(frame, reservation)))).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(End::Lost("the connection broke".into())),
            Err(_) => Err(End::Close(CloseReason::TooSlow)),
        }
    }

    async fn next(&mut self, frames: &mut (impl Stream<Item = Result<Bytes, axum::Error>> + Unpin)) -> Result<FromAgent, End> {
        loop {
            match self.decoder.next_value() {
                Ok(Some(message)) => return Ok(message),
                Ok(None) => {}
                Err(error) => return Err(End::Close(CloseReason::Refused(crate::chain(&error)))),
            }
            match frames.next().await {
                Some(Ok(bytes)) => self.decoder.extend(&bytes),
                Some(Err(error)) => return Err(End::Lost(error.to_string())),
                None => return Err(End::Lost("the agent closed the connection".into())),
            }
        }
    }
}

fn epoch(state: &State) -> u64 {
    state.cluster().map_or(0, |cluster| cluster.epoch)
}

/// Up to which log index a node of this generation knows the cluster; `None` as long as the state has less.
fn known_of(state: &State, generation: Generation) -> Option<u64> {
    match generation.epoch.cmp(&epoch(state)) {
        // What it knows of the cluster before may never have come to this one.
        Ordering::Less => Some(0),
        Ordering::Equal => Some(generation.index).filter(|index| *index <= state.applied()),
        Ordering::Greater => None,
    }
}

fn take(node_id: NodeId, message: FromAgent, outbox: &mut Outbox) -> Result<(), End> {
    match message {
        FromAgent::Heartbeat | FromAgent::Applied { .. } | FromAgent::Diagnosis { .. } => Ok(()),
        FromAgent::Statuses { seq, mut reports } => {
            for StatusReport { status, .. } in &mut reports {
                replace_control(&mut status.message);
                replace_control(&mut status.err);
            }
            outbox.report(seq, reports);
            Ok(())
        }
        FromAgent::Description(description) => {
            check_description(&description)?;
            outbox.describe(description);
            Ok(())
        }
        FromAgent::Problems(mut problems) => {
            problems.iter_mut().for_each(replace_control);
            outbox.complain(problems);
            Ok(())
        }
        FromAgent::Goodbye { reason } => {
            tracing::info!(%node_id, %reason, "agent ends its session");
            Err(End::Goodbye)
        }
        FromAgent::Hello(_) => Err(End::Close(CloseReason::Refused("a session has one hello".into()))),
    }
}

/// Refuses a description with control characters. Clients print descriptions, and terminals interpret control characters.
fn check_description(description: &NodeDescription) -> Result<(), End> {
    match description.texts().find(|(_, text)| text.contains(char::is_control)) {
        Some((what, text)) => Err(End::Close(CloseReason::Refused(format!("the {what} {text:?} of this host has control characters")))),
        None => Ok(()),
    }
}

/// Replaces all control characters but line ends and tabs. Error texts can quote the output of a container.
fn replace_control(text: &mut String) {
    let is_replaced = |c: char| c.is_control() && c != '\n' && c != '\t';
    if text.contains(is_replaced) {
        *text = text.replace(is_replaced, "\u{fffd}");
    }
}

/// Ends when the session is to be closed from outside.
async fn close_asked(closing: &mut tokio::sync::watch::Receiver<Option<CloseReason>>) -> CloseReason {
    let asked = closing.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
    asked.unwrap_or(CloseReason::Replaced)
}

fn nanos(span: Duration) -> i64 {
    i64::try_from(span.as_nanos()).unwrap_or(i64::MAX)
}
