//! Rejects Raft messages that a correct member cannot have sent.
//!
//! openraft adopts any term and stores any entries. The highest possible term would prevent all
//! further elections, and entries with a gap would stop the log. These checks follow the
//! authentication of the sender. They limit the damage from a member with corrupt memory or a
//! modified binary.

use crate::{AppendResponse, Metrics, SnapshotMeta, TypeConfig};
use openraft::raft::{AppendEntriesRequest, SnapshotResponse, VoteRequest, VoteResponse};
use swarm_raftlog::{LogId, Vote};

/// A partitioned member raises its term with each election. At ten elections per second it needs
/// thirteen years to get this far ahead.
const TERMS_AHEAD_MAX: u64 = 1 << 32;
/// A log grows by less than a million entries per second, so this difference takes eight years.
const INDEXES_AHEAD_MAX: u64 = 1 << 48;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ImpossibleMessage {
    #[error("term {term} cannot be reached from term {known}")]
    Term { term: u64, known: u64 },
    #[error("log index {index} cannot be reached from log index {known}")]
    Index { index: u64, known: u64 },
    #[error("a log entry of term {entry} is newer than the message of term {term}")]
    NewerEntry { entry: u64, term: u64 },
    #[error("log entry {index} does not follow entry {before}")]
    Gap { index: u64, before: u64 },
    /// Only an elected leader sends entries and snapshots, and only a candidate asks for votes.
    #[error("the vote {0} is invalid for this message type")]
    Vote(String),
}

/// This member's current term and last log index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LogPosition {
    term: u64,
    last_index: Option<u64>,
}

impl LogPosition {
    pub(crate) fn of(metrics: &Metrics) -> Self {
        Self { term: metrics.current_term, last_index: metrics.last_log_index }
    }

    pub(crate) fn check_vote_request(
        self,
        rpc: &VoteRequest<TypeConfig>,
    ) -> Result<(), ImpossibleMessage> {
        self.check_vote(&rpc.vote, false)?;
        self.check_log_id(&rpc.vote, rpc.last_log_id)
    }

    pub(crate) fn check_append(
        self,
        rpc: &AppendEntriesRequest<TypeConfig>,
    ) -> Result<(), ImpossibleMessage> {
        self.check_vote(&rpc.vote, true)?;
        self.check_log_id(&rpc.vote, rpc.prev_log_id)?;

        let mut before = rpc.prev_log_id;
        for entry in &rpc.entries {
            self.check_log_id(&rpc.vote, Some(entry.log_id))?;

            let next_index = before.map_or(0, |id| id.index + 1);
            let follows = entry.log_id.index == next_index && Some(entry.log_id) > before;
            if !follows {
                return Err(ImpossibleMessage::Gap {
                    index: entry.log_id.index,
                    before: before.map_or(0, |id| id.index),
                });
            }

            before = Some(entry.log_id);
        }

        Ok(())
    }

    pub(crate) fn check_snapshot(
        self,
        vote: &Vote,
        meta: &SnapshotMeta,
    ) -> Result<(), ImpossibleMessage> {
        self.check_vote(vote, true)?;
        self.check_log_id(vote, meta.last_log_id)?;
        self.check_log_id(vote, *meta.last_membership.log_id())
    }

    fn check_vote(self, vote: &Vote, of_leader: bool) -> Result<(), ImpossibleMessage> {
        if vote.is_committed() != of_leader {
            return Err(ImpossibleMessage::Vote(vote.to_string()));
        }

        // A new member knows no term yet. Half of all terms are left for the elections after it has
        // joined.
        let limit = if self.last_index.is_none() {
            u64::MAX / 2
        } else {
            self.term.saturating_add(TERMS_AHEAD_MAX)
        };

        let term = vote.leader_id.term;
        if term > limit { Err(ImpossibleMessage::Term { term, known: self.term }) } else { Ok(()) }
    }

    fn check_log_id(self, vote: &Vote, id: Option<LogId>) -> Result<(), ImpossibleMessage> {
        let Some(id) = id else { return Ok(()) };

        let known = self.last_index.unwrap_or(0);
        let term = vote.leader_id.term;
        if id.index > known.saturating_add(INDEXES_AHEAD_MAX) {
            return Err(ImpossibleMessage::Index { index: id.index, known });
        }

        if id.leader_id.term > term {
            Err(ImpossibleMessage::NewerEntry { entry: id.leader_id.term, term })
        } else {
            Ok(())
        }
    }
}

/// A response that may carry a higher vote than its request.
pub(crate) trait ResponseVote {
    fn vote(&self) -> Option<&Vote>;

    /// Checks the term of a response before this member adopts it. `sent` is the vote of the
    /// request.
    fn check_response(&self, sent: &Vote) -> Result<(), ImpossibleMessage> {
        let known = sent.leader_id.term;
        match self.vote().map(|vote| vote.leader_id.term) {
            Some(term) if term > known.saturating_add(TERMS_AHEAD_MAX) => {
                Err(ImpossibleMessage::Term { term, known })
            }
            _ => Ok(()),
        }
    }
}

impl ResponseVote for AppendResponse {
    fn vote(&self) -> Option<&Vote> {
        match self {
            Self::HigherVote(vote) => Some(vote),
            Self::Success | Self::Conflict => None,
        }
    }
}

impl ResponseVote for VoteResponse<TypeConfig> {
    fn vote(&self) -> Option<&Vote> {
        Some(&self.vote)
    }
}

impl ResponseVote for SnapshotResponse<TypeConfig> {
    fn vote(&self) -> Option<&Vote> {
        Some(&self.vote)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use openraft::{Entry, EntryPayload};
    use swarm_raftlog::log_id;

    const KNOWN: LogPosition = LogPosition { term: 5, last_index: Some(100) };

    fn id(term: u64, index: u64) -> LogId {
        log_id(term, 2, index)
    }

    fn text(checked: Result<(), ImpossibleMessage>) -> String {
        checked.map_or_else(|error| error.to_string(), |()| "ok".to_owned())
    }

    #[test]
    fn impossible_vote_requests_are_rejected() {
        let check = |known: LogPosition, term, last| {
            text(known.check_vote_request(&VoteRequest::new(Vote::new(term, 2), Some(last))))
        };
        assert_eq!(check(KNOWN, 6, id(5, 100)), "ok");
        assert_eq!(
            check(KNOWN, 5_000_000, id(5, 1_000_000)),
            "ok",
            "one of the members was partitioned for long"
        );
        assert_eq!(
            check(KNOWN, u64::MAX, id(5, 100)),
            format!("term {} cannot be reached from term 5", u64::MAX)
        );
        assert_eq!(
            check(KNOWN, 6, id(5, u64::MAX)),
            format!("log index {} cannot be reached from log index 100", u64::MAX)
        );
        assert_eq!(
            check(KNOWN, 6, id(7, 100)),
            "a log entry of term 7 is newer than the message of term 6"
        );
        let new = LogPosition { term: 0, last_index: None };
        assert_eq!(check(new, TERMS_AHEAD_MAX + 9, id(5, 100)), "ok");
        assert_eq!(
            check(new, u64::MAX, id(5, 100)),
            format!("term {} cannot be reached from term 0", u64::MAX)
        );
        let as_leader = VoteRequest::new(Vote::new_committed(6, 2), None);
        assert!(matches!(KNOWN.check_vote_request(&as_leader), Err(ImpossibleMessage::Vote(_))));
    }

    #[test]
    fn entries_must_be_consecutive() {
        let check = |prev: Option<LogId>, ids: &[LogId]| {
            let entries =
                ids.iter().map(|id| Entry { log_id: *id, payload: EntryPayload::Blank }).collect();
            text(KNOWN.check_append(&AppendEntriesRequest {
                vote: Vote::new_committed(6, 2),
                prev_log_id: prev,
                entries,
                leader_commit: None,
            }))
        };
        assert_eq!(check(Some(id(5, 100)), &[]), "ok");
        assert_eq!(check(Some(id(5, 100)), &[id(5, 101), id(6, 102)]), "ok");
        assert_eq!(check(None, &[id(0, 0), id(1, 1)]), "ok");
        assert_eq!(
            check(Some(id(5, 100)), &[id(5, 102)]),
            "log entry 102 does not follow entry 100"
        );
        assert_eq!(
            check(Some(id(5, 100)), &[id(4, 101)]),
            "log entry 101 does not follow entry 100"
        );
        assert_eq!(
            check(Some(id(5, 100)), &[id(5, 101), id(7, 102)]),
            "a log entry of term 7 is newer than the message of term 6"
        );
    }

    #[test]
    fn a_response_with_an_impossible_term_is_rejected() {
        let check = |term| {
            text(
                AppendResponse::HigherVote(Vote::new(term, 2))
                    .check_response(&Vote::new_committed(5, 1)),
            )
        };
        assert_eq!(check(9), "ok");
        assert_eq!(check(u64::MAX), format!("term {} cannot be reached from term 5", u64::MAX));
    }
}
