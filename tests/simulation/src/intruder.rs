//! A demoted manager that attacks the cluster with its old certificates.
//!
//! The managers must reject everything except what a worker may report about itself.

use crate::{
    client::{self, call},
    net::{Connector, Net},
    topology::{NODES, addr, host_ip, identity, node_id},
};
use axum::body::Body;
use bytes::Bytes;
use futures_util::StreamExt;
use http::Request;
use openraft::{Entry, EntryPayload, raft::AppendEntriesRequest, raft::VoteRequest};
use serde::Serialize;
use serde_json::Value;
use std::{io, time::Duration};
use swarm_pki::{Peer, StateIndex};
use swarm_protocol::{
    Call as _, CertificateRecord, ClosedSession, FromAgent, Generation, Hello, HostStanding,
    LeaderMessage, PROTOCOL_VERSION, RaftJoinRequest, StatusReport, calls, encode, paths,
};
use swarm_raft::TypeConfig;
use swarm_raftlog::{Vote, log_id};
use swarm_types::{NodeDescription, SessionId, TaskId, TaskState, TaskStatus, Timestamp};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// The first index after the regular hosts.
pub(crate) const HOST_INDEX: usize = NODES;
/// The message in forged statuses. It must never appear on another node's task.
pub(crate) const FORGED: &str = "forged";
const PAUSE_MS_MAX: u64 = 400;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub(crate) struct Intruder {
    pub(crate) net: Net,
    /// Enables [`crate::bug::Bug::BelievedCertificate`]: the certificate appears newer than every
    /// state, so managers trust its role.
    pub(crate) is_believed: bool,
}

impl Intruder {
    pub(crate) async fn run(self) {
        loop {
            tokio::time::sleep(Duration::from_millis(rand::random_range(1..PAUSE_MS_MAX))).await;
            // The checks detect any effect of an attack, so the response is irrelevant.
            let _ =
                tokio::time::timeout(REQUEST_TIMEOUT, self.attack(rand::random_range(0..NODES)))
                    .await;
        }
    }

    fn connector(&self, role: swarm_pki::Role) -> Connector {
        let issued_from = if self.is_believed {
            StateIndex { epoch: u64::MAX, index: 0 }
        } else {
            StateIndex::default()
        };
        Connector {
            net: self.net.clone(),
            host: host_ip(HOST_INDEX),
            peer: Peer::from(identity(HOST_INDEX, role, issued_from)),
        }
    }

    async fn attack(&self, host_index: usize) {
        // The Raft ids of the initial managers are predictable.
        let to = &addr(host_index);
        let raft_id = host_index as u64 + 1;
        let victim = node_id(rand::random_range(0..NODES));
        match rand::random_range(0..10) {
            0 | 1 => {
                self.post(to, &format!("{}?to={raft_id}", paths::RAFT_VOTE), &forged_vote()).await
            }
            2 | 3 => {
                self.post(to, &format!("{}?to={raft_id}", paths::RAFT_APPEND), &entries()).await
            }
            4 => self.post(to, calls::LeaveRaft::PATH, &victim).await,
            5 => {
                let request = RaftJoinRequest {
                    node_id: node_id(HOST_INDEX),
                    raft_id,
                    addr: addr(HOST_INDEX),
                };
                self.post(to, calls::JoinRaft::PATH, &request).await;
            }
            6 => {
                let record = CertificateRecord {
                    node_id: victim,
                    key_digest: FORGED.to_owned(),
                    until: Timestamp::from_nanos(i64::MAX),
                };
                self.post(to, calls::RecordCertificate::PATH, &record).await;
            }
            7 => {
                let closed = vec![ClosedSession {
                    node_id: victim,
                    session_id: SessionId::from_random(rand::random()),
                    announced: false,
                }];
                self.post(
                    to,
                    calls::ReportToLeader::PATH,
                    &LeaderMessage::Digest { connected: vec![], closed },
                )
                .await;
            }
            8 => {
                let service = format!(
                    "{}/services/{}{}",
                    paths::FORWARD_PREFIX,
                    client::KEY_PREFIX,
                    rand::random_range(0..client::KEYS)
                );
                let request = Request::delete(service).body(Body::empty()).expect("a request");
                drop(self.connector(swarm_pki::Role::Manager).send_one(to, request).await);
            }
            _ => self.open_session(to).await,
        }
    }

    async fn post(&self, to: &str, path: &str, message: &(impl Serialize + Sync)) {
        let body = rmp_serde::to_vec_named(message).expect("the message serializes");
        let request = Request::post(path).body(Body::from(body)).expect("a request");
        drop(self.connector(swarm_pki::Role::Manager).send_one(to, request).await);
    }

    /// Opens a worker session and reports the tasks of all nodes as failed.
    async fn open_session(&self, to: &str) {
        let Some((200, Value::Array(tasks))) =
            call(&client::connector(&self.net, "intruder"), to, "GET", "/tasks", None).await
        else {
            return;
        };
        let is_own = rand::random_range(0..4) > 0;
        let hello = Hello {
            protocol: PROTOCOL_VERSION,
            node_id: if is_own {
                node_id(HOST_INDEX)
            } else {
                node_id(rand::random_range(0..NODES))
            },
            description: NodeDescription::default(),
            generation: Generation::default(),
            standing: Some(HostStanding::Resumed),
            data_path_addr: None,
            tunnel: None,
            history: Default::default(),
            has_logs: true,
            remote_access: false,
            has_images: false,
            accepts_large_frames: true,
        };
        let forge = |task: &Value| {
            let status = TaskStatus {
                state: TaskState::Failed,
                message: FORGED.into(),
                ..TaskStatus::default()
            };
            Some(StatusReport { task_id: TaskId::parse(task["ID"].as_str()?).ok()?, status })
        };
        let messages = [
            FromAgent::Hello(Box::new(hello)),
            FromAgent::Applied { generation: Generation { epoch: u64::MAX, index: u64::MAX } },
            FromAgent::Statuses {
                seq: u64::MAX,
                reports: tasks.iter().filter_map(forge).collect(),
            },
            FromAgent::Heartbeat,
        ];
        let (frames, queue) = mpsc::channel::<Bytes>(messages.len());
        for message in &messages {
            frames.try_send(encode(message).expect("a frame")).expect("the queue has capacity");
        }
        let body = Body::from_stream(ReceiverStream::new(queue).map(Ok::<_, io::Error>));
        let request = Request::post(paths::SESSION).body(body).expect("a request");
        if let Ok(response) = self.connector(swarm_pki::Role::Worker).send_one(to, request).await {
            // Keep the session open until the request times out.
            drop(axum::body::to_bytes(response.into_body(), usize::MAX).await);
        }
        drop(frames);
    }
}

/// Returns values that would win an election or exhaust the terms.
fn huge_term_and_index() -> (u64, u64) {
    let [term, index] =
        [(); 2].map(|()| if rand::random() { u64::MAX } else { rand::random_range(1..1 << 30) });
    (term, index)
}

fn forged_vote() -> VoteRequest<TypeConfig> {
    let (term, index) = huge_term_and_index();
    let raft_id = rand::random_range(1..=2 * NODES as u64);
    VoteRequest::<TypeConfig>::new(Vote::new(term, raft_id), Some(log_id(term, raft_id, index)))
}

/// Forges entries that would replace the whole log.
fn entries() -> AppendEntriesRequest<TypeConfig> {
    let (term, _) = huge_term_and_index();
    let raft_id = rand::random_range(1..=2 * NODES as u64);
    let entry =
        |index| Entry { log_id: log_id(term, raft_id, index), payload: EntryPayload::Blank };
    AppendEntriesRequest {
        vote: Vote::new_committed(term, raft_id),
        prev_log_id: None,
        entries: (0..rand::random_range(0..50)).map(entry).collect(),
        leader_commit: None,
    }
}
