//! Entries go to the followers while the leader's own disk still writes them.
//!
//! openraft 0.9 sends an entry only after the leader itself has it on disk, so that a write waits for two disks one after the
//! other. Raft asks for less: the leader must not count itself before. So the log tells here of an append that begins on the
//! leader, the entries are sent at once, and when openraft comes to send them, the answer is there or on its way.
//!
//! openraft also sends a message without entries after each commit, one per write of a single client. Such a one waits a moment
//! here: the answer to entries that were sent after it began says all that its own would say.
//!
//! What always holds:
//! - What is sent ahead is what openraft would send, but perhaps for an older commit index. Its answer is used for a message
//!   of the same vote, of the same place in the log, and that begins with the same entries; or for one without entries, of the
//!   same vote and of no later place, that began before.
//! - It is sent only to a member that is known to hold everything before it, and one message at a time.
//! - Large entries may take a follower longer than openraft has patience. They go on all the same, and whoever asks for them again
//!   gets the answer to what is under way: sent anew each time, they would never arrive on a busy machine.
//! - Entries are purged only up to the end of the newest snapshot file, whatever openraft asks for: it believes that the state in
//!   memory is a snapshot, and a restart has only the disk.
//! - A vote costs one sync. The note that a majority confirmed it is synced with the next write.
//! - A leader that was restarted does not go on in its term. Others may hold entries that it lost, and it would give their ids
//!   to other ones. So its vote is read back as one that nobody confirmed, and it has to be elected in a higher term.

use super::{Member, TypeConfig, network::PeerClient, node::QUORUM_TIMEOUT};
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

/// A message without entries waits so long for entries that make it needless. A client that writes again as soon as it is
/// answered does so within a millisecond or two; a follower without traffic hears so much later of a commit.
const COMMIT_WAITS: Duration = Duration::from_millis(3);
/// Messages that are kept for followers that still answer an earlier one.
const MESSAGES_KEPT_MAX: usize = 4;
/// Bytes of them at most, but the newest is kept whatever its size.
const BYTES_KEPT_MAX: usize = 4 << 20;
/// A message of more bytes is large. A smaller one costs little when it is sent again.
const LARGE_BYTES: usize = 64 << 10;
/// The commit index is noted on disk once per so many entries. An older one only means that a restarted manager applies the last
/// entries when it hears of a leader, not at once. For as many entries after a change of the membership each commit is noted: a restarted
/// manager has to know of demotions before it takes Raft messages.
const COMMITTED_NOTED_EVERY: u64 = 64;

type Id = LogId<u64>;
/// How a message ended.
pub(super) type Appended = Result<AppendEntriesResponse<u64>, RPCError<u64, Member, RaftError<u64>>>;
/// How a message ended, once it has.
type Answer = watch::Receiver<Option<Arc<Appended>>>;

/// `None` if the message was given up.
async fn answered(mut answer: Answer) -> Option<Arc<Appended>> {
    answer.wait_for(Option::is_some).await.ok()?.clone()
}

/// What the leader knows of the followers, shared by its log and its connections.
pub struct Ahead {
    known: Mutex<Known>,
    /// Told of each append of the leader.
    appended: Notify,
    /// How often another leader's entries took the place of own ones.
    overwritten: AtomicU64,
    /// A message takes no longer, as openraft's own.
    ttl: Duration,
}

#[derive(Default)]
struct Known {
    followers: BTreeMap<u64, Follower>,
    /// What the leader appended last, in order and without a gap.
    recent: VecDeque<Message>,
    /// The end of the leader's log.
    end: Option<(Vote<u64>, Id)>,
}

struct Follower {
    client: PeerClient,
    /// The last entry that it holds, as it told the leader of this vote; `None` while that is not certain.
    matching: Option<(Vote<u64>, Id)>,
    sent: Option<Sent>,
}

/// Entries that follow on each other, as they go over the wire.
struct Message {
    vote: Vote<u64>,
    before: Id,
    last: Id,
    encoded: Bytes,
}

/// Entries whose answer openraft does not have yet.
struct Sent {
    vote: Vote<u64>,
    before: Option<Id>,
    last: Id,
    is_large: bool,
    answer: Answer,
}

impl Sent {
    /// Whether a message begins with the same entries.
    fn begins(&self, message: &AppendEntriesRequest<TypeConfig>) -> bool {
        let is_same = self.vote == message.vote && self.before == message.prev_log_id;
        is_same && message.entries.iter().any(|entry| entry.log_id == self.last)
    }

    /// Whether it is under way, or was taken. A refusal may be an old one that nobody waited for.
    fn is_of_use(&self) -> bool {
        let answer = self.answer.borrow();
        matches!(answer.as_deref(), None | Some(Ok(AppendEntriesResponse::Success | AppendEntriesResponse::PartialSuccess(_))))
    }
}

/// A message that was sent already.
pub(super) struct Taken {
    last: Id,
    /// It may take longer than a heartbeat.
    pub(super) is_large: bool,
    answer: Answer,
}

impl Taken {
    /// Its answer, as one to a message whose last entry is `last`.
    pub(super) async fn answer(self, last: Id) -> Appended {
        let Some(answer) = answered(self.answer).await else {
            return Err(RPCError::Network(NetworkError::new(&std::io::Error::from(std::io::ErrorKind::Interrupted))));
        };
        match &*answer {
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
        Self { client, matching: None, sent: None }
    }

    /// Sends it the message that it can take next, if there is one and it has answered the last.
    fn send_next(&mut self, recent: &VecDeque<Message>, ttl: Duration) {
        let (Some((vote, holds)), None) = (self.matching, &self.sent) else { return };
        let Some(next) = recent.iter().find(|m| m.vote == vote && m.before == holds) else { return };
        self.send((vote, Some(next.before), next.last), next.encoded.clone(), ttl);
    }

    /// Sends a message whatever was sent before. A large one is given up no earlier than what was proposed with it.
    fn send(&mut self, (vote, before, last): (Vote<u64>, Option<Id>, Id), encoded: Bytes, ttl: Duration) -> Taken {
        let is_large = encoded.len() > LARGE_BYTES;
        let ttl = if is_large { QUORUM_TIMEOUT } else { ttl };
        let (sender, answer) = watch::channel(None);
        self.sent = Some(Sent { vote, before, last, is_large, answer: answer.clone() });
        let client = self.client.clone();
        tokio::spawn(async move {
            // Nobody waits for it if openraft came to send something else.
            drop(sender.send(Some(Arc::new(client.append_encoded(encoded, ttl).await))));
        });
        Taken { last, is_large, answer }
    }

    /// Whether it may still need a message that ends there.
    fn may_need(&self, last: Id) -> bool {
        self.matching.is_none_or(|(_, holds)| holds < last)
    }
}

impl Known {
    fn keep(&mut self, message: Message) {
        self.recent.push_back(message);
        let mut bytes: usize = self.recent.iter().map(|m| m.encoded.len()).sum();
        while self.recent.len() > MESSAGES_KEPT_MAX || (bytes > BYTES_KEPT_MAX && self.recent.len() > 1) {
            bytes -= self.recent.pop_front().map_or(0, |m| m.encoded.len());
        }
    }
}

impl Ahead {
    pub(super) fn new(ttl: Duration) -> Arc<Self> {
        Arc::new(Self { known: Mutex::default(), appended: Notify::new(), overwritten: AtomicU64::new(0), ttl })
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().expect("nothing panics while holding it")
    }

    /// A member to send to. Known to hold nothing until it says so; what a member of this id said before stays true.
    pub(super) fn enter(&self, target: u64, client: PeerClient) {
        let mut known = self.known();
        match known.followers.get_mut(&target) {
            Some(follower) => follower.client = client,
            None => drop(known.followers.insert(target, Follower::new(client))),
        }
    }

    /// The leader appends entries that follow on `before`: sends them to whoever holds that. Gives them back.
    fn send(&self, vote: Vote<u64>, before: Id, leader_commit: Option<Id>, entries: Vec<Entry<TypeConfig>>) -> Vec<Entry<TypeConfig>> {
        let Some(last) = entries.last().map(|entry| entry.log_id) else { return entries };
        let mut known = self.known();
        let known = &mut *known;
        if known.end != Some((vote, before)) {
            known.recent.clear();
        }
        known.end = Some((vote, last));
        let message = AppendEntriesRequest::<TypeConfig> { vote, prev_log_id: Some(before), entries, leader_commit };
        let is_wanted = known.followers.values().any(|f| f.matching.is_none_or(|(at, _)| at == vote));
        if is_wanted {
            match PeerClient::encode(&message) {
                Ok(encoded) => known.keep(Message { vote, before, last, encoded }),
                // What cannot be encoded fails when openraft sends it.
                Err(_) => known.recent.clear(),
            }
        }
        for follower in known.followers.values_mut() {
            follower.send_next(&known.recent, self.ttl);
        }
        self.appended.notify_waiters();
        message.entries
    }

    /// This member's log changes otherwise than by an append of a leader.
    fn forget(&self) {
        let mut known = self.known();
        known.recent.clear();
        known.end = None;
    }

    /// How often entries of this member's log had to make way for another leader's.
    pub(super) fn overwritten(&self) -> u64 {
        self.overwritten.load(Ordering::Relaxed)
    }

    /// openraft begins to send entries up to `last`, again or for the first time: what is under way already, if the message begins with
    /// that. Otherwise the message is sent now.
    ///
    /// # Errors
    /// When it has no form on the wire.
    pub(super) fn begin(
        &self,
        (target, client): (u64, &PeerClient),
        message: &AppendEntriesRequest<TypeConfig>,
        last: Id,
    ) -> Result<Taken, rmp_serde::encode::Error> {
        let mut known = self.known();
        let follower = known.followers.entry(target).or_insert_with(|| Follower::new(client.clone()));
        follower.matching = None;
        match &follower.sent {
            Some(sent) if sent.begins(message) && sent.is_of_use() => {
                Ok(Taken { last: sent.last, is_large: sent.is_large, answer: sent.answer.clone() })
            }
            _ => Ok(follower.send((message.vote, message.prev_log_id, last), PeerClient::encode(message)?, self.ttl)),
        }
    }

    /// openraft begins to send a message without entries that follows on `before`. Whether it need not: the member takes entries
    /// from the same leader, and its answer comes after this was asked. That answer may have been given up to one heartbeat
    /// before, which matters to nothing: reads are confirmed by messages of their own, which never wait here.
    pub(super) async fn is_needless(&self, target: u64, vote: Vote<u64>, before: Option<Id>) -> bool {
        let Some(before) = before else { return false };
        match tokio::time::timeout(COMMIT_WAITS, self.under_way(target, vote, before)).await {
            Ok(Some(answer)) => matches!(answered(answer).await.as_deref(), Some(Ok(AppendEntriesResponse::Success))),
            Ok(None) | Err(_) => false,
        }
    }

    /// Waits for entries to be under way to a member that holds everything up to `before`. `None` when waiting is of no use.
    async fn under_way(&self, target: u64, vote: Vote<u64>, before: Id) -> Option<Answer> {
        loop {
            let appended = self.appended.notified();
            tokio::pin!(appended);
            appended.as_mut().enable();
            {
                let known = self.known();
                match known.followers.get(&target).and_then(|f| f.sent.as_ref()) {
                    Some(sent) if sent.vote == vote && sent.before >= Some(before) => {
                        // Whoever waits for the answer to large entries may take the leader for dead meanwhile.
                        let is_soon_answered = sent.answer.borrow().is_none() && !sent.is_large;
                        return is_soon_answered.then(|| sent.answer.clone());
                    }
                    // Entries wait that are not sent ahead: openraft is to send them as soon as it can.
                    _ if known.end != Some((vote, before)) => return None,
                    _ => {}
                }
            }
            appended.await;
        }
    }

    /// openraft's message was answered.
    pub(super) fn end(&self, target: u64, vote: Vote<u64>, before: Option<Id>, last: Option<Id>, answer: &Appended) {
        let holds = match answer {
            Ok(AppendEntriesResponse::Success) => last.or(before),
            Ok(AppendEntriesResponse::PartialSuccess(upto)) => *upto,
            Ok(AppendEntriesResponse::Conflict | AppendEntriesResponse::HigherVote(_)) | Err(_) => None,
        };
        let mut known = self.known();
        let known = &mut *known;
        if let Some(follower) = known.followers.get_mut(&target) {
            if last.is_some() {
                follower.sent = None;
            }
            follower.matching = holds.map(|holds| (vote, holds));
            follower.send_next(&known.recent, self.ttl);
        }
        while known.recent.front().is_some_and(|m| !known.followers.values().any(|f| f.may_need(m.last))) {
            known.recent.pop_front();
        }
    }
}

/// The log as openraft gets it on a manager: tells [`Ahead`] of what the leader appends.
pub struct AheadLog {
    log: RaftLog<TypeConfig>,
    snapshots: Arc<SnapshotStore<TypeConfig>>,
    ahead: Arc<Ahead>,
    raft_id: u64,
    vote: Option<Vote<u64>>,
    committed: Option<Id>,
    /// What was noted on disk of it.
    noted: Option<Id>,
    /// Index of the last membership entry that was appended since the start.
    membership_index: u64,
}

impl AheadLog {
    pub(super) fn new(log: RaftLog<TypeConfig>, snapshots: Arc<SnapshotStore<TypeConfig>>, ahead: Arc<Ahead>, raft_id: u64) -> Self {
        Self { log, snapshots, ahead, raft_id, vote: None, committed: None, noted: None, membership_index: 0 }
    }

    /// The vote, as long as it is this member's own and a majority confirmed it.
    fn leading(&self) -> Option<Vote<u64>> {
        self.vote.filter(|vote| vote.is_committed() && vote.leader_id().voted_for() == Some(self.raft_id))
    }
}

impl RaftLogReader<TypeConfig> for AheadLog {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry<TypeConfig>>, StorageError<u64>> {
        self.log.try_get_log_entries(range).await
    }
}

impl RaftLogStorage<TypeConfig> for AheadLog {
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
            // This manager knows a leader. What it acknowledges to it is written after this, and by the same sync.
            self.log.save_vote_with_next_sync(vote).await?;
        } else {
            self.log.save_vote(vote).await?;
        }
        self.vote = Some(*vote);
        Ok(())
    }

    /// Asked for at the start only. See the invariants above for why an own vote is not confirmed any more.
    async fn read_vote(&mut self) -> Result<Option<Vote<u64>>, StorageError<u64>> {
        let vote = self.log.read_vote().await?;
        Ok(vote.map(|vote| match vote.leader_id().voted_for() {
            Some(id) if id == self.raft_id => Vote { committed: false, ..vote },
            _ => vote,
        }))
    }

    async fn save_committed(&mut self, committed: Option<Id>) -> Result<(), StorageError<u64>> {
        self.committed = committed;
        let is_due = |noted: Id, now: Id| {
            now.index >= noted.index + COMMITTED_NOTED_EVERY || noted.index < self.membership_index + COMMITTED_NOTED_EVERY
        };
        if let (Some(noted), Some(now)) = (self.noted, committed)
            && !is_due(noted, now)
        {
            return Ok(());
        }
        self.noted = committed;
        self.log.save_committed(committed).await
    }

    async fn read_committed(&mut self) -> Result<Option<Id>, StorageError<u64>> {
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
        if let (Some(vote), Some(before)) = (self.leading(), self.log.get_log_state().await?.last_log_id) {
            entries = self.ahead.send(vote, before, self.committed, entries);
        } else {
            self.ahead.forget();
        }
        self.log.append(entries, callback).await
    }

    async fn truncate(&mut self, log_id: Id) -> Result<(), StorageError<u64>> {
        self.ahead.forget();
        self.ahead.overwritten.fetch_add(1, Ordering::Relaxed);
        self.log.truncate(log_id).await
    }

    async fn purge(&mut self, log_id: Id) -> Result<(), StorageError<u64>> {
        let covered_end = self.snapshots.covered_end();
        if log_id.index >= covered_end {
            tracing::error!(index = log_id.index, covered_end, "the log keeps entries that no snapshot file holds");
            return Ok(());
        }
        self.log.purge(log_id).await
    }
}
