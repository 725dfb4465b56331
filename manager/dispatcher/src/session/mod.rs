//! Runs one session: checks the hello, registers the node with the leader, then sends assignments
//! and receives reports.

pub(crate) mod assignments;
pub(crate) mod digests;
pub(crate) mod outbox;
mod refusals;
mod start_priority;
pub(crate) mod wake_ups;

use crate::{
    LinkError,
    draining::drain,
    history::MarkFeed,
    host_check::describe_refusal,
    shared::{DispatcherState, SessionInbox},
};
use assignments::SentAssignments;
use axum::{body::Body, response::Response};
use bytes::Bytes;
use futures_util::{
    Stream, StreamExt,
    future::{BoxFuture, OptionFuture},
    stream::FuturesUnordered,
};
use outbox::Outbox;
use std::{
    cmp::Ordering,
    convert::Infallible,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, SystemTime},
};
use swarm_pki::NodeIdentity;
use swarm_protocol::{
    Assignment, CloseReason, ClosedSession, FrameDecoder, FromAgent, FromManager, Generation,
    Hello, LARGE_FRAME_BYTES_MAX, LeaderMessage, LeaderResponse, PROTOCOL_VERSION, StatusReport,
    encode_with_max, is_compatible_protocol,
};
use swarm_state::State;
use swarm_store::{connection_limits::guard_bytes, epochs};
use swarm_types::{
    EpochClaim, NodeDescription, NodeId, SessionId, TaskId,
    hosts::HostAddress,
    limits::{NODE_MESSAGE_BYTES_MAX, truncate_status_text},
};
use tokio::{sync::mpsc, time::Instant};
use tokio_stream::wrappers::ReceiverStream;

const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// Limits the concurrent handshakes per node. An agent opens several only when managers respond
/// slowly.
pub(crate) const OPENING_MAX: usize = 8;
/// A manager that does not catch up with the agent's generation within this time redirects the
/// agent.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// A larger frame is sent in chunks, so that only the speed of the agent decides whether it is too
/// slow.
const CHUNK_BYTES: usize = 1 << 20;
/// Chunks that may wait for a slow agent; when it does not read for [`SEND_TIMEOUT`], the session
/// ends.
const CHUNKS_WAITING_MAX: usize = 16;
/// Bytes that may wait for one node, those of its replaced sessions included. More end the session.
pub(crate) const UNREAD_BYTES_MAX: usize = 128 << 20;
/// See [`CHUNKS_WAITING_MAX`].
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
/// The approximate limit for secrets and configs in one message. The rest follows in further
/// messages.
const PAYLOAD_BYTES_PER_MESSAGE: usize = 4 << 20;

/// The limit of an agent. The tests lower it, because they cannot afford 2 GiB.
const MESSAGE_BYTES_MAX: usize = if cfg!(test) { 135 << 20 } else { LARGE_FRAME_BYTES_MAX };
/// A session whose assignment was too large builds a complete one again after this time.
const POSTPONEMENT: Duration = Duration::from_secs(10);
const POSTPONED_PROBLEM: &str = "the node receives no changes, because its tasks, networks and \
    routes exceed the size that its agent accepts: shrink the largest services";

/// After a linearizable read the agent can be ahead only by entries without changes. They are
/// applied within this time.
const LAST_ENTRIES_TIMEOUT: Duration = Duration::from_secs(2);

enum SessionEnd {
    /// The manager closes the session and sends the reason.
    Close(CloseReason),
    /// The agent announced the end.
    Goodbye,
    /// The connection broke or was silent for too long.
    Lost(String),
}

/// Spawns the session and returns its streaming response.
pub(crate) fn open(
    shared: Arc<DispatcherState>,
    peer: NodeIdentity,
    from: SocketAddr,
    body: Body,
) -> Response {
    let (frames, receiver) = mpsc::channel::<Result<Bytes, Infallible>>(CHUNKS_WAITING_MAX);
    tokio::spawn(async move {
        let mut session = Session {
            shared,
            node_id: peer.node_id.clone(),
            frames,
            decoder: FrameDecoder::with_max(NODE_MESSAGE_BYTES_MAX),
            epoch: 0,
            moves: 0,
            delivered: Generation::default(),
            postponed_until: None,
            has_unfinished_frame: false,
        };
        let end = session.run(&peer, from, body).await;

        if let SessionEnd::Close(mut reason) = end
            && !session.has_unfinished_frame
        {
            // A refusal quotes what the agent sent.
            if let CloseReason::Refused(text) = &mut reason {
                truncate_status_text(text);
            }
            tracing::debug!(node = %peer.node_id, ?reason, "session closed");
            // An agent that misses this frame sees the end of the stream.
            let _ = session.send(&FromManager::Close(reason)).await;
        }
    });

    Response::new(Body::from_stream(ReceiverStream::new(receiver)))
}

struct Session {
    shared: Arc<DispatcherState>,
    /// From the certificate.
    node_id: String,
    frames: mpsc::Sender<Result<Bytes, Infallible>>,
    decoder: FrameDecoder,
    /// The cluster's epoch when the session began. Inside the manager, generations are log indices.
    epoch: u64,
    /// The number of the node's moves at the registration.
    moves: u64,
    /// The generation of the agent once it has read all frames.
    delivered: Generation,
    /// Set while the agent cannot receive its assignment.
    postponed_until: Option<Instant>,
    /// The agent would read a further message as the rest of that frame.
    has_unfinished_frame: bool,
}

/// The drains in progress. Each yields the tasks that may then stop.
type DrainFutures = FuturesUnordered<BoxFuture<'static, Vec<TaskId>>>;

type Frames = futures_util::stream::BoxStream<'static, Result<Bytes, axum::Error>>;

impl Session {
    async fn run(&mut self, peer: &NodeIdentity, from: SocketAddr, body: Body) -> SessionEnd {
        let Some(opening) = self.shared.opening.reserve(peer.node_id.clone(), 1) else {
            return SessionEnd::Close(CloseReason::TryAnotherManager(
                "too many sessions of this node are being opened".into(),
            ));
        };

        let mut frames = body.into_data_stream().boxed();
        let mut hello = match tokio::time::timeout(HELLO_TIMEOUT, self.next(&mut frames)).await {
            Ok(Ok(FromAgent::Hello(hello))) => hello,
            Ok(Ok(FromAgent::CopyNotice { data_path_addr })) => {
                let address =
                    HostAddress { source: from.ip().to_string(), data_path: data_path_addr };
                return SessionEnd::Close(Box::pin(self.report_copy(address)).await);
            }
            Ok(Ok(_)) => {
                return SessionEnd::Close(CloseReason::Refused(
                    "a session must begin with a hello".into(),
                ));
            }
            Ok(Err(end)) => return end,
            Err(_) => {
                return SessionEnd::Close(CloseReason::TryAnotherManager(
                    "timed out waiting for the hello".into(),
                ));
            }
        };

        let node_id = hello.node_id;
        if let Err(end) = Box::pin(self.check_hello(&mut hello, peer)).await {
            return end;
        }
        self.delivered = hello.generation;

        let session_id = SessionId::from_random(rand::random());
        if let Err(end) = self.register(&hello, session_id, from).await {
            return end;
        }
        let inbox = self.shared.add_session(
            node_id,
            session_id,
            crate::shared::AgentServices {
                remote_access: hello.remote_access,
                has_images: hello.has_images,
            },
        );
        drop(opening);

        // A stop before the session was added has not closed it.
        if *self.shared.stopping.borrow() {
            self.shared.remove_session(ClosedSession { node_id, session_id, announced: true });
            return SessionEnd::Close(CloseReason::TryAnotherManager("this manager stops".into()));
        }

        tracing::info!(%node_id, %session_id, %from, "session opened");
        let valid_for = peer.not_after.duration_since(SystemTime::now()).unwrap_or_default();
        let end = tokio::select! {
            Err(end) = self.stream(node_id, session_id, &hello, frames, inbox) => Some(end),
            () = tokio::time::sleep(valid_for) => None,
        };
        // Certificates are checked at the start of a request, and a session could outlive its
        // certificate.
        let end = end.unwrap_or_else(|| {
            SessionEnd::Close(CloseReason::TryAnotherManager(
                "the certificate of this session has expired".into(),
            ))
        });

        // An agent that does not read counts as lost.
        let announced =
            !matches!(end, SessionEnd::Lost(_) | SessionEnd::Close(CloseReason::TooSlow));
        if let SessionEnd::Lost(reason) = &end {
            tracing::info!(%node_id, %session_id, %reason, "session lost");
        }
        self.shared.remove_session(ClosedSession { node_id, session_id, announced });
        end
    }

    /// Checks the protocol version and the node's identity and membership, and waits until this
    /// manager has caught up with the agent. Replaces the hello's generation with a log index of
    /// the current epoch.
    async fn check_hello(
        &mut self,
        hello: &mut Hello,
        peer: &NodeIdentity,
    ) -> Result<(), SessionEnd> {
        let refused = |text: String| Err(SessionEnd::Close(CloseReason::Refused(text)));
        if hello.node_id.as_str() != peer.node_id {
            return refused("the node id in the hello does not match the certificate".into());
        }
        if hello.is_outdated() {
            return Err(SessionEnd::Close(self.shared.refuse_outdated_agent(hello.node_id).await));
        }
        if !is_compatible_protocol(hello.protocol) {
            return refused(format!(
                "this manager speaks protocol {PROTOCOL_VERSION}, not {}: upgrade the older host",
                hello.protocol
            ));
        }
        check_description(&hello.description)?;

        let redirect =
            |reason: &str| SessionEnd::Close(CloseReason::TryAnotherManager(reason.into()));
        let known = async {
            let newest =
                self.shared.store.linearizable().await.map_err(|e| redirect(&e.to_string()))?;
            if let Some(reason) = epochs::release_reason(&newest) {
                return Err(redirect(&reason));
            }

            // A manager with an intact disk asks no other one, so a dead leader delays no session.
            if self.shared.history.lacks(&hello.history) {
                let checked = self.shared.check_history(Some(peer), &hello.history).await;
                checked.map_err(|error| redirect(&error.to_string()))?;
            }

            let mut states = self.shared.store.watch_state();
            // A node that has lost its assignments still has its certificate, and accepts none of
            // an older epoch.
            let generation = hello.generation.max(Generation { epoch: peer.epoch(), index: 0 });
            let caught_up = async {
                states
                    .wait_for(|state| known_index(state, generation).is_some())
                    .await
                    .map(|state| state.clone())
            };
            match tokio::time::timeout(LAST_ENTRIES_TIMEOUT, caught_up).await {
                Ok(state) => state.map_err(|_| redirect("this manager stops")),
                Err(_) => {
                    let claim =
                        EpochClaim { epoch: generation.epoch, certified_epoch: peer.epoch() };
                    let reason = self.shared.report_refusal(&newest, hello.node_id, claim).await;
                    Err(redirect(&reason))
                }
            }
        };

        let state = tokio::select! {
            state = tokio::time::timeout(CATCH_UP_TIMEOUT, known) => state,
            () = self.shared.until_leader_unreachable() => {
                return Err(redirect("this manager knows no leader"));
            }
        };
        let state =
            state.map_err(|_| redirect("this manager does not have the newest state yet"))??;

        self.epoch = epoch(&state);
        hello.generation = Generation::of(known_index(&state, hello.generation).unwrap_or(0));

        if state.node(hello.node_id).is_none() {
            return Err(SessionEnd::Close(CloseReason::Removed));
        }

        Ok(())
    }

    /// Tells the leader that a refused copy still runs. Returns the response for its agent.
    async fn report_copy(&self, address: HostAddress) -> CloseReason {
        let state = self.shared.store.state();
        let Some(node) = NodeId::parse(&self.node_id).ok().and_then(|id| state.node(id)) else {
            return CloseReason::TryAnotherManager("this manager does not know the node".into());
        };

        let reason = describe_refusal(node, &address);
        let notice = LeaderMessage::CopyNotice { node_id: node.id(), address };
        match self.shared.link.send(notice).await {
            Ok(LeaderResponse::Done) => CloseReason::SecondHost(reason),
            Ok(_) => CloseReason::TryAnotherManager("the leader did not record the copy".into()),
            Err(error) => CloseReason::TryAnotherManager(error.to_string()),
        }
    }

    async fn register(
        &mut self,
        hello: &Hello,
        session_id: SessionId,
        from: SocketAddr,
    ) -> Result<(), SessionEnd> {
        let message = LeaderMessage::Register {
            node_id: hello.node_id,
            session_id,
            description: Box::new(hello.description.clone()),
            addr: from.ip().to_string(),
            data_path_addr: hello.data_path_addr,
            tunnel: hello.tunnel,
            standing: hello.standing,
        };

        let response = self.shared.link.send(message).await;
        match response {
            Ok(LeaderResponse::Registered { moves }) => {
                self.moves = moves;
                Ok(())
            }
            Ok(
                LeaderResponse::Done
                | LeaderResponse::Attached(_)
                | LeaderResponse::ConnectedNodes(_),
            ) => Err(SessionEnd::Close(refusals::refuse_under_outdated_leader())),
            Ok(LeaderResponse::Refused(reason)) => Err(SessionEnd::Close(reason)),
            Ok(LeaderResponse::NotLeader) => Err(SessionEnd::Close(
                CloseReason::TryAnotherManager("the leader is changing".into()),
            )),
            Ok(LeaderResponse::Failed(reason)) | Err(LinkError::Failed(reason)) => {
                Err(SessionEnd::Close(CloseReason::TryAnotherManager(reason)))
            }
            Err(error @ LinkError::NoLeader) => {
                Err(SessionEnd::Close(CloseReason::TryAnotherManager(error.to_string())))
            }
        }
    }

    async fn stream(
        &mut self,
        node_id: NodeId,
        session_id: SessionId,
        hello: &Hello,
        mut frames: Frames,
        inbox: SessionInbox,
    ) -> Result<Infallible, SessionEnd> {
        let SessionInbox { wake, mut closing, mut calls_rx } = inbox;
        let mut sent = SentAssignments::new(hello.generation);
        let mut draining = DrainFutures::new();

        let mut interval = self.shared.timing.heartbeat_interval(&self.shared.store.state());
        self.send(&FromManager::Welcome {
            session_id,
            heartbeat_period: nanos(interval),
            clock: self.shared.link.clock(),
        })
        .await?;
        self.wait_for_journal(hello.generation).await;
        self.send_updates(&mut sent, &mut draining, node_id, session_id).await?;

        let mut outbox = Outbox::new(Arc::clone(&self.shared), node_id);
        let mut mark_feed = MarkFeed::new(Arc::clone(&self.shared.history));
        // Only messages from the agent and a new period reset the timeout.
        let mut received_at = Instant::now();
        let mut reports_clock_fault = false;

        loop {
            let (new_interval, timeout) = {
                let (timing, state) = (self.shared.timing, self.shared.store.state());
                (timing.heartbeat_interval(&state), timing.session_timeout(&state))
            };
            if new_interval != interval {
                interval = new_interval;
                self.send(&FromManager::HeartbeatPeriod(nanos(interval))).await?;
                // The last heartbeat of a long period may be older than the new timeout.
                received_at = Instant::now();
            }

            let postponed_until = self.postponed_until;
            outbox.set_session_problem(postponed_until.map(|_| POSTPONED_PROBLEM));

            tokio::select! {
                Some(()) = OptionFuture::from(postponed_until.map(tokio::time::sleep_until)) => {
                    self.send_updates(&mut sent, &mut draining, node_id, session_id).await?;
                }
                reason = close_requested(&mut closing) => return Err(SessionEnd::Close(reason)),
                // Dropping `next` loses nothing: whole frames stay in the decoder.
                frame = tokio::time::timeout_at(received_at + timeout, self.next(&mut frames)) => match frame {
                    Err(_) => return Err(SessionEnd::Lost("no heartbeat in time".into())),
                    Ok(Err(end)) => return Err(end),
                    Ok(Ok(message)) => {
                        received_at = Instant::now();
                        if let FromAgent::Problems(problems) = &message {
                            reports_clock_fault = outbox.causes_of(problems).clock_fault.is_some();
                        }
                        if reports_clock_fault {
                            self.send(&FromManager::Clock(self.shared.link.clock())).await?;
                        }
                        if let FromAgent::Statuses { reports, .. } = &message
                            && sent.mark_lagging(&self.shared.store.state(), reports)
                        {
                            wake.notify_one();
                        }

                        match message {
                            FromAgent::Applied { generation } => {
                                // A generation of another epoch confirms nothing in this one.
                                let is_current = generation.epoch == self.epoch;
                                let index = if is_current { generation.index } else { 0 };
                                self.shared.record_applied(node_id, session_id, index);
                            }
                            FromAgent::Response { request_id, response } => {
                                self.shared.questions.deliver(request_id, node_id, response);
                            }
                            FromAgent::Diagnosis { request_id, .. }
                            | FromAgent::ImageCopy { request_id, .. }
                            | FromAgent::ImageList { request_id, .. } => {
                                self.shared.typed_questions.deliver(request_id, node_id, message);
                            }
                            FromAgent::Usage { report, volumes } => {
                                self.shared.record_usage(node_id, *report, volumes);
                            }
                            message => handle_report(node_id, message, &mut outbox)?,
                        }
                    }
                },
                () = wake.notified() => {
                    self.send_updates(&mut sent, &mut draining, node_id, session_id).await?;
                }
                Some(tasks) = draining.next(), if !draining.is_empty() => {
                    sent.release(&tasks);
                    self.send_updates(&mut sent, &mut draining, node_id, session_id).await?;
                }
                marks = mark_feed.next_marks() => {
                    self.send(&FromManager::History(marks)).await?;
                }
                Some(call) = calls_rx.recv() => self.send(&call).await?,
                acked = outbox.next_acked() => {
                    self.send(&FromManager::StatusesAcked { seq: acked }).await?;
                }
            }
        }
    }

    /// Waits until the journal has caught up with the agent's generation and with this manager's
    /// state.
    async fn wait_for_journal(&self, generation: Generation) {
        let least = generation.index.max(self.shared.store.state().last_change());
        let mut progress = self.shared.progress.subscribe();
        loop {
            progress.borrow_and_update();
            let applied = {
                let journal = self.shared.journal.lock().expect("the lock is not poisoned");
                journal.state(self.shared.store.state()).applied()
            };
            if applied >= least || progress.changed().await.is_err() {
                return;
            }
        }
    }

    /// The future is boxed, because it would otherwise enlarge an idle session's loop.
    fn send_updates<'a>(
        &'a mut self,
        sent: &'a mut SentAssignments,
        draining: &'a mut DrainFutures,
        node_id: NodeId,
        session_id: SessionId,
    ) -> BoxFuture<'a, Result<(), SessionEnd>> {
        Box::pin(self.send_differences(sent, draining, node_id, session_id))
    }

    async fn send_differences(
        &mut self,
        sent: &mut SentAssignments,
        draining: &mut DrainFutures,
        node_id: NodeId,
        session_id: SessionId,
    ) -> Result<(), SessionEnd> {
        let (state, update) = {
            let mut journal = self.shared.journal.lock().expect("the lock is not poisoned");
            let state = journal.state(self.shared.store.state());
            let update = sent.network_update(&mut journal, &state, node_id);
            (state, update)
        };

        let Some(node) = state.node(node_id) else {
            return Err(SessionEnd::Close(CloseReason::Removed));
        };
        // The node has a newer session, which may be on another manager.
        if node.hosts.moves > self.moves {
            return Err(SessionEnd::Close(CloseReason::Replaced));
        }
        if epoch(&state) != self.epoch {
            // The session began before `--force-new-cluster` finished. The agent would reject its
            // assignments as outdated.
            return Err(SessionEnd::Close(CloseReason::TryAnotherManager(
                "the cluster started a new epoch".into(),
            )));
        }

        if !update.only_networks
            && let Some(mut config) = sent.node_config(&state, node_id)
        {
            config.generation = self.in_epoch(config.generation);
            self.send(&FromManager::Node(config)).await?;
        }

        if self.postponed_until.is_some_and(|until| Instant::now() < until) {
            return Ok(());
        }

        let assign = sent.assign(&state, node_id, update);
        // Recorded before sending, so that the confirmation cannot arrive first.
        let on_networks = assign
            .as_ref()
            .filter(|a| a.from.is_none() || !a.networks.is_empty())
            .map(|a| a.generation.index);
        self.shared.record_networks(
            node_id,
            session_id,
            sent.networks(),
            sent.processed(),
            on_networks,
        );

        if let Some((removal, tasks)) = sent.take_new_drain() {
            draining.push(Box::pin(drain(Arc::clone(&self.shared), removal, tasks)));
        }

        match assign {
            Some(assign) => self.send_assignment(sent, assign).await,
            None => Ok(()),
        }
    }

    /// An assignment that the agent cannot receive is postponed as a whole. A part would remove
    /// tasks, or the route that guards a path.
    async fn send_assignment(
        &mut self,
        sent: &mut SentAssignments,
        mut assign: Assignment,
    ) -> Result<(), SessionEnd> {
        // The marks go first, so that a copy from a moment ago cannot undo this change of tasks.
        let changes_tasks =
            assign.from.is_none() || !assign.tasks.is_empty() || !assign.removed.is_empty();
        if changes_tasks && let Some(marks) = self.shared.history.marks() {
            self.send(&FromManager::History(marks)).await?;
        }

        let generation = self.in_epoch(assign.generation);
        assign.generation = generation;
        assign.from = assign.from.map(|from| self.in_epoch(from));

        let rest = assign.payloads.split_off(PAYLOAD_BYTES_PER_MESSAGE);
        let rest = rest.into_iter().map(|payloads| Assignment {
            payloads,
            ..Assignment::empty(Some(generation), generation)
        });

        self.postponed_until = None;
        for part in std::iter::once(assign).chain(rest) {
            let Some(frame) = self.encode(&FromManager::Assign(Box::new(part))) else {
                *sent = SentAssignments::new(self.delivered);
                self.postponed_until = Some(Instant::now() + POSTPONEMENT);
                break;
            };
            self.send_frame(frame).await?;
            self.delivered = generation;
        }

        Ok(())
    }

    fn in_epoch(&self, generation: Generation) -> Generation {
        Generation { epoch: self.epoch, ..generation }
    }

    /// Returns `None` for a message on which the agent would end the session.
    fn encode(&self, message: &FromManager) -> Option<Bytes> {
        let frame = encode_with_max(message, MESSAGE_BYTES_MAX);
        frame
            .inspect_err(|error| {
                tracing::error!(
                    node = self.node_id,
                    error = crate::chain(error),
                    "could not send a message to a node"
                )
            })
            .ok()
    }

    async fn send(&mut self, message: &FromManager) -> Result<(), SessionEnd> {
        match self.encode(message) {
            Some(frame) => self.send_frame(frame).await,
            None => Ok(()),
        }
    }

    async fn send_frame(&mut self, frame: Bytes) -> Result<(), SessionEnd> {
        // A slice would keep the whole frame in memory after the end of the session.
        for chunk in frame.chunks(CHUNK_BYTES).map(Bytes::copy_from_slice) {
            let reservation = self
                .shared
                .unread
                .reserve(self.node_id.clone(), chunk.len())
                .ok_or(SessionEnd::Close(CloseReason::TooSlow))?;
            match tokio::time::timeout(
                SEND_TIMEOUT,
                self.frames.send(Ok(guard_bytes(chunk, reservation))),
            )
            .await
            {
                Ok(Ok(())) => self.has_unfinished_frame = true,
                Ok(Err(_)) => return Err(SessionEnd::Lost("the connection broke".into())),
                Err(_) => return Err(SessionEnd::Close(CloseReason::TooSlow)),
            }
        }

        self.has_unfinished_frame = false;
        Ok(())
    }

    async fn next(
        &mut self,
        frames: &mut (impl Stream<Item = Result<Bytes, axum::Error>> + Unpin),
    ) -> Result<FromAgent, SessionEnd> {
        loop {
            match self.decoder.next_value() {
                Ok(Some(message)) => return Ok(message),
                Ok(None) => {}
                Err(error) => {
                    return Err(SessionEnd::Close(CloseReason::Refused(crate::chain(&error))));
                }
            }

            match frames.next().await {
                Some(Ok(bytes)) => self.decoder.extend(&bytes),
                Some(Err(error)) => return Err(SessionEnd::Lost(error.to_string())),
                None => return Err(SessionEnd::Lost("the agent closed the connection".into())),
            }
        }
    }
}

fn epoch(state: &State) -> u64 {
    state.cluster().map_or(0, |cluster| cluster.epoch)
}

/// The log index that an agent with `generation` has reached in this epoch; `None` while the agent
/// is ahead of `state`.
fn known_index(state: &State, generation: Generation) -> Option<u64> {
    match generation.epoch.cmp(&epoch(state)) {
        // The entries of an earlier epoch may have been lost.
        Ordering::Less => Some(0),
        Ordering::Equal if generation.index <= state.applied() => Some(generation.index),
        Ordering::Equal | Ordering::Greater => None,
    }
}

fn handle_report(
    node_id: NodeId,
    message: FromAgent,
    outbox: &mut Outbox,
) -> Result<(), SessionEnd> {
    match message {
        FromAgent::Heartbeat | FromAgent::Applied { .. } | FromAgent::Diagnosis { .. } => Ok(()),
        FromAgent::Response { .. }
        | FromAgent::ImageCopy { .. }
        | FromAgent::ImageList { .. }
        | FromAgent::Usage { .. } => Ok(()),
        FromAgent::Statuses { seq, mut reports } => {
            for StatusReport { status, .. } in &mut reports {
                status.texts_mut().into_iter().for_each(replace_control);
            }

            outbox.report(seq, reports);
            Ok(())
        }
        FromAgent::Description(description) => {
            check_description(&description)?;
            outbox.set_description(description);
            Ok(())
        }
        FromAgent::ProblemCauses(mut causes) => {
            causes.bound_report();
            causes.clock_fault.iter_mut().for_each(replace_control);
            outbox.announce_causes(causes);
            Ok(())
        }
        FromAgent::Problems(mut problems) => {
            problems.iter_mut().for_each(replace_control);
            outbox.set_problems(problems);
            Ok(())
        }
        FromAgent::Copies(reports) => {
            outbox.forward_copies(reports);
            Ok(())
        }
        FromAgent::Goodbye { reason } => {
            tracing::info!(%node_id, %reason, "agent ends its session");
            Err(SessionEnd::Goodbye)
        }
        FromAgent::Hello(_) | FromAgent::CopyNotice { .. } => {
            Err(SessionEnd::Close(CloseReason::Refused("received a second hello".into())))
        }
    }
}

/// Refuses a description with control characters. Clients print descriptions, and terminals
/// interpret control characters.
fn check_description(description: &NodeDescription) -> Result<(), SessionEnd> {
    match description.texts().find(|(_, text)| text.contains(char::is_control)) {
        Some((what, text)) => Err(SessionEnd::Close(CloseReason::Refused(format!(
            "the {what} {text:?} of this host has control characters"
        )))),
        None => Ok(()),
    }
}

/// Replaces all control characters but line ends and tabs. Error texts can quote the output of a
/// container.
fn replace_control(text: &mut String) {
    let is_replaced = |c: char| c.is_control() && c != '\n' && c != '\t';
    if text.contains(is_replaced) {
        *text = text.replace(is_replaced, "\u{fffd}");
    }
}

/// Waits until the dispatcher closes the session.
async fn close_requested(
    closing: &mut tokio::sync::watch::Receiver<Option<CloseReason>>,
) -> CloseReason {
    let requested = closing.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
    requested.unwrap_or(CloseReason::Replaced)
}

fn nanos(span: Duration) -> i64 {
    i64::try_from(span.as_nanos()).unwrap_or(i64::MAX)
}
