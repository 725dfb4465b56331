//! Sends entries to the followers while the leader's disk is still writing them.
//!
//! openraft 0.9 sends an entry only after the leader has synced it, so each write waits for two disks in sequence. Raft only requires that
//! the leader does not count itself before its sync. [`PipelinedLog`] therefore sends the entries when the append begins. When openraft
//! sends them later, it gets the response to that earlier request.
//!
//! openraft also sends an empty request after each commit. The pipeline delays it briefly, and omits it if new entries follow.
//!
//! Invariants:
//! - A pipelined request equals the one that openraft would send, except for a possibly older commit index.
//! - Its response is reused only for a request with the same vote. That request either starts with the same entries, or is empty, has no
//!   later previous log id, and began before the response arrived. The last condition does not apply to an overlapping request.
//! - On a LAN a follower gets one pipelined request at a time, and only if it is known to have all earlier entries.
//! - With a distant quorum, a request *overlaps* those in flight, and may overtake them. openraft never sees its conflict, which would
//!   mean that the follower has lost entries.
//! - A request continues after openraft's timeout, and a retry joins it. On a busy host a restarted transfer would never finish.
//! - The log is purged only up to the newest snapshot file. openraft treats the in-memory state as a snapshot, but a restart loses it.
//! - A vote costs one sync. Its committed flag is synced with the next write.
//! - A restarted leader never continues its term. Followers may hold entries that it lost, and it would reuse their log ids. So its vote is
//!   read back as uncommitted, which forces a new election.

use super::network::PeerClient;
use crate::raft::{Member, TypeConfig};
use bytes::Bytes;
use openraft::{
    Entry, EntryPayload, LogId, LogState, OptionalSend, RaftLogReader, StorageError, Vote,
    error::{NetworkError, RPCError, RaftError},
    raft::{AppendEntriesRequest, AppendEntriesResponse},
    storage::{LogFlushed, RaftLogStorage},
};
use std::{
    collections::{BTreeMap, VecDeque},
    fmt::Debug,
    ops::RangeBounds,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use swarm_raftlog::{LogReader, RaftLog, SnapshotStore};
use tokio::sync::{Notify, watch};

/// How long an empty request waits for entries that replace it. A sequential client writes again within one or two milliseconds. An idle
/// follower learns of a commit this much later.
const EMPTY_APPEND_DELAY: Duration = Duration::from_millis(3);
/// Limits the requests that are buffered for followers with a request in flight.
const MESSAGES_KEPT_MAX: usize = 4;
/// Limits the requests in flight to a follower of a distant quorum. Further entries wait for a response.
pub(super) const OVERLAPPING_APPENDS_MAX: usize = 32;
/// Limits the buffered bytes. The newest request is always kept.
const BYTES_KEPT_MAX: usize = 4 << 20;
/// The commit index is saved once per this many entries. A stale index only makes a restarted manager apply the last entries later. After a
/// membership change every commit is saved for this many entries, because a restarted manager must know of demotions before it accepts Raft
/// messages.
const COMMIT_SAVE_ENTRIES: u64 = 64;

type EntryId = LogId<u64>;
pub(crate) type AppendResult = Result<AppendEntriesResponse<u64>, RPCError<u64, Member, RaftError<u64>>>;
/// Holds `None` until the request completes.
type ResponseReceiver = watch::Receiver<Option<Arc<AppendResult>>>;

/// Returns `None` if the request was abandoned.
async fn wait_for_response(mut response: ResponseReceiver) -> Option<Arc<AppendResult>> {
    response.wait_for(Option::is_some).await.ok()?.clone()
}

/// The leader's replication state, shared by its log and its peer clients.
#[derive(Default)]
pub struct Pipeline {
    state: Mutex<ReplicationState>,
    /// Signals each append on the leader.
    appended: Notify,
    /// Counts the truncations of this member's log by another leader.
    truncations: AtomicU64,
}

#[derive(Default)]
struct ReplicationState {
    followers: BTreeMap<u64, Follower>,
    /// The leader's most recent appends, in order and without a gap.
    recent: VecDeque<EncodedAppend>,
    /// The end of the leader's log.
    end: Option<(Vote<u64>, EntryId)>,
}

struct Follower {
    client: PeerClient,
    /// The last entry that the follower acknowledged under this vote; `None` while that is uncertain.
    matching: Option<(Vote<u64>, EntryId)>,
    /// In order and without a gap.
    in_flight: VecDeque<InFlightAppend>,
    /// A membership change clears it, and openraft then creates a new client for each remaining member.
    is_member: bool,
}

/// An encoded `AppendEntries` request.
struct EncodedAppend {
    vote: Vote<u64>,
    before: EntryId,
    last: EntryId,
    encoded: Bytes,
}

/// A sent request whose response openraft has not consumed.
struct InFlightAppend {
    vote: Vote<u64>,
    before: Option<EntryId>,
    last: EntryId,
    overlaps: bool,
    response: ResponseReceiver,
}

impl InFlightAppend {
    /// Whether `message` starts with the entries of this request.
    fn is_prefix_of(&self, message: &AppendEntriesRequest<TypeConfig>) -> bool {
        let is_same = self.vote == message.vote && self.before == message.prev_log_id;
        is_same && message.entries.iter().any(|entry| entry.log_id == self.last)
    }

    /// Whether the request is pending or succeeded. A failure may be stale, so it is not reused.
    fn is_reusable(&self) -> bool {
        let response = self.response.borrow();
        matches!(response.as_deref(), None | Some(Ok(AppendEntriesResponse::Success | AppendEntriesResponse::PartialSuccess(_))))
    }
}

/// A handle to the response of a sent request.
pub(crate) struct PendingAppend {
    last: EntryId,
    pub(super) overlaps: bool,
    response: ResponseReceiver,
}

impl PendingAppend {
    /// Waits for the response, and adapts it to a request that ends with `last`.
    pub(crate) async fn response(self, last: EntryId) -> AppendResult {
        let Some(response) = wait_for_response(self.response).await else {
            return Err(RPCError::Network(NetworkError::new(&std::io::Error::from(std::io::ErrorKind::Interrupted))));
        };
        match &*response {
            Ok(AppendEntriesResponse::Success) if self.last != last => Ok(AppendEntriesResponse::PartialSuccess(Some(self.last))),
            Ok(AppendEntriesResponse::Success) => Ok(AppendEntriesResponse::Success),
            Ok(AppendEntriesResponse::PartialSuccess(upto)) => Ok(AppendEntriesResponse::PartialSuccess(*upto)),
            Ok(AppendEntriesResponse::Conflict) => Ok(AppendEntriesResponse::Conflict),
            Ok(AppendEntriesResponse::HigherVote(vote)) => Ok(AppendEntriesResponse::HigherVote(*vote)),
            Err(error) => Err(error.clone()),
        }
    }
}

impl Follower {
    fn new(client: PeerClient) -> Self {
        Self { client, matching: None, in_flight: VecDeque::new(), is_member: true }
    }

    /// Sends the buffered requests that the follower may get now.
    fn send_next(&mut self, recent: &VecDeque<EncodedAppend>) {
        while let Some(next) = self.next_position().and_then(|position| recent.iter().find(|m| (m.vote, m.before) == position)) {
            self.send(next.vote, Some(next.before), next.last, next.encoded.clone());
        }
    }

    /// Returns the entry after which a request may start now.
    fn next_position(&self) -> Option<(Vote<u64>, EntryId)> {
        let Some(newest) = self.in_flight.back() else { return self.matching };
        let has_capacity = self.is_member && self.client.may_overlap_appends() && self.in_flight.len() < OVERLAPPING_APPENDS_MAX;
        (has_capacity && self.in_flight.iter().all(InFlightAppend::is_reusable)).then_some((newest.vote, newest.last))
    }

    fn send(&mut self, vote: Vote<u64>, before: Option<EntryId>, last: EntryId, encoded: Bytes) -> PendingAppend {
        let (sender, response) = watch::channel(None);
        let overlaps = !self.in_flight.is_empty();
        self.in_flight.push_back(InFlightAppend { vote, before, last, overlaps, response: response.clone() });
        let client = self.client.clone();
        tokio::spawn(async move {
            // The receiver is gone if openraft sent different entries meanwhile.
            drop(sender.send(Some(Arc::new(client.append_encoded(encoded).await))));
        });
        PendingAppend { last, overlaps, response }
    }

    /// Whether the follower may still lack the entry `last`.
    fn may_need(&self, last: EntryId) -> bool {
        self.matching.is_none_or(|(_, matched)| matched < last)
    }
}

impl ReplicationState {
    fn buffer(&mut self, message: EncodedAppend) {
        self.recent.push_back(message);
        let mut bytes: usize = self.recent.iter().map(|m| m.encoded.len()).sum();
        while self.recent.len() > MESSAGES_KEPT_MAX || (bytes > BYTES_KEPT_MAX && self.recent.len() > 1) {
            bytes -= self.recent.pop_front().map_or(0, |m| m.encoded.len());
        }
    }
}

impl Pipeline {
    fn state(&self) -> MutexGuard<'_, ReplicationState> {
        self.state.lock().expect("the lock is not poisoned")
    }

    /// Adds a follower, or replaces its client and keeps its progress.
    pub(super) fn add_follower(&self, target: u64, client: PeerClient) {
        let mut state = self.state();
        match state.followers.get_mut(&target) {
            Some(follower) => {
                follower.client = client;
                follower.is_member = true;
            }
            None => drop(state.followers.insert(target, Follower::new(client))),
        }
    }

    /// Sends new entries to all followers whose log ends at `before`. Returns the entries for the local append.
    pub(super) fn send(
        &self,
        vote: Vote<u64>,
        before: EntryId,
        leader_commit: Option<EntryId>,
        entries: Vec<Entry<TypeConfig>>,
    ) -> Vec<Entry<TypeConfig>> {
        let Some(last) = entries.last().map(|entry| entry.log_id) else { return entries };
        let mut state = self.state();
        let state = &mut *state;
        if state.end != Some((vote, before)) {
            state.recent.clear();
        }
        state.end = Some((vote, last));
        let message = AppendEntriesRequest::<TypeConfig> { vote, prev_log_id: Some(before), entries, leader_commit };
        let is_needed = state.followers.values().any(|f| f.matching.is_none_or(|(at, _)| at == vote));
        if is_needed {
            match PeerClient::encode(&message) {
                Ok(encoded) => state.buffer(EncodedAppend { vote, before, last, encoded }),
                // The encoding error recurs, and is reported, when openraft sends the entries.
                Err(_) => state.recent.clear(),
            }
        }
        let changes_membership = message.entries.iter().any(|entry| matches!(entry.payload, EntryPayload::Membership(_)));
        for follower in state.followers.values_mut() {
            follower.is_member &= !changes_membership;
            follower.send_next(&state.recent);
        }
        self.appended.notify_waiters();
        message.entries
    }

    /// Clears the buffer after a truncation, or an append as a follower.
    fn reset(&self) {
        let mut state = self.state();
        state.recent.clear();
        state.end = None;
    }

    pub(super) fn truncation_count(&self) -> u64 {
        self.truncations.load(Ordering::Relaxed)
    }

    /// Starts openraft's request for entries up to `last`. Joins the request in flight if `message` starts with its entries.
    pub(super) fn begin_append(
        &self,
        target: u64,
        client: &PeerClient,
        message: &AppendEntriesRequest<TypeConfig>,
        last: EntryId,
    ) -> Result<PendingAppend, rmp_serde::encode::Error> {
        let mut state = self.state();
        let follower = state.followers.entry(target).or_insert_with(|| Follower::new(client.clone()));
        follower.matching = None;
        match follower.in_flight.front() {
            Some(in_flight) if in_flight.is_prefix_of(message) && in_flight.is_reusable() => {
                Ok(PendingAppend { last: in_flight.last, overlaps: in_flight.overlaps, response: in_flight.response.clone() })
            }
            _ => {
                follower.in_flight.clear();
                Ok(follower.send(message.vote, message.prev_log_id, last, PeerClient::encode(message)?))
            }
        }
    }

    /// Whether an empty request after `before` can be omitted, because the follower acknowledges pipelined entries meanwhile.
    ///
    /// The follower may have sent that acknowledgement before this request. That is safe, because read confirmations never use this
    /// path.
    pub(super) async fn can_skip_empty_append(&self, target: u64, vote: Vote<u64>, before: Option<EntryId>) -> bool {
        let Some(before) = before else { return false };
        match tokio::time::timeout(EMPTY_APPEND_DELAY, self.wait_for_in_flight(target, vote, before)).await {
            Ok(Some(response)) => matches!(wait_for_response(response).await.as_deref(), Some(Ok(AppendEntriesResponse::Success))),
            Ok(None) | Err(_) => false,
        }
    }

    /// Waits until entries after `before` are in flight to `target`. Returns `None` if the empty request should be sent now.
    async fn wait_for_in_flight(&self, target: u64, vote: Vote<u64>, before: EntryId) -> Option<ResponseReceiver> {
        loop {
            let appended = self.appended.notified();
            tokio::pin!(appended);
            appended.as_mut().enable();
            {
                let state = self.state();
                match state.followers.get(&target).and_then(|f| f.in_flight.front()) {
                    Some(in_flight) if in_flight.vote == vote && in_flight.before >= Some(before) => {
                        let is_pending = in_flight.response.borrow().is_none();
                        // Overlapping responses arrive close together. An empty request would keep openraft from them for a round trip.
                        return (is_pending || in_flight.overlaps).then(|| in_flight.response.clone());
                    }
                    // The log has entries that were not pipelined. openraft must not be delayed in sending them.
                    _ if state.end != Some((vote, before)) => return None,
                    _ => {}
                }
            }
            appended.await;
        }
    }

    /// Records the response to openraft's request, and sends the next buffered request.
    pub(super) fn finish_append(
        &self,
        target: u64,
        vote: Vote<u64>,
        before: Option<EntryId>,
        last: Option<EntryId>,
        response: &AppendResult,
    ) {
        let matched = match response {
            Ok(AppendEntriesResponse::Success) => last.or(before),
            Ok(AppendEntriesResponse::PartialSuccess(upto)) => *upto,
            Ok(AppendEntriesResponse::Conflict | AppendEntriesResponse::HigherVote(_)) | Err(_) => None,
        };
        let mut state = self.state();
        let state = &mut *state;
        if let Some(follower) = state.followers.get_mut(&target) {
            if last.is_some() && follower.in_flight.pop_front().map(|oldest| oldest.last) != matched {
                follower.in_flight.clear();
            }
            follower.matching = matched.map(|matched| (vote, matched));
            follower.send_next(&state.recent);
        }
        while state.recent.front().is_some_and(|m| !state.followers.values().any(|f| f.may_need(m.last))) {
            state.recent.pop_front();
        }
    }
}

/// Wraps the log for openraft, and passes the leader's appends to the [`Pipeline`].
pub struct PipelinedLog {
    log: RaftLog<TypeConfig>,
    snapshots: Arc<SnapshotStore<TypeConfig>>,
    pipeline: Arc<Pipeline>,
    raft_id: u64,
    vote: Option<Vote<u64>>,
    committed: Option<EntryId>,
    /// The last value of `committed` that was saved to the log.
    saved_committed: Option<EntryId>,
    /// Index of the last membership entry that was appended since the start.
    membership_index: u64,
}

impl PipelinedLog {
    pub(crate) fn new(log: RaftLog<TypeConfig>, snapshots: Arc<SnapshotStore<TypeConfig>>, pipeline: Arc<Pipeline>, raft_id: u64) -> Self {
        Self { log, snapshots, pipeline, raft_id, vote: None, committed: None, saved_committed: None, membership_index: 0 }
    }

    /// Returns the vote if this member is the elected leader.
    fn leader_vote(&self) -> Option<Vote<u64>> {
        self.vote.filter(|vote| vote.is_committed() && vote.leader_id().voted_for() == Some(self.raft_id))
    }
}

impl RaftLogReader<TypeConfig> for PipelinedLog {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry<TypeConfig>>, StorageError<u64>> {
        self.log.try_get_log_entries(range).await
    }
}

impl RaftLogStorage<TypeConfig> for PipelinedLog {
    type LogReader = LogReader<TypeConfig>;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, StorageError<u64>> {
        self.log.get_log_state().await
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.log.get_log_reader().await
    }

    async fn save_vote(&mut self, vote: &Vote<u64>) -> Result<(), StorageError<u64>> {
        self.vote = None;
        if vote.is_committed() {
            // A committed vote names an elected leader. It becomes durable no later than the entries that this manager acknowledges next.
            self.log.save_vote_with_next_sync(vote).await?;
        } else {
            self.log.save_vote(vote).await?;
        }
        self.vote = Some(*vote);
        Ok(())
    }

    /// Called only at startup. Returns this member's own vote as uncommitted; see the module documentation.
    async fn read_vote(&mut self) -> Result<Option<Vote<u64>>, StorageError<u64>> {
        let vote = self.log.read_vote().await?;
        Ok(vote.map(|vote| match vote.leader_id().voted_for() {
            Some(id) if id == self.raft_id => Vote { committed: false, ..vote },
            _ => vote,
        }))
    }

    async fn save_committed(&mut self, committed: Option<EntryId>) -> Result<(), StorageError<u64>> {
        self.committed = committed;
        let is_due = |saved_committed: EntryId, now: EntryId| {
            now.index >= saved_committed.index + COMMIT_SAVE_ENTRIES || saved_committed.index < self.membership_index + COMMIT_SAVE_ENTRIES
        };
        if let (Some(saved_committed), Some(now)) = (self.saved_committed, committed)
            && !is_due(saved_committed, now)
        {
            return Ok(());
        }
        self.saved_committed = committed;
        self.log.save_committed(committed).await
    }

    async fn read_committed(&mut self) -> Result<Option<EntryId>, StorageError<u64>> {
        self.log.read_committed().await
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<TypeConfig>) -> Result<(), StorageError<u64>>
    where
        I: IntoIterator<Item = Entry<TypeConfig>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut entries: Vec<_> = entries.into_iter().collect();
        if let Some(entry) = entries.iter().rfind(|entry| matches!(entry.payload, EntryPayload::Membership(_))) {
            self.membership_index = entry.log_id.index;
        }
        if let (Some(vote), Some(before)) = (self.leader_vote(), self.log.get_log_state().await?.last_log_id) {
            entries = self.pipeline.send(vote, before, self.committed, entries);
        } else {
            self.pipeline.reset();
        }
        self.log.append(entries, callback).await
    }

    async fn truncate(&mut self, log_id: EntryId) -> Result<(), StorageError<u64>> {
        self.pipeline.reset();
        self.pipeline.truncations.fetch_add(1, Ordering::Relaxed);
        self.log.truncate(log_id).await
    }

    async fn purge(&mut self, log_id: EntryId) -> Result<(), StorageError<u64>> {
        let covered_end = self.snapshots.covered_end();
        if log_id.index >= covered_end {
            tracing::error!(index = log_id.index, covered_end, "the log keeps entries that no snapshot file holds");
            return Ok(());
        }
        self.log.purge(log_id).await
    }
}
